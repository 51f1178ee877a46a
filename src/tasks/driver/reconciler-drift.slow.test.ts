/** Tests the drift metrics of two nodes, one of which serves a reconciler. */
import { expect, test } from 'vitest'
import { openLog } from '../../../packages/cli/telemetry/log.ts'
import { openMetrics, type Metrics } from '../../../packages/cli/telemetry/metrics.ts'
import { openNode } from '../../open/open.ts'
import { createWorker, type ResourceAdapter } from '../../../packages/worker/index.ts'
import { registerNodeGauges, createObserver } from '../../../packages/cli/telemetry/log-and-metrics-observer.ts'
import type { ObservedResource } from '../../../packages/worker/reconciler/resource-types.ts'

const quiet = openLog({
  levels: { all: 'error', components: {} },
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

test('every node reports the drift gauges, and only one counts detections and repairs', async () => {
  const { node: item, metrics } = await opened()
  const { node: two, metrics: others } = await opened(item.status().addresses)
  await using _one = item
  await using _two = two
  const resources = new Map<string, ObservedResource>([['b', { id: 'b', fields: {} }]])
  const change = (plan: string): unknown => resources.set('a', { id: 'a', desiredId: 't-1', fields: { plan } })
  const cloud: ResourceAdapter = {
    visibilityDelayMs: 0,
    async *list() {
      yield* resources.values()
    },
    async update(_found, { plan }) {
      change(plan as string)
    },
  }
  const dns: ResourceAdapter = {
    // oxlint-disable-next-line require-yield
    async *list() {
      throw new Error('it is down')
    },
  }
  const space = item.space('cloud')
  const worker = createWorker(space)
  worker.reconciler('access', {
    adapters: { cloud, dns },
    repair: ['different'],
    everyMs: 3_600_000,
    graceMs: 0,
    target: 0.9,
  })
  const reserve = worker.task('reserve', { key: (id: string) => id, run: () => undefined })
  const provision = worker.task('provision', { key: (id: string) => id, run: (id, attempt) => attempt.do(reserve, id) })
  await provision('t-1')
  change('team')
  space.record('want/access/t-1').set({ plan: 'team' })
  space
    .as({ allowReserved: true })
    .record('.skein/seen/access/t-1')
    .set({ externalIds: { cloud: 'a' } })
  const stop = new AbortController()
  const working = worker.work({ concurrency: 2, signal: stop.signal })
  const gauges = [
    // One of two resources is in its desired state.
    'skein_drift_ready_ratio{kind="access"} 0.5',
    'skein_drift_target_ratio{kind="access"} 0.9',
    'skein_drift_unobservable_providers{kind="access"} 1',
    'skein_drift{kind="access",class="unowned"} 1',
  ]
  await expect.poll(() => driftLines(others)).toEqual(gauges)
  for (const request of ['1', '2']) {
    change('free')
    await space.tasks.add(`access:look/${request}`, { input: { request, id: 't-1' } })
    await space.tasks.get(`access:look/${request}`, { waitMs: 10_000 })
    await space.tasks.get(`access:repair/t-1/different/cloud/${request}`, { waitMs: 10_000 })
    const recorded = (): unknown => space.record('.skein/seen/access/t-1').get().value?.['drift']
    await expect.poll(recorded).toEqual([[]])
  }
  // The gauges show the last full sweep, and a debounced one may have run while the resource was drifting.
  await space.tasks.add('access:look/all', { input: { request: 'all' } })
  await space.tasks.get('access:look/all', { waitMs: 10_000 })
  stop.abort()
  await working
  expect(await driftLines(metrics)).toEqual([
    'skein_drift_detected_total{kind="access",class="different"} 2',
    'skein_drift_detected_total{kind="access",class="unowned"} 1',
    'skein_drift_out_of_band_total{kind="access"} 2',
    gauges[0],
    'skein_drift_repair_seconds_count{kind="access"} 2',
    'skein_drift_repaired_total{kind="access",class="different",by="policy",confidence="1"} 2',
    // Names the workflow whose resources drift repeatedly.
    'skein_drift_repeats_total{kind="access",class="different",workflow="provision"} 1',
    gauges[1],
    gauges[2],
    gauges[3],
  ])
  await expect.poll(() => driftLines(others)).toEqual(gauges)
  expect(await others.text()).toMatch(/^skein_drift_age_seconds\{kind="access"\} \d+(\.\d+)?$/m)
})
