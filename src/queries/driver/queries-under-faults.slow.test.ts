// @module-tag nightly
/** Holds queries against a plain filter over the full listing, on every node of a fleet with faults. */
import { isDeepStrictEqual } from 'node:util'
import { expect, onTestFinished, test, vi } from 'vitest'
import { cluster } from '../../../packages/testing/index.ts'
import {
  expectedRows,
  indexChoices,
  listRecords,
  pick,
  randomFields,
  randomKey,
  randomQuery,
  readPages,
  writeRandomly,
} from '../../../test/support/node/queries.test-model.ts'
import { seeds } from '../../../test/support/random-runs.ts'
import { prng, type Prng } from '../../base/prng.ts'
import { Space } from '../../replica/space.ts'
import type { SpaceHandle } from '../../node/api/space-handle.ts'
import type { SkeinNode } from '../../node/node.ts'

const slowPoll = { timeout: 60_000 }

function spaceOf(node: SkeinNode): SpaceHandle {
  return node.space('shop').as({ local: true })
}

/** Returns the number of queries that used an index. */
async function checkQueries(chance: Prng, space: SpaceHandle, count: number): Promise<number> {
  let indexed = 0
  for (const query of Array.from({ length: count }, () => randomQuery(chance))) {
    // Peers keep writing, and values expire. The comparison is valid once the space has stayed the same throughout it.
    for (let isStable = false; !isStable;) {
      const { root, logBytes } = space.status()
      const [records, { rows, index }, counted] = await Promise.all([
        listRecords(space),
        readPages(space, query),
        space.count({ prefix: query.prefix ?? '', where: query.where ?? {} }),
      ])
      const hasSameRecords = isDeepStrictEqual(await listRecords(space), records)
      isStable = hasSameRecords && space.status().root === root && space.status().logBytes === logBytes
      if (!isStable) continue
      const expected = expectedRows(records, query)
      expect({ rows, count: counted }, JSON.stringify({ query, index })).toEqual({
        rows: expected,
        count: expected.length,
      })
      if (index !== null) indexed++
    }
  }
  return indexed
}

test.each(seeds(2, 40))(
  '[M70] every query equals a filter over the listing, seed %i',
  { timeout: 300_000 },
  async (seed) => {
    const chance = prng(seed)
    const snapshots = vi.spyOn(Space.prototype, 'commitSnapshot')
    onTestFinished(() => snapshots.mockRestore())
    await using fleet = await cluster(3, { node: { durability: 'os', cacheBytes: 2 ** 20 } })
    const spaceAt = (at: number): SpaceHandle => spaceOf(fleet.nodes[at] as SkeinNode)
    const faults: Readonly<Record<string, (at: number, other: number) => Promise<unknown>>> = {
      'new index': (at) => spaceAt(at).createIndex(pick(chance, indexChoices)),
      'dropped index': (at) => spaceAt(at).dropIndex(pick(chance, indexChoices)),
      restart: (at) => fleet.restart(at),
      async kill(at) {
        void spaceAt(at)
          .createIndex(pick(chance, indexChoices))
          .catch(() => undefined)
        writeRandomly(chance, spaceAt(at), 10)
        await fleet.kill(at)
        await fleet.restart(at)
      },
      async 'concurrent writes'(at, other) {
        await fleet.partition([at])
        for (const side of [at, other]) writeRandomly(chance, spaceAt(side), 40)
        await checkQueries(chance, spaceAt(at), 3)
        await fleet.heal()
      },
      async 'snapshot merge'(at, other) {
        await fleet.converged()
        await fleet.stop(at)
        const running = [0, 1, 2].filter((node) => node !== at)
        writeRandomly(chance, spaceAt(other), 60)
        await spaceAt(other).createIndex(pick(chance, indexChoices))
        await fleet.converged({ nodes: running })
        for (const node of running) await fleet.nodes[node]?.prune({ retentionBytes: 0 })
        await fleet.restart(at)
        await checkQueries(chance, spaceAt(at), 3)
        await fleet.converged()
      },
      async expiry(at) {
        const space = spaceAt(at).as({ ttlMs: 1_000 })
        space.record('a/expiring').set({ status: 'failed', n: 1 })
        for (const { key } of (await listRecords(space)).slice(0, 5)) space.record(key).set(randomFields(chance))
        await checkQueries(chance, spaceAt(at), 3)
        await expect.poll(() => spaceAt(at).has('a/expiring'), slowPoll).toBe(false)
      },
      purge: (at) => spaceAt(at).purge(randomKey(chance), { timeoutMs: 1, force: true }),
    }
    for (const index of indexChoices.slice(0, 2)) await spaceAt(0).createIndex(index)
    writeRandomly(chance, spaceAt(0), 100)
    await fleet.converged()
    const steps = Object.values(faults).map((fault) => ({ fault, rank: chance.below(1_000) }))
    let indexed = 0
    for (const { fault } of steps.toSorted((a, b) => a.rank - b.rank)) {
      const at = chance.below(3)
      await fault(at, (at + 1) % 3)
      for (const node of [0, 1, 2]) {
        // The first query then runs while these writes are not stored.
        writeRandomly(chance, spaceAt(node), 15)
        indexed += await checkQueries(chance, spaceAt(node), 3)
      }
    }
    await fleet.converged()
    const declared = (await spaceAt(0).indexes()).map((index) => ({ name: index.name, state: 'ready' }))
    for (const node of [0, 1, 2]) {
      await expect.poll(() => spaceAt(node).indexes(), slowPoll).toMatchObject(declared)
      indexed += await checkQueries(chance, spaceAt(node), 25)
    }
    expect(indexed).toBeGreaterThan(0)
    expect(snapshots).toHaveBeenCalled()
  },
)
