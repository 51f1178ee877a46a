/**
 * The node's side of Automerge's sync protocol, run on the materialized document.
 *
 * Automerge never sees a client's message as it was sent. The message is parsed here, and its changes are written with
 * the `change` operation, which validates and stores them. Automerge then gets the rest, re-encoded: the client's heads
 * and its Bloom filter.
 */
import type * as A from '@automerge/automerge'
import { catchRejection, rejectBytes } from '../base/encoding/bounded-reader.ts'
import { concatBytes, fromHex } from '../base/encoding/bytes.ts'
import { SkeinError } from '../base/errors.ts'
import { limits } from '../base/limits.ts'
import type { Cells } from '../crdt/crdt-type-interface.ts'
import { ChunkReader } from '../crdt/types/doc/automerge-columns.ts'
import { MaterializedDoc } from '../crdt/types/doc/automerge-document.ts'
import { automerge, throwIfTerminated } from '../crdt/types/doc/automerge-library.ts'
import { documentInvalid, materializeDocument } from '../crdt/type-helpers/materialized-document.ts'

export interface SyncMessage {
  /** In version 2, an element of `changes` may be a whole document. */
  readonly version: 1 | 2
  readonly heads: readonly string[]
  /** The changes that the sender asks for. */
  readonly need: readonly string[]
  /** The last heads that both sides had, and a Bloom filter of the sender's changes since then. */
  readonly have: { readonly lastSync: readonly string[]; readonly bloom: Uint8Array } | undefined
  readonly changes: readonly Uint8Array[]
  /** The sender's capabilities and flags, one byte each. */
  readonly flags: Uint8Array
}

const versionBytes = { 1: 0x42, 2: 0x43 } as const
/** The parameters of every Bloom filter that Automerge writes. It would follow others, such as a billion probes. */
const bloomFilter = { bitsPerEntry: 10, probes: 7 } as const
/** Automerge 3.5 sends two flag bytes. */
const maxFlagBytes = 16
/** Bounds the memory of a parsed message. A real change takes over 50 bytes, so the largest message has fewer. */
const maxChanges = 700_000
/** The most hashes of sent changes that are remembered for one client. They take about 100 bytes each. */
const maxSentHashes = 64

/** Parses a sync message without validating its changes. Throws `invalid_argument` if it is malformed. */
export function parseSyncMessage(bytes: Uint8Array): SyncMessage {
  const message = catchRejection(() => readMessage(new ChunkReader(bytes)))
  if ('rejection' in message) throw documentInvalid(`not an Automerge sync message: ${message.rejection}`)
  return message
}

function readMessage(reader: ChunkReader): SyncMessage {
  const first = reader.byte()
  if (first !== versionBytes[1] && first !== versionBytes[2]) rejectBytes('unknown version')
  const heads = readHashes(reader)
  const need = readHashes(reader)
  const haves = reader.uint()
  if (haves > 1) rejectBytes('more than one Bloom filter')
  const have = haves === 0 ? undefined : { lastSync: readHashes(reader), bloom: readBloomFilter(reader) }
  // A chunk has a header of ten bytes.
  const count = reader.count(11)
  if (count > maxChanges) rejectBytes(`more than ${maxChanges} changes`)
  const changes = Array.from({ length: count }, () => reader.view(reader.uint()))
  const flags = Uint8Array.from(reader.done ? [] : reader.view(reader.uint()))
  if (flags.length > maxFlagBytes) rejectBytes('too many flags')
  return { version: first === versionBytes[1] ? 1 : 2, heads, need, have, changes, flags }
}

function readHashes(reader: ChunkReader): string[] {
  const count = reader.count(32)
  if (count > limits.documentHeads) rejectBytes(`more than ${limits.documentHeads} hashes`)
  return Array.from({ length: count }, () => reader.hex(32))
}

/** Returns a copy, which does not keep the whole message in memory. */
function readBloomFilter(reader: ChunkReader): Uint8Array {
  const filter = reader.take(reader.uint())
  const bytes = Uint8Array.from(filter.rest())
  if (filter.done) return bytes
  const [entries, bitsPerEntry, probes] = [filter.uint(), filter.uint(), filter.uint()]
  const isStandard = bitsPerEntry === bloomFilter.bitsPerEntry && probes === bloomFilter.probes
  if (!isStandard || entries === 0 || filter.rest().length !== Math.ceil((entries * bitsPerEntry) / 8))
    rejectBytes('invalid Bloom filter')
  return bytes
}

export function encodeSyncMessage({ version, heads, need, have, changes, flags }: SyncMessage): Uint8Array {
  const hashes = (list: readonly string[]): Uint8Array[] => [leb128(list.length), ...list.map((hash) => fromHex(hash))]
  const sized = (bytes: Uint8Array): Uint8Array[] => [leb128(bytes.length), bytes]
  return concatBytes([
    Uint8Array.of(versionBytes[version]),
    ...hashes(heads),
    ...hashes(need),
    ...(have === undefined ? [leb128(0)] : [leb128(1), ...hashes(have.lastSync), ...sized(have.bloom)]),
    leb128(changes.length),
    ...changes.flatMap(sized),
    ...(flags.length === 0 ? [] : sized(flags)),
  ])
}

function leb128(value: number): Uint8Array {
  const bytes: number[] = []
  for (; value >= 0x80; value = Math.floor(value / 0x80)) bytes.push((value % 0x80) | 0x80)
  return Uint8Array.of(...bytes, value)
}

/** What the node knows about one client's copy of one document. */
export class AutomergePeer {
  #state: A.SyncState = automerge().initSyncState()
  /** The client's latest message, if Automerge has not seen it yet. Each message replaces all that earlier ones said. */
  #unseen: SyncMessage | undefined
  #theirHeads: readonly string[] = []
  /** Whether to tell the client that its changes are not accepted. It then stops offering them. */
  isReadOnly = false

  /** Notes a message from the client. The caller must already have written its changes, or have decided to drop them. */
  receive(message: SyncMessage): void {
    this.#unseen = { ...message, changes: [] }
    this.#theirHeads = message.heads
  }

  /** Returns the next message for the client, or undefined if there is nothing to say. */
  generate(cells: Cells): Uint8Array | undefined {
    try {
      return this.#generate(materializeDocument(cells, MaterializedDoc))
    } catch (error) {
      if (error instanceof SkeinError) throw error
      // Automerge may have panicked, which leaves the document unusable.
      cells.memo.value = undefined
      throw documentInvalid('Automerge cannot answer the sync message', throwIfTerminated(error))
    }
  }

  #generate(copy: MaterializedDoc): Uint8Array | undefined {
    const { lastSentHeads } = this.#state
    if (!lastSentHeads.every((hash) => copy.has(hash)))
      throw new SkeinError('replica_behind', 'the document no longer has all the changes that it had: sync it again')
    let state = { ...this.#state, readOnly: this.isReadOnly }
    if (this.#unseen !== undefined) state = copy.receiveSyncMessage(state, encodeSyncMessage(this.#unseen))
    this.#unseen = undefined
    // If the client's heads equal the document's, Automerge takes them as sent. It would then not acknowledge the changes
    // that were removed from the message.
    const [next, bytes] = automerge().generateSyncMessage(copy.doc, { ...state, lastSentHeads })
    this.#state = next
    if (bytes === null) return undefined
    const message = parseSyncMessage(bytes)
    if (Object.keys(next.sentHashes).length > maxSentHashes) this.#state = asDelivered(next, message.heads)
    if (this.isReadOnly) return bytes
    return encodeSyncMessage({
      ...message,
      // Automerge does not know the changes that wait in the cells, and so would not ask for their dependencies.
      need: copy.missingFor(this.#theirHeads).slice(0, limits.documentHeads),
      // Without flags, the client sends single changes, which can be validated, instead of a whole document.
      flags: new Uint8Array(),
    })
  }
}

/**
 * Returns the state in which the client has confirmed these heads. Automerge would otherwise remember each sent change
 * until the client answers, which it may never do. The socket is reliable, and the client's next message corrects this
 * state anyway.
 */
function asDelivered(state: A.SyncState, heads: readonly string[]): A.SyncState {
  const theirHave = [{ lastSync: [...heads], bloom: new Uint8Array() }]
  const { sentHashes } = automerge().initSyncState()
  return { ...state, sentHashes, theirHeads: [...heads], theirHave, theirNeed: [] } as A.SyncState
}
