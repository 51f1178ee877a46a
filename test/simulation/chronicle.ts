/** The simulator's record of every delta that was ever written. It does not depend on any disk. */
import { hash128, lanes } from '../../src/base/encoding/murmur-hash.ts'
import { advanceChain, extendsChain, startChain, type Chain, type Delta } from '../../src/crdt/delta.ts'
import type { Dot, OriginId, ReadonlyVector, Vector } from '../../src/crdt/version-vector.ts'
import type { Space } from '../../src/replica/space.ts'
import type { CheckerContext } from '../../packages/testing/sim/checker-interface.ts'

export interface KnownDelta {
  readonly delta: Delta
  readonly hash: number
  /** Everything that the writer had seen, without this delta. */
  readonly seen: ReadonlyVector
  readonly fault: string | undefined
  readonly chain: Chain
  readonly before: KnownDelta | undefined
}

/** A replica's position in the history of an origin. */
interface Standing {
  readonly origin: OriginId
  readonly seq: number
  readonly chain: Chain
  /** Set if the origin was closed there because of a fork. */
  readonly fork: unknown
}

export class SpaceChronicle {
  readonly #space: Space
  /** By sequence. Several entries for one sequence if a memory was cloned. */
  readonly #byOrigin = new Map<OriginId, KnownDelta[][]>()
  readonly #forked = new Set<OriginId>()

  constructor(space: Space) {
    this.#space = space
  }

  /** The delta with these bytes, which include a hash of everything before it. */
  find({ origin, seq }: Dot, body: Uint8Array): KnownDelta | undefined {
    const hash = hashOf(body)
    return this.#byOrigin.get(origin)?.[seq - 1]?.find((known) => known.hash === hash)
  }

  get(origin: OriginId, seq: number, chain: Chain): KnownDelta | undefined {
    return this.#byOrigin.get(origin)?.[seq - 1]?.find((known) => isSame(known.chain, chain))
  }

  isForked(origin: OriginId): boolean {
    return this.#forked.has(origin)
  }

  /** Records a delta at its writer. Returns undefined if it does not follow a known one. */
  write(delta: Delta, body: Uint8Array, fault: string | undefined): KnownDelta | undefined {
    let known = this.#byOrigin.get(delta.origin)
    if (known === undefined) this.#byOrigin.set(delta.origin, (known = []))
    const before = known[delta.seq - 2]?.find((one) => extendsChain(delta, one.chain))
    if (delta.seq > 1 && before === undefined) return undefined
    const chain = before?.chain.slice() ?? startChain(this.#space.name, this.#space.generation, delta.origin)
    advanceChain(chain, body)
    const histories = (known[delta.seq - 1] ??= [])
    const seen: Vector = new Map(before?.seen)
    for (const { origin, seq } of delta.context) seen.set(origin, Math.max(seq, seen.get(origin) ?? 0))
    if (delta.seq > 1) seen.set(delta.origin, delta.seq - 1)
    const one = { delta, hash: hashOf(body), seen, fault, chain, before }
    histories.push(one)
    if (histories.length > 1) this.#forked.add(delta.origin)
    return one
  }

  /** The delta with that sequence, in the history that leads to `standing`. */
  inHistory({ origin, seq, chain }: Standing, at: number): KnownDelta | undefined {
    let known = this.get(origin, seq, chain)
    while (known !== undefined && known.delta.seq > at) known = known.before
    return known?.delta.seq === at ? known : undefined
  }

  /** Every delta that led a replica to its current position, in an order in which they can be applied. */
  *covered(standings: Iterable<Standing>): Iterable<KnownDelta> {
    const done: Vector = new Map()
    const histories = new Map<OriginId, KnownDelta[]>()
    const ended = new Map<OriginId, number>()
    for (const standing of standings) {
      const history: KnownDelta[] = []
      let known = this.get(standing.origin, standing.seq, standing.chain)
      for (; known !== undefined; known = known.before) history.push(known)
      histories.set(standing.origin, history.reverse())
      if (standing.fork !== undefined) ended.set(standing.origin, standing.seq)
    }
    const waiting = new Set(histories.keys())
    for (let moved = true; moved && waiting.size > 0;) {
      moved = false
      for (const origin of waiting) {
        for (;;) {
          const next = done.get(origin) ?? 0
          const known = histories.get(origin)?.[next]
          if (known === undefined) {
            waiting.delete(origin)
            break
          }
          const isReady = known.delta.context.every(
            (dot) => (done.get(dot.origin) ?? 0) >= Math.min(dot.seq, ended.get(dot.origin) ?? Infinity),
          )
          if (!isReady) break
          done.set(origin, next + 1)
          moved = true
          yield known
        }
      }
    }
  }
}

const chronicles = new WeakMap<CheckerContext, Map<string, SpaceChronicle>>()

/** What was written to a space in this run, as its checkers have seen it. */
export function chronicleOf(context: CheckerContext, space: Space): SpaceChronicle {
  let ofScene = chronicles.get(context)
  if (ofScene === undefined) chronicles.set(context, (ofScene = new Map<string, SpaceChronicle>()))
  let chronicle = ofScene.get(space.id)
  if (chronicle === undefined) ofScene.set(space.id, (chronicle = new SpaceChronicle(space)))
  return chronicle
}

function isSame(a: Chain, b: Chain): boolean {
  return a.every((lane, at) => lane === b[at])
}

function hashOf(bytes: Uint8Array): number {
  hash128(bytes, 0, bytes.length, 0x73696d, 0, 0, 0)
  return (lanes[0] as number) * 0x20_0000 + ((lanes[1] as number) & 0x1f_ffff)
}
