/**
 * Presents a bucket as a peer. A node exchanges the same frames with it as with any other node: `hello`, `spaces`,
 * `vector`, `deltas`. This state machine responds on the bucket's behalf.
 *
 * It stores the frames that it receives in a log of numbered objects, `log/NUMBER`. Each object holds a `spaces` frame
 * and then `deltas` frames. Each number is created only once, by a member that has read all earlier objects.
 *
 * A reader polls the next number, which does not exist until there are new changes. If a writer finds its number taken,
 * it reads that object and tries the next number. No delta is stored twice, and no decision depends on a clock.
 *
 * The machine is pure: its inputs are the node's frames, the store's responses and the time, and its outputs are frames
 * and requests. Work that takes several requests is a generator, which yields requests and resumes with their
 * responses.
 */
import type { BucketInput, BucketOutput, BucketPeerConfig } from './input-output.ts'
import { SkeinError } from '../../../base/errors.ts'
import { nodeOf } from '../../../crdt/version-vector.ts'
import { protocol } from '../../../wire/codec.ts'
import type {
  Deltas,
  Dot,
  Frame,
  SyncDigest,
  ReplicatedSpace,
  NodeId,
  OriginId,
  Run,
  SpaceId,
  SnapshotBegin,
  VectorFrame,
} from '../../../wire/frame-types.ts'
import { bucketIdOf, originHashHex } from '../../../wire/short-ids.ts'
import {
  sizeOfRuns,
  logObjectsFrom,
  extractRuns,
  bucketVectorFrame,
  maxLogObjectBytes,
  collectPendingDeltas,
  addLogged,
  forgetBefore,
  indexBack,
  raiseVector,
} from './stored-space.ts'
import type { BucketSpace } from './stored-space.ts'
import { BucketLog, maxConcurrentLogReads } from './log.ts'
import { parseObjectNumber, encodeBucketObject } from './object-format.ts'
import { BucketTasks, type BucketSteps } from './requests.ts'
import { announcementOf, Snapshots, type FoundSnapshot, type Snapshot } from './snapshots.ts'
import { SpaceList } from './space-list.ts'
import { defaultBucketTiming, type BucketTiming } from './timing.ts'
import { WriteSchedule } from './write-schedule.ts'
import { originOfWriterName } from '../../../crdt/writer-names.ts'
import { BucketLeases, writesBudget, type ShortLivedMember } from './writer-name-leases.ts'

/**
 * The maximum number of log objects to read back for a node that needs deltas from before the latest snapshot. A node
 * that is further behind gets a snapshot instead. Untuned.
 */
const maxReadBack = 1_024
const silentAfterMs = 300_000
/**
 * The minimum interval between requests for the node's version vector, as long as the node's digest is unchanged. The
 * value equals `exchangeIntervalMs`, the corresponding limit between two nodes.
 */
const vectorExchangePauseMs = 300
/** The delay before retrying a failed snapshot. */
const snapshotRetryMs = 30_000
/**
 * If this much time passes between two responses of the object store, the process is assumed to have been suspended.
 * The value is half of `purgeMs`, which is how soon another member may delete log objects that this member has not
 * read.
 */
const suspendedMs = 150_000

export class BucketPeer {
  readonly #config: BucketPeerConfig
  readonly #timing: BucketTiming
  readonly #id: NodeId
  readonly #tasks: BucketTasks
  readonly #snapshots: Snapshots
  readonly #list = new SpaceList()
  readonly #spaces = this.#list.all
  readonly #names: BucketLeases
  /** The frames that announce a newly stored snapshot and are still waiting to be written to the log. */
  #announcement: readonly SnapshotBegin[] = []
  /** A snapshot whose parts are uploaded, but which is not yet committed by its `end` object. */
  #pendingSnapshot: Snapshot | undefined
  readonly #log: BucketLog
  #outputs: BucketOutput[] = []
  #nowMs = 0
  /** The offset of the object store's clock from the local one. */
  #clockOffsetMs = 0
  /** The time of the last response, on the object store's clock. */
  #lastResponseMs = Infinity
  #node: NodeId | undefined
  /** The number of the oldest log object whose deltas are indexed. */
  #from = 1
  #pollAt = Infinity
  #pollMs: number
  #lastActivityMs = 0
  readonly #writes: WriteSchedule
  /** Frames from the node that are answered only after the log has been read to its end. See `needsFreshRead`. */
  #deferredFrames: Frame[] = []
  /** Whether the last poll of the log found new objects. */
  #lastRoundFoundObjects = false
  /** The number of the log object that announced the latest snapshot. */
  #snapshotAt = 0
  #snapshotMs = 0
  #snapshotAfter = 0
  #isSnapshotting = false
  /** A member has found a gap in the log and requested a snapshot. */
  #isSnapshotRequested = false
  /**
   * The progress of removing purged values from the bucket, which takes a new snapshot and then deletes the log before
   * it.
   * - `asked`: the snapshot has not been started yet.
   * - `begun`: the snapshot is being taken.
   * - A number: the snapshot is complete, and the old log may be deleted from this time on.
   */
  #purge: 'asked' | 'begun' | number | undefined
  #retryAt = 0
  /** Whether `#open` or `#round` is in progress. Only one of them may read and write the log at a time. */
  #isBusy = false
  #isEnding = false
  #isEnded = false

  constructor(config: BucketPeerConfig) {
    const { address, random, corrupt } = config
    this.#config = config
    this.#timing = { ...defaultBucketTiming, ...config.timing }
    this.#id = bucketIdOf(address)
    this.#names = new BucketLeases(config.member)
    this.#writes = new WriteSchedule(this.#timing, random, () => this.#nowMs)
    this.#pollMs = this.#timing.pollMs
    this.#planSnapshot()
    this.#tasks = new BucketTasks((task, requests) => this.#outputs.push({ kind: 'requests', task, requests }))
    this.#log = new BucketLog({
      address,
      fleet: config.fleet,
      random,
      markMs: this.#timing.markMs,
      now: () => this.#nowMs,
      skipped: (name, reason) => void this.#outputs.push({ kind: 'skipped', name, reason }),
      found: (number, frames, isOld) => this.#onLogObject(number, frames, isOld),
    })
    this.#snapshots = new Snapshots({
      random,
      corrupt,
      tasks: this.#tasks,
      spaces: this.#spaces,
      log: this.#log,
      now: () => this.#nowMs,
      storeNow: () => this.#storeMs,
      send: (...frames) => this.#send(...frames),
      failed: (error) => this.#end(error),
    })
  }

  /** Total size of the deltas that are pending upload. */
  get waitingBytes(): number {
    let sum = 0
    for (const { waitingBytes } of this.#spaces.values()) sum += waitingBytes
    return sum
  }

  /** When a snapshot was last taken or read, or 0 if there is none. */
  get snapshotMs(): number {
    return this.#snapshotMs
  }

  /** When the next timer input is due. */
  get wakeAt(): number {
    return this.#isEnded ? Infinity : Math.min(this.#roundAt, this.#tasks.timeoutAt)
  }

  /** When the next round of polling and uploading is due. */
  get #roundAt(): number {
    return this.#isBusy || this.#isEnded ? Infinity : Math.min(this.#pollAt, this.#writes.atMs)
  }

  /** Handles one input. `nowMs` must be monotonic, but may stop while the process is suspended. */
  handle(input: BucketInput, nowMs: number): readonly BucketOutput[] {
    if (this.#isEnded) return []
    this.#nowMs = nowMs
    switch (input.kind) {
      case 'open':
        this.#work(this.#open())
        break
      case 'frames':
        for (const frame of input.frames) {
          if (needsFreshRead(frame)) this.#deferredFrames.push(frame)
          else this.#onFrame(frame)
        }
        if (this.#deferredFrames.length > 0) this.#pollAt = nowMs
        break
      case 'responses':
        this.#onResponse(input.storeMs)
        if (!this.#isEnded) this.#tasks.resume(input.task, input.responses, nowMs)
        break
      case 'purge':
        this.#purge = 'asked'
        this.#writes.within(0)
        break
      case 'end':
        this.#isEnding = true
        this.#writes.isAwaited = true
        this.#writes.within(0)
        break
      case 'timer':
        this.#tasks.timer(nowMs)
        break
    }
    if (!this.#isBusy && this.#isEnding && !this.#hasPending && this.#pendingSnapshot === undefined)
      this.#end(undefined)
    else if (nowMs >= this.#roundAt) this.#work(this.#round())
    const outputs = this.#outputs
    this.#outputs = []
    return outputs
  }

  /**
   * Records the time of a response from the object store. If the gap since the previous response shows that this
   * process was suspended, ends the link, so that a new link starts from the latest snapshot.
   *
   * Continuing would be unsafe. During the suspension, other members may have extended the log and deleted its older
   * objects. This member's next object number would then appear to be free, and it would write an object that no other
   * member reads.
   */
  #onResponse(storeMs: number): void {
    if (storeMs - this.#lastResponseMs > suspendedMs) {
      this.#end(new SkeinError('peer_lost', 'this process was suspended'))
    }
    this.#lastResponseMs = storeMs
    this.#clockOffsetMs = storeMs - this.#nowMs
  }

  #work(steps: BucketSteps): void {
    this.#isBusy = true
    this.#start(steps)
  }

  #start(steps: BucketSteps): void {
    this.#tasks.start(steps, (error) => this.#end(error), this.#nowMs)
  }

  #end(error: SkeinError | undefined): void {
    if (this.#isEnded) return
    this.#isEnded = true
    this.#outputs.push({ kind: 'ended', error })
  }

  #send(...frames: readonly Frame[]): void {
    if (this.#node !== undefined) this.#outputs.push({ kind: 'frames', frames })
  }

  // Frames from the node.

  #onFrame(frame: Frame): void {
    switch (frame.kind) {
      case 'hello':
        return this.#onHello(frame.node)
      case 'spaces':
        return this.#onSpaces(frame.spaces, false)
      case 'tombstones':
        for (const deletion of frame.spaces) this.#list.endedBy(deletion, this.#node)
        return this.#storeDeletions()
      case 'snapshot-request':
        return this.#snapshots.serve(frame.space, frame.session)
      case 'snapshot-begin':
      case 'snapshot-chunk':
      case 'snapshot-ack':
        return this.#snapshots.received(frame)
      default: {
        const state = 'space' in frame ? this.#spaces.get(frame.space) : undefined
        if (state !== undefined) this.#onSpaceFrame(state, frame)
      }
    }
  }

  #onSpaceFrame(state: BucketSpace, frame: Frame): void {
    switch (frame.kind) {
      case 'digest':
        return this.#onDigest(state, frame)
      case 'vector':
        return this.#onVector(state, frame)
      case 'deltas':
        return this.#onDeltas(state, frame)
      case 'pull': {
        const after = new Map(frame.after.map(({ origin, seq }) => [origin, seq]))
        return this.#start(this.#serve(state, (origin) => after.get(origin) ?? Infinity, 'push'))
      }
      case 'stored-request': {
        const origins = frame.vector.length === 0 ? [...state.vector.keys()] : frame.vector.map(({ origin }) => origin)
        const hasUnstored = frame.vector.some(({ origin, seq }) => seq > (state.vector.get(origin) ?? 0))
        this.#writes.ask(hasUnstored, state.waiting.length > 0)
        return this.#report(state, origins)
      }
      default:
    }
  }

  #onDigest(state: BucketSpace, frame: SyncDigest): void {
    if (frame.catchingUp) return
    if (frame.wantsReply) this.#writes.compare(this.#hasPending)
    const context = String(frame.context)
    if (state.equalAt === context) return this.#send({ ...frame, durable: true, wantsReply: false })
    // Do not request the version vector again right away if the node's digest has not changed. The previous exchange
    // did not make the node and the bucket equal, so repeating it would not help.
    if (state.lastDigest === context && this.#nowMs - state.askedMs < vectorExchangePauseMs) return
    state.lastDigest = context
    state.askedMs = this.#nowMs
    this.#send(bucketVectorFrame(state, true))
  }

  #onHello(node: NodeId): void {
    this.#node = node
    const { address, fleet, random } = this.#config
    const epoch = [0, 0].map(() => random.uint32().toString(16).padStart(8, '0')).join('')
    const nowMs = this.#storeMs
    // Advertise minor protocol version 0, which lacks the compact encoding, so that the node sends all deltas in full.
    this.#send({ kind: 'hello', ...protocol, minor: 0, fleet, node: this.#id, epoch, nowMs, address })
    this.#sendSpaces()
  }

  #sendSpaces(): void {
    this.#send({ kind: 'spaces', spaces: [...this.#spaces.values()].map(({ held }) => held) }, this.#list.ended)
  }

  /** Registers spaces that the node has announced or, if `isLogged`, that were read from the bucket. */
  #onSpaces(spaces: readonly ReplicatedSpace[], isLogged: boolean): void {
    let isChanged = false
    for (const held of spaces) isChanged = this.#list.keep(held, isLogged, this.#node) || isChanged
    this.#storeDeletions()
    if (isChanged) this.#sendSpaces()
  }

  /** Schedules the upload of the node's space deletions, as promptly as its writes. */
  #storeDeletions(): void {
    if (this.#list.endings.length > 0) this.#writes.wait(true)
  }

  /**
   * Handles the node's version vector: sends the deltas that the node is missing, and requests those that the bucket is
   * missing.
   */
  #onVector(state: BucketSpace, { entries, form, wantsReply }: VectorFrame): void {
    const theirs = new Map(entries.map(({ origin, seq }) => [origin, seq]))
    const seen = (origin: OriginId): number => theirs.get(form === 'full' ? origin : originHashHex(origin)) ?? 0
    let isEqual = theirs.size === state.vector.size && state.waiting.length === 0
    for (const [origin, seq] of state.vector) isEqual &&= seen(origin) === seq
    if (isEqual) state.equalAt = state.lastDigest
    if (!state.isWhole && [...state.vector].every(([origin, seq]) => seen(origin) >= seq)) {
      state.isWhole = true
      // Take a snapshot now if one is due, because a short-lived job may exit very soon.
      if (!this.#isBusy) this.#maybeSnapshot()
    }
    this.#start(this.#serve(state, seen, 'catch-up'))
    if (wantsReply) this.#send(bucketVectorFrame(state, false))
  }

  /** Handles deltas from the node. Those that the bucket is missing are queued for upload. */
  #onDeltas(state: BucketSpace, { runs, cause, more }: Deltas): void {
    let isOwn = false
    for (const { origin, seq, bodies } of runs) {
      let next = (state.waitingTo.get(origin) ?? state.vector.get(origin) ?? 0) + 1
      // Skip a run that the bucket already has, or that would leave a gap. The next version vector exchange fetches any
      // missing deltas.
      if (seq > next || seq + bodies.length <= next) continue
      for (const body of bodies.slice(next - seq)) {
        state.waiting.push({ origin, seq: next++, body: body.slice() })
        state.waitingBytes += body.length
      }
      state.waitingTo.set(origin, next - 1)
      isOwn ||= nodeOf(origin) === this.#node
    }
    if (isOwn && this.#config.member !== undefined) this.#names.hasBudgets ||= runs.some(writesBudget)
    if (state.waiting.length > 0) this.#writes.wait(isOwn)
    if (cause !== 'catch-up' || !more) return
    if (runs.length > 0) return this.#send(bucketVectorFrame(state, false))
    state.isBehind = true
    this.#maybeSnapshot()
  }

  #report({ held, vector }: BucketSpace, origins: Iterable<OriginId>): void {
    const stored: Dot[] = []
    for (const origin of origins) {
      const seq = vector.get(origin)
      if (seq !== undefined) stored.push({ origin, seq })
    }
    this.#send({ kind: 'stored', space: held.id, vector: stored })
  }

  /** Sends deltas that the node is missing, in log order. The node requests again if there are more. */
  *#serve(state: BucketSpace, seen: (origin: OriginId) => number, cause: Deltas['cause']): BucketSteps {
    const next = new Map<OriginId, number>()
    let isEmpty = true
    for (const [origin, last] of state.vector) {
      const from = seen(origin) + 1
      isEmpty &&= from === 1
      if (from <= last) next.set(origin, from)
    }
    // An empty replica starts from a snapshot. A returning node needs only the tail of the log.
    if (!isEmpty) yield* this.#readBack(state, next)
    const runs: Run[] = []
    let sizeBytes = 0
    for (const number of logObjectsFrom(state, next) ?? []) {
      const objectRuns = extractRuns(yield* this.#log.again(number), state.held.id, next)
      const runBytes = sizeOfRuns(objectRuns)
      if (runs.length > 0 && sizeBytes + runBytes > maxLogObjectBytes) break
      runs.push(...objectRuns)
      sizeBytes += runBytes
      for (const { origin, seq, bodies } of objectRuns) next.set(origin, seq + bodies.length)
    }
    let more = false
    for (const [origin, seq] of next) more ||= seq <= (state.vector.get(origin) ?? 0)
    const { id: space } = state.held
    if (cause === 'catch-up') this.#send({ kind: 'deltas', space, runs, cause, hops: 0, more })
    else if (runs.length > 0) this.#send({ kind: 'deltas', space, runs, cause, hops: 1, more: false })
  }

  /**
   * Reads older log objects and adds them to the index of deltas, until the index includes the deltas that the node
   * needs. `next` gives the first needed sequence number of each origin. Initially the index covers only the log
   * objects after the snapshot from which this link started.
   */
  *#readBack(state: BucketSpace, next: ReadonlyMap<OriginId, number>): BucketSteps {
    while (logObjectsFrom(state, next) === undefined && this.#from > 1 && this.#log.next - this.#from < maxReadBack) {
      const numbers: number[] = []
      for (let at = this.#from - 1; at >= 1 && numbers.length < maxConcurrentLogReads; at--) numbers.push(at)
      for (const [at, frames] of (yield* this.#log.read(numbers)).entries()) {
        const number = numbers[at] as number
        if (frames === undefined) return
        // A concurrent search for another space may have indexed this object in the meantime.
        if (number !== this.#from - 1) continue
        this.#from = number
        this.#log.remember(number, frames)
        for (const frame of frames) {
          const owner = frame.kind === 'deltas' ? this.#spaces.get(frame.space) : undefined
          if (owner !== undefined) indexBack(owner, number, (frame as Deltas).runs)
        }
      }
    }
  }

  // Opens the link: finds the latest snapshot, reads the log after it, and reports `ready`.

  *#open(): BucketSteps {
    yield* this.#log.find()
    const snapshot = yield* this.#snapshots.find()
    if (snapshot !== undefined) this.#restore(snapshot)
    yield* this.#log.readAll()
    // If the log has no announcement of the snapshot, announce it now. The member that took the snapshot may have been
    // killed before it could do so.
    if (snapshot !== undefined && this.#snapshotAt < this.#from) this.#announce(announcementOf(snapshot, () => true))
    this.#names.check()
    if (this.#log.gapAt > 0) yield* this.#requestSnapshot()
    if (this.#config.member !== undefined) yield* this.#acquireName(this.#config.member)
    this.#isBusy = false
    this.#lastActivityMs = this.#nowMs
    this.#pollAt = this.#nowMs + this.#pollMs
    this.#writes.reported()
    this.#outputs.push({ kind: 'ready' })
  }

  /**
   * Handles a gap in the log, by writing a log object that asks the other members for a snapshot. If this is a new
   * member whose only storage is the bucket, it also throws. Such a member must wait for the snapshot, because with
   * incomplete state it could spend a budget twice or repeat completed work.
   */
  *#requestSnapshot(): BucketSteps {
    const { address, member } = this.#config
    if (!this.#isSnapshotRequested) yield* this.#log.create([{ kind: 'members', members: [], wantsReply: true }])
    if (member !== undefined && member.name === undefined) {
      const problem = `${address} is missing changes, or this member cannot read them. Members that have them will write them again`
      const advice =
        'If no such member is left, a new node with a directory (`skein up --bucket`) continues without them'
      throw new SkeinError('peer_unreachable', `${problem}. ${advice}`)
    }
    this.#retryAt = this.#nowMs + this.#jitter(snapshotRetryMs)
  }

  /**
   * Acquires the node id under which a short-lived member writes (its writer name). To reuse an earlier member's name,
   * this member must first claim the name in a log object. If no name is available, the member uses its own id, which
   * needs no claim.
   */
  *#acquireName(member: ShortLivedMember): BucketSteps {
    const fits = (name: NodeId): boolean =>
      [...this.#spaces.values()].every(
        ({ held, vector }) => this.#config.holds(held.name) || !vector.has(originOfWriterName(name)),
      )
    while (member.name === undefined) {
      const name = this.#names.choose(this.#storeMs, fits)
      if (name === undefined) member.name = member.id
      else {
        const isCreated = yield* this.#log.create(this.#names.statement(this.#storeMs, false, name))
        if (!isCreated) yield* this.#log.readOn()
        if (this.#names.holderOf(name) === member.id) member.name = name
      }
    }
  }

  /** The current time on the object store's clock. */
  get #storeMs(): number {
    return this.#nowMs + this.#clockOffsetMs
  }

  #restore({ folder, frames, objects }: FoundSnapshot): void {
    const { address, holds, maxBytes } = this.#config
    const replicated = frames.flatMap((frame) =>
      frame.kind === 'spaces' ? frame.spaces.filter(({ name }) => holds(name)) : [],
    )
    const isWanted = (name: string): boolean => replicated.some(({ id }) => name.includes(`/${id}-`))
    const bytes = objects.reduce((sum, { name, sizeBytes }) => sum + (isWanted(name) ? sizeBytes : 0), 0)
    if (bytes > maxBytes) {
      const megabytes = (of: number): string => `${Math.ceil(of / 1e6)} MB`
      const problem = `${address} holds ${megabytes(bytes)}, but this process has memory for only ${megabytes(maxBytes)}`
      throw new SkeinError(
        'too_large',
        `${problem}. Name the spaces that it needs (\`spaces\`), or give it a directory (\`dir\`)`,
      )
    }
    for (const frame of frames) {
      if (frame.kind === 'spaces') this.#onSpaces(frame.spaces, true)
      else if (frame.kind === 'tombstones') for (const deletion of frame.spaces) this.#list.forget(deletion)
      else if (frame.kind === 'snapshot-begin') this.#advanceVector(frame)
      else if (frame.kind === 'members') this.#names.read(frame)
    }
    this.#snapshotAt = parseObjectNumber(folder)
    this.#snapshotMs = objects.findLast(({ name }) => name.endsWith('/end'))?.atMs ?? this.#storeMs
    this.#log.next = this.#from = this.#snapshotAt + 1
  }

  /** Reads new log objects, then uploads what is pending. */
  *#round(): BucketSteps {
    yield* this.#log.check()
    // If the link has been quiet, stop reading after the first new log object. A second object is unlikely, so this
    // saves a request. The next poll finds any further objects.
    const deferred = this.#deferredFrames.splice(0)
    const foundObjects = yield* this.#log.readOn(
      !this.#lastRoundFoundObjects && !this.#hasPending && deferred.length === 0,
    )
    this.#lastRoundFoundObjects = foundObjects
    for (const frame of deferred) this.#onFrame(frame)
    const hadPending = this.#hasPending
    if (!hadPending) this.#writes.atMs = Infinity
    else if (this.#nowMs >= this.#writes.atMs) yield* this.#store()
    if (this.#pendingSnapshot !== undefined) yield* this.#finishSnapshot(this.#pendingSnapshot)
    this.#maybeSnapshot()
    if (typeof this.#purge === 'number' && this.#nowMs >= this.#purge) {
      this.#purge = undefined
      this.#startCleanup(this.#timing.purgeMs, 1, () => this.#outputs.push({ kind: 'purged' }))
    }
    const { pollMs, quietMs, silentMs } = this.#timing
    if (foundObjects || hadPending) this.#lastActivityMs = this.#nowMs
    const maxPollMs = this.#nowMs - this.#lastActivityMs > silentAfterMs ? silentMs : quietMs
    this.#pollMs = foundObjects || hadPending ? pollMs : Math.min(maxPollMs, 1.5 * this.#pollMs)
    const waitMs = this.#pollMs * (0.9 + this.#config.random.below(200) / 1_000)
    this.#pollAt = this.#deferredFrames.length > 0 ? this.#nowMs : this.#nowMs + waitMs
    this.#isBusy = false
  }

  get #hasPending(): boolean {
    if (this.#list.endings.length > 0 || this.#announcement.length > 0 || this.#names.isDue(this.#storeMs)) return true
    for (const { waiting } of this.#spaces.values()) if (waiting.length > 0) return true
    return false
  }

  /** Uploads the pending deltas in one log object, or as many of them as fit. */
  *#store(): BucketSteps {
    if (yield* this.#log.create(this.#pendingFrames(), this.#writes.isAwaited)) this.#writes.stored(this.#hasPending)
    // Another member created this log object first. The next round reads that object, and so learns which deltas still
    // need uploading.
    else this.#writes.lost()
  }

  #pendingFrames(): readonly Frame[] {
    const { deltas, isAll } = collectPendingDeltas(this.#spaces.values())
    const named = [...this.#spaces.values()].filter(
      ({ held }) => this.#announcement.length > 0 || deltas.some(({ space }) => space === held.id),
    )
    const nameFrames = this.#names.statement(this.#storeMs, isAll)
    const ended: Frame = { kind: 'tombstones', spaces: this.#list.endings }
    return [
      ...nameFrames,
      ended,
      { kind: 'spaces', spaces: named.map(({ held }) => held) },
      ...this.#announcement,
      ...deltas,
    ]
  }

  /**
   * Handles log object `number`, and sends the node those of its deltas that the node does not have yet. `isOld` means
   * that the object is being read while the link opens, so later objects may follow.
   */
  #onLogObject(number: number, frames: readonly Frame[], isOld: boolean): void {
    let covered: number | undefined
    for (const frame of frames) {
      if (frame.kind === 'members') {
        this.#names.read(frame)
        this.#isSnapshotRequested ||= frame.wantsReply
        if (frame.wantsReply) this.#log.gapAt = number
        if (!isOld) this.#names.check()
      } else if (frame.kind === 'spaces') this.#onSpaces(frame.spaces, true)
      else if (frame.kind === 'tombstones' && this.#list.logged(frame.spaces)) this.#sendSpaces()
      else if (frame.kind === 'deltas') this.#onLoggedDeltas(number, frame)
      else if (frame.kind === 'snapshot-begin') {
        this.#advanceVector(frame)
        covered = frame.session
      }
    }
    if (covered !== undefined) this.#onSnapshotAnnounced(number, covered)
  }

  #onLoggedDeltas(log: number, { space, runs }: Deltas): void {
    const state = this.#spaces.get(space)
    if (state === undefined) return
    const { news, origins, hasGap } = addLogged(state, log, runs)
    // Record a gap, but take no action. A member that has the missing deltas will upload them or a snapshot.
    if (hasGap) this.#log.gapAt = log
    if (origins.size === 0) return
    if (news.length > 0) {
      this.#writes.reported()
      this.#send({ kind: 'deltas', space, runs: news, cause: 'push', hops: 1, more: false })
    }
    this.#report(state, origins)
  }

  /**
   * Advances the bucket's version vector for a space to include everything in a snapshot. Some of those deltas may
   * exist only in the snapshot, not in the log.
   */
  #advanceVector({ space, heads }: SnapshotBegin): void {
    const state = this.#spaces.get(space)
    if (state === undefined) return
    raiseVector(state, heads)
    this.#report(
      state,
      heads.map(({ origin }) => origin),
    )
  }

  #onSnapshotAnnounced(number: number, covered: number): void {
    const before = this.#snapshotAt
    this.#announcement = []
    this.#snapshots.announced(covered)
    this.#snapshotAt = number
    this.#snapshotMs = this.#storeMs
    this.#planSnapshot()
    // Drop the index of log objects from before the previous snapshot. A node that is missing such old deltas can load
    // a snapshot instead.
    this.#from = Math.max(this.#from, before + 1)
    for (const state of this.#spaces.values()) forgetBefore(state, before)
    const { gapAt } = this.#log
    if (gapAt > 0 && gapAt <= covered) {
      throw new SkeinError('peer_lost', 'the log was corrupt, and a snapshot now covers the gap')
    }
  }

  /** Returns a random value between `min` and twice that, so that members do not all act at once. */
  #jitter(min: number): number {
    return min + this.#config.random.below(min)
  }

  #planSnapshot(): void {
    const { hostSnapshotAfter, snapshotAfter } = this.#timing
    this.#snapshotAfter = this.#jitter(this.#config.isHost ? hostSnapshotAfter : snapshotAfter)
  }

  #maybeSnapshot(): void {
    if (this.#isSnapshotting || this.#isEnding || this.#node === undefined || this.#nowMs < this.#retryAt) return
    const objects = this.#log.next - 1 - this.#snapshotAt
    const isLate = this.#config.isHost && this.#storeMs - this.#snapshotMs >= this.#timing.snapshotMs
    const spaces = [...this.#spaces.values()]
    const isBehind = spaces.some((state) => state.isBehind)
    const isDue =
      isBehind ||
      this.#isSnapshotRequested ||
      this.#purge === 'asked' ||
      objects >= this.#snapshotAfter ||
      (isLate && objects > 0)
    // Only a node that replicates every space can take a complete snapshot.
    if (!isDue || !spaces.every((state) => state.isWhole || state.isBehind)) return
    if (this.#purge === 'asked') this.#purge = 'begun'
    this.#isSnapshotting = true
    const onDone = (snapshot: Snapshot): void => {
      this.#pendingSnapshot = snapshot
      this.#retryAt = this.#nowMs + snapshotRetryMs
      this.#writes.within(0)
    }
    this.#snapshots.make(this.#log.next - 1, [this.#list.ended, ...this.#names.frames], onDone, (error) =>
      this.#onSnapshotFailed(error.message),
    )
  }

  #onSnapshotFailed(reason: string): void {
    this.#pendingSnapshot = undefined
    this.#isSnapshotting = false
    if (this.#purge === 'begun') this.#purge = 'asked'
    this.#retryAt = this.#nowMs + this.#jitter(snapshotRetryMs)
    this.#outputs.push({ kind: 'skipped', name: 'a snapshot', reason })
  }

  /**
   * Commits the snapshot by creating its `end` object, once the log has every delta that the snapshot contains. Running
   * members read only the log, so they would miss any delta that is only in the snapshot.
   */
  *#finishSnapshot(snapshot: Snapshot): BucketSteps {
    const isMissing = (space: SpaceId, { origin, seq }: Dot): boolean =>
      seq > (this.#spaces.get(space)?.vector.get(origin) ?? 0)
    const isLogged = snapshot.frames.every((frame) => {
      const state = frame.kind === 'snapshot-begin' ? this.#spaces.get(frame.space) : undefined
      return (
        state === undefined ||
        state.isBehind ||
        !(frame as SnapshotBegin).heads.some((head) => isMissing(state.held.id, head))
      )
    })
    if (!isLogged) {
      if (this.#isEnding || this.#nowMs >= this.#retryAt) this.#onSnapshotFailed('the log does not get what it has')
      return
    }
    this.#pendingSnapshot = undefined
    yield [{ method: 'create', name: `${snapshot.folder}/end`, bytes: encodeBucketObject(snapshot.frames) }]
    this.#announce(announcementOf(snapshot, isMissing))
    this.#isSnapshotting = false
    if (this.#purge === 'begun') this.#purge = this.#nowMs + this.#timing.purgeMs
    if (this.#config.isHost) this.#startCleanup(this.#timing.retentionMs, 2)
  }

  #startCleanup(retentionMs: number, count: number, done?: () => void): void {
    const snapshots = this.#snapshots
    function* steps(): BucketSteps {
      yield* snapshots.deleteObsolete(retentionMs, count)
      done?.()
    }
    const failed = ({ message: reason }: SkeinError): void =>
      void this.#outputs.push({ kind: 'skipped', name: 'the old log', reason })
    this.#tasks.start(steps(), failed, this.#nowMs)
  }

  #announce(offers: readonly SnapshotBegin[]): void {
    this.#announcement = offers
    this.#writes.within(0)
  }
}

/**
 * Reports whether the log must be read to its end before this frame is answered. That applies to the frames by which
 * the node checks that it is up to date, for example in `synced`.
 */
function needsFreshRead(frame: Frame): boolean {
  return (frame.kind === 'digest' && frame.wantsReply) || (frame.kind === 'stored-request' && frame.vector.length === 0)
}
