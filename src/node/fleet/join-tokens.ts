/**
 * Rotates the join token and evicts members. This file connects the rules of security/key-rotation.ts to the node's
 * links, its disk and its audit log.
 */
import { randomBytes } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { checkOptions } from '../../base/check-options.ts'
import { equalBytes } from '../../base/encoding/bytes.ts'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { boolean, integer, listOf, object, string, type ValueOf } from '../../base/schema.ts'
import { checkName } from '../../crdt/handles/write-settings.ts'
import { isActive } from '../../gossip/member-table.ts'
import type { NodeId, Rotation } from '../../wire/frame-types.ts'
import type { Driver } from '../driver/driver.ts'
import type { Peer } from '../machine/links.ts'
import type { NodeCore } from '../driver/node-core-interface.ts'
import { joinTokenName, joinTokenText, parseJoinToken } from '../security/join-token.ts'
import {
  currentGeneration,
  currentKey,
  evictedBy,
  firstRotation,
  hasRotation,
  hasSameRotations,
  membersOf,
  mergeStates,
  needsFreshKey,
  nextRotation,
  type RotationState,
  type RotationRequest,
} from '../security/key-rotation.ts'
import type { Keyring } from '../security/keyring.ts'
import { secretBytes } from '../security/secret-encoding.ts'
import type { Peers } from './peer-status.ts'
import { wireLimits } from '../../base/wire-limits.ts'

const namedNodes = listOf(object({ node: string, name: string }))

export const keyStatus = object({
  key: { ...string, description: 'The fingerprint of the join token. It does not reveal the key.' },
  generation: { ...integer, description: 'The number of rotations that this node knows of.' },
  confirmed: { ...namedNodes, description: 'The members that have stored the key of the last rotation.' },
  pending: {
    ...namedNodes,
    description: 'The members that have not. Each gets the key when it reaches a member that has confirmed.',
  },
  departed: {
    ...namedNodes,
    description: 'The nodes that left or disappeared without confirming. They may have the key, or still get it.',
  },
  evicted: { ...namedNodes, description: 'The nodes that the last rotation evicted.' },
  isConfiguredKeyStale: {
    ...boolean,
    description: 'The node was started with an earlier key, with which no new node can join.',
  },
})
export interface KeyStatus extends ValueOf<typeof keyStatus> {}

export interface RotateOptions {
  /** The new key, from `newJoinToken`. By default the node creates one. */
  readonly key?: string
  /** The agent that the audit log names. */
  readonly agent?: string
  /** How long to wait for the live members to confirm. The default is 10 s. The rotation continues afterwards. */
  readonly timeoutMs?: number
  /** Ends the wait, but not the rotation. */
  readonly signal?: AbortSignal
}

export interface JoinTokensConfig {
  /** Undefined if the node's links do not use a join token. */
  readonly keyring?: Keyring | undefined
}

interface JoinTokensHost extends Pick<
  NodeCore,
  'id' | 'settings' | 'replica' | 'machine' | 'isOpen' | 'now' | 'checkReadable' | 'requestCommit'
> {
  readonly driver: Pick<Driver, 'feed'>
  readonly peers: Pick<Peers, 'members' | 'names' | 'nameOf' | 'identify'>
}

const defaultTimeoutMs = 10_000
const pollIntervalMs = 20
/** Confirmations that arrive within this time are stored and forwarded together. Untuned. */
const gatherMs = 100
/** How often a node tries again to store a key that its disk has rejected. Untuned. */
const retrySaveMs = 5_000

const replacedReason =
  'the join token has been replaced. To readmit the node, configure the key that `skein join-token export` writes on a member'

export class JoinTokens {
  readonly #node: JoinTokensHost
  readonly #config: JoinTokensConfig
  #flushTimer: NodeJS.Timeout | undefined

  /** @internal */
  constructor(node: JoinTokensHost, config: JoinTokensConfig) {
    this.#node = node
    this.#config = config
  }

  /** Reports which members have confirmed the last rotation. Throws `misconfigured` without a join token. */
  status(): KeyStatus {
    const { current, configured, members, state } = this.#keyring
    const { peers, machine } = this.#node
    const names = new Map([...machine.retired.all.map(({ node, name }) => [node, name] as const), ...peers.names()])
    const named = (nodes: readonly NodeId[]): KeyStatus['confirmed'] =>
      nodes.toSorted().map((node) => ({ node, name: peers.nameOf(node, names) || node }))
    const confirmed = state?.confirmed ?? []
    const pending = this.#pending
    const reported = new Set([...confirmed, ...pending])
    return {
      key: joinTokenName(current),
      generation: state === undefined ? 0 : currentGeneration(state),
      confirmed: named(confirmed),
      pending: named(pending),
      departed: named([...members.keys()].filter((node) => !reported.has(node))),
      evicted: named(state === undefined ? [] : evictedBy(state)),
      isConfiguredKeyStale: !equalBytes(configured, current),
    }
  }

  /** Returns the current key, which is the value of `joinToken` for a new node. */
  export(): string {
    return joinTokenText(this.#keyring.current)
  }

  /**
   * Replaces the join token on all members, without closing their links. Resolves once the live members have confirmed,
   * or the timeout has passed. A member that is offline gets the key when it returns.
   */
  async rotate(options: RotateOptions = {}): Promise<KeyStatus> {
    return this.evict([], options)
  }

  /** @internal See `Peers.evict`. `check` gets the ids of the members before anything changes, and may throw. */
  async evict(
    members: readonly string[],
    options: RotateOptions,
    check?: (nodes: readonly NodeId[]) => void,
  ): Promise<KeyStatus> {
    const {
      key,
      agent = this.#node.settings.agent,
      timeoutMs = defaultTimeoutMs,
      signal,
    } = checkOptions(options, ['key', 'agent', 'timeoutMs', 'signal'])
    checkName(agent, 'agent name', limits.agentBytes)
    if (!(timeoutMs >= 0)) throw new SkeinError('invalid_argument', 'timeoutMs must be a non-negative number')
    signal?.throwIfAborted()
    const keyring = this.#keyring
    const listed = [...keyring.members.keys()]
    const evicted = [...new Set(members.map((member) => this.#node.peers.identify(member, listed)))]
    check?.(evicted)
    const request = { key: this.#newKey(key), node: this.#self, agent, evicted, members: this.#recipients(evicted) }
    const { state, configured } = keyring
    const next = state === undefined ? firstRotation(configured, request) : nextRotation(state, request)
    // Fail before anything has changed if the disk rejects the key.
    keyring.save(next)
    this.#switchTo(next)
    const isLive = (node: NodeId): boolean => {
      const member = this.#node.machine.membership.member(node)
      return member !== undefined && isActive(member)
    }
    const endMs = performance.now() + timeoutMs
    while (this.#node.isOpen() && this.#pending.some(isLive) && performance.now() < endMs) {
      signal?.throwIfAborted()
      await sleep(pollIntervalMs)
    }
    return this.status()
  }

  /** @internal The current join token, if there is one. */
  get current(): Uint8Array | undefined {
    return this.#config.keyring?.current
  }

  get #self(): NodeId {
    return this.#node.id as NodeId
  }

  get #keyring(): Keyring {
    this.#node.checkReadable()
    const { keyring } = this.#config
    if (keyring === undefined) throw new SkeinError('misconfigured', 'the links of this node use no join token')
    return keyring
  }

  /** The members that have not confirmed, without retired ones and without diskless ones that have gone. */
  get #pending(): NodeId[] {
    const { members, state } = this.#keyring
    const { retired, membership } = this.#node.machine
    const confirmed = new Set(state?.confirmed)
    return [...members.values()]
      .filter(({ node, isDiskless }) => !isDiskless || membership.member(node) !== undefined)
      .map(({ node }) => node)
      .filter((node) => !confirmed.has(node) && !retired.has(node))
  }

  #newKey(text: string | undefined): Uint8Array {
    const key = text === undefined ? Uint8Array.from(randomBytes(secretBytes)) : parseJoinToken(text)
    if (this.#keyring.hasUsed(key)) {
      throw new SkeinError('invalid_argument', `the fleet has used key ${joinTokenName(key)} before: create a new one`)
    }
    return key
  }

  /** Lists the members that get the new key. */
  #recipients(evicted: readonly NodeId[]): RotationRequest['members'] {
    const { machine, peers } = this.#node
    const known = peers
      .members()
      .filter(({ node, linked }) => linked || !machine.retired.has(node as NodeId))
      .map(({ node }) => node as NodeId)
    const nodes = [...new Set([this.#self, ...known, ...this.#pending])].filter((node) => !evicted.includes(node))
    if (nodes.length > wireLimits.frameMembers || evicted.length > wireLimits.retiredMembers) {
      const message = `a rotation covers at most ${wireLimits.frameMembers} members and ${wireLimits.retiredMembers} evictions`
      throw new SkeinError('too_large', message)
    }
    return nodes.map((node) => ({ node, isDiskless: machine.isDiskless(node) }))
  }

  /** @internal Returns the reason to reject a new link on which the peer has proven `key`, if there is one. */
  rejectionOf(node: NodeId, key: Uint8Array): string | undefined {
    const { keyring } = this.#config
    if (keyring?.state === undefined || equalBytes(key, keyring.current)) return undefined
    const isWaiting = !keyring.state.confirmed.includes(node) && !this.#node.machine.retired.has(node)
    return isWaiting && keyring.isEntitled(node, key) ? undefined : `${node} is not admitted: ${replacedReason}`
  }

  /** @internal Called when a link has come up. */
  linked(peer: Peer): void {
    this.#sendTo(peer)
  }

  /** @internal Handles the frame `join-tokens`. */
  receive(peer: Peer, theirs: RotationState): void {
    const { keyring } = this.#config
    if (keyring === undefined || peer.joinToken === undefined || theirs.rotations.length === 0) return
    // An earlier frame of the same packet may have evicted the peer.
    if (!keyring.isEntitled(peer.node, peer.joinToken)) return
    const ours = keyring.state
    let merged = mergeStates(ours, theirs)
    // By sending a key, the peer has proven that it has it. Its link can therefore outlast the next rotation.
    const hasNewKey = theirs.rotations.some((rotation) => hasRotation(merged, rotation))
    if (hasSameRotations(merged, theirs)) peer.joinToken = currentKey(merged)
    else if (hasNewKey && !equalBytes(peer.joinToken, currentKey(merged))) peer.joinToken = newestKey(theirs)
    if (ours !== undefined && hasSameRotations(merged, ours)) {
      keyring.adopt(merged)
      if (keyring.state?.confirmed.length !== ours.confirmed.length) this.#flushAfter(gatherMs)
      return
    }
    if (needsFreshKey(merged, this.#self)) {
      const key = Uint8Array.from(randomBytes(secretBytes))
      const members = [...membersOf(merged).values()]
      merged = nextRotation(merged, { key, node: this.#self, agent: 'skein', evicted: evictedBy(merged), members })
    }
    this.#switchTo(merged)
  }

  /** Switches to a state that has new rotations. */
  #switchTo(state: RotationState): void {
    const keyring = this.#config.keyring as Keyring
    const { machine, driver } = this.#node
    const { state: before, current: keyBefore } = keyring
    keyring.adopt(state)
    for (const peer of Array.from(machine.links.peers)) {
      if (peer.joinToken === undefined || keyring.isEntitled(peer.node, peer.joinToken)) continue
      const reason = `${peer.node} is not admitted: ${replacedReason}`
      driver.feed({ kind: 'reject', peer, reason })
    }
    // Peers must get the key before the retirements. They would otherwise forward those to the evicted node, which
    // would override them.
    this.#flush()
    // A node that was configured with the current key has joined after the rotation.
    if (equalBytes(keyBefore, keyring.current) || machine.replica.broken !== undefined) return
    for (const rotation of state.rotations) if (!before || !hasRotation(before, rotation)) this.#record(rotation)
  }

  /** Writes a rotation to the audit log, and retires the nodes that it evicts. */
  #record({ key, node, agent, evicted }: Rotation): void {
    const { replica, driver } = this.#node
    const fact = { space: '', agent }
    const nowMs = this.#node.now()
    replica.audit.append({ ...fact, what: 'key-rotated', id: joinTokenName(key), details: { node } }, nowMs)
    for (const member of evicted) {
      replica.audit.append({ ...fact, what: 'evicted', id: member, details: { node } }, nowMs)
      driver.feed({ kind: 'evict', node: member })
    }
    this.#node.requestCommit('disk')
  }

  /**
   * Stores the state and sends it to all peers. This node confirms only what it has stored. If its disk rejects the
   * state, it uses the key nevertheless, and after a restart gets it again like any member that has not confirmed.
   */
  #flush(): void {
    this.close()
    const keyring = this.#config.keyring as Keyring
    const state = keyring.state as RotationState
    try {
      const confirmed = [...new Set([this.#self, ...state.confirmed])].slice(0, wireLimits.frameMembers)
      keyring.save({ ...state, confirmed })
      keyring.adopt({ ...state, confirmed })
    } catch (error) {
      if (!(error instanceof SkeinError)) throw error
      this.#flushAfter(retrySaveMs)
    }
    for (const peer of Array.from(this.#node.machine.links.peers)) this.#sendTo(peer)
  }

  #flushAfter(delayMs: number): void {
    this.#flushTimer ??= setTimeout(() => this.#flush(), delayMs).unref()
  }

  /** The only place where keys leave this node. A link without a handshake has no `joinToken`. */
  #sendTo(peer: Peer): void {
    const { node, joinToken } = peer
    const { keyring } = this.#config
    const state = keyring?.state
    if (state === undefined || joinToken === undefined) return
    if (keyring?.isEntitled(node, joinToken) !== true) return
    const { driver } = this.#node
    driver.feed({ kind: 'send-to-peers', peers: [peer], frame: { ...state, kind: 'join-tokens' } })
  }

  /** @internal */
  close(): void {
    clearTimeout(this.#flushTimer)
    this.#flushTimer = undefined
  }
}

function newestKey({ rotations }: RotationState): Uint8Array {
  return rotations.reduce((newest, rotation) => (rotation.generation > newest.generation ? rotation : newest)).key
}
