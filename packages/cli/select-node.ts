/** Selects the node for commands that take `--dir`, so that they never act on another node than the user has named. */
import { dirname } from 'node:path'
import { namedNodesOf, nodeDirOf, resolveNodeAddress } from '@skein/client/discovery'
import { ownNodeDirAt } from '@skein/core/data-dir'
import { UsageError, type Call } from './command.ts'

/** Returns the data directory of the node at an address, or undefined if it is not a node of this user. */
export function dataDirAt(node: string): string | undefined {
  const socket = /^unix:(?:\/\/)?(.+)$/.exec(resolveNodeAddress(node))?.[1]
  return socket === undefined ? ownNodeDirAt(node) : dirname(socket)
}

/** Returns the data directory for a command that works on a node's files. Throws if SKEIN_NODE names a remote node. */
export function dataDirOf(call: Call): string {
  const [node, ...others] = namedNodesOf(call)
  if (node === undefined || call.has('dir') || call.environment['SKEIN_DIR']) return nodeDirOf(call)
  const dir = others.length === 0 ? dataDirAt(node) : undefined
  if (dir !== undefined) return dir
  throw new UsageError('this command works on a data directory, and SKEIN_NODE is not one node of yours: pass --dir')
}
