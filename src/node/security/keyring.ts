/**
 * The join tokens of one node: the one in its configuration, and those that rotations have brought since. The latter are
 * stored in a file of their own in the data directory. They are not in the store, which backups copy.
 */
import { createHash } from 'node:crypto'
import { readFile, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { equalBytes } from '../../base/encoding/bytes.ts'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { decodePacket, encodePacket } from '../../wire/codec.ts'
import type { NodeId, PreviousKey, RotationMember } from '../../wire/frame-types.ts'
import { joinTokenName } from './join-token.ts'
import { isEntitled, knownKeys, membersOf, type RotationState } from './key-rotation.ts'
import { replaceSecretFile } from './secret-file.ts'

const fileName = 'join-tokens'

export class Keyring {
  /** The key in the node's configuration. */
  readonly configured: Uint8Array
  /** The keys for the handshake, the current one first. Transports share this array, which is updated in place. */
  readonly linkKeys: Uint8Array[]
  #state: RotationState | undefined
  #keys: readonly PreviousKey[] = []
  #members: ReadonlyMap<NodeId, RotationMember> = new Map()
  #dir: string | undefined

  constructor(configured: Uint8Array) {
    this.configured = configured
    this.linkKeys = [configured]
  }

  /** Undefined until this node has learned of a rotation. */
  get state(): RotationState | undefined {
    return this.#state
  }

  get current(): Uint8Array {
    return this.linkKeys[0] as Uint8Array
  }

  /** The members that the last rotation lists. */
  get members(): ReadonlyMap<NodeId, RotationMember> {
    return this.#members
  }

  /** Reports whether the key is, or has been, the join token. */
  hasUsed(key: Uint8Array): boolean {
    return equalBytes(key, this.current) || this.#keys.some((known) => equalBytes(known.key, key))
  }

  /** Reports whether a peer that has proven `key` belongs to the fleet. */
  isEntitled(node: NodeId, key: Uint8Array): boolean {
    return this.#state === undefined || isEntitled(this.#keys, this.#members.get(node), key)
  }

  /**
   * Reads the stored state, which takes precedence over a stale configuration. If the configured key is a new one, the
   * operator has moved this node to that key, and the state is discarded.
   */
  async load(dir: string): Promise<void> {
    this.#dir = dir
    const path = join(dir, fileName)
    // A crash may have left a partial file. No other process can be writing it, because this one holds the directory's
    // lock.
    await rm(`${path}.new`, { force: true })
    const text = await readFile(path, 'utf8').catch((error: NodeJS.ErrnoException) => {
      if (error.code === 'ENOENT') return undefined
      throw new SkeinError('file_failed', `${path} cannot be read`, {}, error)
    })
    if (text === undefined) return
    const [configuredName = '', encoded = '', checksum] = text.split('\n')
    const [frame] = decodePacket(Buffer.from(encoded, 'base64')).frames
    if (checksum !== checksumOf(configuredName, encoded) || frame?.kind !== 'join-tokens') {
      const message = `${path} is corrupt: delete it, and configure the key that \`skein join-token export\` writes on another node`
      throw new SkeinError('invalid_argument', message)
    }
    const isKnown = knownKeys(frame).some(({ key }) => equalBytes(key, this.current))
    if (isKnown || configuredName === joinTokenName(this.current)) this.adopt(frame)
  }

  /** Stores a state durably. Does nothing on a diskless node. Throws `file_failed`. */
  save(state: RotationState): void {
    if (this.#dir === undefined) return
    const configuredName = joinTokenName(this.configured)
    const encoded = Buffer.from(encodePacket([{ ...state, kind: 'join-tokens' }])).toString('base64')
    const text = `${configuredName}\n${encoded}\n${checksumOf(configuredName, encoded)}\n`
    replaceSecretFile(join(this.#dir, fileName), text, this.#dir)
  }

  /** Switches to a state. The handshake offers earlier keys only while some member may still need one. */
  adopt(state: RotationState): void {
    this.#members = membersOf(state)
    this.#keys = knownKeys(state)
    const confirmed = new Set(state.confirmed.filter((node) => this.#members.has(node)))
    this.#state = { rotations: state.rotations, previous: state.previous, confirmed: [...confirmed] }
    const keys = this.#keys.map(({ key }) => key)
    const isComplete = confirmed.size === this.#members.size
    this.linkKeys.splice(0, Infinity, ...keys.slice(0, isComplete ? 1 : limits.joinTokens))
  }
}

function checksumOf(configuredName: string, encoded: string): string {
  return createHash('sha256').update(`${configuredName} ${encoded}`).digest('hex')
}
