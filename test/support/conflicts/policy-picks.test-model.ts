/**
 * The oracle for what nodes decide by themselves. It knows the network, and so checks these promises:
 *
 * 18. A policy decides only on a complete view. Its node has what the fleet had when that node was restored, builds no
 *     index, and has what its reachable peers had when the conflict appeared there.
 * 19. If two picks had not seen each other, saw different records, and each made the record lose that the other kept, a
 *     conflict says so while both records are out, until a decision has seen both. Decisions are not called contradictory unless they were concurrent.
 */
import { isDeepStrictEqual } from 'node:util'
import { record } from '../../../src/crdt/types/record.ts'
import { countMissing, covers, type Dot, type ReadonlyVector } from '../../../src/crdt/version-vector.ts'
import type { History, Site } from './conflicts.test-kit.ts'
import { pairsOf, type Reporter } from './observed-values.test-model.ts'

interface Decision extends Dot {
  readonly seen: ReadonlyVector
  readonly id: string
  readonly keys: readonly string[]
  /** The ranges and seats of the records, as the decider saw them. */
  readonly places: readonly unknown[]
  readonly kept: string | undefined
  readonly losers: readonly string[]
}

/** What a site must have before its policies decide. */
interface Owed {
  /** By conflict: what each peer had when it appeared. A peer is dropped once it has been unreachable. */
  readonly byConflict: Map<string, Map<Site, ReadonlyVector>>
  readonly atRestore: readonly ReadonlyVector[]
}

export class PolicyOracle {
  readonly #history: History
  readonly #report: Reporter
  readonly #owed = new Map<Site, Owed>()
  readonly #decisions: Decision[] = []

  constructor(history: History, report: Reporter) {
    this.#history = history
    this.#report = report
    for (const site of history.sites) this.watch(site)
  }

  /** Call this again after each restore. */
  watch(site: Site): void {
    const others = this.#history.sites.filter((other) => other !== site && !other.isDown)
    const atRestore = site.isJoining ? others.map(({ space }) => new Map(space.vector)) : []
    this.#owed.set(site, { byConflict: new Map(), atRestore })
    const { decisions } = site.layer
    const resolve = decisions.resolve.bind(decisions)
    decisions.resolve = (id, resolution, nowMs) => {
      const seen = new Map(site.space.vector)
      const { keys = [], sides = [] } = site.get(id) ?? {}
      const places = keys.map((key) => placeOf(site, key))
      const picked = sides.find(({ name }) => name === resolution.choice.side)
      if (resolution.automatic === true) this.#checkView(site, id)
      const committed = resolve(id, resolution, nowMs)
      const pick = { kept: picked?.key, losers: picked?.losers?.keys ?? [] }
      if (committed.dot !== undefined) this.#decisions.push({ ...committed.dot, seen, id, keys, places, ...pick })
      return committed
    }
  }

  /** Call this after each step of a site, and after each change of the network. */
  follow(): void {
    const { sites } = this.#history
    for (const [site, { byConflict, atRestore }] of this.#owed) {
      const reachable = site.isDown ? [] : sites.filter((other) => other !== site && !other.isDown)
      for (const { change, id } of site.events.splice(0)) {
        if (change !== 'opened') continue
        byConflict.set(id, new Map(reachable.map((other) => [other, new Map(other.space.vector)])))
        if (reachable.some(({ space }) => lacks(site, space.vector)))
          this.#report.count('a conflict appears on a site that lags')
        if (site.isBuilding) this.#report.count('a conflict appears on half an index')
      }
      for (const peers of byConflict.values())
        for (const peer of peers.keys()) if (!reachable.includes(peer)) peers.delete(peer)
      if (atRestore.some((vector) => lacks(site, vector)) && site.layer.index.rows.size > 0)
        this.#report.count('a restored site has old conflicts')
    }
  }

  /** Promise 18. */
  #checkView(site: Site, id: string): void {
    const violate = (what: string): void =>
      this.#report.violate('conflicts', `a policy of site ${site.number} decides ${what}`)
    const { byConflict, atRestore } = this.#owed.get(site) as Owed
    if (atRestore.some((vector) => lacks(site, vector))) violate('before the restored site has joined')
    if (site.layer.index.definitions.some(({ signature }) => site.space.indexes.find(signature)?.isBuilt !== true))
      violate('on half an index')
    for (const [peer, vector] of byConflict.get(id) ?? [])
      if (lacks(site, vector)) violate(`without what site ${peer.number} had when the conflict appeared`)
  }

  /** Promise 19. Call this when all sites have the same data. */
  checkAtRest(site: Site): void {
    const decisions = this.#decisions.filter((decision) => covers(site.space.vector, decision))
    const concurrent = pairsOf(decisions).filter(([a, b]) => !covers(a.seen, b) && !covers(b.seen, a))
    const contradictory = site.open().filter((conflict) => conflict.contradictory)
    for (const [a, b] of concurrent) {
      const [ofA = '', ofB = ''] = [a.kept, b.kept]
      if (!a.losers.includes(ofB) || !b.losers.includes(ofA) || isDeepStrictEqual(a.places, b.places)) continue
      const hasSeenBoth = ({ seen, id }: Decision): boolean =>
        covers(seen, a) && covers(seen, b) && [a.id, b.id].includes(id)
      if (decisions.some(hasSeenBoth) || ![ofA, ofB].every((key) => isWaitlisted(site, key))) continue
      this.#report.count(`two picks cross, in ${a.id === b.id ? 'one conflict' : 'two conflicts'}`)
      if (!contradictory.some(({ keys }) => keys.includes(ofA) && keys.includes(ofB)))
        this.#report.violate('conflicts', `${ofA} and ${ofB} have lost to each other, and no conflict says so`)
    }
    for (const { id, summary } of contradictory)
      if (!concurrent.some((pair) => pair.some((decision) => decision.id === id)))
        this.#report.violate('conflicts', `no decisions were concurrent, but ${summary}`)
  }
}

function lacks({ space }: Site, vector: ReadonlyVector): boolean {
  return countMissing(vector, space.vector) > 0
}

function isWaitlisted(site: Site, key: string): boolean {
  return (site.read(key, record) as { readonly status?: string } | undefined)?.status === 'waitlisted'
}

function placeOf(site: Site, key: string): unknown {
  const { status: _status, ...place } = (site.read(key, record) ?? {}) as Readonly<Record<string, unknown>>
  return place
}
