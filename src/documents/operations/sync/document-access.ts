/** The rules that all document endpoints share: who may open and edit a document, and when an edit counts as saved. */
import { rejectReservedKey } from '../../../base/reserved-keys.ts'
import { SkeinError } from '../../../base/errors.ts'
import { limits } from '../../../base/limits.ts'
import { checkKey } from '../../../handles/write-settings.ts'
import type { Receipt } from '../../../node/api/receipt.ts'
import type { SpaceHandle } from '../../../node/api/space-handle.ts'
import type { NodeId } from '../../../wire/frame-types.ts'
import { requirePermission, requireWritePermission, type Caller } from '../../../service/auth/authorize.ts'
import { parseVersion } from '../../../service/entries/client-versions-and-etags.ts'
import { parseWriteConcern } from '../../../service/entries/write-concern.ts'
import type { ClientSocket } from './client-socket.ts'
import type { SyncHost } from './endpoint-interface.ts'

/** Resolves when a write to an entry may be acknowledged. Rejects if the socket closes first. */
export type AwaitSaved = (handle: SpaceHandle, key: string, receipt: Receipt<unknown>) => Promise<void>

export function checkMessageSize({ length }: Uint8Array): void {
  const limit = limits.syncMessageBytes
  if (length > limit)
    throw new SkeinError('too_large', `a message must have at most ${limit} bytes, not ${length}`, { limit })
}

export function mayWrite(caller: Caller, space: string, key: string): boolean {
  try {
    requireWritePermission(caller, 'write', space, { key })
    return true
  } catch (error) {
    if (error instanceof SkeinError && error.code === 'forbidden') return false
    throw error
  }
}

/**
 * Checks that the caller may read a document, and waits until this node's copy may be presented as current. Returns the
 * space, for writes by the caller's agent. Only a writer creates the space.
 */
export async function openDocument(
  { node }: SyncHost,
  { space, signal }: ClientSocket,
  caller: Caller,
  key: string,
): Promise<SpaceHandle> {
  rejectReservedKey(checkKey(key))
  requirePermission(caller, 'read', space, key)
  await node.documents.whenKnown(space, key, signal)
  if (node.replica.find(space) === undefined && !mayWrite(caller, space, key)) {
    // The error is retryable, so that the reader's client connects once a writer has created the space.
    throw new SkeinError('replica_behind', `there is no space ${space} on this node yet`, { space })
  }
  const handle = node.servedSpace(space)
  return caller.agent === undefined ? handle : handle.as({ agent: caller.agent })
}

/** Reads the socket's `wait` parameter, which has the same values as for writes over HTTP, except `none`. */
export function acknowledgementOf({ node }: SyncHost, { query, signal }: ClientSocket): AwaitSaved {
  const { for: target } = parseWriteConcern(query.get('wait') ?? undefined)
  if (target === 'none') {
    throw new SkeinError('invalid_argument', 'wait must be durable, peers:N, alive or all', { argument: 'wait' })
  }
  // A diskless member stores nothing itself, so its edits are saved only once a peer has them.
  const minPeers = node.hasSeeds && node.machine.isDiskless(node.id as NodeId) ? 1 : 0
  const peers = target === 'durable' ? minPeers : typeof target === 'string' ? target : target.peers
  if (peers === 0) return (_handle, _key, receipt) => receipt.durable
  return async (handle, key, receipt) => {
    // A write that changed nothing has no delta. What it repeated may still be on this node only.
    const dots = receipt.dot === undefined ? parseVersion(handle.version(key)).dots : [receipt.dot]
    const space = node.replica.find(handle.name)
    await receipt.durable
    if (space === undefined) throw new SkeinError('space_deleted', `space ${handle.name} was deleted`)
    if (dots.length > 0) await node.whenReached(space, dots, { peers, timeoutMs: Infinity, signal })
  }
}
