/**
 * Executes a bucket peer's requests against the storage. Encrypts objects, and retries requests that get no response.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { SkeinError } from '../../base/errors.ts'
import type { ConditionalStorage } from '../../object-store/conditional-storage-interface.ts'
import { markerName } from './peer/object-format.ts'
import type { BucketResponse, BucketRequest } from './peer/requests.ts'
import { Seal } from './object-encryption.ts'

export interface BucketStoreOptions {
  /** The bucket's address, such as `s3://bucket/prefix`. */
  readonly name: string
  readonly storage: ConditionalStorage
  /** The first key encrypts, and all decrypt. The content of the array may be replaced at any time. */
  readonly fleetKeys: readonly Uint8Array[]
}

/**
 * The delays before each retry. A request that got no response may still have taken effect. Repeating it is harmless,
 * even for a create.
 */
const retryMs: readonly number[] = [200, 1_000]

export class BucketStore {
  readonly #options: BucketStoreOptions

  constructor(options: BucketStoreOptions) {
    this.#options = options
  }

  get #seal(): Seal {
    return new Seal(this.#options.fleetKeys)
  }

  async execute(request: BucketRequest): Promise<BucketResponse> {
    for (let tries = 0; ; tries++) {
      const response = await this.#executeOnce(request).catch((error: unknown): BucketResponse => {
        if (error instanceof SkeinError) return { kind: 'failed', error }
        const message = `${this.#options.name} did not respond`
        return { kind: 'failed', error: new SkeinError('peer_unreachable', message, {}, error) }
      })
      const waitMs = retryMs[tries]
      if (response.kind !== 'failed' || response.error.code !== 'peer_unreachable' || waitMs === undefined)
        return response
      await sleep(waitMs * (0.5 + Math.random()))
    }
  }

  async #executeOnce(request: BucketRequest): Promise<BucketResponse> {
    const { storage } = this.#options
    const isSealed = request.method !== 'list' && request.name !== markerName
    switch (request.method) {
      case 'get': {
        const object = await storage.get(request.name).catch((error: unknown) => {
          if (error instanceof SkeinError && error.code === 'too_large') return error
          throw error
        })
        if (object instanceof SkeinError) return { kind: 'sealed', reason: object.message }
        if (object?.bytes === undefined) return { kind: 'none', wasDeleted: object !== undefined }
        const bytes = isSealed ? this.#seal.open(request.name, object.bytes) : object.bytes
        return typeof bytes === 'string' ? { kind: 'sealed', reason: bytes } : { kind: 'found', bytes }
      }
      case 'create': {
        const body = isSealed ? this.#seal.seal(request.name, request.bytes) : request.bytes
        const version = await storage.put(request.name, body, request).catch((error: unknown) => {
          // HTTP 409 means that another write to this object is in progress. Treat the object as already existing.
          if (error instanceof SkeinError && error.details['status'] === 409) return undefined
          throw error
        })
        return { kind: version === undefined ? 'taken' : 'created' }
      }
      case 'delete':
        await storage.delete(request.name)
        return { kind: 'deleted' }
      case 'list':
        return { kind: 'listed', objects: await storage.list(request.prefix, request.after, request.isShort) }
    }
  }
}
