/** Measures the cost of a reconciler's sweep, excluding the provider's time. */
import { openNode } from '../../src/index.ts'
import { createWorker, type ObservedResource, type ResourceAdapter } from '../../packages/worker/index.ts'
import { inFolder } from '../harness/temp-dir.ts'
import { exactly, heldMb, spread } from '../harness/measure.ts'
import type { Plan, Scenario, Suite } from '../harness/scenario.ts'

/** Responds immediately, so that only Skein's time is measured. */
class Provider implements ResourceAdapter {
  readonly resources = new Map<string, ObservedResource>()

  async *list(): AsyncGenerator<ObservedResource> {
    yield* this.resources.values()
  }
}

async function withResources<T>(
  count: number,
  work: (sweep: () => Promise<number>, provider: Provider, commits: () => number) => Promise<T>,
): Promise<T> {
  return inFolder(async (dir) => {
    let commits = 0
    await using node = await openNode({ dir, agent: 'bench', observer: { committed: () => void (commits += 1) } })
    const space = node.space('cloud')
    const provider = new Provider()
    const machines = createWorker(space).reconciler('machine', { adapters: { provider }, graceMs: 0 })
    for (let from = 0; from < count; from += 1_000) {
      await space.transact((tx) => {
        for (let at = from; at < Math.min(from + 1_000, count); at++) {
          const fields = { plan: 'team', size: at % 8, region: 'eu-1' }
          tx.record(`want/machine/t-${at}`).set(fields)
          provider.resources.set(`vm-${at}`, { id: `vm-${at}`, desiredId: `t-${at}`, fields })
        }
      }).durable
    }
    const first = await machines.plan()
    await machines.apply(first)
    await machines.plan()
    return await work(
      async () => (await machines.plan()).differences.length,
      provider,
      () => commits,
    )
  })
}

const unchanged: Scenario = {
  name: 'nothing changed',
  measures: 'A sweep over resources that are all in their desired state, with a provider that responds immediately.',
  run: ({ quick }: Plan) => {
    const count = quick ? 1_000 : 10_000
    return withResources(count, async (sweep, _provider, commits) => {
      const before = commits()
      const seconds: number[] = []
      for (let round = 0; round < 5; round++) {
        const startMs = performance.now()
        await sweep()
        seconds.push((performance.now() - startMs) / 1_000)
      }
      const name = `a sweep over ${count.toLocaleString('en')} resources`
      return {
        figures: [
          { name, unit: 's', value: spread(seconds), goal: { atMost: 1 } },
          { name: 'commits', unit: 'commits', value: exactly(commits() - before), goal: { atMost: 0 } },
        ],
      }
    })
  },
}

const changed: Scenario = {
  name: 'a hundred differences',
  measures: 'A sweep that detects and records a hundred out-of-band changes.',
  run: ({ quick }: Plan) => {
    const count = quick ? 1_000 : 10_000
    return withResources(count, async (sweep, { resources }) => {
      const seconds: number[] = []
      for (let round = 0; round < 5; round++) {
        for (let at = 0; at < 100; at++) {
          const resource = resources.get(`vm-${at}`) as ObservedResource
          resources.set(resource.id, { ...resource, fields: { ...resource.fields, plan: `free-${round}` } })
        }
        const startMs = performance.now()
        await sweep()
        seconds.push((performance.now() - startMs) / 1_000)
      }
      const name = `a sweep over ${count.toLocaleString('en')} resources`
      return { figures: [{ name, unit: 's', value: spread(seconds), goal: { atMost: 3 } }] }
    })
  },
}

const flat: Scenario = {
  name: 'a thousand sweeps',
  measures: 'The memory of the process after a thousand sweeps, compared with that after the first hundred.',
  run: ({ quick, progress }: Plan) =>
    withResources(quick ? 100 : 1_000, async (sweep) => {
      for (let round = 0; round < 100; round++) await sweep()
      const before = heldMb()
      for (let round = 0; round < (quick ? 100 : 900); round++) {
        if (round % 100 === 0) progress(`${round} sweeps`)
        await sweep()
      }
      return {
        figures: [
          { name: 'memory gained', unit: 'MB', value: exactly(Math.max(0, heldMb() - before)), goal: { atMost: 10 } },
        ],
      }
    }),
}

export const drift: Suite = {
  name: 'drift',
  description: 'reconcilers: sweeps with and without drift',
  scenarios: [unchanged, changed, flat],
}
