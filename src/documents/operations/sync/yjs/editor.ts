/**
 * One client in one document: the Yjs sync protocol, acknowledgements, and read-only access. The two Yjs endpoints differ
 * only in their `Framing`.
 */
import { SkeinError } from '../../../../base/errors.ts'
import { editorReason } from '../../../../crdt/crdt-type-interface.ts'
import type { Update } from '../../../../crdt/types/yjs-check.ts'
import type { TextHandle } from '../../../driver/text-handle.ts'
import type { Receipt } from '../../../../node/api/receipt.ts'
import type { SpaceHandle } from '../../../../node/api/space-handle.ts'
import { parseUpdate } from '../../../../crdt/types/text.ts'
import type { TextSubscription } from '../../../driver/document-feeds.ts'
import type { Space } from '../../../../replica/space.ts'
import { redactError } from '../../../../service/auth/authorize.ts'
import { queuedOverheadBytes, type ClientSocket } from '../client-socket.ts'
import { acknowledgementOf, mayWrite, openDocument, type AwaitSaved } from '../document-access.ts'
import type { SyncHost } from '../endpoint-interface.ts'
import { joinAwareness, type RoomMembership } from './awareness.ts'
import { awarenessMessage, syncStep1, syncStep2, updateMessage, type YjsMessage } from './messages.ts'
import type { SocketAccess } from '../../../../service/websocket-endpoints.ts'

/** Approximate bytes of acknowledgements that wait for a disk or a peer, for one client in one document. Untuned. */
const maxSyncUnacknowledgedBytes = 1_048_576

/** What differs between the protocols. */
export interface Framing {
  send(message: Uint8Array): void
  /** Returns the message that tells the client that this update is saved. */
  acknowledgement(update: Uint8Array): Uint8Array
  /** The message that tells a read-only client that its update was dropped, if the protocol has one. */
  readonly rejection?: Uint8Array
  /**
   * Whether the client counts its unacknowledged updates, and restarts the count with each sync step 1. An
   * acknowledgement for an update from before that step would then be taken for a later one.
   */
  readonly countsUpdates: boolean
  /** See `Participant.requestState`. */
  requestState?(): void
  /** Called when the document can no longer be served. */
  end(error: SkeinError): void
}

export class Editor {
  readonly mayWrite: boolean
  readonly #host: SyncHost
  readonly #socket: ClientSocket
  readonly #framing: Framing
  readonly #access: SocketAccess
  readonly #space: SpaceHandle
  readonly #text: TextHandle
  readonly #subscription: TextSubscription
  readonly #awareness: RoomMembership
  readonly #awaitSaved: AwaitSaved
  readonly #releaseSlot: () => void
  /** The client's latest sync step 1. */
  #clientState: Extract<YjsMessage, { kind: 'step1' }> | undefined
  /** Whether the client has sent its first sync step 2, which holds everything that this node lacked. */
  #isSynced = false
  /** The acknowledgements that are not due yet, and the updates that could be taken for one, oldest first. */
  #unacknowledged: Uint8Array[] = []
  #unacknowledgedBytes = 0
  /** The bytes that were reported to `ClientSocket.retain`. */
  #retainedBytes = 0
  /** The latest write that `#acknowledgeWhenSaved` has not waited for yet. */
  #unsaved: Receipt<unknown> | undefined
  #isWaiting = false
  #hasEnded = false

  /** Throws unless the caller may read the document. */
  static async open(
    host: SyncHost,
    socket: ClientSocket,
    access: SocketAccess,
    key: string,
    framing: Framing,
  ): Promise<Editor> {
    const space = await openDocument(host, socket, access(), key)
    return new Editor(host, socket, access, access().isAgent ? space : space.as({ reason: editorReason }), key, framing)
  }

  private constructor(
    host: SyncHost,
    socket: ClientSocket,
    access: SocketAccess,
    space: SpaceHandle,
    key: string,
    framing: Framing,
  ) {
    const { node } = host
    const caller = access()
    this.#host = host
    this.#socket = socket
    this.#framing = framing
    this.#access = access
    this.#space = space
    this.#text = space.text(key)
    this.#awaitSaved = acknowledgementOf(host, socket)
    this.mayWrite = mayWrite(caller, space.name, key)
    if (space.has(key) && !space.has(key, 'text'))
      throw new SkeinError('type_mismatch', `${key} is not a text`, { key })
    const evict = (): void => socket.close(new SkeinError('rate_limited', 'this caller has too many open documents'))
    this.#releaseSlot = host.documents.take(caller.id, evict)
    try {
      this.#subscription = this.#text.subscribe({
        update: (update, mayEcho) => this.#forward(updateMessage(update), mayEcho),
        end: (error) => framing.end(error),
      })
    } catch (error) {
      this.#releaseSlot()
      throw error
    }
    this.#awareness = joinAwareness(node, node.replica.find(space.name) as Space, key, {
      callerId: caller.id,
      agent: caller.agent ?? '',
      send: (message) => framing.send(message),
      requestState: () => framing.requestState?.(),
      count: (event) => host.count(event),
    })
  }

  receive(message: YjsMessage): void {
    switch (message.kind) {
      case 'step1':
        return this.#answerStep1(message)
      case 'step2':
        return this.#receiveStep2(parseUpdate(message.update))
      case 'update':
        return this.#receiveUpdate(parseUpdate(message.update))
      case 'awareness':
        // The client answers step 1 before it sees any awareness state, so until then it has none to echo.
        return this.#awareness.receive(message.entries, !this.#isSynced)
      case 'query-awareness':
        return this.#awareness.sendAll()
      case 'unknown':
        return
    }
  }

  /** Sends a message without effect. Both clients reconnect after 30 s without one, and browsers cannot see pings. */
  heartbeat(): void {
    this.#framing.send(awarenessMessage([]))
  }

  end(): void {
    this.#hasEnded = true
    this.#subscription.close()
    this.#awareness.leave()
    this.#releaseSlot()
    this.#countMemory()
  }

  /** Sends an edit. To a client that takes an echo as the acknowledgement, its own edits go only once they are saved. */
  #forward(message: Uint8Array, mayEcho: boolean): void {
    if (!mayEcho || this.#framing.countsUpdates || this.#unacknowledged.length === 0) return this.#framing.send(message)
    try {
      this.#enqueue(message)
    } catch (error) {
      this.#socket.close(error)
    }
  }

  #countMemory(): void {
    const state = this.#clientState
    const stateBytes = state === undefined ? 0 : state.vector.length + state.clocks.size * clockBytes
    const bytes = this.#hasEnded ? 0 : stateBytes + this.#unacknowledgedBytes
    this.#socket.retain(bytes - this.#retainedBytes)
    this.#retainedBytes = bytes
  }

  #answerStep1(step1: Extract<YjsMessage, { kind: 'step1' }>): void {
    this.#clientState = step1
    if (this.#framing.countsUpdates) {
      this.#unacknowledged = []
      this.#unacknowledgedBytes = 0
    }
    this.#countMemory()
    // Ask for the client's edits first. They are then on their way by the time it reports that it is synced.
    this.#framing.send(syncStep1(this.#text.stateVector()))
    this.#framing.send(syncStep2(this.#text.asUpdate(step1.vector)))
    this.#awareness.sendAll()
    this.#host.count('sync')
  }

  #receiveStep2(update: Update): void {
    const clientVector = this.#isSynced ? undefined : this.#clientState?.vector
    this.#isSynced = true
    if (!this.mayWrite) {
      if (!this.#subscription.contains(update)) return this.#dropEdit()
      // The reader has no edits, so nothing of its own is unsaved.
      return this.#framing.send(this.#framing.acknowledgement(emptyUpdate))
    }
    // A step 2 includes updates that wait for a predecessor in the client. They are not in its document, and are omitted.
    this.#acknowledge(update, this.#write(this.#subscription.completePart(update), clientVector))
  }

  #receiveUpdate(update: Update): void {
    if (!this.mayWrite) return this.#dropEdit()
    const isCounted = !this.#framing.countsUpdates || !this.#precedesStep1(update)
    if (this.#clientState !== undefined && !this.#isSynced) {
      // The update may depend on offline edits. The client's step 2 will contain both.
      if (isCounted) this.#acknowledge(update, undefined)
      return
    }
    const receipt = this.#write(update, undefined)
    if (isCounted) this.#acknowledge(update, receipt)
  }

  /** Reports whether the client made this update before its last step 1. Hocuspocus replays those after a reconnect. */
  #precedesStep1({ sections }: Update): boolean {
    const clocks = this.#clientState?.clocks
    return sections.length > 0 && sections.every(({ client, clock }) => clock < (clocks?.get(client) ?? 0))
  }

  #write({ bytes }: Update, clientVector: Uint8Array | undefined): Receipt<unknown> {
    const caller = this.#access()
    if (!mayWrite(caller, this.#space.name, this.#text.key)) throw new SkeinError('forbidden', 'write access has ended')
    try {
      const receipt = this.#subscription.write(bytes, { clientVector })
      if (receipt.changed) this.#host.count('update')
      return receipt
    } catch (error) {
      throw redactError(caller, error)
    }
  }

  #dropEdit(): void {
    this.#host.count('update_dropped')
    if (this.#framing.rejection !== undefined) this.#framing.send(this.#framing.rejection)
  }

  /** Queues an acknowledgement. Without a receipt, it is sent with that of the next write. */
  #acknowledge({ bytes }: Update, receipt: Receipt<unknown> | undefined): void {
    this.#enqueue(this.#framing.acknowledgement(bytes))
    if (receipt === undefined) return
    this.#unsaved = receipt
    if (!this.#isWaiting)
      this.#acknowledgeWhenSaved().catch((error: unknown) => this.#hasEnded || this.#socket.close(error))
  }

  #enqueue(message: Uint8Array): void {
    if (this.#unacknowledgedBytes > maxSyncUnacknowledgedBytes) {
      throw new SkeinError('rate_limited', 'too many edits are waiting to be saved')
    }
    this.#unacknowledged.push(message)
    this.#unacknowledgedBytes += message.length + queuedOverheadBytes
    this.#countMemory()
  }

  /** Waits for one write at a time. A saved write implies that the earlier ones are saved too. */
  async #acknowledgeWhenSaved(): Promise<void> {
    this.#isWaiting = true
    for (let receipt = this.#unsaved; receipt !== undefined && !this.#hasEnded; receipt = this.#unsaved) {
      this.#unsaved = undefined
      const queue = this.#unacknowledged
      const { length } = queue
      await this.#awaitSaved(this.#space, this.#text.key, receipt)
      // A step 1 may have discarded the queue in the meantime.
      if (queue !== this.#unacknowledged || this.#hasEnded) continue
      const isAllSaved = this.#isSynced && this.#unsaved === undefined
      for (const message of queue.splice(0, isAllSaved ? queue.length : length)) {
        this.#unacknowledgedBytes -= message.length + queuedOverheadBytes
        this.#framing.send(message)
        this.#host.count('acknowledgement')
      }
      this.#countMemory()
    }
    this.#isWaiting = false
  }
}

/** A Yjs update without structs or deletions. */
const emptyUpdate = Uint8Array.of(0, 0)
/** The approximate memory of one entry of a decoded state vector. */
const clockBytes = 40
