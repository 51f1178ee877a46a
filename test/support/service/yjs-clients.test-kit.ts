/** The two stock Yjs clients behind one interface, and a bare socket for the messages that they never send. */
import { once } from 'node:events'
import { HocuspocusProvider, HocuspocusProviderWebsocket } from '@hocuspocus/provider'
import * as decoding from 'lib0/decoding'
import * as encoding from 'lib0/encoding'
import { vi } from 'vitest'
import { WebSocket, type ClientOptions } from 'ws'
import { Awareness } from 'y-protocols/awareness'
import { WebsocketProvider } from 'y-websocket'
import * as Y from 'yjs'

export const protocols = ['yjs', 'hocuspocus'] as const
export type Protocol = (typeof protocols)[number]

export interface EditorOptions {
  readonly space?: string
  readonly key?: string
  readonly token?: string
  readonly wait?: string
  /** Continues with the document and the awareness of an earlier client, as a page does that changes its node. */
  readonly resume?: Pick<StockEditor, 'doc' | 'awareness'>
  readonly basePath?: string
}

export interface StockEditor extends Disposable {
  readonly doc: Y.Doc
  readonly text: Y.Text
  readonly awareness: Awareness
  /** The close codes and denials that the client has received, as `4401 unauthenticated` or `denied forbidden`. */
  readonly endings: readonly string[]
  /** The text at the moment when the client first reported that it was synced. */
  readonly firstSyncedText: string | undefined
  readonly isSynced: boolean
  /** Whether the node has acknowledged every edit. */
  readonly isSaved: boolean
  /** The `name` fields of the other editors' awareness states, sorted. */
  others(): string[]
  type(characters: string): void
  /** Drops the connection without a goodbye, and stays offline. */
  unplug(): void
}

export function until<T>(check: () => T | Promise<T>): Promise<T> {
  return vi.waitFor(check, { timeout: 30_000, interval: 5 })
}

export function connectEditor(protocol: Protocol, httpUrl: string, options: EditorOptions = {}): StockEditor {
  const { space = 'docs', key = 'notes', token, wait, resume, basePath = '/v1' } = options
  const doc = resume?.doc ?? new Y.Doc()
  const awareness = resume?.awareness ?? new Awareness(doc)
  const text = doc.getText('text')
  const endings: string[] = []
  let firstSyncedText: string | undefined
  const link: LinkOptions = {
    url: `${httpUrl.replace('http', 'ws')}${basePath}/${protocol}/${space}`,
    key,
    token,
    wait,
    awareness,
    onEnding: (kind, reason) => endings.push(`${kind} ${reason.split(':')[0]}`),
    onSynced: () => (firstSyncedText ??= text.toString()),
  }
  const provider = protocol === 'yjs' ? linkYWebsocket(link) : linkHocuspocus(link)
  return {
    doc,
    text,
    awareness,
    endings,
    get firstSyncedText() {
      return firstSyncedText
    },
    get isSynced() {
      return provider.isSynced()
    },
    get isSaved() {
      return provider.isSaved()
    },
    others: () =>
      [...awareness.getStates()]
        .flatMap(([client, { name }]) => (client === doc.clientID || name === undefined ? [] : [String(name)]))
        .sort(),
    type: (characters) => text.insert(text.length, characters),
    unplug: provider.unplug,
    [Symbol.dispose]() {
      provider.destroy()
      awareness.destroy()
    },
  }
}

interface LinkOptions {
  readonly url: string
  readonly key: string
  readonly token: string | undefined
  readonly wait: string | undefined
  readonly awareness: Awareness
  readonly onEnding: (kind: number | string, reason: string) => void
  readonly onSynced: () => void
}

interface Link {
  isSynced(): boolean
  isSaved(): boolean
  readonly unplug: () => void
  destroy(): void
}

function linkYWebsocket({ url, key, token, wait, awareness, onEnding, onSynced }: LinkOptions): Link {
  const { doc } = awareness
  const provider = new WebsocketProvider(url, key, doc, {
    awareness,
    params: { ...(token && { token }), ...(wait && { wait }) },
    WebSocketPolyfill: WebSocket as never,
    disableBc: true,
    maxBackoffTime: 200,
  })
  provider.on('sync', (isSynced) => isSynced && onSynced())
  provider.on('connection-close', (event) => event && onEnding(event.code, event.reason))
  // Version 3 has no notion of saving, so do as version 4 does: an edit is saved once the server has sent it back.
  const confirmed = new Y.Doc()
  const readSync = provider.messageHandlers[0] as NonNullable<(typeof provider.messageHandlers)[0]>
  provider.messageHandlers[0] = (encoder, decoder, ...rest) => {
    const reader = decoding.clone(decoder)
    if (decoding.readVarUint(reader) !== 0) Y.applyUpdate(confirmed, decoding.readVarUint8Array(reader))
    readSync(encoder, decoder, ...rest)
  }
  return {
    isSynced: () => provider.synced,
    isSaved: () => Y.equalSnapshots(Y.snapshot(confirmed), Y.snapshot(doc)),
    unplug() {
      provider.shouldConnect = false
      ;(provider.ws as WebSocket | null)?.terminate()
    },
    destroy: () => provider.destroy(),
  }
}

function linkHocuspocus({ url, key, token, wait, awareness, onEnding, onSynced }: LinkOptions): Link {
  const websocketProvider = new HocuspocusProviderWebsocket({
    url: wait === undefined ? url : `${url}?wait=${wait}`,
    WebSocketPolyfill: SilentWebSocket,
    delay: 50,
    minDelay: 50,
    maxDelay: 200,
  })
  const provider = new HocuspocusProvider({
    websocketProvider,
    name: key,
    document: awareness.doc,
    awareness,
    token: token ?? null,
    onSynced,
    onAuthenticationFailed: ({ reason }) => onEnding('denied', reason),
  })
  provider.on('close', ({ event }: { event: CloseEvent }) => onEnding(event.code, event.reason))
  provider.attach()
  return {
    isSynced: () => provider.isSynced,
    isSaved: () => provider.isSynced && !provider.hasUnsyncedChanges,
    unplug() {
      websocketProvider.shouldConnect = false
      ;(websocketProvider.webSocket as WebSocket | null)?.terminate()
    },
    destroy() {
      provider.destroy()
      websocketProvider.destroy()
    },
  }
}

/** Hocuspocus removes its error listener before it closes a socket that is still connecting, and `ws` then throws. */
class SilentWebSocket extends WebSocket {
  constructor(url: string) {
    super(url)
    this.on('error', () => undefined)
  }
}

/** Encodes numbers, strings and byte arrays as lib0 does. */
export function message(...parts: readonly (number | string | Uint8Array)[]): Uint8Array {
  return encoding.encode((encoder) => {
    for (const part of parts) {
      if (typeof part === 'number') encoding.writeVarUint(encoder, part)
      else if (typeof part === 'string') encoding.writeVarString(encoder, part)
      else encoding.writeVarUint8Array(encoder, part)
    }
  })
}

export interface BareSocket extends Disposable {
  readonly socket: WebSocket
  readonly received: readonly Buffer[]
  /** Resolves with the close code and the error code, as `4400 invalid_argument`. */
  readonly closed: Promise<string>
}

export async function connectBare(httpUrl: string, path: string, options: ClientOptions = {}): Promise<BareSocket> {
  const socket = new WebSocket(httpUrl.replace('http', 'ws') + path, options)
  const received: Buffer[] = []
  socket.on('message', (data: Buffer) => received.push(data))
  socket.on('error', () => undefined)
  const closed = new Promise<string>((resolve) => {
    socket.once('close', (code, reason) => resolve(`${code} ${String(reason).split(':')[0]}`.trim()))
  })
  await once(socket, 'open')
  return { socket, received, closed, [Symbol.dispose]: () => socket.terminate() }
}
