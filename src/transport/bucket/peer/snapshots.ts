/**
 * Snapshots of all spaces, from which a new member bootstraps and a lost fleet is restored. The bucket peer requests a
 * snapshot transfer from its node, as a joining node would, and stores the frames. It replays them to any node that
 * requests a snapshot, and that node verifies the Merkle root.
 *
 *   snap/NUMBER-ID/end          `spaces`, `ended`, `members`, the `tree-offer` of each space, and the `tree-cells` of small ones
 *   snap/NUMBER-ID/SPACE-PART   the `tree-cells` of one space
 *
 * A snapshot covers the log up to NUMBER. It is committed once its `end` object exists, and the highest number is
 * current. It is then announced in the log by one `tree-offer` per space, which carries the number as its session and
 * the heads that only the snapshot has.
 */
import { SkeinError } from '../../../base/errors.ts'
import type { Prng } from '../../../base/prng.ts'
import type {
  Dot,
  Frame,
  ReplicatedSpace,
  OriginId,
  SpaceId,
  SnapshotAck,
  SnapshotChunk,
  SnapshotBegin,
} from '../../../wire/frame.ts'
import type { ListedObject } from '../../storage/storage.ts'
import type { BucketSpace } from './kept-space.ts'
import type { BucketLog } from './log.ts'
import { padObjectNumber, logPrefix, parseObjectNumber, encodeBucketObject, snapshotPrefix } from './objects.ts'
import { listBucketObjects, type BucketSteps, type BucketTasks } from './requests.ts'

interface SnapshotsHost {
  readonly random: Prng
  readonly tasks: BucketTasks
  readonly spaces: ReadonlyMap<SpaceId, BucketSpace>
  /** Snapshots found to be corrupt. */
  readonly damaged: Set<string>
  readonly log: BucketLog
  readonly now: () => number
  /** Returns the time on the object store's clock. */
  readonly storeNow: () => number
  readonly say: (...frames: readonly Frame[]) => void
  readonly failed: (error: SkeinError) => void
}

export interface Snapshot {
  /** The folder that holds the snapshot's objects. */
  readonly folder: string
  /** The content of its `end` object. */
  readonly frames: readonly Frame[]
}

export interface FoundSnapshot extends Snapshot {
  readonly objects: readonly ListedObject[]
}

type TreeFrame = SnapshotBegin | SnapshotChunk | SnapshotAck

/** The size of one part. Untuned: at 4 Mbit/s or more, it arrives before the node considers its peer unresponsive. */
const partBytes = 2_097_152
/**
 * The cells of small spaces are inlined in the `end` object up to this total size, which saves one request per space.
 */
const maxInlineBytes = 524_288
const maxConcurrentDeletes = 16
const dayMs = 86_400_000

export class Snapshots {
  readonly #host: SnapshotsHost
  readonly #sessions = new Map<number, { readonly inbox: TreeFrame[]; task: number }>()
  #latest: FoundSnapshot | undefined

  constructor(host: SnapshotsHost) {
    this.#host = host
  }

  heard(frame: TreeFrame): void {
    const session = this.#sessions.get(frame.session)
    if (session === undefined) return
    session.inbox.push(frame)
    this.#host.tasks.wake(session.task, this.#host.now())
  }

  /** Called when the log announces a snapshot that covers it up to `upTo`. */
  announced(upTo: number): void {
    if (this.#latest !== undefined && parseObjectNumber(this.#latest.folder) < upTo) this.#latest = undefined
  }

  #start(session: number, steps: (inbox: TreeFrame[]) => BucketSteps, failed: (error: SkeinError) => void): void {
    const { tasks, now } = this.#host
    const sessions = this.#sessions
    const entry = { inbox: [], task: 0 }
    sessions.set(session, entry)
    function* run(): BucketSteps {
      try {
        yield* steps(entry.inbox)
      } finally {
        sessions.delete(session)
      }
    }
    entry.task = tasks.start(run(), failed, now())
  }

  /** Finds the latest readable snapshot. */
  *find(): BucketSteps<FoundSnapshot | undefined> {
    return (this.#latest = (yield* this.#readable(yield* listBucketObjects(this.#host.log.at(snapshotPrefix)), 1))[0])
  }

  /**
   * Returns the latest `count` readable snapshots, newest first. A readable snapshot cannot be forged without the fleet
   * key.
   */
  *#readable(objects: readonly ListedObject[], count: number): BucketSteps<readonly FoundSnapshot[]> {
    const { damaged, log } = this.#host
    const snapshots: FoundSnapshot[] = []
    for (const { name } of objects.filter((object) => object.name.endsWith('/end')).reverse()) {
      const folder = name.slice(0, -'/end'.length)
      const frames = damaged.has(folder) ? undefined : yield* log.readObject(name)
      if (frames === undefined || frames.length === 0) continue
      snapshots.push({ folder, frames, objects: objects.filter((object) => object.name.startsWith(folder)) })
      if (snapshots.length === count) break
    }
    return snapshots
  }

  /** Replays the latest snapshot of a space to the node. */
  serve(space: SpaceId, session: number): void {
    this.#start(session, (inbox) => this.#serve(space, session, inbox), this.#host.failed)
  }

  *#serve(space: SpaceId, session: number, inbox: TreeFrame[]): BucketSteps {
    const { damaged, log, say } = this.#host
    const snapshot = this.#latest ?? (yield* this.find())
    const offers = (snapshot?.frames ?? []).filter((frame) => frame.kind === 'tree-offer' && frame.space === space)
    if (snapshot === undefined || offers.length === 0)
      return say({ kind: 'tree-ack', space, session, seq: 0, stop: true })
    say(...offers.map((offer) => ({ ...(offer as SnapshotBegin), session })))
    let seq = 0
    let confirmed = 0
    for (let part = 0, isLast = false; !isLast; part++) {
      const frames = part === 0 ? snapshot.frames : yield* log.readObject(partName(snapshot.folder, space, part))
      if (frames === undefined || (part > 0 && frames.length === 0)) {
        damaged.add(snapshot.folder)
        throw new SkeinError('malformed', `the snapshot ${snapshot.folder} is incomplete`)
      }
      for (const frame of frames) {
        if (frame.kind !== 'tree-cells' || frame.space !== space) continue
        isLast = frame.last
        say({ ...frame, session, seq: ++seq })
      }
      if (isLast) return
      while (confirmed < seq) {
        const reply = inbox.shift()
        if (reply === undefined) yield []
        else if (reply.kind === 'tree-ack' && reply.stop) return
        else if (reply.kind === 'tree-ack') confirmed = Math.max(confirmed, reply.seq)
      }
    }
  }

  /**
   * Takes a snapshot of all spaces from the node, which has applied the log up to `upTo`. `extraFrames` are added to
   * the `end` object.
   */
  make(
    upTo: number,
    extraFrames: readonly Frame[],
    done: (snapshot: Snapshot) => void,
    failed: (error: SkeinError) => void,
  ): void {
    const session = this.#host.random.uint32()
    this.#start(session, (inbox) => this.#make(upTo, session, extraFrames, inbox, done), failed)
  }

  *#make(
    upTo: number,
    session: number,
    extraFrames: readonly Frame[],
    inbox: TreeFrame[],
    done: (snapshot: Snapshot) => void,
  ): BucketSteps {
    const { log, random, spaces } = this.#host
    const folder = log.at(`${snapshotPrefix}${padObjectNumber(upTo)}-${random.uint32().toString(16).padStart(8, '0')}`)
    const covered = [...spaces.values()].map(({ held, vector }) => ({ held, vector: new Map(vector) }))
    const end: Frame[] = [{ kind: 'spaces', spaces: covered.map(({ held }) => held) }, ...extraFrames]
    for (const { held, vector } of covered) {
      const heads = yield* this.#takeSpace(held, session, folder, inbox, end)
      // The node may have received more than it has applied. The log must be retained until a snapshot contains all of
      // it.
      for (const [origin, seq] of vector) {
        if ((heads.get(origin) ?? 0) < seq) throw new SkeinError('busy', `space ${held.name} is still catching up`)
      }
    }
    done({ folder, frames: end })
  }

  *#takeSpace(
    held: ReplicatedSpace,
    session: number,
    folder: string,
    inbox: TreeFrame[],
    end: Frame[],
  ): BucketSteps<ReadonlyMap<OriginId, number>> {
    const { say } = this.#host
    const { id: space, name } = held
    const heads = new Map<OriginId, number>()
    let cells: SnapshotChunk[] = []
    let sizeBytes = 0
    let parts = 0
    say({ kind: 'tree-ask', space, session, vector: [], sums: new Uint8Array(0), after: '' })
    for (let isLast = false; !isLast;) {
      const frame = inbox.shift()
      if (frame === undefined) yield []
      else if (frame.kind === 'tree-offer') {
        end.push(frame)
        for (const { origin, seq } of frame.heads) heads.set(origin, seq)
      } else if (frame.kind === 'tree-ack') {
        if (frame.stop) throw new SkeinError('busy', `the node gives no snapshot of space ${name} now`)
      } else {
        isLast = frame.last
        cells.push(frame)
        sizeBytes += frame.cells.length
        const isSmall = isLast && parts === 0 && sizeBytes <= maxInlineBytes / this.#host.spaces.size
        if (isSmall) end.push(...cells)
        else if (isLast || sizeBytes >= partBytes) {
          yield [{ method: 'create', name: partName(folder, space, ++parts), bytes: encodeBucketObject(cells) }]
          cells = []
          sizeBytes = 0
        }
        say({ kind: 'tree-ack', space, session, seq: frame.seq, stop: false })
      }
    }
    return heads
  }

  /**
   * Deletes the log objects that are covered by each of the last `count` snapshots and older than `retentionMs`, and
   * all earlier snapshots.
   */
  *tidy(retentionMs: number, count: number): BucketSteps {
    const { log, storeNow } = this.#host
    const objects = yield* listBucketObjects(log.at(snapshotPrefix))
    const oldest = (yield* this.#readable(objects, count))[count - 1]?.folder
    if (oldest === undefined) return
    const logged = yield* listBucketObjects(log.at(logPrefix), '', count > 1)
    const nowMs = storeNow()
    // A snapshot without an `end` object may still be in progress.
    const ends = new Set(objects.map(({ name }) => name).filter((name) => name.endsWith('/end')))
    const isOver = ({ name, atMs }: ListedObject): boolean =>
      nowMs - atMs >= dayMs || ends.has(name.replace(/[^/]*$/, 'end'))
    const covered = logged.filter(
      ({ name, atMs }) => parseObjectNumber(name) <= parseObjectNumber(oldest) && nowMs - atMs >= retentionMs,
    )
    const names = [...objects.filter((object) => object.name < oldest && isOver(object)), ...covered].map(
      ({ name }) => name,
    )
    while (names.length > 0)
      yield names.splice(0, maxConcurrentDeletes).map((name) => ({ method: 'delete', name }) as const)
  }
}

/** Builds the frames that announce a snapshot in the log. */
export function announcementOf(
  { folder, frames }: Snapshot,
  isUnlogged: (space: SpaceId, head: Dot) => boolean,
): readonly SnapshotBegin[] {
  const session = parseObjectNumber(folder)
  return frames.flatMap((frame) => {
    if (frame.kind !== 'tree-offer') return []
    const heads = frame.heads.filter((head) => isUnlogged(frame.space, head))
    const compactHeads = heads.map(({ origin, seq, chain, time }) => ({ origin, seq, chain, time, context: [] }))
    return [{ ...frame, session, heads: compactHeads, buckets: new Uint8Array(0) }]
  })
}

function partName(folder: string, space: SpaceId, part: number): string {
  return `${folder}/${space}-${String(part).padStart(4, '0')}`
}
