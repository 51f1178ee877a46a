/**
 * Implements `ConditionalStorage` on the objects under one prefix of an S3 bucket. Conditional writes use the headers
 * `If-None-Match` and `If-Match`, and an object's version is its ETag.
 */
import { SkeinError } from '../base/errors.ts'
import { describeS3Rejection, sendToBucket, type Bucket, type S3Response, type S3Request } from './s3-client.ts'
import type { ConditionalStorage, ListedObject, PutOptions, StoredObject } from './conditional-storage-interface.ts'

/** The timeout of one S3 request. Untuned: enough for a 2 MiB object over a 1 Mbit/s link. */
const requestTimeoutMs = 20_000
const maxBytes = 16_777_216

export class S3Storage implements ConditionalStorage {
  requests = 0
  respondedMs = 0
  readonly #bucket: Bucket
  readonly #prefix: string
  /**
   * Whether the server expects a quoted ETag in `If-Match`. Some servers, such as Ceph 16, reject every overwrite
   * unless the quotes are removed. Undefined until an overwrite has shown which form this server accepts.
   */
  #isQuoted: boolean | undefined

  /** `prefix` must be empty or end with a slash. */
  constructor(bucket: Bucket, prefix: string) {
    this.#bucket = bucket
    this.#prefix = prefix
  }

  async get(name: string): Promise<StoredObject | undefined> {
    const response = await this.#send('GET', name)
    if (response.status === 404 && response.code !== 'NoSuchBucket') {
      return response.headers['x-amz-delete-marker'] === 'true' ? { bytes: undefined, version: '' } : undefined
    }
    if (response.status !== 200) throw toError(`GET of ${name}`, response)
    return { bytes: response.body, version: response.headers.etag ?? '' }
  }

  async list(prefix: string, after: string, isShort: boolean): Promise<readonly ListedObject[]> {
    const objects: ListedObject[] = []
    for (;;) {
      const query = {
        'list-type': '2',
        prefix: this.#prefix + prefix,
        'start-after': this.#prefix + (objects.at(-1)?.name ?? after),
      }
      const response = await this.#send('GET', '', { query })
      if (response.status !== 200) throw toError(`LIST of ${prefix}`, response)
      const text = response.body.toString()
      const before = objects.length
      for (const [, part = ''] of text.matchAll(/<Contents>(.*?)<\/Contents>/gs)) {
        // Skein's object names need no XML escaping.
        const field = (name: string): string => new RegExp(`<${name}>(.*?)</${name}>`).exec(part)?.[1] ?? ''
        const name = field('Key').slice(this.#prefix.length)
        objects.push({ name, sizeBytes: Number(field('Size')), atMs: Date.parse(field('LastModified')) })
      }
      const isMore = text.includes('<IsTruncated>true') && objects.length > before
      if (isShort || !isMore) return objects
    }
  }

  async put(name: string, bytes: Uint8Array<ArrayBuffer>, { version }: PutOptions = {}): Promise<string | undefined> {
    if (version === undefined) return this.#put(name, bytes, { 'if-none-match': '*' })
    const match = this.#isQuoted === false ? version.replaceAll('"', '') : version
    const written = await this.#put(name, bytes, { 'if-match': match })
    if (written !== undefined) this.#isQuoted ??= true
    if (written !== undefined || this.#isQuoted !== undefined) return written
    if ((await this.get(name))?.version !== version) return undefined
    // The write was rejected although the object still has the expected version. This server may not accept a quoted
    // ETag, so retry without the quotes.
    const retried = await this.#put(name, bytes, { 'if-match': version.replaceAll('"', '') })
    if (retried !== undefined) this.#isQuoted = false
    return retried
  }

  async delete(name: string): Promise<void> {
    const response = await this.#send('DELETE', name)
    if (response.status >= 300 && response.status !== 404) throw toError(`DELETE of ${name}`, response)
  }

  async keepsVersions(): Promise<boolean> {
    const response = await this.#send('GET', '', { query: { versioning: '' } })
    return response.body.includes('<Status>Enabled')
  }

  async #put(
    name: string,
    body: Uint8Array<ArrayBuffer>,
    condition: Record<string, string>,
  ): Promise<string | undefined> {
    const headers = { ...condition, 'content-type': 'application/octet-stream' }
    const response = await this.#send('PUT', name, { headers, body })
    // The condition failed (412), or the object to overwrite no longer exists (404).
    if (response.status === 412 || (response.status === 404 && response.code === 'NoSuchKey')) return undefined
    if (response.status !== 200) throw toError(`PUT of ${name}`, response)
    return response.headers.etag ?? ''
  }

  async #send(
    method: S3Request['method'],
    name: string,
    extra: Pick<S3Request, 'query' | 'headers' | 'body'> = {},
  ): Promise<S3Response> {
    this.requests++
    const key = name === '' ? '' : this.#prefix + name
    const response = await sendToBucket(this.#bucket, { ...extra, method, key, timeoutMs: requestTimeoutMs, maxBytes })
    this.respondedMs = Date.parse(response.headers.date ?? '') || Date.now()
    return response
  }
}

/**
 * Converts an S3 error response to a `SkeinError`. Status 409 means that writes collided, but does not say whether any
 * of them succeeded, so it is reported as a retryable error.
 */
function toError(operation: string, response: S3Response): SkeinError {
  const { status, code } = response
  const isTransient = status === 409 || (status >= 500 && status !== 501)
  const kind = isTransient ? 'peer_unreachable' : status === 501 ? 'bucket_unsupported' : 'bucket_rejected'
  return new SkeinError(kind, describeS3Rejection(operation, response), { status, code })
}
