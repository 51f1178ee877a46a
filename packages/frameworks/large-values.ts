/**
 * Texts of any size in a space. A short text stands in the entry that needs it. A longer one is split at fixed distances from its start, and
 * each piece is an entry that is named by its digest and never changes. So a text that only grew, such as the messages of a conversation,
 * shares all pieces but the last with the one before.
 */
import { toHex, utf8 } from '../../src/base/bytes.ts'
import { SkeinError } from '../../src/base/errors.ts'
import type { ClientSpace, ClientTransaction } from '../client/index.ts'

/** The text itself, or the digests of its pieces. */
export type StoredText = string | readonly string[]

/** Characters of texts that stand in one entry. Each takes at most three bytes, and `limits.valueBytes` holds 87,000 of those. */
export const inlineCharacters = 50_000
/**
 * Pieces grow with the square root of their distance from the start. A change at the end stores half a piece again and the digests of all, and this
 * makes the sum of both small for texts of any length.
 */
const pieceLength = (from: number): number =>
  Math.min(inlineCharacters, Math.max(1_000, Math.round(20 * Math.sqrt(from))))
/** Of the pieces in one transaction. With the entries that need them, and three bytes for each, they stay below `limits.deltaBytes`. */
const transactionCharacters = 250_000
/** Pieces in one transaction. Each takes three of its `limits.transactOperations`. */
export const piecesAtOnce = 250
/** Pieces that are read at the same time. A guess: well below `limits.clientRequests`. */
const readsAtOnce = 64
/** Entries that are deleted in one transaction. A guess. */
const deletesAtOnce = 500
/** Characters of an encoded name in a key. With five names, a key stays below `limits.keyBytes`. */
const nameCharacters = 80

/** The version of every entry that does not exist. */
export const missingVersion = '~00000000000000'

/** What stands between the prefix of the pieces and a digest in the key that marks a piece for deletion: see pruning.ts. */
export const unusedMark = '~unused-'

/** Runs in every transaction, which it can make fail. */
export type Check = (tx: ClientTransaction) => void

/** The long texts of one write. */
export class LongTexts {
  readonly #space: ClientSpace
  readonly #prefix: string
  /** Digests of pieces that need not be written again. */
  readonly #known: ReadonlySet<string>
  readonly #pieces = new Map<string, string>()

  constructor(space: ClientSpace, prefix: string, known: readonly string[] = []) {
    this.#space = space
    this.#prefix = prefix
    this.#known = new Set(known)
  }

  /** Returns what to store in the place of the text. */
  async add(text: string, most: number = inlineCharacters): Promise<StoredText> {
    if (text.length <= most) return text
    return Promise.all(
      piecesOf(text).map(async (piece) => {
        const digest = await sha256Of(piece)
        if (!this.#known.has(digest)) this.#pieces.set(digest, piece)
        return digest
      }),
    )
  }

  get fitsOneTransaction(): boolean {
    return this.#pieces.size <= piecesAtOnce && [...this.#pieces.values()].join('').length <= transactionCharacters
  }

  /**
   * Writes the pieces, and then or at the same time the entries that need them. So a reader finds either the whole text or nothing. `check` runs
   * in every transaction, which it can make fail.
   */
  async write(entries: (tx: ClientTransaction) => void, check: Check = () => undefined): Promise<void> {
    const batches: (readonly [digest: string, piece: string])[][] = [[]]
    let characters = 0
    for (const [digest, piece] of this.#pieces) {
      characters += piece.length
      if (characters > transactionCharacters || batches.at(-1)?.length === piecesAtOnce) {
        batches.push([])
        characters = piece.length
      }
      batches.at(-1)?.push([digest, piece])
    }
    for (const batch of batches) {
      await this.#space.transact((tx) => {
        check(tx)
        for (const [digest, piece] of batch) {
          // Setting an equal value would write nothing, and only a new write survives a concurrent deletion.
          tx.delete(this.#prefix + unusedMark + digest)
          tx.delete(this.#prefix + digest)
          tx.register(this.#prefix + digest).set(piece)
        }
        if (batch === batches.at(-1)) entries(tx)
      }).durable
    }
  }
}

/** The digests of its pieces. */
export function piecesIn(stored: StoredText): readonly string[] {
  return typeof stored === 'string' ? [] : stored
}

/** Fails with `not_found` if pieces were deleted. Writes arrive in causal order, so they were here before their reader knew of them. */
export async function readText(space: ClientSpace, prefix: string, stored: StoredText): Promise<string> {
  if (typeof stored === 'string') return stored
  const pieces: string[] = []
  for (let from = 0; from < stored.length; from += readsAtOnce) {
    const reads = stored.slice(from, from + readsAtOnce).map(async (digest) => {
      const { value } = await space.register<string>(prefix + digest).get()
      return value ?? deleted(prefix + digest)
    })
    pieces.push(...(await Promise.all(reads)))
  }
  return pieces.join('')
}

/** Undefined if pieces of the text were deleted. */
export async function unlessDeleted<T>(read: Promise<T>): Promise<T | undefined> {
  try {
    return await read
  } catch (error) {
    if (error instanceof SkeinError && error.code === 'not_found') return undefined
    throw error
  }
}

export function isMismatch(error: unknown): boolean {
  return error instanceof SkeinError && error.code === 'version_mismatch'
}

function deleted(key: string): never {
  throw new SkeinError('not_found', `${key} was deleted`)
}

/** Deletes all entries under a prefix. */
export async function deleteAll(space: ClientSpace, prefix: string, check: Check = () => undefined): Promise<void> {
  const keys: string[] = []
  for await (const { key } of space.entries(prefix)) keys.push(key)
  await deleteKeys(space, keys, check)
}

export async function deleteKeys(space: ClientSpace, keys: readonly string[], check: Check): Promise<void> {
  for (let from = 0; from < keys.length; from += deletesAtOnce) {
    await space.transact((tx) => {
      check(tx)
      for (const key of keys.slice(from, from + deletesAtOnce)) tx.delete(key)
    }).durable
  }
}

/** A character outside of the basic plane takes two units, which must stay together. */
function piecesOf(text: string): string[] {
  const pieces: string[] = []
  for (let from = 0; from < text.length; from += pieces.at(-1)?.length ?? 0) {
    const length = pieceLength(from)
    const isSplit = (text.charCodeAt(from + length - 1) & 0xfc00) === 0xd800
    pieces.push(text.slice(from, from + length - (isSplit ? 1 : 0)))
  }
  return pieces
}

/** Names joined to a key, each followed by a slash. A long name is replaced by its digest, which no other name can look like. */
export async function keyPath(...names: readonly string[]): Promise<string> {
  const parts = names.map(async (name) => {
    const encoded = encodeURIComponent(name)
    return encoded.length <= nameCharacters ? encoded : `#${await sha256Of(name)}`
  })
  return (await Promise.all(parts)).map((part) => `${part}/`).join('')
}

/** SHA-256, because names and texts come from users, and two of them must never share an entry. */
export async function sha256Of(text: string): Promise<string> {
  return toHex(new Uint8Array(await crypto.subtle.digest('SHA-256', utf8(text))))
}
