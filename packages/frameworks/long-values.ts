/**
 * Stores the long texts that the fields of a record refer to, and deletes each when no value of the record refers to it
 * any more. The texts are cut as all others are, by chunked-strings.ts. docs/internals/conversations.md has the entries
 * and the reasoning.
 */
import { limits, SkeinError } from '@skein/core/base'
import type { ClientSpace } from '@skein/client'
import { inventoryPrefix, piecesPrefix } from '@skein/memory/layout'
import { deleteKeys, LongTexts, readText } from './chunked-strings.ts'

/** An upload that began this long ago has lost its writer. */
const abandonedAfterMs = 86_400_000
/** How often one object looks for the garbage of other records, such as those that have expired. */
const sweepIntervalMs = 600_000
/** How long a collection or a refresh waits for the members that appear alive. */
export const barrierTimeoutMs = 2_000

/** Texts by their digests. */
export type Texts = ReadonlyMap<string, string>

export class LongValues {
  readonly #space: ClientSpace
  readonly #prefix: string
  readonly #digestOf: (value: unknown) => string | undefined
  #sweptAtMs = -Infinity

  /** Serves the records under `prefix`. `digestOf` returns the digest of the text to which the value of a field refers. */
  constructor(space: ClientSpace, prefix: string, digestOf: (value: unknown) => string | undefined) {
    // A piece must outlive the value that refers to it, whatever time to live the space gives to writes.
    this.#space = space.access.settings.ttlMs === undefined ? space : space.as({ ttlMs: limits.ttlMs })
    this.#prefix = prefix
    this.#digestOf = digestOf
  }

  /** Fails with `not_found` if the text was deleted, because the value that referred to it has been replaced. */
  async read(key: string, digest: string): Promise<string> {
    const list = this.#space.register<readonly string[]>(listKey(key, digest))
    const { value: pieces } = await list.get().catch(explainForbidden)
    if (pieces === undefined) throw new SkeinError('not_found', `a long value of ${key} was deleted`)
    return readText(this.#space, `${listKey(key, digest)}/`, pieces)
  }

  /**
   * Stores the texts of each record, calls `commit` to write or delete the records, and then deletes the texts that
   * they no longer need.
   */
  async write(records: ReadonlyMap<string, Texts>, commit: () => Promise<void>): Promise<void> {
    const uploads: (readonly [key: string, digest: string, upload: string])[] = []
    for (const [key, texts] of records)
      for (const [digest, text] of texts)
        uploads.push([key, digest, await this.#upload(key, digest, text).catch(explainForbidden)])
    await commit()
    // The records are written, so a failure must not reach the caller. A later collection makes up for it.
    await ignoringFailure(async () => {
      for (const [key, digest, upload] of uploads) {
        await this.#space.transact((tx) => {
          tx.set(inventoryPrefix + key).remove(upload, digest)
          tx.set(inventoryPrefix + key).add(digest)
        }).durable
      }
      for (const key of records.keys()) await ignoringFailure(() => this.#collect(key))
      // Only uploads add garbage, so only they sweep.
      if (uploads.length === 0 || Date.now() - this.#sweptAtMs < sweepIntervalMs) return
      this.#sweptAtMs = Date.now()
      for await (const { key } of this.#space.entries(inventoryPrefix + this.#prefix))
        await ignoringFailure(() => this.#collect(key.slice(inventoryPrefix.length)))
    })
  }

  /** Writes every entry anew, even if it exists, because only a new write survives a concurrent collection. */
  async #upload(key: string, digest: string, text: string): Promise<string> {
    const upload = `${digest} ${Date.now()} ${crypto.randomUUID()}`
    const texts = new LongTexts(this.#space, `${listKey(key, digest)}/`)
    const pieces = await texts.add(text, 0)
    await this.#space.transact((tx) => {
      tx.set(inventoryPrefix + key).add(upload)
      tx.delete(listKey(key, digest))
      tx.register(listKey(key, digest)).set(pieces)
    }).durable
    await texts.write(() => undefined)
    return upload
  }

  async #collect(key: string): Promise<void> {
    const inventory = await this.#space.set<string>(inventoryPrefix + key).get()
    const elements = inventory.value.filter((element) => typeof element === 'string')
    const digestIn = (element: string): string => element.split(' ')[0] as string
    const isInProgress = (element: string): boolean => Date.now() - Number(element.split(' ')[1]) < abandonedAfterMs
    const uploading = new Set(elements.filter(isInProgress).map(digestIn))
    let unused = await this.#unused(key, new Set(elements.map(digestIn).filter((digest) => !uploading.has(digest))))
    // An absent member may have picked a value that is gone here. After the barrier, its decision has arrived.
    if (unused.size === 0 || !(await this.#space.barrier(barrierTimeoutMs))) return
    unused = await this.#unused(key, unused)
    if (unused.size === 0) return
    // An upload that this node has seen since has changed the inventory. One that it has not seen survives.
    const unchanged = this.#space.as({
      basedOn: { [inventoryPrefix + key]: inventory.version },
      allowRaces: true,
      local: true,
    })
    for (const digest of unused) {
      const { value: pieces = [] } = await this.#space.register<readonly string[]>(listKey(key, digest)).get()
      const keys = [...new Set(pieces)].map((piece) => `${listKey(key, digest)}/${piece}`)
      await deleteKeys(unchanged, keys, () => undefined)
    }
    await unchanged.transact((tx) => {
      for (const digest of unused) tx.delete(listKey(key, digest))
      tx.set(inventoryPrefix + key).remove(...elements.filter((element) => unused.has(digestIn(element))))
    }).durable
  }

  /** Selects the texts to which no value refers, visible or hidden. An open conflict may show any earlier value. */
  async #unused(key: string, digests: ReadonlySet<string>): Promise<ReadonlySet<string>> {
    if (digests.size === 0) return digests
    const { siblings = [], conflicts = [] } =
      (await this.#space.access.get(key, 'record', {}, { siblings: true })) ?? {}
    if (conflicts.length > 0) return new Set()
    const used = new Set(siblings.map(({ value }) => this.#digestOf(value)))
    return new Set([...digests].filter((digest) => !used.has(digest)))
  }
}

function listKey(key: string, digest: string): string {
  return `${piecesPrefix}${key}/${digest}`
}

function explainForbidden(error: unknown): never {
  if (!(error instanceof SkeinError && error.code === 'forbidden')) throw error
  const advice = `a large value is stored in pieces, so a token for PREFIX also needs ${inventoryPrefix}PREFIX and ${piecesPrefix}PREFIX`
  throw new SkeinError('forbidden', `${error.message}: ${advice}`, error.details)
}

/** Runs work whose failure loses nothing, such as the update of a cache by a caller that may only read. */
export async function ignoringFailure(work: () => Promise<unknown>): Promise<void> {
  try {
    await work()
  } catch (error) {
    if (!(error instanceof SkeinError)) throw error
  }
}
