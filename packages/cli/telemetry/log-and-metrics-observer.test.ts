/** The observer: traces across two nodes, metrics of peer failures and tasks, and deduplication of log lines. */
import { emptyMemberInfo } from '../../../src/gossip/member-table.ts'
import { trace } from '@opentelemetry/api'
import { afterEach, expect, test, vi } from 'vitest'
import { SkeinError } from '../../../src/base/errors.ts'
import { openLog, type Loggers } from './log.ts'
import { openMetrics, type Metrics } from './metrics.ts'
import { openTracing } from './trace.ts'
import { recording } from '../../../test/support/telemetry/trace.test-kit.ts'
import { openNode } from '../../../src/open/open.ts'
import { openWsTransport } from '../../../src/transport/ws.ts'
import type { NodeId } from '../../../src/wire/frame-types.ts'
import { createWorker } from '../../worker/index.ts'
import { registerNodeGauges, createObserver, transportEventReporter } from './log-and-metrics-observer.ts'
import type { Observer } from '../../../src/node/observer-interface.ts'

afterEach(() => trace.disable())

function logInto(lines: string[]): Loggers {
  return openLog({
    levels: { all: 'info', components: {} },
    pretty: false,
    colour: false,
    sink: { write: (line: string) => void lines.push(line) },
  })
}

function observer(name: string, metrics: Metrics = openMetrics(), lines: string[] = []): Observer {
  return createObserver({ log: logInto(lines), metrics, tracing: openTracing(name) })
}

test('a write is traced from its writer to the disk of another node', async () => {
  const { provider, spans } = recording()
  trace.setGlobalTracerProvider(provider)
  const listen = 'ws://127.0.0.1:0'
  await using writer = await openNode({ memory: true, listen, observer })
  await using peer = await openNode({
    memory: true,
    listen,
    join: writer.status().addresses,
    observer: observer('two'),
  })
  // Until the nodes are connected, the write would arrive by anti-entropy instead of broadcast.
  await writer.synced({ peers: 1 })
  const receipt = writer.space('tasks').counter('runs').incr(1)
  await receipt.durable
  await receipt.reached({ peers: 1 })
  const steps = spans
    .filter(({ name }) => name !== 'skein.start')
    .map(({ name, options, spanContext }) => ({
      step: name,
      node: options.attributes?.['skein.node'],
      trace: spanContext.traceId,
    }))
  const [first] = steps
  expect(new Set(steps.map((step) => step.trace))).toEqual(new Set([first?.trace]))
  const labels = steps.map(({ step, node }) => `${node?.toString()} ${step}`)
  // An observer factory receives the id of the node.
  const localSteps = ['write', 'commit', 'send'].map((step) => `${writer.id} skein.${step}`)
  for (const step of [...localSteps, 'two skein.apply', 'two skein.commit']) expect(labels).toContain(step)
  expect(spans.find(({ name }) => name === 'skein.send')?.options.attributes).toMatchObject({ 'skein.peer': peer.id })
})

test('invalid data from a peer and failed dials are counted', async () => {
  const metrics = openMetrics()
  const counted = async (series: string): Promise<number> => {
    const line = (await metrics.text()).split('\n').find((text) => text.startsWith(`skein_${series} `))
    return Number(line?.split(' ')[1])
  }
  const faults = 'peer_faults_total{code="malformed"}'
  const failures = 'dial_failures_total{code="peer_unreachable"}'
  await using node = await openNode({
    memory: true,
    listen: 'ws://127.0.0.1:0',
    join: 'ws://127.0.0.1:1',
    joinTimeoutMs: 0,
    observer: observer('one', metrics),
  })
  await using badPeer = openWsTransport()
  expect(await counted(faults)).toBe(0)
  const ended = new Promise<void>((resolve) => {
    void badPeer.dial(
      node.status().addresses[0] ?? '',
      (connection) => {
        connection.send(Uint8Array.of(0xc1))
        return { message: () => undefined, drained: () => undefined, closed: () => resolve() }
      },
      new AbortController().signal,
    )
  })
  await ended
  expect(await counted(faults)).toBe(1)
  while ((await counted(failures)) === 0) await new Promise((resolve) => setTimeout(resolve, 5))
})

test('effects found by a lookup, and duplicate effects, are counted', async () => {
  const metrics = openMetrics()
  await using node = await openNode({ memory: true, agent: 'ann', observer: observer('one', metrics) })
  registerNodeGauges(metrics, node)
  const space = node.space('shop')
  const { tasks } = space
  let calls = 0
  const pay = createWorker(space).task('pay', {
    key: (order: string) => order,
    run: () => {
      calls += 1
      throw new Error('the connection was reset')
    },
    once: { receipt: ({ id }: { id: string }) => id, find: async () => (calls > 0 ? { id: 're_1' } : undefined) },
  })
  expect((await pay('o-1')).receipt).toBe('re_1')
  await tasks.add('pay/o-2', { input: 'o-2', effect: {} })
  const first = await tasks.next(['pay'])
  await tasks.finish('pay/o-2', first?.attempt ?? '', { isUnknown: true })
  await tasks.decide('pay/o-2', 'repeat')
  const second = await tasks.next(['pay'])
  await tasks.finish('pay/o-2', first?.attempt ?? '', { result: null, receipt: 're_2' })
  await tasks.finish('pay/o-2', second?.attempt ?? '', { result: null, receipt: 're_3' })
  await expect.poll(() => metrics.text()).toContain('skein_escalations_open{reason="duplicate_effect"} 1\n')
  const text = await metrics.text()
  expect(text).toContain('skein_task_attempts_total{name="pay",outcome="found"} 1\n')
  expect(text).toContain('skein_escalations_total{reason="duplicate_effect"} 1\n')
  // The time from an escalation to its decision.
  expect(text).toContain('skein_escalation_wait_seconds_count{reason="unknown",by="agent"} 1\n')
  expect(text).toMatch(/^skein_escalation_age_seconds\{reason="duplicate_effect"\} \d/m)
  expect(text).toContain('skein_escalation_age_seconds{reason="attempts_exhausted"} 0\n')
})

test('a stuck task is counted, and marked in the listing', async () => {
  const metrics = openMetrics()
  await using node = await openNode({ memory: true, agent: 'ann', observer: observer('one', metrics) })
  registerNodeGauges(metrics, node)
  const space = node.space('shop')
  const { tasks } = space
  await tasks.add('pack/o-1', { input: null })
  expect(await metrics.text()).toContain('skein_stuck_tasks{name="pack"} 0\n')
  const start = [{ by: 'bob', at: Date.now() - 7_200_000, leaseMs: 60_000 }]
  await space
    .as({ allowReserved: true })
    .record('.skein/task/pack/o-1')
    .set({ attempts: { '1.bob': { start } } }).durable
  expect(await metrics.text()).toContain('skein_stuck_tasks{name="pack"} 1\n')
  expect((await tasks.get('pack/o-1'))?.summary).toBe(
    'bob is running attempt 1. No progress for 2 h, which is unusually long.',
  )
})

test('[FL17] a space name collision increments a metric that must stay at 0', async () => {
  const metrics = openMetrics()
  observer('one', metrics).event?.({ kind: 'failed', code: 'space_mismatch', reason: 'another space' })
  expect(await metrics.text()).toContain('skein_integrity_events_total{kind="space_mismatch"} 1\n')
})

test('rejections are logged with node names instead of ids', () => {
  const lines: string[] = []
  const node = 'a'.repeat(16) as NodeId
  const nodeObserver = observer('one', openMetrics(), lines)
  const member = {
    ...emptyMemberInfo,
    node,
    name: 'oslo',
    incarnation: 0,
    state: 'alive',
  } as const
  nodeObserver.event?.({ kind: 'member', member: { ...member, sinceMs: 0 }, before: undefined })
  nodeObserver.fault?.({
    kind: 'fault',
    link: 1,
    node,
    address: '',
    code: 'clock',
    message: `the clock of ${node} is wrong`,
  })
  expect(lines.at(-1)).toContain('rejected a peer: the clock of oslo is wrong')
})

test('a failure that repeats is logged once, until a connection succeeds or the disk accepts writes', () => {
  const lines: string[] = []
  const node = 'a'.repeat(16) as NodeId
  const nodeObserver = observer('one', openMetrics(), lines)
  const attempt = (seconds: number): void => {
    const what = `its clock is ${seconds} s ahead`
    nodeObserver.fault?.({ kind: 'fault', link: 1, node, address: 'ws://a:1', code: 'clock', message: what })
    nodeObserver.event?.({ kind: 'rejected', code: 'version', reason: 'another version' })
  }
  for (const seconds of [60, 61, 62]) attempt(seconds)
  expect(lines).toHaveLength(2)
  nodeObserver.event?.({ kind: 'peer', node, state: 'up' })
  attempt(63)
  nodeObserver.storeRejecting?.(new SkeinError('store_full', 'no room'))
  nodeObserver.storeRejecting?.(undefined)
  const messages = lines.slice(2).map((line) => (JSON.parse(line) as { msg: string }).msg)
  expect(messages).toEqual([
    'link up',
    'rejected a peer: its clock is 63 s ahead',
    'rejected by a peer: another version',
    'rejecting writes until the disk recovers: no room',
    'the disk accepts writes again',
  ])
})

test('unauthenticated clients cannot flood the log: each rejection is counted, but logged once per hour and address', async () => {
  const lines: string[] = []
  const metrics = openMetrics()
  const report = transportEventReporter(metrics, logInto(lines))
  const connectFrom = (remote: string): void =>
    report({ kind: 'rejected', direction: 'in', remote, reason: 'proof', message: 'it knows no join token of ours' })
  for (let i = 0; i < 1000; i++) connectFrom('10.0.0.1')
  expect(lines).toHaveLength(1)
  for (let i = 0; i < 1000; i++) connectFrom(`fd00::${i}`)
  expect(lines).toHaveLength(256)
  expect(await metrics.text()).toContain('skein_peer_faults_total{code="proof"} 2000\n')
  const laterMs = performance.now() + 3_600_000
  using _clock = vi.spyOn(performance, 'now').mockReturnValue(laterMs)
  connectFrom('10.0.0.1')
  expect(lines).toHaveLength(257)
})

test('a dead member is logged as a warning, and one that leaves gracefully is not', () => {
  const lines: string[] = []
  const nodeObserver = observer('one', openMetrics(), lines)
  const member = { ...emptyMemberInfo, node: 'a'.repeat(16) as NodeId, incarnation: 1, sinceMs: 0 }
  for (const state of ['left', 'dead'] as const)
    nodeObserver.event?.({ kind: 'member', member: { ...member, state }, before: 'alive' })
  const records = lines.map((line) => JSON.parse(line) as { level: string; msg: string })
  expect(records.map(({ level, msg }) => `${level} ${msg}`)).toEqual(['info member left', 'warn member dead'])
})

test('conflicts of low severity are counted, but not logged', async () => {
  const [metrics, lines] = [openMetrics(), [] as string[]]
  await using node = await openNode({ memory: true, observer: observer('one', metrics, lines) })
  for (const severity of ['low', 'high'] as const) {
    node.space('s').register(severity).set(1)
    node.conflicts.raise({ space: 's', keys: [severity], severity, reason: 'wrong' })
  }
  await expect.poll(() => metrics.text()).toContain('skein_conflicts_total{rule="raised",outcome="opened"} 2')
  expect(lines.filter((line) => line.includes('conflict opened'))).toEqual([expect.stringContaining('"high"')])
})
