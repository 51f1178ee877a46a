/**
 * Object storage with conditional writes, in which only one of several concurrent writers succeeds: an S3 bucket or a
 * git remote.
 */

export interface StoredObject {
  /** Undefined if the object was deleted and the storage keeps a delete marker. */
  readonly bytes: Buffer | undefined
  /** Changes whenever different content is written. Empty if the storage has no versions. */
  readonly version: string
}

export interface ListedObject {
  readonly name: string
  readonly sizeBytes: number
  /** The modification time, on the storage's clock. */
  readonly atMs: number
}

export interface PutOptions {
  readonly version?: string | undefined
  /** A caller is waiting for this write. Rate-limited storage gives such writes priority. */
  readonly isAwaited?: boolean
  /**
   * Set if the caller will retry a rejected write later, together with any newer content. Storage that has reached its
   * rate limit then rejects the write instead of delaying it.
   */
  readonly isRepeated?: boolean
}

/** Any call may throw if there is no response. A write may then have taken effect, or may still do so. */
export interface ConditionalStorage {
  /** The number of requests so far. Each costs money or time. */
  readonly requests: number
  /** The time of the last response, on the storage's clock. */
  readonly respondedMs: number
  get(name: string): Promise<StoredObject | undefined>
  /**
   * Lists the objects whose names begin with `prefix` and sort after `after`. With `isShort`, only the first thousand.
   */
  list(prefix: string, after: string, isShort: boolean): Promise<readonly ListedObject[]>
  /**
   * Writes the object conditionally. With `options.version`, the object must still have that version. Without it, the
   * object must not exist. Returns the new version, or undefined if the condition failed.
   */
  put(name: string, bytes: Uint8Array<ArrayBuffer>, options?: PutOptions): Promise<string | undefined>
  delete(name: string): Promise<void>
  /** Reports whether the storage retains old versions of deleted objects. */
  keepsVersions?(): Promise<boolean>
  /** Fails all pending writes. */
  close?(): void
}
