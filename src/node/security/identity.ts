/**
 * The identity of a node: an ed25519 key. It is stored in `identity.key` in the data directory, readable only by the
 * node's user. The node's id is a hash of the public key. A node without a data directory gets a new identity at each
 * start.
 */
import { randomBytes } from 'node:crypto'
import { open, readFile, rm, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { SkeinError } from '../../base/errors.ts'
import { nodeIdOf, type Identity } from '../../transport/transport-interface.ts'
import { keyPairOf } from './key-pair.ts'
import { replaceSecretFile } from './secret-file.ts'
import { parseSecretText, secretBytes, secretText } from './secret-encoding.ts'

interface NodeIdentity extends Identity {
  /** 16 hexadecimal digits. */
  readonly node: string
}

const fileName = 'identity.key'
/** Stands for "Skein identity, format 1". */
const prefix = 'ski1_'

/** Derives the identity from the 32 bytes of its private key. */
export function identityOf(secret: Uint8Array): NodeIdentity {
  const keyPair = keyPairOf(secret)
  return { ...keyPair, node: nodeIdOf(keyPair.publicKey) }
}

export function ephemeralIdentity(): NodeIdentity {
  return identityOf(randomBytes(secretBytes))
}

/**
 * Opens the identity in a data directory. This process must hold the directory's lock, and the store must already
 * exist.
 *
 * `owner` is the node id that the store records. If the store has an owner, the key file must exist and match that id,
 * since a new key would make this a different node. If the store has no owner yet, a missing key file is created.
 */
export async function openIdentity(dir: string, owner: string | undefined): Promise<NodeIdentity> {
  const path = join(dir, fileName)
  const corrupt = (problem: string, cause?: unknown): SkeinError =>
    new SkeinError(
      'store_corrupt',
      `the identity key ${path} ${problem}. Restore it from a copy: without it, the node can only rejoin under a new identity`,
      { file: path },
      cause,
    )
  const text = await readFile(path, 'utf8').catch((error: NodeJS.ErrnoException) => {
    if (error.code === 'ENOENT') return undefined
    throw new SkeinError(
      'file_failed',
      `the identity key ${path} cannot be read: ${error.message}`,
      { file: path },
      error,
    )
  })
  if (text === undefined) {
    if (owner !== undefined) throw corrupt(`is missing, but the directory belongs to node ${owner}`)
    const secret = new Uint8Array(randomBytes(secretBytes))
    await create(dir, secret)
    return identityOf(secret)
  }
  const secret = parseSecretText(prefix, text)
  if (typeof secret === 'string') throw corrupt(`is corrupt: ${secret}`)
  const identity = identityOf(secret)
  if (owner !== undefined && identity.node !== owner) {
    throw corrupt(`belongs to node ${identity.node}, but the directory belongs to node ${owner}`)
  }
  await restrictToOwner(path)
  return identity
}

/**
 * Writes an identity key, which the operator has kept apart from the backup, into a restored directory that has no
 * identity yet. Throws unless the key belongs to `owner`, the node that was backed up.
 */
export async function restoreIdentity(dir: string, text: string, owner: string | undefined): Promise<void> {
  const secret = parseSecretText(prefix, text)
  if (typeof secret === 'string') throw new SkeinError('store_corrupt', `invalid identity key: ${secret}`)
  const { node } = identityOf(secret)
  if (node !== owner) {
    throw new SkeinError(
      'store_corrupt',
      `the identity key belongs to node ${node}, but the backup is of node ${owner}`,
    )
  }
  await create(dir, secret)
}

async function create(dir: string, secret: Uint8Array): Promise<void> {
  const path = join(dir, fileName)
  // A crash may have left a partial file. No other process can be writing it, because this one holds the directory's
  // lock.
  await rm(`${path}.new`, { force: true })
  replaceSecretFile(path, `${secretText(prefix, secret)}\n`, dir)
}

/**
 * Restricts the file to its owner, since a manual copy is often readable by others. If this user may not change the
 * mode, the file stays as it is.
 */
async function restrictToOwner(path: string): Promise<void> {
  if (process.platform === 'win32') return
  const { mode } = await stat(path)
  if ((mode & 0o077) === 0) return
  await using file = await open(path, 'r')
  await file.chmod(0o600).catch(() => undefined)
}
