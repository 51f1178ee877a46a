/**
 * Stores strings of any size in a space. A short string is inlined in the entry that uses it. A longer one is split at
 * fixed offsets into immutable, content-addressed pieces, each an entry named by its digest. A string that has only
 * grown, such as the messages of a conversation, therefore shares all but its last piece with its previous version.
 */
import { toHex, utf8 } from '../../src/base/bytes.ts'
import { SkeinError } from '../../src/base/errors.ts'
import type { ClientSpace, ClientTransaction } from '../client/index.ts'

/** The string itself, or the digests of its pieces. */
export type StoredText = string | readonly string[]

/**
 * Maximum length of an inlined string. A character takes at most three bytes, and `limits.valueBytes` holds 87,000 such
 * characters.
 */
export const maxInlineCharacters = 50_000
/**
 * Piece length grows with the square root of the offset. An append rewrites half a piece on average, plus the digests
 * of all pieces; this choice keeps their sum small for strings of any length.
 */
const pieceLength = (from: number): number =>
  Math.min(maxInlineCharacters, Math.max(1_000, Math.round(20 * Math.sqrt(from))))
/**
 * Maximum total length of the pieces in one transaction. At three bytes per character, and with the entries that refer
 * to them, they stay below `limits.deltaBytes`.
 */
const maxTransactionCharacters = 250_000
/** Each piece uses three of the transaction's `limits.transactOperations`. */
export const maxPiecesPerTransaction = 250
/** Untuned; well below `limits.clientRequests`. */
const maxConcurrentReads = 64
/** Untuned. */
const maxDeletesPerTransaction = 500
/** Maximum length of an encoded name in a key, such that a key of five names stays below `limits.keyBytes`. */
const maxNameCharacters = 80

/** The version of any entry that does not exist. */
export const missingVersion = '~00000000000000'

/** Inserted between the pieces' prefix and a digest to form the key that marks a piece for deletion. See pruning.ts. */
export const unusedMark = '~unused-'

/** A guard that is added to every transaction, and can make it fail. */
export type TransactionGuard = (tx: ClientTransaction) => void

/** Collects and writes the pieces of the long strings in one write. */
export class LongTexts {
  readonly #space: ClientSpace
  readonly #prefix: string
  /** Digests of pieces that need not be written again. */
  readonly #stored: ReadonlySet<string>
  readonly #pieces = new Map<string, string>()

  constructor(space: ClientSpace, prefix: string, storedDigests: readonly string[] = []) {
    this.#space = space
    this.#prefix = prefix
    this.#stored = new Set(storedDigests)
  }

  /** Adds a string, and returns the value to store in its place. */
  async add(text: string, maxInline: number = maxInlineCharacters): Promise<StoredText> {
    if (text.length <= maxInline) return text
    return Promise.all(
      splitIntoPieces(text).map(async (piece) => {
        const digest = await sha256Of(piece)
        if (!this.#stored.has(digest)) this.#pieces.set(digest, piece)
        return digest
      }),
    )
  }

  get fitsOneTransaction(): boolean {
    return (
      this.#pieces.size <= maxPiecesPerTransaction &&
      [...this.#pieces.values()].join('').length <= maxTransactionCharacters
    )
  }

  /**
   * Writes the pieces, and in the last transaction the entries that refer to them, so that a reader finds either the
   * whole string or nothing. `check` is added to every transaction, and can make it fail.
   */
  async write(entries: (tx: ClientTransaction) => void, check: TransactionGuard = () => undefined): Promise<void> {
    const batches: (readonly [digest: string, piece: string])[][] = [[]]
    let characters = 0
    for (const [digest, piece] of this.#pieces) {
      characters += piece.length
      if (characters > maxTransactionCharacters || batches.at(-1)?.length === maxPiecesPerTransaction) {
        batches.push([])
        characters = piece.length
      }
      batches.at(-1)?.push([digest, piece])
    }
    for (const batch of batches) {
      await this.#space.transact((tx) => {
        check(tx)
        for (const [digest, piece] of batch) {
          // Delete first: setting an equal value would be a no-op, and only a fresh write survives a concurrent
          // deletion.
          tx.delete(this.#prefix + unusedMark + digest)
          tx.delete(this.#prefix + digest)
          tx.register(this.#prefix + digest).set(piece)
        }
        if (batch === batches.at(-1)) entries(tx)
      }).durable
    }
  }
}

/** Returns the digests of a stored string's pieces; none if it is inlined. */
export function pieceDigestsOf(stored: StoredText): readonly string[] {
  return typeof stored === 'string' ? [] : stored
}

/**
 * Reassembles a stored string. Fails with `not_found` if pieces were deleted. They cannot merely be late: writes arrive
 * in causal order, so pieces precede any reference to them.
 */
export async function readText(space: ClientSpace, prefix: string, stored: StoredText): Promise<string> {
  if (typeof stored === 'string') return stored
  const pieces: string[] = []
  for (let from = 0; from < stored.length; from += maxConcurrentReads) {
    const reads = stored.slice(from, from + maxConcurrentReads).map(async (digest) => {
      const { value } = await space.register<string>(prefix + digest).get()
      return value ?? throwDeleted(prefix + digest)
    })
    pieces.push(...(await Promise.all(reads)))
  }
  return pieces.join('')
}

/** Awaits a read, and returns undefined if pieces of its string were deleted. */
export async function unlessDeleted<T>(read: Promise<T>): Promise<T | undefined> {
  try {
    return await read
  } catch (error) {
    if (error instanceof SkeinError && error.code === 'not_found') return undefined
    throw error
  }
}

export function isVersionMismatch(error: unknown): boolean {
  return error instanceof SkeinError && error.code === 'version_mismatch'
}

function throwDeleted(key: string): never {
  throw new SkeinError('not_found', `${key} was deleted`)
}

/** Deletes all entries under a prefix. */
export async function deleteAll(
  space: ClientSpace,
  prefix: string,
  check: TransactionGuard = () => undefined,
): Promise<void> {
  const keys: string[] = []
  for await (const { key } of space.entries(prefix)) keys.push(key)
  await deleteKeys(space, keys, check)
}

export async function deleteKeys(space: ClientSpace, keys: readonly string[], check: TransactionGuard): Promise<void> {
  for (let from = 0; from < keys.length; from += maxDeletesPerTransaction) {
    await space.transact((tx) => {
      check(tx)
      for (const key of keys.slice(from, from + maxDeletesPerTransaction)) tx.delete(key)
    }).durable
  }
}

/** Splits a string into pieces without separating a surrogate pair. */
function splitIntoPieces(text: string): string[] {
  const pieces: string[] = []
  for (let from = 0; from < text.length; from += pieces.at(-1)?.length ?? 0) {
    const length = pieceLength(from)
    const isSplit = (text.charCodeAt(from + length - 1) & 0xfc00) === 0xd800
    pieces.push(text.slice(from, from + length - (isSplit ? 1 : 0)))
  }
  return pieces
}

/**
 * Joins names into a key path, each followed by a slash. A long name is replaced by `#` and its digest, which cannot
 * collide with an encoded name.
 */
export async function keyPath(...names: readonly string[]): Promise<string> {
  const parts = names.map(async (name) => {
    const encoded = encodeURIComponent(name)
    return encoded.length <= maxNameCharacters ? encoded : `#${await sha256Of(name)}`
  })
  return (await Promise.all(parts)).map((part) => `${part}/`).join('')
}

/**
 * A cryptographic hash is required, because names and strings come from users and two of them must never share an
 * entry.
 */
export async function sha256Of(text: string): Promise<string> {
  return toHex(new Uint8Array(await crypto.subtle.digest('SHA-256', utf8(text))))
}
