/** Dispatches WebSocket upgrades to the document endpoints, and holds the limits that their sockets share. */
import type { IncomingMessage } from 'node:http'
import type { Duplex } from 'node:stream'
import { WebSocketServer } from 'ws'
import { SkeinError } from '../../../base/errors.ts'
import { limits } from '../../../base/limits.ts'
import { checkName } from '../../../handles/write-settings.ts'
import { Slots } from '../../../service/fair-quota.ts'
import type { UnsavedEdit } from '../../driver/unsaved-edits.ts'
import { allEndpoints } from './all-endpoints.ts'
import { ClientSocket, maxSyncPayloadBytes, type SocketAddress } from './client-socket.ts'
import type { StartSession } from './endpoint-interface.ts'
import type {
  Authenticate,
  SocketObserver,
  WebSocketEndpoints,
  WebSocketOptions,
} from '../../../service/websocket-endpoints.ts'

/**
 * Bytes of messages and sync state that are held for all document clients. Beyond this, the caller with the most loses
 * a socket.
 */
export const maxSyncTotalBufferBytes = 134_217_728

/** Receives the events of the document endpoints, for metrics and logs. */
export interface SyncObserver extends SocketObserver {}

/** `heartbeatMs` must be below 30 s, after which the stock Yjs clients consider a silent connection dead. */
export class SyncSockets implements WebSocketEndpoints {
  readonly limits: { readonly documents: Slots } = { documents: new Slots('documents', limits.syncDocuments) }
  readonly #buffers = new Slots('bytes of socket buffers', maxSyncTotalBufferBytes)
  readonly #options: WebSocketOptions
  readonly #server = new WebSocketServer({
    noServer: true,
    clientTracking: false,
    perMessageDeflate: false,
    maxPayload: maxSyncPayloadBytes,
  })
  readonly #endpoints = new Map<string, Promise<StartSession>>()
  readonly #open = new Set<ClientSocket>()

  constructor(options: WebSocketOptions) {
    this.#options = options
  }

  /** Reports whether a URL, relative to `/v1/`, names an endpoint. */
  serves(url: string): boolean {
    return Object.hasOwn(allEndpoints, endpointOf(url))
  }

  /** Accepts an upgrade whose URL, relative to `/v1/`, passes `serves`. Throws if the URL is malformed. */
  upgrade(url: string, request: IncomingMessage, raw: Duplex, head: Buffer, authenticate: Authenticate): void {
    const { node, sockets, heartbeatMs, observer } = this.#options
    const endpoint = endpointOf(url)
    const address = addressOf(url)
    const onClose = (code: number, error: unknown): void => observer?.closed?.(endpoint, code, error)
    const host = { scheduler: node.scheduler, sockets, buffers: this.#buffers, heartbeatMs, onClose }
    this.#server.handleUpgrade(request, raw, head, (webSocket) => {
      const socket = new ClientSocket(host, webSocket, raw, address, authenticate)
      this.#open.add(socket)
      void socket.closed.then(() => this.#open.delete(socket))
      observer?.event?.(endpoint, 'connection')
      void socket.serve(async () => {
        checkName(address.space, 'space name', limits.spaceNameBytes)
        const start = await this.#load(endpoint)
        return start(socket)
      })
    })
  }

  /** Closes every socket. The clients reconnect, and resend the edits that were not stored. */
  async close(): Promise<void> {
    for (const socket of this.#open) socket.close(new SkeinError('closed', 'the server is closing'))
    await Promise.all([...this.#open].map(({ closed }) => closed))
  }

  #load(endpoint: string): Promise<StartSession> {
    let loading = this.#endpoints.get(endpoint)
    if (loading === undefined) {
      const { node, observer } = this.#options
      const count = (event: string): void => observer?.event?.(endpoint, event)
      const reportUnsaved = (edit: UnsavedEdit): void => {
        if (node.unsavedEdits.add(edit)) observer?.unsaved?.(endpoint, edit)
      }
      const load = allEndpoints[endpoint] as (typeof allEndpoints)[string]
      loading = load().then((create) => create({ node, documents: this.limits.documents, count, reportUnsaved }))
      this.#endpoints.set(endpoint, loading)
    }
    return loading
  }
}

function endpointOf(url: string): string {
  return url.split(/[/?]/, 1)[0] ?? ''
}

function addressOf(url: string): SocketAddress {
  const [path = ''] = url.split('?', 1)
  const [, space = '', ...rest] = path.split('/')
  const query = new URLSearchParams(url.slice(path.length))
  try {
    return { space: decodeURIComponent(space), rest: decodeURIComponent(rest.join('/')), query }
  } catch {
    throw new SkeinError('invalid_argument', 'the path is not percent-encoded UTF-8')
  }
}
