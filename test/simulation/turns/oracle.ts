/** The promises of conditional writes (OW1 to OW5 in docs/internals/spec.md), judged from what the callers observe. */
import { isDeepStrictEqual } from 'node:util'
import { silenceMs } from '../../../src/coordination/timing.ts'
import { covers, type Dot } from '../../../src/crdt/version-vector.ts'
import type { AppliedDelta } from '../../../src/replica/replica.ts'
import type { Space } from '../../../src/replica/space.ts'
import { decodePacket } from '../../../src/wire/codec.ts'
import type { CheckerContext } from '../../../packages/testing/sim/checker-interface.ts'
import type { Host } from '../../../packages/testing/sim/node-driver.ts'
import { spaceOf } from '../../../packages/testing/simulated-program.ts'
import { openConflicts } from '../checkers/conflicts.ts'
import type { EndedCall } from './calls.ts'
import { hasSlowLink, healthyFromMs, type Climate } from './scenarios.ts'

export const hotKey = 'hot'
export const probePrefix = 'probe/'
/** The entries of generated programs. They have all types, expire, and also get plain writes. */
export const programPrefix = 'program/'

/** What the messages before and after a wait, and the ticks of its timers, add to it. */
const transitMs = 100
/** The longest wait under any faults. */
const maxWaitMs = 2_000 + transitMs
/** One fault can cause two waits in a row: for a peer that has fallen silent, and then for a write that it had made. */
const maxWaitForOneFaultMs = 2 * silenceMs + transitMs
/** The wait for missed writes outlasts the last step of their transfer by this long. */
const transferGapMs = 1_500
/** An uncontended write that takes longer has paid for a fault. A node may pay when it begins, and when it ends. */
const slowMs = 450
const maxSlowCalls = 2
/** The least share of the increments that a node gets, as a fraction of an equal share. */
const minShare = 1 / 2
const incrementsPerNode = 8
/** How long after the last conditional write a healthy fleet may still use the channel. */
const quietAfterMs = 500

type Winner = EndedCall & { readonly dot: Dot }

export function readRecord(host: Host, space: Space, key: string): { n: number | undefined; version: string } {
  const { value, version = '' } = spaceOf(host, space.name)?.record(key).get() ?? {}
  return { n: value?.['n'] as number | undefined, version }
}

export class TurnOracle {
  readonly #context: CheckerContext
  readonly #climate: Climate
  /** By key: the successful calls that wrote or read it, and all deltas that changed it. */
  readonly #winners = new Map<string, Winner[]>()
  readonly #changes = new Map<string, Dot[]>()
  #totalIncrements = 0
  /** By node index. Until every node has made one increment, no node's further ones are counted. */
  readonly #increments = new Map<number, number>()
  readonly #advancedMs = new Map<number, number>()
  readonly #slowCalls = new Map<number, number>()
  /** The nodes that have had no turn since the faults ended. */
  readonly #awaitingTurn = new Set<Host>()
  #openCalls = 0
  #lastCallMs = -Infinity
  #lastLinkMs = -Infinity

  constructor(context: CheckerContext, climate: Climate) {
    this.#context = context
    this.#climate = climate
  }

  /** The agents of a node have started. */
  started(host: Host): void {
    this.#increments.set(host.index, this.#increments.get(host.index) ?? 0)
    // An old peer that ranks first is never the home, and chaos may leave the home unreachable.
    const canHaveTurn = this.#climate !== 'chaos' && this.#climate !== 'old peer'
    if (canHaveTurn) this.#awaitingTurn.add(host)
  }

  get hasMeasuredShares(): boolean {
    return this.#climate === 'calm' && sum(this.#increments.values()) >= incrementsPerNode * this.#increments.size
  }

  awaitsTurn(host: Host): boolean {
    return this.#awaitingTurn.has(host)
  }

  /** The home has told a node that its queue advances. */
  advanced({ index }: Host): void {
    this.#advancedMs.set(index, this.#context.now)
  }

  began(): void {
    this.#openCalls++
  }

  /** A call that `began` has ended. */
  returned(): void {
    this.#openCalls--
    this.#lastCallMs = this.#context.now
  }

  applied({ delta, own }: AppliedDelta): void {
    if (!own) return
    const dot = { origin: delta.origin, seq: delta.seq }
    for (const { key } of [...delta.writes, ...delta.clears]) listOf(this.#changes, key).push(dot)
  }

  ended(call: EndedCall): void {
    const { host, dot, error, withoutTurn } = call
    this.returned()
    this.#count(error?.code ?? (dot === undefined ? 'changed nothing' : withoutTurn ? 'without a turn' : 'in turn'))
    this.#checkWait(call)
    if (this.#climate === 'chaos' && !this.#isSound(call)) return
    if (error !== undefined) this.#checkRejection(call)
    if (dot === undefined) return
    this.#checkWinner({ ...call, dot })
    if (writes(call, hotKey)) this.#incremented(host)
    if (!withoutTurn && this.#context.healed) this.#awaitingTurn.delete(host)
    if (withoutTurn && this.#climate === 'calm' && !this.#context.healed)
      this.#context.violate('one winner', `${describe(call)} had no turn in a healthy fleet`)
  }

  /** [OW5] */
  sent(host: Host, bytes: Uint8Array): void {
    const { now } = this.#context
    const { frames } = decodePacket(bytes)
    // A ping on behalf of the last call may have had to wait for its link.
    if (now <= this.#lastCallMs + maxWaitMs && frames.some(({ kind }) => kind === 'hello')) this.#lastLinkMs = now
    if (now <= Math.max(this.#lastCallMs, this.#lastLinkMs) + quietAfterMs) return
    if (!frames.some((frame) => frame.kind === 'channel' && frame.channel === 'turns')) return
    if (this.#climate === 'calm' && this.#openCalls === 0)
      this.#context.violate('idle turns', `node ${host.index} uses the channel without a conditional write`)
  }

  pendingWork(): string | undefined {
    const [host] = this.#awaitingTurn
    if (host !== undefined) return `the conditional writes of node ${host.index} still have no turn`
    // In chaos, a half-open link can outlast the faults. The peer behind it is pinged until the link has been replaced.
    return this.#climate === 'chaos' ? this.#leftoverWork() : undefined
  }

  quiescent(): void {
    const leftover = this.#leftoverWork()
    if (leftover !== undefined) this.#context.violate('idle turns', leftover)
    if (this.#climate === 'calm') this.#checkHealthyOutcome()
  }

  #leftoverWork(): string | undefined {
    const { hosts, options } = this.#context
    // A node keeps pinging a peer that is a member and does not answer.
    if (this.#climate === 'old peer' || options.lost.length > 0) return undefined
    const host = hosts.find(({ current }) => current !== undefined && current.turns.wakeAt !== Infinity)
    return host && `node ${host.index} still has a request or a timer`
  }

  #incremented({ index }: Host): void {
    this.#totalIncrements++
    if (![...this.#increments.values()].includes(0)) return void addOne(this.#increments, index)
    this.#increments.set(index, 1)
    // The home's agents run unopposed until the first requests of the others arrive.
    const headStart = 100 + 5 * this.#context.options.latencyMs[1]
    if (this.#climate === 'calm' && this.#totalIncrements > headStart)
      this.#context.violate('fair turns', `a node has made none of the first ${headStart} increments`)
  }

  /** [OW1] Every increment is kept, no node has starved, and there is no conflict. */
  #checkHealthyOutcome(): void {
    const context = this.#context
    const name = context.spaceNames[0] as string
    const counts = [...this.#increments.values()]
    const total = this.#totalIncrements
    if (Math.min(...counts) < Math.max(1, Math.floor((minShare * sum(counts)) / counts.length)))
      context.violate('fair turns', `the nodes made ${counts.join(', ')} increments`)
    for (const host of context.holders(name)) {
      const { n } = readRecord(host, host.replica?.find(name) as Space, hotKey)
      if (n !== total) context.violate('one winner', `node ${host.index} has kept ${n} of ${total} increments`)
      const isGuarded = (key: string): boolean => this.#winners.has(key) && !key.startsWith(programPrefix)
      const conflict = openConflicts(host, name).find(({ keys }) => keys.some(isGuarded))
      if (conflict !== undefined)
        context.violate('one winner', `node ${host.index} has a conflict (${conflict.kind}) on ${conflict.keys.join()}`)
    }
  }

  /** [OW1] Two calls have both won if the earlier wrote an entry on which the later depends, without having seen it. */
  #checkWinner(call: Winner): void {
    const rivals = new Set<Winner>()
    for (const key of keysOf(call)) {
      const earlier = listOf(this.#winners, key)
      for (const other of earlier) {
        if (covers(call.vector, other.dot) || !writes(other, key)) continue
        const isSameVersion = call.versions[key] === other.versions[key]
        const areInTurn = isSameVersion && !call.withoutTurn && !other.withoutTurn
        if (other.endedMs >= healthyFromMs(this.#climate, this.#context) || (this.#climate === 'stalls' && areInTurn))
          this.#context.violate('one winner', `both ${describe(other)} and ${describe(call)} have won ${key}`)
        if (isSameVersion) rivals.add(other)
      }
      earlier.push(call)
    }
    if (rivals.size > 0) this.#count('a second winner')
    if (!call.withoutTurn && [...rivals].some(({ withoutTurn }) => !withoutTurn)) this.#count('a second winner in turn')
  }

  /** [OW2] The time for which the caller's own process was frozen is not a wait. */
  #checkWait(call: EndedCall): void {
    const { host, startedMs, endedMs } = call
    if (host.frozenUntil >= startedMs) return
    // [OW11] Only in chaos does a node miss enough writes to wait for them.
    if (this.#climate === 'chaos' && call.sawTransfer) return
    const context = this.#context
    const waitedMs = endedMs - startedMs
    const isOneFault = !['calm', 'stalls', 'chaos'].includes(this.#climate)
    // The queue also advances when another call of this node wins the same entries, which the home does not report.
    const ahead = this.#winners
      .get(keysOf(call)[0] ?? '')
      ?.findLast((other) => other.host === host && isDeepStrictEqual(keysOf(other), keysOf(call)))
    const blockedMs = endedMs - Math.max(startedMs, this.#advancedMs.get(host.index) ?? 0, ahead?.endedMs ?? 0)
    // A client's queue of transactions keeps its turn for several runs, so waiting behind others is no cost of the fault.
    const paidMs = call.retry === undefined ? waitedMs : blockedMs
    const catchUpMs = this.#climate === 'chaos' && call.joinedCatchUp ? transferGapMs : 0
    if (isOneFault ? paidMs > maxWaitForOneFaultMs : blockedMs > maxWaitMs + catchUpMs)
      context.violate('bounded waits', `${describe(call)} has waited for ${waitedMs} ms`)
    if (!isOneFault || waitedMs <= slowMs || keysOf(call)[0]?.startsWith(probePrefix) !== true) return
    this.#count('an uncontended write paid for a fault')
    // Each restart is a fault, and so is each time that a slow link falls behind again.
    if (this.#climate === 'restarts' || hasSlowLink(context.actions)) return
    if (addOne(this.#slowCalls, host.index) > maxSlowCalls)
      context.violate('bounded waits', `node ${host.index} has paid for one fault more than ${maxSlowCalls} times`)
  }

  /** [OW2] and [OW4] A call fails only because its node has received another write to the entry. */
  #checkRejection(call: EndedCall): void {
    const { host, space, error, vector, readVector } = call
    const context = this.#context
    // In chaos, a conflict may hold the entry.
    if (error?.code === 'entry_held' && this.#climate === 'chaos') return
    if (error?.code !== 'version_mismatch' && error?.code !== 'claim_held')
      return context.violate('bounded waits', `${describe(call)} has failed: ${error?.message}`)
    const isClaim = error.code === 'claim_held'
    const key = (isClaim ? keysOf(call)[0] : error.details['key']) as string
    if (key.startsWith(programPrefix)) return
    const isCause = (dot: Dot): boolean => covers(vector, dot) && (isClaim || !covers(readVector, dot))
    if (!listOf(this.#changes, key).some(isCause))
      return context.violate('true rejections', `${describe(call)} was rejected, although ${key} is unchanged`)
    if (isClaim) return
    const { n, version } = readRecord(host, space, key)
    const reported = [error.details['version'], error.details['value']]
    if (n !== undefined && !isDeepStrictEqual(reported, [version, { n }]))
      context.violate('true rejections', `${describe(call)} was told ${JSON.stringify(reported)}, but ${key} is ${n}`)
  }

  /** A dot identifies one write, and the caller's own node and space are intact. */
  #isSound({ space }: EndedCall): boolean {
    return !space.deleted && !this.#context.rolledBack && !this.#context.cloned
  }

  #count(event: string): void {
    this.#context.count(`turns, ${this.#climate}: ${event}`)
  }
}

function keysOf({ operations, versions }: EndedCall): string[] {
  return [...new Set([...operations.map(({ key }) => key), ...Object.keys(versions)])]
}

function writes({ operations }: EndedCall, key: string): boolean {
  return operations.some((operation) => operation.key === key)
}

function describe(call: EndedCall): string {
  return `the call of node ${call.host.index} on ${keysOf(call).join()} from ${call.startedMs} to ${call.endedMs} ms`
}

function sum(counts: Iterable<number>): number {
  return [...counts].reduce((total, count) => total + count, 0)
}

function listOf<T>(lists: Map<string, T[]>, key: string): T[] {
  if (!lists.has(key)) lists.set(key, [])
  return lists.get(key) as T[]
}

function addOne(counts: Map<number, number>, index: number): number {
  const count = (counts.get(index) ?? 0) + 1
  counts.set(index, count)
  return count
}
