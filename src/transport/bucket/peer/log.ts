/**
 * The bucket's append-only log: the numbered objects through which members exchange changes. Also manages the marker
 * object, `skein.json`, which names the folder that contains the log.
 */
import { SkeinError } from '../../../base/errors.ts'
import type { Prng } from '../../../base/prng.ts'
import type { Frame } from '../../../wire/frame-types.ts'
import { sizeOfRuns } from './stored-space.ts'
import {
  parseMarkerFolder,
  format,
  logName,
  logPrefix,
  markerName,
  parseObjectNumber,
  encodeBucketObject,
  decodeBucketObject,
} from './object-format.ts'
import { listBucketObjects, type BucketResponse, type BucketSteps } from './requests.ts'

interface LogHost {
  readonly address: string
  readonly fleet: string
  readonly random: Prng
  /** The interval between checks for an emptied bucket. */
  readonly markMs: number
  readonly now: () => number
  /** Called for a corrupt or foreign object, which is treated as empty. */
  readonly skipped: (name: string, reason: string) => void
  /**
   * Called with the frames of each log object. `isOld` means that the object was already there when the link opened, so
   * later objects may exist.
   */
  readonly found: (number: number, frames: readonly Frame[], isOld: boolean) => void
}

/**
 * The maximum size of the cache of log objects. The cache matters at startup: the objects are read once to index them,
 * and again when the node requests their deltas.
 */
const cacheBytes = 16_777_216
/**
 * Log objects are first read one at a time. After `batchReadThreshold` consecutive objects have been found, they are
 * read `maxConcurrentLogReads` at a time.
 */
export const maxConcurrentLogReads = 16
const batchReadThreshold = 4

export class BucketLog {
  next = 1
  /**
   * The number of the latest log object at which a gap in the log was detected, or 0 if there is no gap. A gap means
   * that this object or an earlier object is missing or corrupt.
   */
  gapAt = 0
  readonly #host: LogHost
  readonly #cache = new Map<number, { readonly frames: readonly Frame[]; readonly sizeBytes: number }>()
  #cachedBytes = 0
  #marker = ''
  #folder = ''
  #checkAt = 0
  #objectsRead = 0
  #objectsSealed = 0

  constructor(host: LogHost) {
    this.#host = host
  }

  /** Returns the full name of an object in the log's folder. */
  at(name: string): string {
    return `${this.#folder}/${name}`
  }

  /**
   * Locates the log's folder by reading the marker object, `skein.json`. If there is no marker yet, verifies that the
   * store supports conditional creates, and then creates the marker. Throws if the bucket belongs to another fleet, or
   * was emptied since the link came up.
   */
  *find(): BucketSteps {
    const { address, fleet, random, now, markMs } = this.#host
    const [response] = yield [{ method: 'get', name: markerName }]
    const text = response?.kind === 'found' ? new TextDecoder().decode(response.bytes) : ''
    if (this.#marker !== '' && text !== this.#marker) throw new SkeinError('peer_lost', `${address} was emptied`)
    if (text !== '') {
      this.#folder = parseMarkerFolder(text, fleet, address)
      this.#marker = text
      this.#checkAt = now() + markMs
      return
    }
    // The marker object is missing, but a lifecycle rule may have deleted just that object. Reuse the existing log
    // folder if there is one.
    const objects = yield* listBucketObjects('', '', true)
    const existing = objects.map(({ name }) => /^\d{8}(?=\/)/.exec(name)?.[0]).find((folder) => folder !== undefined)
    const marker = {
      format,
      fleet,
      folder: existing ?? String(10_000_000 + random.below(90_000_000)),
      id: random.uint32(),
    }
    if (!address.startsWith('git:')) yield* this.#probe()
    yield [{ method: 'create', name: markerName, bytes: new TextEncoder().encode(JSON.stringify(marker)) }]
    yield* this.find()
  }

  /**
   * Verifies that the store honours conditional creates, which some S3 servers ignore. This check must precede the
   * creation of `skein.json`, because members that find that object skip the check.
   */
  *#probe(): BucketSteps {
    const probe = { method: 'create', name: 'skein.check', bytes: new Uint8Array(1) } as const
    yield [probe]
    const [second] = yield [probe]
    if (second?.kind !== 'created') return
    const message = `the storage at ${this.#host.address} overwrote an object despite a create-only condition`
    throw new SkeinError('bucket_unsupported', message)
  }

  /**
   * Periodically verifies the log. Throws if the bucket was emptied or the tail of the log was altered, since new
   * members would then miss changes.
   */
  *check(): BucketSteps {
    const { address, now } = this.#host
    if (now() < this.#checkAt) return
    yield* this.find()
    const last = this.next - 1
    const cachedCount = this.#cache.get(last)?.frames.length
    const [frames] = last === 0 ? [[]] : yield* this.read([last])
    if (frames === undefined || frames.length !== (cachedCount ?? frames.length)) {
      throw new SkeinError('peer_lost', `${address} was emptied, or was restored to an earlier state`)
    }
  }

  /** Lists and reads all log objects from the next number on. */
  *readAll(): BucketSteps {
    const objects = yield* listBucketObjects(this.at(logPrefix), this.at(logName(this.next - 1)))
    const numbers = objects.map(({ name }) => parseObjectNumber(name)).filter((number) => number >= this.next)
    while (numbers.length > 0) {
      const batch = numbers.splice(0, maxConcurrentLogReads)
      for (const [at, frames = []] of (yield* this.read(batch)).entries()) {
        const number = batch[at] as number
        // Ignore an unreadable object unless it has the next expected number. Otherwise a stray object with a high
        // number would move this member's position past the real end of the log.
        if (frames.length > 0 || number === this.next) this.#accept(number, frames, true)
      }
    }
    // If no object can be decrypted, assume that the bucket belongs to another fleet. A git remote is exempt, because a
    // member of this fleet may have started its log with an outdated fleet key.
    const isForeign = this.#objectsSealed > 0 && this.#objectsRead === 0 && !this.#host.address.startsWith('git:')
    if (isForeign) {
      throw new SkeinError('bucket_foreign', `no key of this fleet decrypts the objects in ${this.#host.address}`)
    }
    // Check whether the next object once existed and was deleted. Members delete only the oldest log objects, so a
    // deleted object at the end means that something else removed part of the log.
    const [after] = yield [{ method: 'get', name: this.at(logName(this.next)) }]
    if (after?.kind === 'none' && after.wasDeleted === true) this.gapAt = this.next
  }

  /** Reads new log objects, and returns whether there were any. With `isBrief`, stops after the first. */
  *readOn(isBrief = false): BucketSteps<boolean> {
    for (let readCount = 0; ;) {
      const count = readCount < batchReadThreshold ? 1 : maxConcurrentLogReads
      const numbers = Array.from({ length: count }, (_, at) => this.next + at)
      for (const frames of yield* this.read(numbers)) {
        if (frames === undefined) return readCount > 0
        this.#accept(this.next, frames)
        readCount++
        if (isBrief) return true
      }
    }
  }

  /**
   * Appends an object to the log, under the next number. Returns false if an object with that number exists already.
   * Either another member created it, or an earlier attempt by this member succeeded without a response.
   */
  *create(frames: readonly Frame[], isAwaited: boolean = true): BucketSteps<boolean> {
    const name = this.at(logName(this.next))
    const [response] = yield [
      { method: 'create', name, bytes: encodeBucketObject(frames), isAwaited, isRepeated: true },
    ]
    if (response?.kind !== 'created') return false
    this.#accept(this.next, frames)
    return true
  }

  #accept(number: number, frames: readonly Frame[], isOld = false): void {
    if (number !== this.next || frames.length === 0) this.gapAt = number
    this.next = number + 1
    this.remember(number, frames)
    this.#host.found(number, frames, isOld)
  }

  /** Reads log objects concurrently. The result has undefined for each object that does not exist. */
  *read(numbers: readonly number[]): BucketSteps<readonly (readonly Frame[] | undefined)[]> {
    const names = numbers.map((number) => this.at(logName(number)))
    const responses = yield names.map((name) => ({ method: 'get', name }) as const)
    return names.map((name, at) => this.#framesOf(name, responses[at] as BucketResponse))
  }

  /** Returns the frames of a previously read log object, from the cache if possible. */
  *again(number: number): BucketSteps<readonly Frame[]> {
    return this.#cache.get(number)?.frames ?? (yield* this.readObject(this.at(logName(number)))) ?? []
  }

  *readObject(name: string): BucketSteps<readonly Frame[] | undefined> {
    const [response] = yield [{ method: 'get', name }]
    return this.#framesOf(name, response as BucketResponse)
  }

  remember(number: number, frames: readonly Frame[]): void {
    let sizeBytes = 0
    for (const frame of frames) if (frame.kind === 'deltas') sizeBytes += sizeOfRuns(frame.runs)
    this.#cache.set(number, { frames, sizeBytes })
    this.#cachedBytes += sizeBytes
    for (const [oldest, cached] of this.#cache) {
      if (this.#cachedBytes <= cacheBytes) break
      this.#cache.delete(oldest)
      this.#cachedBytes -= cached.sizeBytes
    }
  }

  /**
   * Decodes an object, or returns undefined if it does not exist. A corrupt or foreign object is reported and treated
   * as empty.
   */
  #framesOf(name: string, response: BucketResponse): readonly Frame[] | undefined {
    if (response.kind === 'none') return undefined
    let reason = response.kind === 'sealed' ? response.reason : ''
    try {
      if (response.kind === 'found') {
        const frames = decodeBucketObject(response.bytes)
        this.#objectsRead++
        return frames
      }
      this.#objectsSealed++
    } catch (error) {
      if (!(error instanceof SkeinError)) throw error
      reason = error.message
    }
    this.#host.skipped(name, reason)
    return []
  }
}
