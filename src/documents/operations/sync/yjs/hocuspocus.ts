/**
 * The endpoint for `@hocuspocus/provider`: `/v1/hocuspocus/{space}`. One socket carries many documents. Each message
 * starts with a document name, and each document is authenticated by a message of its own.
 */
import * as encoding from 'lib0/encoding'
import { rejectBytes, type BoundedReader } from '../../../../base/encoding/bounded-reader.ts'
import { concatBytes } from '../../../../base/encoding/bytes.ts'
import { SkeinError } from '../../../../base/errors.ts'
import { limits } from '../../../../base/limits.ts'
import { closeFrameOf, type ClientSocket, type SyncSession } from '../client-socket.ts'
import { checkMessageSize } from '../document-access.ts'
import type { CreateEndpoint, SyncHost } from '../endpoint-interface.ts'
import { Editor } from './editor.ts'
import { decode, messageType, readMessage, type YjsMessage } from './messages.ts'
import type { SocketAccess } from '../../../../service/websocket-endpoints.ts'

/** The message types that Hocuspocus adds to those of y-protocols. */
const extraType = { close: 7, syncStatus: 8 } as const
const authType = { token: 0, permissionDenied: 1, authenticated: 2 } as const
const saved = Uint8Array.of(extraType.syncStatus, 1)
const notSaved = Uint8Array.of(extraType.syncStatus, 0)
/** Room for a key, and for the session id that a provider may append to it after a NUL character. */
const maxNameBytes = limits.keyBytes + 64

type Message = YjsMessage | { readonly kind: 'auth'; readonly token: string } | { readonly kind: 'close' }

export const createHocuspocusEndpoint: CreateEndpoint = (host) => (socket) => {
  if (socket.rest !== '') throw new SkeinError('not_found', 'the URL must end with the space; pass the key as `name`')
  return new HocuspocusSession(host, socket)
}

interface OpenDocument {
  readonly editor: Editor
  access: SocketAccess
}

class HocuspocusSession implements SyncSession {
  readonly #host: SyncHost
  readonly #socket: ClientSocket
  readonly #documents = new Map<string, OpenDocument>()

  constructor(host: SyncHost, socket: ClientSocket) {
    this.#host = host
    this.#socket = socket
  }

  receive(bytes: Uint8Array): void | Promise<void> {
    // Pings and pongs are single bytes, without a document name.
    if (bytes.length === 1) return undefined
    const { name, body } = decode(bytes, (reader) => ({
      name: readName(reader),
      body: reader.view(reader.end - reader.at),
    }))
    try {
      checkMessageSize(bytes)
      return this.#receive(name, decode(body, readBody))
    } catch (error) {
      this.#fail(name, error)
    }
  }

  #receive(name: string, message: Message): void | Promise<void> {
    if (message.kind === 'auth') return this.#authenticate(name, message.token)
    if (message.kind === 'close') return this.#closeDocument(name)
    // The provider also sends messages before its token, and after a denial. Its next sync repeats their edits.
    return this.#documents.get(name)?.editor.receive(message)
  }

  heartbeat(): void {
    const [first] = this.#documents.values()
    first?.editor.heartbeat()
  }

  end(): void {
    for (const name of this.#documents.keys()) this.#closeDocument(name)
  }

  /** A final error affects only this document. A temporary one closes the socket, so that the provider retries. */
  async #authenticate(name: string, token: string): Promise<void> {
    let access: SocketAccess | undefined
    try {
      access = await this.#socket.authenticate(token)
      const { editor } = this.#renew(name, access) ?? (await this.#open(name, access))
      this.#sendText(name, [messageType.auth, authType.authenticated], editor.mayWrite ? 'read-write' : 'readonly')
    } catch (error) {
      if (access !== undefined) this.#socket.forget(access)
      if (!isFinal(error)) throw error
      this.#closeDocument(name)
      this.#host.count('denied')
      this.#sendText(name, [messageType.auth, authType.permissionDenied], closeFrameOf(error).reason)
    }
  }

  /**
   * Replaces the token of an open document, as `provider.sendToken()` asks. Throws a temporary error if the new token
   * has other permissions, because the provider must then sync again.
   */
  #renew(name: string, access: SocketAccess): OpenDocument | undefined {
    const document = this.#documents.get(name)
    if (document === undefined) return undefined
    const describe = ({ agent, grants }: ReturnType<SocketAccess>): string => JSON.stringify([agent, grants])
    if (describe(access()) !== describe(document.access())) {
      throw new SkeinError('aborted', 'the new token has another agent or other grants: reconnect')
    }
    this.#socket.forget(document.access)
    document.access = access
    return document
  }

  async #open(name: string, access: SocketAccess): Promise<OpenDocument> {
    if (this.#documents.size >= limits.syncSocketDocuments) {
      throw new SkeinError('too_large', `a socket can have at most ${limits.syncSocketDocuments} open documents`)
    }
    const [key = ''] = name.split('\0', 1)
    const prefix = encodeString(name)
    const send = (message: Uint8Array): void => this.#socket.send(concatBytes([prefix, message]))
    const currentAccess: SocketAccess = () => (this.#documents.get(name)?.access ?? access)()
    const editor = await Editor.open(this.#host, this.#socket, currentAccess, key, {
      send,
      acknowledgement: () => saved,
      rejection: notSaved,
      countsUpdates: true,
      requestState: () => send(Uint8Array.of(messageType.queryAwareness)),
      end: (error) => this.#fail(name, error),
    })
    const document = { editor, access }
    this.#documents.set(name, document)
    return document
  }

  /** Tells the provider why its document ends. After a temporary error, only a new socket makes it try again. */
  #fail(name: string, error: unknown): void {
    if (!isFinal(error)) return this.#socket.close(error)
    if (!this.#documents.has(name)) return
    this.#closeDocument(name)
    this.#host.count('document_closed')
    this.#sendText(name, [extraType.close], closeFrameOf(error).reason)
  }

  #closeDocument(name: string): void {
    const document = this.#documents.get(name)
    if (document === undefined) return
    this.#documents.delete(name)
    this.#socket.forget(document.access)
    document.editor.end()
  }

  #sendText(name: string, types: readonly number[], text: string): void {
    this.#socket.send(concatBytes([encodeString(name), Uint8Array.from(types), encodeString(text)]))
  }
}

/** Encodes a string with its length. */
function encodeString(text: string): Uint8Array {
  return encoding.encode((encoder) => encoding.writeVarString(encoder, text))
}

function isFinal(error: unknown): boolean {
  return closeFrameOf(error).code >= 4000
}

function readName(reader: BoundedReader): string {
  const length = reader.uint()
  return length <= maxNameBytes ? reader.string(length) : rejectBytes('the document name is too long')
}

function readBody(reader: BoundedReader): Message {
  const type = reader.uint()
  if (type === extraType.close) return { kind: 'close' }
  if (type !== messageType.auth) return readMessage(type, reader)
  if (reader.uint() !== authType.token) rejectBytes('unknown authentication message')
  const length = reader.uint()
  // The provider's version may follow the token.
  return length <= limits.httpHeaderBytes
    ? { kind: 'auth', token: reader.string(length) }
    : rejectBytes('the token is too long')
}
