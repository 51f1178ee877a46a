/**
 * Stores snapshots of all spaces in the bucket, so that a new member can bootstrap and a lost fleet can be restored. To
 * take a snapshot, the bucket peer requests a snapshot transfer from its node, as a joining node would, and stores the
 * frames. It replays these frames to any node that requests a snapshot, and that node verifies the Merkle root.
 *
 * A snapshot that covers the log up to object NUMBER consists of these objects:
 * - `snap/NUMBER-ID/SPACE-PART`: `snapshot-chunk` frames of one space.
 * - `snap/NUMBER-ID/end`: the frames `spaces`, `tombstones` and `members`, the `snapshot-begin` of each space, and the
 *   `snapshot-chunk` frames of small spaces.
 *
 * Creating the `end` object commits the snapshot. The committed snapshot with the highest NUMBER is current.
 *
 * A committed snapshot is announced in the log, by one `snapshot-begin` frame per space. The frame's `session` field
 * holds NUMBER. Its `heads` list the origins for which the snapshot has deltas that the log may lack.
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
} from '../../../wire/frame-types.ts'
import type { ListedObject } from '../../../object-store/conditional-storage-interface.ts'
import type { BucketSpace } from './stored-space.ts'
import type { BucketLog } from './log.ts'
import { padObjectNumber, logPrefix, parseObjectNumber, encodeBucketObject, snapshotPrefix } from './object-format.ts'
import { listBucketObjects, type BucketSteps, type BucketTasks } from './requests.ts'

interface SnapshotsHost {
  readonly random: Prng
  readonly tasks: BucketTasks
  readonly spaces: ReadonlyMap<SpaceId, BucketSpace>
  /** Snapshots found to be corrupt. */
  readonly corrupt: Set<string>
  readonly log: BucketLog
  readonly now: () => number
  /** Returns the time on the object store's clock. */
  readonly storeNow: () => number
  readonly send: (...frames: readonly Frame[]) => void
  readonly failed: (error: SkeinError) => void
}

export interface Snapshot {
  /** The folder that holds the snapshot's objects. */
  readonly folder: string
  /** The frames of the snapshot's `end` object, whose creation commits the snapshot. */
  readonly frames: readonly Frame[]
}

export interface FoundSnapshot extends Snapshot {
  readonly objects: readonly ListedObject[]
}

type SnapshotFrame = SnapshotBegin | SnapshotChunk | SnapshotAck

/**
 * The target size of each object that stores part of a snapshot. Untuned: at 4 Mbit/s, an object of this size downloads
 * within the time that the node waits for the next chunk.
 */
const partBytes = 2_097_152
/**
 * The cells of small spaces are inlined in the `end` object up to this total size, which saves one request per space.
 */
const maxInlineBytes = 524_288
const maxConcurrentDeletes = 16
const dayMs = 86_400_000

export class Snapshots {
  readonly #host: SnapshotsHost
  readonly #sessions = new Map<number, { readonly inbox: SnapshotFrame[]; task: number }>()
  #latest: FoundSnapshot | undefined

  constructor(host: SnapshotsHost) {
    this.#host = host
  }

  received(frame: SnapshotFrame): void {
    const session = this.#sessions.get(frame.session)
    if (session === undefined) return
    session.inbox.push(frame)
    this.#host.tasks.wake(session.task, this.#host.now())
  }

  /** Called when the log announces a snapshot that covers the log objects up to number `upTo`. */
  announced(upTo: number): void {
    if (this.#latest !== undefined && parseObjectNumber(this.#latest.folder) < upTo) this.#latest = undefined
  }

  #start(session: number, steps: (inbox: SnapshotFrame[]) => BucketSteps, failed: (error: SkeinError) => void): void {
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
   * Returns the latest `count` snapshots that can be decrypted and decoded, newest first. This skips forged snapshots,
   * because an attacker without the fleet key cannot create a readable snapshot.
   */
  *#readable(objects: readonly ListedObject[], count: number): BucketSteps<readonly FoundSnapshot[]> {
    const { corrupt, log } = this.#host
    const snapshots: FoundSnapshot[] = []
    for (const { name } of objects.filter((object) => object.name.endsWith('/end')).reverse()) {
      const folder = name.slice(0, -'/end'.length)
      const frames = corrupt.has(folder) ? undefined : yield* log.readObject(name)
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

  *#serve(space: SpaceId, session: number, inbox: SnapshotFrame[]): BucketSteps {
    const { corrupt, log, send } = this.#host
    const snapshot = this.#latest ?? (yield* this.find())
    const begins = (snapshot?.frames ?? []).filter((frame) => frame.kind === 'snapshot-begin' && frame.space === space)
    if (snapshot === undefined || begins.length === 0)
      return send({ kind: 'snapshot-ack', space, session, seq: 0, stop: true })
    send(...begins.map((begin) => ({ ...(begin as SnapshotBegin), session })))
    let seq = 0
    let confirmed = 0
    for (let part = 0, isLast = false; !isLast; part++) {
      const frames = part === 0 ? snapshot.frames : yield* log.readObject(partName(snapshot.folder, space, part))
      if (frames === undefined || (part > 0 && frames.length === 0)) {
        corrupt.add(snapshot.folder)
        throw new SkeinError('malformed', `the snapshot ${snapshot.folder} is incomplete`)
      }
      for (const frame of frames) {
        if (frame.kind !== 'snapshot-chunk' || frame.space !== space) continue
        isLast = frame.last
        send({ ...frame, session, seq: ++seq })
      }
      if (isLast) return
      while (confirmed < seq) {
        const reply = inbox.shift()
        if (reply === undefined) yield []
        else if (reply.kind === 'snapshot-ack' && reply.stop) return
        else if (reply.kind === 'snapshot-ack') confirmed = Math.max(confirmed, reply.seq)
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
    inbox: SnapshotFrame[],
    done: (snapshot: Snapshot) => void,
  ): BucketSteps {
    const { log, random, spaces } = this.#host
    const folder = log.at(`${snapshotPrefix}${padObjectNumber(upTo)}-${random.uint32().toString(16).padStart(8, '0')}`)
    const covered = [...spaces.values()].map(({ held, vector }) => ({ held, vector: new Map(vector) }))
    const end: Frame[] = [{ kind: 'spaces', spaces: covered.map(({ held }) => held) }, ...extraFrames]
    for (const { held, vector } of covered) {
      const heads = yield* this.#takeSpace(held, session, folder, inbox, end)
      // Reject the snapshot if it lacks a delta from the log, which happens if the node has received the delta but not
      // applied it yet. The log objects that a snapshot covers are later deleted, so that delta would be lost.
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
    inbox: SnapshotFrame[],
    end: Frame[],
  ): BucketSteps<ReadonlyMap<OriginId, number>> {
    const { send } = this.#host
    const { id: space, name } = held
    const heads = new Map<OriginId, number>()
    let cells: SnapshotChunk[] = []
    let sizeBytes = 0
    let parts = 0
    send({ kind: 'snapshot-request', space, session, vector: [], sums: new Uint8Array(0), after: '' })
    for (let isLast = false; !isLast;) {
      const frame = inbox.shift()
      if (frame === undefined) yield []
      else if (frame.kind === 'snapshot-begin') {
        end.push(frame)
        for (const { origin, seq } of frame.heads) heads.set(origin, seq)
      } else if (frame.kind === 'snapshot-ack') {
        if (frame.stop) throw new SkeinError('busy', `the node cannot provide a snapshot of space ${name} now`)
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
        send({ kind: 'snapshot-ack', space, session, seq: frame.seq, stop: false })
      }
    }
    return heads
  }

  /**
   * Deletes the objects that the last `count` snapshots have made obsolete:
   * - All snapshots before those `count`.
   * - The log objects that all of those snapshots cover, if the objects are older than `retentionMs`.
   */
  *deleteObsolete(retentionMs: number, count: number): BucketSteps {
    const { log, storeNow } = this.#host
    const objects = yield* listBucketObjects(log.at(snapshotPrefix))
    const oldest = (yield* this.#readable(objects, count))[count - 1]?.folder
    if (oldest === undefined) return
    const logged = yield* listBucketObjects(log.at(logPrefix), '', count > 1)
    const nowMs = storeNow()
    // A snapshot without its final `end` object may still be being uploaded, so delete its parts only after a day.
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
    if (frame.kind !== 'snapshot-begin') return []
    const heads = frame.heads.filter((head) => isUnlogged(frame.space, head))
    const compactHeads = heads.map(({ origin, seq, chain, time }) => ({ origin, seq, chain, time, context: [] }))
    return [{ ...frame, session, heads: compactHeads, ranges: new Uint8Array(0) }]
  })
}

function partName(folder: string, space: SpaceId, part: number): string {
  return `${folder}/${space}-${String(part).padStart(4, '0')}`
}
