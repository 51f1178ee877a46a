/** Implements `ConditionalStorage` on the git remote of a clone. */
import { createHash } from 'node:crypto'
import { changePace, claimPace, type Pace } from './push-rate-limit.ts'
import { RemoteFiles } from './git-remote-files.ts'
import type { ConditionalStorage, ListedObject, PutOptions, StoredObject } from './conditional-storage-interface.ts'

/** Reads within this long of a fetch from the remote reuse its result instead of fetching again. */
const freshMs = 1_000

/** Escapes an object name, because names in a git tree cannot contain a slash. */
function fileOf(name: string): string {
  return name.replaceAll('/', '+')
}

function versionOf(bytes: Buffer | undefined): string | undefined {
  return bytes && createHash('sha256').update(bytes).digest('base64url')
}

export class GitStorage implements ConditionalStorage {
  respondedMs = 0
  readonly #remote: RemoteFiles
  /** When this process first saw each object in a listing. */
  readonly #seenMs = new Map<string, number>()
  #fetchedMs = -Infinity

  constructor(clone: string, remote: string) {
    this.#remote = new RemoteFiles(clone, remote)
  }

  get requests(): number {
    return this.#remote.requests
  }

  async #refresh(): Promise<void> {
    const nowMs = performance.now()
    if (nowMs - this.#fetchedMs < freshMs) return
    await this.#remote.refresh()
    this.#fetchedMs = nowMs
    this.respondedMs = Date.now()
  }

  async get(name: string): Promise<StoredObject | undefined> {
    await this.#refresh()
    const bytes = this.#remote.files.get(fileOf(name))
    return bytes && { bytes, version: versionOf(bytes) as string }
  }

  async list(prefix: string, after: string): Promise<readonly ListedObject[]> {
    await this.#refresh()
    const objects = [...this.#remote.files].map(([file, { length }]): ListedObject => {
      const name = file.replaceAll('+', '/')
      const atMs = this.#seenMs.get(name) ?? this.respondedMs
      this.#seenMs.set(name, atMs)
      return { name, sizeBytes: length, atMs }
    })
    return objects
      .filter(({ name }) => name.startsWith(prefix) && name > after)
      .toSorted((a, b) => (a.name < b.name ? -1 : 1))
  }

  async put(
    name: string,
    content: Uint8Array,
    { version, isAwaited = false, isRepeated = false }: PutOptions = {},
  ): Promise<string | undefined> {
    const pace = isAwaited ? claimPace : changePace
    if (isRepeated && !this.#remote.isFree(pace)) return undefined
    const [file, bytes] = [fileOf(name), Buffer.from(content)]
    let isRejected = false
    await this.#write(pace, (files) => {
      isRejected = versionOf(files.get(file)) !== version
      return new Map(isRejected ? [] : [[file, bytes]])
    })
    return isRejected ? undefined : versionOf(bytes)
  }

  async delete(name: string): Promise<void> {
    const file = fileOf(name)
    await this.#remote.refresh()
    await this.#write(changePace, (files) => new Map(files.has(file) ? [[file, undefined]] : []))
  }

  close(): void {
    this.#remote.close()
  }

  async #write(pace: Pace, decide: Parameters<RemoteFiles['write']>[0]): Promise<void> {
    // Invalidate the cached files, so that the next read fetches. If this write fails, that read shows whether the
    // write took effect anyway.
    this.#fetchedMs = -Infinity
    await this.#remote.write(decide, pace)
    this.respondedMs = Date.now()
  }
}
