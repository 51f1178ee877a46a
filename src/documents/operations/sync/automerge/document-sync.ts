/**
 * One automerge-repo client in one document.
 *
 * A client reports a document as unavailable when its socket closes, and offers all its documents on every socket. So a
 * problem with one document never closes the socket, and waiting for one never delays the others.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { lazyModule } from '../../../../base/lazy-module.ts'
import { rejectReservedKey } from '../../../../base/reserved-keys.ts'
import { concatBytes } from '../../../../base/encoding/bytes.ts'
import { errorTable, SkeinError } from '../../../../base/errors.ts'
import { checkKey } from '../../../../handles/write-settings.ts'
import type * as AutomergeSync from '../../../automerge-sync.ts'
import { doc } from '../../../../crdt/types/doc/doc.ts'
import type { SpaceHandle } from '../../../../node/api/space-handle.ts'
import type { Space } from '../../../../replica/space.ts'
import { redactError, requirePermission, type Caller } from '../../../../service/auth/authorize.ts'
import type { ClientSocket } from '../client-socket.ts'
import { mayWrite, openDocument, type AwaitSaved } from '../document-access.ts'
import type { SyncHost } from '../endpoint-interface.ts'
import type { Encodable } from './cbor.ts'
import type { EphemeralMessage, EphemeralRooms, EphemeralMembership } from './ephemeral-rooms.ts'
import type { SocketAccess } from '../../../../service/websocket-endpoints.ts'

export const automergeSync: () => typeof AutomergeSync = lazyModule(() =>
  import.meta.resolve('../../../automerge-sync.ts'),
)

/** What the documents of one socket share. */
export interface RepoClient {
  readonly host: SyncHost
  readonly rooms: EphemeralRooms
  readonly socket: ClientSocket
  readonly access: SocketAccess
  readonly awaitSaved: AwaitSaved
  send(message: Encodable): void
}

/** How often to check again whether the node knows a document. */
const retryMs = 1000
/** Limits on the changes of one write, after which other callers get a turn. Measured: a change takes 0.1 ms. */
const maxChangesPerWrite = 256
const maxBytesPerWrite = 256 * 1024
/** A client counts as one more open document for each this many bytes of sync state that the node keeps for it. */
const stateBytesPerSlot = 16_384

export class DocumentSync {
  readonly #client: RepoClient
  readonly #key: string
  readonly #caller: Caller
  readonly #ended = new AbortController()
  readonly #signal: AbortSignal
  #peer: AutomergeSync.AutomergePeer | undefined = new (automergeSync().AutomergePeer)()
  #mayWrite: boolean
  /** Why a change was rejected. The client's earlier changes must still be saved before they are acknowledged. */
  #rejection: SkeinError | undefined
  /** Undefined until the node may present its copy of the document. */
  #space: SpaceHandle | undefined
  #membership: EphemeralMembership | undefined
  #releaseSlots: (() => void) | undefined
  #isOpening = false
  #clientHasDocument = false
  #nodeHadDocument = false
  /** Whether the client's latest message still awaits an answer. */
  #isRequested = false
  #hasNews = false
  #isAnswering = false
  /** Set while a message is being written. An answer would then send the client its own changes. */
  #isReceiving = false

  constructor(client: RepoClient, key: string) {
    const caller = client.access()
    this.#client = client
    this.#key = key
    this.#caller = caller
    this.#mayWrite = mayWrite(caller, client.socket.space, key)
    this.#signal = AbortSignal.any([this.#ended.signal, client.socket.signal])
  }

  async receive(message: AutomergeSync.SyncMessage): Promise<void> {
    if (this.#peer === undefined) {
      this.#reportRejection(message)
      return this.#sendUnavailable()
    }
    this.#reserveSlots(message)
    this.#clientHasDocument = message.heads.length > 0
    this.#isRequested = true
    this.#isReceiving = true
    try {
      this.#open()
      if (this.#mayWrite) await this.#write(message.changes)
      this.#peer?.receive(message)
    } catch (error) {
      this.#fail(error)
    }
    this.#reportRejection(message)
    this.#isReceiving = false
    this.#answer()
  }

  broadcast(message: EphemeralMessage): void {
    this.#membership?.broadcast(message)
  }

  end(): void {
    this.#stop()
    this.#releaseSlots?.()
  }

  /** Keeps the slots, because the socket remembers a failed document until it closes. */
  #stop(): void {
    this.#ended.abort()
    this.#peer = undefined
    this.#membership?.leave()
    this.#membership = undefined
  }

  #reserveSlots({ heads, need, have }: AutomergeSync.SyncMessage): void {
    const { host, socket } = this.#client
    const hashes = heads.length + need.length + (have?.lastSync.length ?? 0)
    const slots = 1 + Math.floor((200 * hashes + (have?.bloom.length ?? 0)) / stateBytesPerSlot)
    const evict = (): void => socket.close(new SkeinError('rate_limited', 'this caller has too many open documents'))
    this.#releaseSlots?.()
    this.#releaseSlots = host.documents.take(this.#caller.id, evict, slots)
  }

  /** Starts to serve the document, at once if a writer brings its own copy, and otherwise when the node knows it. */
  #open(): void {
    if (this.#space !== undefined) return
    const { host, socket, access } = this.#client
    const caller = access()
    rejectReservedKey(checkKey(this.#key))
    requirePermission(caller, 'read', socket.space, this.#key)
    if (this.#mayWrite && this.#clientHasDocument) {
      const space = host.node.servedSpace(socket.space)
      this.#serve(caller.agent === undefined ? space : space.as({ agent: caller.agent }))
    } else if (!this.#isOpening) {
      this.#isOpening = true
      this.#openWhenKnown().catch((error: unknown) => this.#fail(error))
    }
  }

  async #openWhenKnown(): Promise<void> {
    const { host, socket, access } = this.#client
    while (this.#space === undefined && !this.#signal.aborted) {
      try {
        return this.#serve(await openDocument(host, socket, access(), this.#key))
      } catch (error) {
        const code = error instanceof SkeinError ? error.code : undefined
        // With `replica_behind`, no reachable node has the space, and this caller may not create it.
        if (code === 'replica_behind') this.#sendUnavailable()
        else if (code !== 'catching_up') throw error
      }
      await sleep(retryMs, undefined, { ref: false })
    }
  }

  #serve(handle: SpaceHandle): void {
    if (this.#space !== undefined || this.#signal.aborted) return
    const { host, rooms } = this.#client
    const key = this.#key
    const space = handle.as({ local: true })
    if (space.has(key) && !space.has(key, 'doc')) throw new SkeinError('type_mismatch', `${key} is not a doc`, { key })
    this.#space = space
    this.#membership = rooms.join(host.node.replica.find(space.name) as Space, key, this.#caller.id, (message) =>
      this.#send({ type: 'ephemeral', ...message }),
    )
    this.#follow(space).catch((error: unknown) => this.#fail(error))
    host.count('sync')
    this.#answer()
  }

  async #follow(space: SpaceHandle): Promise<void> {
    using _pin = space.doc(this.#key).pin()
    for await (const _event of space.watchKey(this.#key, { signal: this.#signal })) this.#answer()
    if (!this.#signal.aborted) throw new SkeinError('closed', `this node no longer serves space ${space.name}`)
  }

  /** Stores the client's changes. After a rejected change, the document is read-only for this socket. */
  async #write(changes: readonly Uint8Array[]): Promise<void> {
    const space = this.#space
    if (space === undefined) return
    const { host, access } = this.#client
    const pending = batchesOf(changes).reverse()
    try {
      for (let isFirst = true; pending.length > 0; isFirst = false) {
        if (!isFirst) await host.node.scheduler.enter(access(0).id)
        this.#checkNotDeleted(space)
        const batch = pending.pop() as Uint8Array[]
        try {
          const { durable } = space.doc(this.#key).change(concatBytes(batch))
          host.count('update')
          // Wait for the disk between the writes of a large message, so that they do not pile up in memory.
          if (!isFirst) await durable
        } catch (error) {
          // Changes that are too large together may each be accepted alone.
          if (batch.length === 1 || !(error instanceof SkeinError && error.code === 'too_large')) throw error
          const half = Math.floor(batch.length / 2)
          pending.push(batch.slice(half), batch.slice(0, half))
        }
      }
    } catch (error) {
      if (!isFinal(error)) throw error
      this.#mayWrite = false
      this.#rejection = error
      this.#sendError(error)
    }
  }

  /** The adapter shows no error, so tells the operator. Each further message of that client renews the report. */
  #reportRejection({ heads }: AutomergeSync.SyncMessage): void {
    if (this.#rejection === undefined || heads.length === 0) return
    const { host, socket } = this.#client
    const { code, message } = redactError(this.#caller, this.#rejection) as SkeinError
    const reason = `${code}: ${message}`
    host.reportUnsaved({ space: socket.space, key: this.#key, agent: this.#caller.agent, cause: 'rejected', reason })
  }

  /** Sends the client what it lacks. Calls during a running answer are combined into one more. */
  #answer(): void {
    this.#hasNews = true
    if (!this.#isAnswering) this.#answerUntilCurrent().catch((error: unknown) => this.#fail(error))
  }

  async #answerUntilCurrent(): Promise<void> {
    const { host, awaitSaved } = this.#client
    this.#isAnswering = true
    try {
      while (this.#hasNews && this.#space !== undefined) {
        await host.node.scheduler.enter(this.#caller.id)
        if (this.#signal.aborted || this.#isReceiving) return
        this.#hasNews = false
        const data = this.#generate(this.#space)
        if (data === undefined) continue
        // The heads in the message acknowledge the client's changes, whichever way they came. The receipt of an empty
        // transaction covers all that the entry holds now.
        if (this.#clientHasDocument && (this.#mayWrite || this.#rejection !== undefined)) {
          const receipt = this.#space.atomically(() => undefined)
          await awaitSaved(this.#space, this.#key, receipt)
        }
        this.#send({ type: 'sync', data })
      }
    } finally {
      this.#isAnswering = false
    }
  }

  #generate(space: SpaceHandle): Uint8Array | undefined {
    const peer = this.#peer as AutomergeSync.AutomergePeer
    this.#checkNotDeleted(space)
    const cells = space.entry(this.#key).cells(doc.id)
    if (cells.empty && !this.#clientHasDocument) {
      this.#sendUnavailable()
      return undefined
    }
    this.#isRequested = false
    peer.isReadOnly = !this.#mayWrite
    return peer.generate(cells)
  }

  /** Throws if the entry was deleted while it was open, so that this socket does not write it again. */
  #checkNotDeleted(space: SpaceHandle): void {
    const exists = space.has(this.#key, 'doc')
    if (this.#nodeHadDocument && !exists) throw new SkeinError('not_found', `${this.#key} was deleted`)
    this.#nodeHadDocument = exists
  }

  /** Stops serving the document. After a temporary error, closes the socket, so that the client syncs again. */
  #fail(error: unknown): void {
    if (this.#signal.aborted) return
    if (!isFinal(error)) return this.#client.socket.close(error)
    if (this.#mayWrite) this.#rejection = error
    this.#sendError(error)
    this.#isRequested = true
    this.#sendUnavailable()
    this.#stop()
  }

  #sendUnavailable(): void {
    if (this.#isRequested) this.#send({ type: 'doc-unavailable' })
    this.#isRequested = false
  }

  #sendError(error: SkeinError): void {
    const { code, message } = redactError(this.#caller, error) as SkeinError
    this.#client.host.count('denied')
    this.#send({ type: 'error', message: `${this.#key}: ${code}: ${message}` })
  }

  #send(message: Encodable): void {
    this.#client.send({ documentId: this.#key, ...message })
  }
}

/** Reports whether an error concerns only this document, and would recur after a reconnect. */
function isFinal(error: unknown): error is SkeinError {
  const concernsSocket = ['unauthenticated', 'closed', 'space_deleted']
  return error instanceof SkeinError && !errorTable[error.code].retry && !concernsSocket.includes(error.code)
}

/** Divides changes among several writes. */
function batchesOf(changes: readonly Uint8Array[]): Uint8Array[][] {
  const batches: Uint8Array[][] = []
  let bytes = Infinity
  for (const change of changes) {
    if (bytes + change.length > maxBytesPerWrite || batches.at(-1)?.length === maxChangesPerWrite) {
      batches.push([])
      bytes = 0
    }
    batches.at(-1)?.push(change)
    bytes += change.length
  }
  return batches
}
