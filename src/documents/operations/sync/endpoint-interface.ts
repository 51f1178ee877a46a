/** The interface between a document protocol, such as y-websocket, and the server that accepts its sockets. */
import type { SkeinNode } from '../../../node/node.ts'
import type { Slots } from '../../../service/fair-quota.ts'
import type { UnsavedEdit } from '../../driver/unsaved-edits.ts'
import type { ClientSocket, SyncSession } from './client-socket.ts'

/** What the sockets of one endpoint share. */
export interface SyncHost {
  readonly node: SkeinNode
  /** The limit on open documents, shared fairly among callers. */
  readonly documents: Slots
  /** Counts an event of this endpoint in the metrics. */
  count(event: string): void
  /** Shows edits that will not be saved in the log and in the health report. */
  reportUnsaved(edit: UnsavedEdit): void
}

export type StartSession = (socket: ClientSocket) => SyncSession | Promise<SyncSession>

/** Called once per server, when the first client of the endpoint connects. */
export type CreateEndpoint = (host: SyncHost) => StartSession
