/**
 * Two nodes with one observer each. One trace shows the way of a write, from the writer to the other disk. Failures of peers are
 * counted.
 */
import { encodeMemberMeta } from '../../../src/gossip/member-table.ts'
import { trace } from '@opentelemetry/api'
import { afterEach, expect, test, vi } from 'vitest'
import { SkeinError } from '../../../src/base/errors.ts'
import { openLog, type Loggers } from './log.ts'
import { openMetrics, type Metrics } from './metrics.ts'
import { openTracing } from './trace.ts'
import { recording } from '../../../test/support/observe/trace.test-kit.ts'
import { openNode } from '../../../src/node/open/open.ts'
import { openWsTransport } from '../../../src/transport/ws.ts'
import type { NodeId } from '../../../src/wire/frame.ts'
import { openWorld } from '../../world/index.ts'
import { registerNodeGauges, createObserver, transportEventReporter } from './observer.ts'
import type { Observer } from '../../../src/node/observer-callbacks.ts'

afterEach(() => trace.disable())

function logInto(lines: string[]): Loggers {
  return openLog({
    levels: { all: 'info', parts: {} },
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
  await using one = await openNode({ memory: true, listen, observer })
  await using two = await openNode({ memory: true, listen, join: one.status().addresses, observer: observer('two') })
  // Before they have met, the write would travel in another way.
  await one.synced({ peers: 1 })
  const receipt = one.space('tasks').counter('runs').incr(1)
  await receipt.durable
  await receipt.reached({ peers: 1 })
  const steps = spans
    .filter(({ name }) => name !== 'skein.start')
    .map(({ name, options, of }) => ({ step: name, node: options.attributes?.['skein.node'], trace: of.traceId }))
  const [first] = steps
  expect(new Set(steps.map((step) => step.trace))).toEqual(new Set([first?.trace]))
  const told = steps.map(({ step, node }) => `${node?.toString()} ${step}`)
  // A function that makes an observer is given the id of the node.
  const here = ['write', 'commit', 'send'].map((step) => `${one.id} skein.${step}`)
  for (const step of [...here, 'two skein.apply', 'two skein.commit']) expect(told).toContain(step)
  expect(spans.find(({ name }) => name === 'skein.send')?.options.attributes).toMatchObject({ 'skein.peer': two.id })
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
    observer: observer('one', metrics),
  })
  await using rude = openWsTransport()
  expect(await counted(faults)).toBe(0)
  const ended = new Promise<void>((resolve) => {
    void rude.dial(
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

test('effects that were found to be done, and effects that happened twice, are counted', async () => {
  const metrics = openMetrics()
  await using node = await openNode({ memory: true, agent: 'ann', observer: observer('one', metrics) })
  registerNodeGauges(metrics, node)
  const space = node.space('shop')
  const { tasks } = space
  let calls = 0
  const pay = openWorld(space).task('pay', {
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
  await tasks.answer('pay/o-2', 'repeat')
  const second = await tasks.next(['pay'])
  await tasks.finish('pay/o-2', first?.attempt ?? '', { result: null, receipt: 're_2' })
  await tasks.finish('pay/o-2', second?.attempt ?? '', { result: null, receipt: 're_3' })
  await expect.poll(() => metrics.text()).toContain('skein_questions_open{why="twice"} 1\n')
  const text = await metrics.text()
  expect(text).toContain('skein_task_attempts_total{name="pay",end="found"} 1\n')
  expect(text).toContain('skein_questions_total{why="twice"} 1\n')
  // M-11, M-16: from the question to its answer.
  expect(text).toContain('skein_question_wait_seconds_count{why="unknown",by="agent"} 1\n')
  expect(text).toMatch(/^skein_question_age_seconds\{why="twice"\} \d/m)
  expect(text).toContain('skein_question_age_seconds{why="spent"} 0\n')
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
  await space.record('task/pack/o-1').set({ attempts: { '1.bob': { start } } }).durable
  expect(await metrics.text()).toContain('skein_stuck_tasks{name="pack"} 1\n')
  expect((await tasks.get('pack/o-1'))?.says).toBe(
    'bob works on it, in attempt 1. Nothing has happened for 2 h, which is unusual.',
  )
})

test('[FL17] two separate spaces of one name are counted in a metric that must stay at 0', async () => {
  const metrics = openMetrics()
  observer('one', metrics).event?.({ kind: 'failed', code: 'space_apart', reason: 'another space' })
  expect(await metrics.text()).toContain('skein_integrity_events_total{what="apart"} 1\n')
})

test('refusals name nodes as people call them', () => {
  const lines: string[] = []
  const node = 'a'.repeat(16) as NodeId
  const told = observer('one', openMetrics(), lines)
  const member = {
    node,
    address: '',
    zone: encodeMemberMeta('eu', 'oslo'),
    version: 0,
    incarnation: 0,
    state: 'alive',
  } as const
  told.event?.({ kind: 'member', member: { ...member, sinceMs: 0 }, before: undefined })
  told.fault?.({ kind: 'fault', link: 1, node, address: '', code: 'clock', what: `the clock of ${node} is wrong` })
  expect(lines.at(-1)).toContain('this node refused a peer: the clock of oslo is wrong')
})

test('a failure that repeats is logged once, until a connection succeeds or the disk accepts writes', () => {
  const lines: string[] = []
  const node = 'a'.repeat(16) as NodeId
  const told = observer('one', openMetrics(), lines)
  const attempt = (seconds: number): void => {
    const what = `its clock is ${seconds} s ahead`
    told.fault?.({ kind: 'fault', link: 1, node, address: 'ws://a:1', code: 'clock', what })
    told.event?.({ kind: 'refused', code: 'version', reason: 'another version' })
  }
  for (const seconds of [60, 61, 62]) attempt(seconds)
  expect(lines).toHaveLength(2)
  told.event?.({ kind: 'peer', node, state: 'up' })
  attempt(63)
  told.refusing?.(new SkeinError('store_full', 'no room'))
  told.refusing?.(undefined)
  const said = lines.slice(2).map((line) => (JSON.parse(line) as { msg: string }).msg)
  expect(said).toEqual([
    'link up',
    'this node refused a peer: its clock is 63 s ahead',
    'a peer refused this node: another version',
    'writes are refused until the disk takes them: no room',
    'the disk takes writes again',
  ])
})

test('strangers cannot fill the log: each refusal is counted, but logged only once an hour for an address', async () => {
  const lines: string[] = []
  const metrics = openMetrics()
  const told = transportEventReporter(metrics, logInto(lines))
  const knock = (remote: string): void =>
    told({ kind: 'refused', direction: 'in', remote, reason: 'proof', what: 'it knows no fleet key of ours' })
  for (let i = 0; i < 1000; i++) knock('10.0.0.1')
  expect(lines).toHaveLength(1)
  for (let i = 0; i < 1000; i++) knock(`fd00::${i}`)
  expect(lines).toHaveLength(256)
  expect(await metrics.text()).toContain('skein_peer_faults_total{code="proof"} 2000\n')
  const laterMs = performance.now() + 3_600_000
  using _clock = vi.spyOn(performance, 'now').mockReturnValue(laterMs)
  knock('10.0.0.1')
  expect(lines).toHaveLength(257)
})

test('a member that disappears is logged as a warning, and one that leaves properly is not', () => {
  const lines: string[] = []
  const told = observer('one', openMetrics(), lines)
  const member = { node: 'a'.repeat(16) as NodeId, address: '', zone: '', version: 1, incarnation: 1, sinceMs: 0 }
  for (const state of ['left', 'dead'] as const)
    told.event?.({ kind: 'member', member: { ...member, state }, before: 'alive' })
  const said = lines.map((line) => JSON.parse(line) as { level: string; msg: string })
  expect(said.map(({ level, msg }) => `${level} ${msg}`)).toEqual(['info member left', 'warn member dead'])
})
