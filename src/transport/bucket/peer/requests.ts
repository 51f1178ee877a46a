/**
 * Requests to the object store, and a scheduler for work that takes several of them: generators that yield requests and
 * resume with the responses.
 */
import { SkeinError } from '../../../base/errors.ts'
import type { ListedObject } from '../../../object-store/conditional-storage-interface.ts'

export type BucketRequest =
  | { readonly method: 'get' | 'delete'; readonly name: string }
  /** Creates the object, unless it exists. */
  | {
      readonly method: 'create'
      readonly name: string
      readonly bytes: Uint8Array<ArrayBuffer>
      /** A caller is waiting for this write. */
      readonly isAwaited?: boolean
      /**
       * True if the bucket peer will itself retry a rejected write, together with any newer changes, so that the
       * storage need not retry it.
       */
      readonly isRepeated?: boolean
    }
  /**
   * Lists the objects whose names begin with `prefix` and sort after `after`. With `isShort`, only the first thousand.
   */
  | { readonly method: 'list'; readonly prefix: string; readonly after: string; readonly isShort: boolean }

export type BucketResponse =
  | { readonly kind: 'found'; readonly bytes: Uint8Array }
  /** The object is corrupt, or none of the fleet's keys decrypts it. */
  | { readonly kind: 'sealed'; readonly reason: string }
  /** `wasDeleted` is set if a versioned bucket shows that the object once existed. */
  | { readonly kind: 'none'; readonly wasDeleted?: boolean }
  | { readonly kind: 'created' }
  | { readonly kind: 'taken' }
  | { readonly kind: 'deleted' }
  | { readonly kind: 'listed'; readonly objects: readonly ListedObject[] }
  | { readonly kind: 'failed'; readonly error: SkeinError }

/**
 * A multi-step operation on the bucket, written as a generator. Each `yield` sends a batch of requests concurrently and
 * returns their responses. Yielding an empty batch suspends the generator until `BucketTasks.wake` is called.
 */
export type BucketSteps<Result = void> = Generator<readonly BucketRequest[], Result, readonly BucketResponse[]>

export function* listBucketObjects(prefix: string, after = '', isShort = false): BucketSteps<readonly ListedObject[]> {
  const [response] = yield [{ method: 'list', prefix, after, isShort }]
  return response?.kind === 'listed' ? response.objects : []
}

interface Task {
  readonly steps: BucketSteps
  readonly failed: (error: SkeinError) => void
  /** When the task suspended itself to wait for a frame from the node. Undefined if it is not waiting for the node. */
  idleMs: number | undefined
}

/**
 * A task that is waiting for a frame from the local node fails after this long. Untuned: long, because the node may
 * scan a whole space before it responds.
 */
const idleTimeoutMs = 120_000

export class BucketTasks {
  readonly #send: (task: number, requests: readonly BucketRequest[]) => void
  readonly #tasks = new Map<number, Task>()
  #last = 0

  constructor(send: (task: number, requests: readonly BucketRequest[]) => void) {
    this.#send = send
  }

  start(steps: BucketSteps, failed: (error: SkeinError) => void, nowMs: number): number {
    this.#tasks.set(++this.#last, { steps, failed, idleMs: undefined })
    this.resume(this.#last, [], nowMs)
    return this.#last
  }

  resume(number: number, responses: readonly BucketResponse[], nowMs: number): void {
    const failure = responses.find((response) => response.kind === 'failed')
    this.#step(number, nowMs, ({ steps }) =>
      failure === undefined ? steps.next(responses) : steps.throw(failure.error),
    )
  }

  wake(number: number, nowMs: number): void {
    if (this.#tasks.get(number)?.idleMs !== undefined) this.resume(number, [], nowMs)
  }

  /** When the first of the tasks that wait for the node times out. Infinity if none is waiting. */
  get timeoutAt(): number {
    let idleMs = Infinity
    for (const task of this.#tasks.values()) idleMs = Math.min(idleMs, task.idleMs ?? Infinity)
    return idleMs + idleTimeoutMs
  }

  /** Fails the tasks that have waited too long. */
  timer(nowMs: number): void {
    for (const [number, task] of this.#tasks) {
      if (nowMs < (task.idleMs ?? Infinity) + idleTimeoutMs) continue
      const error = new SkeinError('peer_lost', 'the node did not respond')
      this.#step(number, nowMs, ({ steps }) => steps.throw(error))
    }
  }

  #step(number: number, nowMs: number, next: (task: Task) => IteratorResult<readonly BucketRequest[], void>): void {
    const task = this.#tasks.get(number)
    if (task === undefined) return
    task.idleMs = undefined
    try {
      const { done, value } = next(task)
      if (done === true) this.#tasks.delete(number)
      else if (value.length > 0) this.#send(number, value)
      else task.idleMs = nowMs
    } catch (error) {
      if (!(error instanceof SkeinError)) throw error
      this.#tasks.delete(number)
      task.failed(error)
    }
  }
}
