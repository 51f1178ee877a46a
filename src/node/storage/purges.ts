/**
 * Purging on this node. Each purge, requested here or by a peer, is carried out once, in the background: clean the log,
 * wait for the disk, rewrite the store's files, and then record in the space that this node is done. A local row also
 * records it in this directory, so a restored older directory repeats the purge.
 */
import { SkeinError } from '../../base/errors.ts'
import { decodeValue, encodeValue } from '../../base/msgpack.ts'
import type { Dot } from '../../crdt/dot.ts'
import { purgeKey, purgePrefix, purgeType, type Purge, type PurgeReading } from '../../replica/purge-record.ts'
import { caseKey, queueKey, rescuedPrefix } from '../../conflicts/keys.ts'
import { hasRescued, hasWaiting, isDeletedSpace } from '../../conflicts/record/rescued.ts'
import { mostTimerMs } from '../../base/waiting/safe-within.ts'
import { beginPurge, purgeLog, purgesDone } from '../../replica/purge.ts'
import type { Applied } from '../../replica/replica.ts'
import { localKey } from '../../replica/row-keys.ts'
import type { Space } from '../../replica/space.ts'
import type { NodeId } from '../../wire/frame.ts'
import { nextTurn } from './commits.ts'
import type { ReachOptions } from '../fleet/fleet.ts'
import type { SkeinNode } from '../node.ts'
import type { NodePart } from '../part.ts'
import { listOf, object, text, type ValueOf } from '../../base/schema.ts'

export const purgeReport = object(
  { done: listOf(text), waiting: listOf(text) },
  'The nodes that have done it, and the living ones that have not reported it yet.',
)
export interface PurgeReport extends ValueOf<typeof purgeReport> {}

/** Retry a purge that failed after this time. The disk may have been full, or a snapshot was being received. */
const againMs = 2_000
const lookMs = 50
/** How many records one delta reports as done: some 100 KB. */
const doneAtOnce = 1000

export class Purges implements NodePart {
  readonly #node: SkeinNode
  /** Purge records that still have to be checked. */
  readonly #waiting = new Map<Space, Set<string>>()
  #running: Promise<void> | undefined
  #timer: NodeJS.Timeout | undefined
  #isInBuckets = false

  constructor(node: SkeinNode) {
    this.#node = node
  }

  /** Continues purges that an earlier run did not finish. */
  async start(): Promise<void> {
    for (const space of this.#node.replica.spaces) await this.#look(space)
  }

  /** An applied delta may contain a purge, or the report that a node has carried one out. */
  applied({ space, delta }: Applied): void {
    for (const { key } of delta.writes) {
      if (key.charCodeAt(0) === 0 && key.startsWith(purgePrefix)) this.#want(space, [key])
    }
  }

  /** Cells merged from another replica may contain purges too. */
  merged(space: Space): void {
    void this.#look(space).catch(() => undefined)
  }

  /** Records the purge in the space, so that every node carries it out. Resolves once it is done and on disk here. */
  async purge(space: Space, key: string, reason: string | undefined, agent: string): Promise<PurgeReport> {
    const node = this.#node
    node.writable()
    const others: string[] = []
    const concerned = node.conflicts.list({ space: space.name, state: 'all' })
    const rescues: string[] = []
    for await (const conflict of concerned) {
      const { id, keys } = conflict
      if (isDeletedSpace(conflict) && hasRescued(space.entry(rescuedPrefix + id), key)) rescues.push(id)
      else if (keys.includes(key)) others.push(caseKey(id), queueKey(id))
    }
    for (const id of rescues) {
      // The case is the only way to the values of other entries that wait with this one.
      if (hasWaiting(space.entry(rescuedPrefix + id))) {
        const what = `conflict ${id} holds values of ${key} from a deleted space, and must be decided before the purge`
        throw new SkeinError('entry_held', what, { key, conflict: id })
      }
      others.push(caseKey(id), queueKey(id), rescuedPrefix + id)
    }
    const { batch } = beginPurge(node.replica, space, key, others, { nowMs: node.now(), agent, reason })
    node.wrote(batch, 'os')
    const record = purgeKey(key)
    await this.#until(() => this.#ofNode(space, record, node.id), { timeoutMs: Infinity })
    return this.status(space, key)
  }

  /** Which members have carried out every purge of the entry, as far as is known here. */
  status(space: Space, key: string): PurgeReport {
    const record = purgeKey(key)
    const { purges, done } = this.#read(space, record)
    // Without a purge, no member counts as done.
    if (purges.length === 0) return { done: [], waiting: [] }
    const members = [this.#node.id, ...this.#holders(space)]
    const isDone = (node: string): boolean => this.#ofNode(space, record, node)
    return {
      done: [...new Set([...members, ...done.keys()])].filter(isDone).sort(),
      waiting: members.filter((node) => !isDone(node)).sort(),
    }
  }

  /** Resolves once all living members have confirmed, at the timeout, or when the signal is aborted. */
  async everywhere(space: Space, key: string, options: ReachOptions): Promise<PurgeReport> {
    await this.#until(() => this.status(space, key).waiting.length === 0, options)
    return this.status(space, key)
  }

  async end(): Promise<void> {
    clearTimeout(this.#timer)
    this.#waiting.clear()
    await this.#running?.catch(() => undefined)
  }

  #read(space: Space, record: string): PurgeReading {
    return purgeType.read(space.entry(record).cells(purgeType.id)).value
  }

  #ofNode(space: Space, record: string, node: string): boolean {
    const { purges, done } = this.#read(space, record)
    const own = done.get(node) ?? []
    return purges.every(({ dot }) => own.some((one) => one.origin === dot.origin && one.seq === dot.seq))
  }

  /** Looks again and again, because members come and go. */
  #until(isSo: () => boolean, { timeoutMs = 60_000, signal }: ReachOptions): Promise<void> {
    return new Promise((resolve, reject) => {
      const look = (): void => {
        if (!this.#node.isOpen) return end(() => reject(new SkeinError('closed', 'the node is closed')))
        if (signal?.aborted === true || isSo()) end(resolve)
      }
      const every = setInterval(look, lookMs)
      const timer = timeoutMs > mostTimerMs ? undefined : setTimeout(() => end(resolve), timeoutMs)
      const end = (then: () => void): void => {
        clearInterval(every)
        clearTimeout(timer)
        then()
      }
      look()
    })
  }

  async #look(space: Space): Promise<void> {
    this.#want(space, await Array.fromAsync(this.#node.scans.entries(space, purgePrefix, '', ({ key }) => key)))
  }

  #want(space: Space, records: Iterable<string>): void {
    const waiting = this.#waiting.get(space) ?? new Set()
    for (const record of records) waiting.add(record)
    if (waiting.size === 0) return
    this.#waiting.set(space, waiting)
    // Start after the current step of the machine has ended.
    this.#running ??= nextTurn()
      .then(() => this.#work())
      .finally(() => {
        this.#running = undefined
      })
  }

  async #work(): Promise<void> {
    for (const [space, records] of this.#waiting) {
      this.#waiting.delete(space)
      if (space.deleted || !this.#node.isOpen) continue
      try {
        await this.#carryOut(space, records)
      } catch (error) {
        if (!(error instanceof SkeinError)) throw error
        this.#again(space, records)
      }
    }
  }

  #again(space: Space, records: Iterable<string>): void {
    this.#timer = setTimeout(() => this.#want(space, records), againMs)
    this.#timer.unref()
  }

  /**
   * Carries out all purges together, because files are rewritten as a whole and a new node learns of every purge at
   * once.
   */
  async #carryOut(space: Space, records: ReadonlySet<string>): Promise<void> {
    const node = this.#node
    const isDue = ({ dot }: Purge): boolean => !this.#isKept(space, dot)
    // A new node created from a backup has the local rows, but has never reported these purges as done.
    const isOpen = (record: string): boolean =>
      !this.#ofNode(space, record, node.id) || this.#read(space, record).purges.some(isDue)
    const open = [...records].filter(isOpen)
    if (open.length === 0) return void this.#purgeBuckets(space, [...records])
    // A snapshot being received is kept in rows of its own, which are removed once it is adopted.
    if (space.catchingUp || space.staging !== undefined) return this.#again(space, open)
    const due = open.flatMap((record) => this.#read(space, record).purges.filter(isDue))
    await node.flush()
    for (const purge of due) {
      for (const changed of purgeLog(space, purge)) {
        if (changed > 0) await this.#flush()
        else await nextTurn()
        if (!node.isOpen) return
      }
      // From here on, no conflict can be found with the purged content.
      node.conflicts.purged(space, purge)
    }
    await this.#flush()
    if (due.length > 0) await node.store.compact()
    const { replica, id } = node
    node.writable()
    for (const { dot } of due) replica.keep(doneKey(space, dot), encodeValue(node.now()))
    const done = open.map((record) => {
      const dots = this.#read(space, record).purges.map(({ dot }) => dot)
      return { record, dots: dots.filter((dot) => this.#isKept(space, dot) || isAmong(due, dot)) }
    })
    for (let at = 0; at < done.length; at += doneAtOnce) {
      node.wrote(purgesDone(replica, space, id, done.slice(at, at + doneAtOnce), node.now()).batch, 'os')
    }
    await node.flush()
  }

  /**
   * Purges the buckets once all members have carried out the purge. Before that, a member could bring the values back with a snapshot. Every
   * report of a member leads here again.
   */
  async #purgeBuckets(space: Space, records: readonly string[]): Promise<void> {
    const node = this.#node
    const { replica } = node
    const { buckets } = node.machine.holders
    const members = this.#holders(space).filter((member) => !buckets.has(member))
    const due = records.filter(
      (record) =>
        members.every((member) => this.#ofNode(space, record, member)) &&
        [...buckets.keys()].some((bucket) => !this.#ofNode(space, record, bucket)),
    )
    if (due.length === 0 || this.#isInBuckets) return
    this.#isInBuckets = true
    const isDone = await Promise.all(node.network.transports.map(async (transport) => transport.purge?.())).then(
      () => true,
      () => false,
    )
    this.#isInBuckets = false
    if (!node.isOpen || space.deleted) return
    if (!isDone) return this.#again(space, due)
    const done = due.map((record) => ({ record, dots: this.#read(space, record).purges.map(({ dot }) => dot) }))
    for (const bucket of buckets.keys()) node.wrote(purgesDone(replica, space, bucket, done, node.now()).batch, 'os')
    // More purges may have been asked for meanwhile.
    await this.#look(space)
  }

  /** The living members that hold a space, except this node, and its buckets. */
  #holders(space: Space): readonly NodeId[] {
    return this.#node.machine.holders.keepers(space).map((holder) => holder.node)
  }

  async #flush(): Promise<void> {
    this.#node.wrote(this.#node.replica.batch, 'os')
    await this.#node.flush()
  }

  #isKept(space: Space, dot: Dot): boolean {
    const row = this.#node.store.get(doneKey(space, dot))
    return row !== undefined && typeof decodeValue(row) === 'number'
  }
}

function isAmong(purges: readonly Purge[], { origin, seq }: Dot): boolean {
  return purges.some(({ dot }) => dot.origin === origin && dot.seq === seq)
}

function doneKey({ number }: Space, { origin, seq }: Dot): Uint8Array {
  return localKey(`purged/${number}/${origin}-${seq}`)
}
