/** What the metrics of two nodes say about a reconciler that works through one of them. */
import { expect, test } from 'vitest'
import type { Found } from '../tasks/drift/difference.ts'
import { openLog } from '../../packages/cli/observe/log.ts'
import { openMetrics, type Metrics } from '../../packages/cli/observe/metrics.ts'
import { openNode } from './open/open.ts'
import { openWorld, type System } from '../../packages/world/index.ts'
import { registerNodeGauges, createObserver } from '../../packages/cli/observe/observer.ts'

const quiet = openLog({
  levels: { all: 'error', parts: {} },
  pretty: false,
  colour: false,
  sink: { write: () => true },
})

async function opened(join?: readonly string[]) {
  const metrics = openMetrics()
  const observer = createObserver({ log: quiet, metrics, tracing: undefined })
  const node = await openNode({ memory: true, listen: 'ws://127.0.0.1:0', observer, ...(join && { join }) })
  registerNodeGauges(metrics, node)
  return { node, metrics }
}

async function driftLines(metrics: Metrics): Promise<readonly string[]> {
  const lines = (await metrics.text()).split('\n')
  return lines.filter((line) => /^skein_drift(?!_age|_sweep_age|_repair_seconds_(?:bucket|sum))/.test(line)).sort()
}

test('every node shows what differs, and one node counts what was found and repaired', async () => {
  const { node: one, metrics } = await opened()
  const { node: two, metrics: others } = await opened(one.status().addresses)
  await using _one = one
  await using _two = two
  const things = new Map<string, Found>([['b', { id: 'b', fields: {} }]])
  const change = (plan: string): unknown => things.set('a', { id: 'a', of: 't-1', fields: { plan } })
  const cloud: System = {
    findAfterMs: 0,
    async *list() {
      yield* things.values()
    },
    async update(_found, { plan }) {
      change(plan as string)
    },
  }
  const dns: System = {
    // oxlint-disable-next-line require-yield
    async *list() {
      throw new Error('it is down')
    },
  }
  const space = one.space('cloud')
  const world = openWorld(space)
  world.reconciler('access', {
    systems: { cloud, dns },
    repair: ['different'],
    everyMs: 3_600_000,
    graceMs: 0,
    target: 0.9,
  })
  const reserve = world.task('reserve', { key: (id: string) => id, run: () => undefined })
  const provision = world.task('provision', { key: (id: string) => id, run: (id, attempt) => attempt.do(reserve, id) })
  await provision('t-1')
  change('team')
  space.record('want/access/t-1').set({ plan: 'team' })
  space.record('seen/access/t-1').set({ links: { cloud: 'a' } })
  const stop = new AbortController()
  const working = world.work({ atOnce: 2, signal: stop.signal })
  const gauges = [
    'skein_drift_blind{kind="access"} 1',
    // One of two things is as wanted (M-21).
    'skein_drift_ready_ratio{kind="access"} 0.5',
    'skein_drift_target_ratio{kind="access"} 0.9',
    'skein_drift{kind="access",class="unowned"} 1',
  ]
  await expect.poll(() => driftLines(others)).toEqual(gauges)
  for (const request of ['1', '2']) {
    change('free')
    await space.tasks.add(`access:look/${request}`, { input: { request, id: 't-1' } })
    await space.tasks.get(`access:look/${request}`, { waitMs: 10_000 })
    await space.tasks.get(`access:repair/t-1/different/cloud/${request}`, { waitMs: 10_000 })
    const known = (): unknown => space.record('seen/access/t-1').get().value?.['drift']
    await expect.poll(known).toEqual([[]])
  }
  stop.abort()
  await working
  expect(await driftLines(metrics)).toEqual([
    gauges[0],
    'skein_drift_detected_total{kind="access",class="different"} 2',
    'skein_drift_detected_total{kind="access",class="unowned"} 1',
    'skein_drift_outside_total{kind="access"} 2',
    gauges[1],
    'skein_drift_repair_seconds_count{kind="access"} 2',
    'skein_drift_repaired_total{kind="access",class="different",by="policy",confidence="1"} 2',
    // The workflow whose things drift again and again (M-15).
    'skein_drift_repeats_total{kind="access",class="different",workflow="provision"} 1',
    gauges[2],
    gauges[3],
  ])
  expect(await driftLines(others)).toEqual(gauges)
  expect(await others.text()).toMatch(/^skein_drift_age_seconds\{kind="access"\} \d+(\.\d+)?$/m)
})
