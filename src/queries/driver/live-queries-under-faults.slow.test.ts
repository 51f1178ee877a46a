// @module-tag nightly
/**
 * Holds live queries against a plain filter over the full listing, on every node of a fleet with faults. Each node has
 * embedded readers, and node 0 also has readers behind a connection that is interrupted.
 */
import { expect, test, vi } from 'vitest'
import { connect } from '../../../packages/client/index.ts'
import { Proxies } from '../../../packages/testing/cluster/proxies.ts'
import { cluster } from '../../../packages/testing/index.ts'
import { Mirror } from '../../../test/support/node/live-queries.test-kit.ts'
import {
  expectedRows,
  indexChoices,
  listRecords,
  pick,
  randomKey,
  randomQuery,
  writeRandomly,
} from '../../../test/support/node/queries.test-model.ts'
import { seeds } from '../../../test/support/random-runs.ts'
import { prng, type Prng } from '../../base/prng.ts'
import type { Where } from '../../handles/where-filter.ts'
import { createHttp } from '../../service/http/create-http-api.ts'
import type { SpaceHandle } from '../../node/api/space-handle.ts'
import type { SkeinNode } from '../../node/node.ts'

const slowPoll = { timeout: 60_000, interval: 20 }
const nodes = [0, 1, 2]
/** The query whose result each fault changes on purpose. No random query has the operator `eq`. */
const scripted = { prefix: 'a/', where: { status: { eq: 'failed' } } }

interface Subject {
  readonly at: number
  readonly query: { readonly prefix: string; readonly where: Where; readonly select?: readonly string[] }
  readonly mirror: Mirror
  /** Ends the embedded reader. A client's reader has none. */
  stop?: () => Promise<void>
}

function subjectsFor(chance: Prng, at: number): Subject[] {
  const random = Array.from({ length: 4 }, () => {
    const { prefix = '', where = {}, select } = randomQuery(chance)
    return { prefix, where, ...(select && { select }) }
  })
  return [scripted, ...random].map((query) => ({ at, query, mirror: new Mirror() }))
}

test.each(seeds(1, 30))(
  '[W7] [W8] every live query equals a filter over the listing, seed %i',
  { timeout: 300_000 },
  async (seed) => {
    const chance = prng(seed)
    await using fleet = await cluster(3, { node: { durability: 'os' } })
    const nodeAt = (at: number): SkeinNode => fleet.nodes[at] as SkeinNode
    const spaceAt = (at: number): SpaceHandle => nodeAt(at).space('shop').as({ local: true })
    await spaceAt(0).createIndex(pick(chance, indexChoices))
    writeRandomly(chance, spaceAt(0), 100)
    await fleet.converged()

    const embedded = nodes.flatMap((at) => subjectsFor(chance, at))
    const follow = (subject: Subject): void => {
      const { at, query, mirror } = subject
      const live = spaceAt(at).watch({
        ...query,
        initial: true,
        ...(mirror.token !== undefined && { since: mirror.token }),
      })
      const ended = mirror.follow(live)
      subject.stop = () => live.return().then(() => ended)
    }
    embedded.forEach(follow)

    const proxies = new Proxies(() => 0)
    await using cleanUp = new AsyncDisposableStack()
    cleanUp.defer(() => proxies.close())
    const serve = async (): Promise<AsyncDisposable> => {
      const started = await createHttp({ node: nodeAt(0), port: 0, auth: 'none' })
      proxies.forward(0, Number(new URL(started.url).port))
      return started
    }
    let server = await serve()
    cleanUp.defer(() => server[Symbol.asyncDispose]())
    await using client = await connect({
      node: `http://127.0.0.1:${await proxies.listen(1, 0)}`,
      onEvent: () => undefined,
    })
    const remote = subjectsFor(chance, 0)
    for (const { query, mirror } of remote) void mirror.follow(client.space('shop').watch({ ...query, initial: true }))

    const check = async (subjects: readonly Subject[], step: string): Promise<void> => {
      await vi.waitFor(async () => {
        const listings = await Promise.all(nodes.map((at) => listRecords(spaceAt(at))))
        for (const { at, query, mirror } of subjects) {
          const rows = expectedRows(listings[at] ?? [], query).map(({ key, value }) => [key, value] as const)
          const { isReady, violations } = mirror
          const expected = { isReady: true, violations: [], rows: Object.fromEntries(rows) }
          expect({ isReady, violations, rows: mirror.rows }, JSON.stringify({ step, at, query })).toEqual(expected)
        }
      }, slowPoll)
    }
    const restart = async (at: number, end: () => Promise<void>): Promise<void> => {
      const readers = embedded.filter((subject) => subject.at === at)
      if (at === 0) await server[Symbol.asyncDispose]()
      await end()
      for (const subject of readers) await subject.stop?.()
      await fleet.restart(at)
      writeRandomly(chance, spaceAt(at), 10)
      readers.forEach(follow)
      if (at === 0) server = await serve()
    }

    const faults: Readonly<Record<string, (at: number, other: number) => Promise<unknown>>> = {
      restart: () => restart(0, () => fleet.stop(0)),
      kill: (at) =>
        restart(at, () => {
          writeRandomly(chance, spaceAt(at), 10)
          return fleet.kill(at)
        }),
      async 'events lost in transit'() {
        // The second of these events comes after `ready`, so it has a token from which the client can resume.
        for (const n of [1, 2]) {
          spaceAt(0).record('a/in-transit').set({ status: 'failed', n })
          await check(remote, 'before the cut')
        }
        proxies.set(0, 1, { partition: 'blackhole' })
        spaceAt(0).delete('a/in-transit')
        writeRandomly(chance, spaceAt(0), 40)
        await check(embedded, 'while the client is disconnected')
        const each = vi.spyOn(nodeAt(0).queries, 'each')
        proxies.set(0, 1, { partition: 'reset' })
        writeRandomly(chance, spaceAt(0), 20)
        proxies.set(0, 1, { partition: 'none' })
        await check(remote, 'after reconnecting')
        expect(
          each.mock.calls.map(([, query]) => query),
          'resuming needs no scan',
        ).not.toContainEqual(scripted)
      },
      async 'absent readers'(at) {
        for (const subject of embedded) await subject.stop?.()
        writeRandomly(chance, spaceAt(at), 40)
        embedded.forEach(follow)
      },
      async 'concurrent writes'(at, other) {
        await fleet.partition([at])
        for (const side of [at, other]) writeRandomly(chance, spaceAt(side), 40)
        await check([...embedded, ...remote], 'during a partition')
        await fleet.heal()
      },
      async 'conflict resolution'(at, other) {
        await fleet.partition([at])
        spaceAt(at).record('a/disputed').set({ status: 'failed' })
        spaceAt(other).record('a/disputed').set({ status: 'done' })
        await fleet.heal()
        const conflict = await vi.waitUntil(async () => {
          await fleet.converged()
          const open = await Array.fromAsync(nodeAt(at).conflicts.list({ space: 'shop' }))
          return open.find(({ keys }) => keys.includes('a/disputed'))
        }, slowPoll)
        await check([...embedded, ...remote], 'before the decision')
        const status = spaceAt(at).record('a/disputed').get().value?.['status'] === 'done' ? 'failed' : 'done'
        await nodeAt(at).conflicts.resolve(conflict.id, {
          revision: conflict.revision,
          choice: { kind: 'write', value: status },
        })
        expect(spaceAt(at).record('a/disputed').get().value).toEqual({ status })
      },
      async 'snapshot merge'(at, other) {
        spaceAt(other).record('a/replaced').set({ status: 'failed' })
        await fleet.converged()
        const merged = vi.spyOn(nodeAt(at).liveQueries, 'merged')
        const others = nodes.filter((node) => node !== at)
        await fleet.partition([at], { mode: 'reset' })
        spaceAt(other).delete('a/replaced')
        spaceAt(other).record('a/replacement').set({ status: 'failed' })
        for (const side of [at, other]) writeRandomly(chance, spaceAt(side), 40)
        await fleet.converged({ nodes: others })
        for (const node of others) await nodeAt(node).prune({ retentionMs: 0, retentionBytes: 0 })
        await fleet.heal()
        await fleet.converged()
        expect(merged).toHaveBeenCalled()
      },
      async expiry(at) {
        spaceAt(at).as({ ttlMs: 1_000 }).record('a/expiring').set({ status: 'failed' })
        await expect.poll(() => spaceAt(at).has('a/expiring'), slowPoll).toBe(false)
      },
      purge: (at) => spaceAt(at).purge(randomKey(chance), { timeoutMs: 1, force: true }),
    }
    await check([...embedded, ...remote], 'at the start')
    const steps = Object.entries(faults).map(([name, fault]) => ({ name, fault, rank: chance.below(1_000) }))
    for (const { name, fault } of steps.toSorted((a, b) => a.rank - b.rank)) {
      const at = chance.below(3)
      await fault(at, (at + 1) % 3)
      await fleet.converged()
      await check([...embedded, ...remote], name)
      for (const node of nodes) writeRandomly(chance, spaceAt(node), 10)
      await fleet.converged()
      await check([...embedded, ...remote], `after ${name}`)
    }
    const kinds = new Set(remote.flatMap(({ mirror }) => [...mirror.kinds]))
    expect([...kinds].toSorted()).toEqual(['enter', 'leave', 'ready', 'row', 'update'])
  },
)
