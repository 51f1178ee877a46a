/**
 * The other members as an operator sees them: their state, their lag, and which of them log pruning waits for. Known
 * members are persisted with their addresses, so that a restarted node can rejoin its fleet.
 */
import { checkOptions } from '../../../base/check-options.ts'
import { SkeinError } from '../../../base/errors.ts'
import { limits } from '../../../base/limits.ts'
import { listOf, number, object, oneOf, string, boolean, integer, type ValueOf } from '../../../base/schema.ts'
import { listText } from '../../../base/text/format.ts'
import type { RowReader } from '../../../base/row-interfaces.ts'
import { tryParseJson, asList } from '../../../base/encoding/value.ts'
import { emptyMemberInfo, type Member } from '../../../gossip/member-table.ts'
import { localKey } from '../../../replica/rows/row-keys.ts'
import type { Space } from '../../../replica/space.ts'
import type { NodeId } from '../../../wire/frame-types.ts'
import type { Journal } from '../journal/journal.ts'
import type { MachineEvent } from '../../machine/input-output.ts'
import type { NodeCore } from '../../driver/node-core-interface.ts'
import type { JoinTokens, JoinTokenStatus, RotateOptions } from './join-tokens.ts'
import { isReachable } from './reachability.ts'
import type { SpaceLag, Fleet } from '../replication/replication-progress.ts'
import type { SpaceHolders } from './space-holders.ts'
import { wireLimits } from '../../../base/wire-limits.ts'

/** The peer fields shared by the node's API and its status. */
export const peerFields = {
  node: string,
  'name?': {
    ...string,
    description: "The peer's `--name`, or its host name. Absent if this node has never learned it.",
  },
  state: oneOf(
    ['alive', 'suspect', 'dead', 'left', 'unknown'],
    '`unknown`: the peer is on the roster, but this node has not heard of it since starting.',
  ),
  nameCollisions: {
    ...listOf(string),
    description: 'Spaces for which the peer has a different space with the same name.',
  },
  unreplicatedSpaces: {
    ...integer,
    description: "The number of the peer's spaces that this node could not create. The log has the reasons.",
  },
  zone: string,
  'problem?': {
    ...string,
    description:
      'The problem that the peer advertises: `low` while its disk is nearly full, and `full` or `failing` while it rejects writes.',
  },
  'aheadMs?': {
    ...number,
    description: "The peer's clock minus this node's, if the skew makes them reject each other.",
  },
  'refusal?': {
    ...string,
    description: 'For an unreachable peer, why it and this node refused each other at their last contact.',
  },
  version: { ...string, description: 'The Skein version that the peer runs.' },
  linked: boolean,
  'linkBroken?': {
    ...boolean,
    description: 'Other members reach the peer, but this node has tried in vain to link to it for over 30 s.',
  },
  'diskless?': {
    ...boolean,
    description: 'The peer keeps its data only in memory. It is dropped once it has closed or is unreachable.',
  },
  onRoster: { ...boolean, description: 'Whether log pruning waits for the peer.' },
  'unreachableForMs?': {
    ...number,
    description:
      'For a `dead` peer, the time since it was first suspected. For an `unknown` one, since it was last linked.',
  },
}
const fields = object(peerFields)

export interface PeerStatus extends ValueOf<typeof fields> {
  readonly address: string
  /** How long log pruning has been blocked because this member is missing deltas. */
  readonly blocksMs: number | undefined
  /** The wall-clock time at which this node last had a link to the member. */
  readonly lastSeenMs: number | undefined
  /**
   * The replication lag in each space that both the member and this node replicate. For an absent member, this is the
   * last known lag.
   */
  readonly spaces: readonly SpaceLag[]
}

/** A member's state, without the fields that take time proportional to the number of spaces. */
export type MemberStatus = Omit<PeerStatus, 'spaces' | 'nameCollisions' | 'name'>

export interface RemoveOptions {
  /** Removes the member even if it may have the last copy of a space. Without it, that fails with `last_copy`. It also permits an eviction on a node that is cut off. */
  readonly force?: boolean
}

/** The stored record of a member that this node has been linked to. */
interface PeerRecord {
  readonly node: string
  address: string
  lastMs: number
  onRoster: boolean
  /** The member's name, so that it can be forgotten by name after a restart. */
  name?: string
  /** A diskless member is remembered until it is dropped, for its address and for `StableFrontier.formerDiskless`. */
  isDiskless?: boolean
}

/** What a node knows of its fleet when it starts. */
export interface KnownPeers {
  /** By node id. */
  readonly addresses: ReadonlyMap<string, string>
  readonly roster: readonly string[]
  readonly diskless: readonly string[]
  /** See `restoredKey`. */
  readonly isDetached?: boolean
}

export const peersKey: Uint8Array = localKey('peers')
/**
 * How many addresses of previously connected peers a node dials after a restart, besides its join addresses. The number
 * should be large enough that at least some of those peers respond.
 */
const triedAddresses = 8
/**
 * How often the members' last-seen times are stored if nothing else has changed. Storing every change would be costly,
 * because links open and close constantly in a large fleet, and all members share one row. Stale times do little harm:
 * after a crash, they only affect which members are dialled first.
 */
const saveEveryMs = 3_600_000
/**
 * For this long after a start, the node evicts no absent members, because it may not have learned of all live members
 * yet. Member lists are exchanged every half minute.
 */
const discoveryMs = 600_000

interface PeersHost extends Pick<
  NodeCore,
  'id' | 'settings' | 'replica' | 'machine' | 'now' | 'checkReadable' | 'requestCommit' | 'flush'
> {
  readonly fleet: Pick<Fleet, 'lag' | 'nameCollisions'>
  readonly journal: Pick<Journal, 'get'>
  keys(): Pick<JoinTokens, 'evict' | 'lastRefusalOf'>
  readonly holders: Pick<SpaceHolders, 'checkRemovable' | 'lastCopiesOn'>
}

export class Peers {
  readonly #node: PeersHost
  readonly #records = new Map<string, PeerRecord>()
  /** When each member that is now suspect or dead stopped responding. */
  readonly #suspectedMs = new Map<NodeId, number>()
  readonly #startedMs: number
  #savedMs = 0
  /** @internal Whether any peer has been linked since the start. */
  hasConnected = false
  /** Whether a last-seen time has changed since the last save. */
  #isDirty = false

  constructor(node: PeersHost) {
    this.#node = node
    this.#startedMs = node.now()
  }

  /** Reads the members known from earlier runs. An unreadable row must not prevent startup. */
  static read(rows: RowReader): readonly PeerRecord[] {
    const row = rows.get(peersKey)
    if (row === undefined) return []
    const items: readonly unknown[] = asList(tryParseJson(new TextDecoder().decode(row)))
    return items.filter(isPeerRecord)
  }

  static addresses(records: readonly PeerRecord[]): Map<string, string> {
    const tried = records
      .filter(({ address }) => address !== '')
      .sort((a, b) => Number(a.isDiskless === true) - Number(b.isDiskless === true) || b.lastMs - a.lastMs)
      .slice(0, triedAddresses)
    return new Map(tried.map(({ node, address }) => [node, address]))
  }

  static roster(records: readonly PeerRecord[], own: string): string[] {
    return records.filter(({ onRoster, node }) => onRoster && node !== own).map(({ node }) => node)
  }

  static diskless(records: readonly PeerRecord[]): string[] {
    return records.filter(({ isDiskless }) => isDiskless === true).map(({ node }) => node)
  }

  load(records: readonly PeerRecord[]): void {
    const { retired } = this.#node.machine
    for (const record of records) if (!retired.has(record.node as NodeId)) this.#records.set(record.node, { ...record })
  }

  /** @internal Whether this node knows another host that has not been retired, whether or not it is on the roster. */
  get hasKnownHosts(): boolean {
    return this.#hosts().length > 0
  }

  #hosts(): string[] {
    return [...this.#records.values()].filter(({ isDiskless }) => isDiskless !== true).map(({ node }) => node)
  }

  /** All members that this node knows of, except itself. */
  list(): PeerStatus[] {
    const { machine, fleet } = this.#node
    this.#node.checkReadable()
    const names = this.names()
    const collisions = machine.replica.spaces.flatMap((space) =>
      fleet.nameCollisions(space).map((node) => ({ node, space: space.name })),
    )
    return this.members().map((member) => {
      const node = member.node as NodeId
      // The last known version vectors of absent members show which spaces they replicated.
      const isKnown = (space: Space): boolean => machine.replica.frontier.vectorOf(space.id, node) !== undefined
      const spaces = machine.replica.spaces.filter((space) => machine.replicaSets.holds(space, node) ?? isKnown(space))
      const name = names.get(node) ?? this.#advertisedName(node)
      return {
        ...member,
        ...(name !== '' && { name }),
        spaces: spaces.map((space) => fleet.lag(space, node)),
        nameCollisions: collisions.filter((each) => each.node === node).map(({ space }) => space),
      }
    })
  }

  /** @internal Like `list`, without names and without anything about spaces. */
  members(): MemberStatus[] {
    const { machine } = this.#node
    const nowMs = this.#node.now()
    const members = new Map([...machine.membership.members()].map((member) => [member.node as string, member]))
    const blockers = new Map(machine.blockers.map(({ node, ageMs }) => [node, ageMs]))
    const roster = new Set(this.roster)
    const clocks = new Map<string, number>(machine.replica.wall.skewedPeers)
    const nodes = new Set([...clocks.keys(), ...members.keys(), ...this.#hosts()])
    return [...nodes].sort().map((node) => {
      const member = members.get(node)
      const record = this.#records.get(node)
      const link = machine.links.peer(node as NodeId)
      const { zone, problem, release } = member ?? emptyMemberInfo
      const aheadMs = clocks.get(node)
      const state = member?.state ?? 'unknown'
      const lostMs =
        state === 'dead' ? this.#suspectedMs.get(node as NodeId) : state === 'unknown' ? record?.lastMs : undefined
      const isCutOff = !isReachable({ state, linked: link !== undefined, onRoster: roster.has(node) })
      const refusal = isCutOff ? this.#node.keys().lastRefusalOf(node as NodeId) : undefined
      return {
        node,
        address: member?.address ?? record?.address ?? '',
        state,
        zone,
        ...(problem !== '' && { problem }),
        ...(aheadMs !== undefined && { aheadMs }),
        ...(refusal !== undefined && { refusal }),
        linked: link !== undefined,
        ...(machine.isLinkBroken(node as NodeId) && { linkBroken: true }),
        ...(machine.isDiskless(node as NodeId) && { diskless: true }),
        version: release,
        onRoster: roster.has(node),
        ...(lostMs !== undefined && { unreachableForMs: Math.max(0, nowMs - lostMs) }),
        blocksMs: blockers.get(node as NodeId),
        lastSeenMs: link === undefined ? record?.lastMs : nowMs,
        unreplicatedSpaces: link?.unreplicatedSpaces.size ?? 0,
      }
    })
  }

  /** @internal The other members that keep their data on a disk, live or not. */
  hosts(): MemberStatus[] {
    const { retired } = this.#node.machine
    return this.members().filter(({ node, diskless }) => diskless !== true && !retired.has(node as NodeId))
  }

  /** Returns the display name of a node. If the node is unreachable, the journal may still have its name. */
  nameOf(id: string, names: ReadonlyMap<string, string> = this.names()): string {
    const name = names.get(id) ?? this.#node.journal.get('name', id)
    return typeof name === 'string' ? name : id.slice(0, 8)
  }

  /**
   * Returns the display name of each node, by node id. If several nodes share a name, the first four digits of the node
   * id are appended.
   */
  names(): ReadonlyMap<string, string> {
    const members = this.#node.machine.membership.members()
    const { id, settings } = this.#node
    const named = Map.groupBy([{ node: id, name: settings.name }, ...members], ({ name }) => name)
    named.delete('')
    return new Map(
      [...named].flatMap(([name, all]) =>
        all.map(({ node }) => [node, all.length === 1 ? name : `${name} ${node.slice(0, 4)}`] as const),
      ),
    )
  }

  /** The ids of the members that logs wait for before they are pruned. */
  get roster(): readonly string[] {
    return this.#node.machine.replica.frontier.roster
  }

  /**
   * Reports whether a node is a member. The roster is included because membership is still empty right after a start.
   */
  isMember(node: string): boolean {
    return this.roster.includes(node) || this.#node.machine.membership.member(node as NodeId) !== undefined
  }

  /** Adds a member to the roster, so that log pruning waits for it. */
  async add(node: string): Promise<void> {
    const { machine } = this.#node
    if (machine.isDiskless(checkNode(node) as NodeId)) {
      throw new SkeinError('invalid_argument', `member ${node} is diskless, so no log is retained for it`, { node })
    }
    machine.retired.reinstate(node as NodeId)
    this.#enrol(node, true)
  }

  /**
   * Retires a member that is permanently gone, on all nodes of the fleet. Nodes that are down learn of it when they
   * return. `member` is a node id, or a name, which stands for all members of that name that are not connected. Resolves
   * with their ids. Forgetting a member twice is not an error.
   *
   * If the member is still running, it rejoins within seconds, and loses nothing. For that reason
   * this method throws for a member that is connected. It throws `last_copy` if the member
   * holds a space that no other live host holds, unless `force` is set.
   */
  async forget(member: string, options: RemoveOptions = {}): Promise<readonly string[]> {
    const { id, machine, settings } = this.#node
    const { force } = checkOptions(options, ['force'])
    this.#node.checkReadable()
    if (typeof member !== 'string' || member === '') {
      throw new SkeinError('invalid_argument', 'a member must be a node id or a name')
    }
    const matches = isNodeId(member) ? [member].filter((node) => node !== id) : this.#named(member)
    if (matches.length === 0) {
      if (member !== id && member !== settings.name)
        throw new SkeinError('not_found', `no member has the name or id ${member}`, { node: member })
      throw new SkeinError(
        'invalid_argument',
        `${member} is this node, which cannot forget itself: make it leave instead`,
      )
    }
    const isConnected = (node: string): boolean =>
      machine.links.peer(node as NodeId) !== undefined && !machine.retired.has(node as NodeId)
    const nodes = matches.filter((node) => !isConnected(node))
    if (nodes.length === 0) {
      const message = `member ${member} is still connected: make it leave, or stop it, or evict it. If it has already stopped, retry in a few seconds`
      throw new SkeinError('invalid_argument', message, { node: member })
    }
    const forgotten = nodes.length === 0 ? matches : nodes
    if (force !== true) this.#node.holders.checkRemovable(forgotten)
    this.#retire(forgotten)
    await this.#node.flush().catch((error: unknown) => {
      // Forgetting is a remedy for a full disk. It has taken effect, and is stored once there is space.
      if (!(error instanceof SkeinError) || error.code !== 'store_full') throw error
    })
    return forgotten
  }

  /**
   * Locks members out of the fleet: removes their keys, replaces the join token, closes their links on every node, and
   * retires them. Each member is a node id or a name. Evict all suspect members in one call, and check that the result lists
   * only members that you know. Unless forced, it may throw `last_copy` like `forget`, and throws `peer_unreachable` if
   * this node does not reach a majority of the hosts that stay. Otherwise like `node.joinToken.rotate`.
   */
  async evict(
    member: string | readonly string[],
    options: RotateOptions & RemoveOptions = {},
  ): Promise<JoinTokenStatus> {
    const members = [member].flat()
    if (members.length === 0 || members.some((name) => typeof name !== 'string' || name === '')) {
      throw new SkeinError('invalid_argument', 'a member must be a node id or a name')
    }
    const { force, ...rotation } = options
    return this.#node.keys().evict(members, rotation, (nodes) => {
      if (force === true) return
      this.#node.holders.checkRemovable(nodes)
      this.#checkNotCutOff(nodes)
    })
  }

  /** An eviction shuts out every host that its author does not know, and a node that is cut off may not know them all. */
  #checkNotCutOff(evicted: readonly NodeId[]): void {
    const { links, membership } = this.#node.machine
    const hosts = (this.#hosts() as NodeId[]).filter((node) => this.isMember(node) && !evicted.includes(node))
    const unreachable = hosts.filter(
      (node) => links.peer(node) === undefined && membership.member(node)?.state !== 'alive',
    )
    if (2 * unreachable.length <= hosts.length) return
    const names = listText(unreachable.map((node) => this.nameOf(node)).sort())
    const message = `this node cannot reach ${names}, and an eviction would shut out any host that has joined there since: evict on a node that reaches most hosts, or use \`--yes\` (\`force\`)`
    throw new SkeinError('peer_unreachable', message, { nodes: unreachable })
  }

  /** @internal Returns the id of the one other node that has this id or name. `alsoKnown` are further valid ids. */
  identify(member: string, alsoKnown: readonly string[]): NodeId {
    const { id, machine, settings } = this.#node
    const known = [...alsoKnown, ...[...this.members(), ...machine.retired.all].map(({ node }) => node)]
    const named = isNodeId(member)
      ? [member].filter((node) => node !== id && known.includes(node))
      : this.#named(member)
    const current = named.filter((node) => !machine.retired.has(node as NodeId))
    const [node, ...others] = current.length > 0 ? current : named
    if (others.length > 0) {
      throw new SkeinError('invalid_argument', `${[node, ...others].join(', ')} are all named ${member}: use an id`)
    }
    if (node !== undefined) return node as NodeId
    if (member === id || member === settings.name) {
      throw new SkeinError('invalid_argument', `${member} is this node: run the command on another member`)
    }
    throw new SkeinError('not_found', `no member has the name or id ${member}`, { node: member })
  }

  #retire(nodes: readonly string[]): void {
    const { machine, replica } = this.#node
    if (nodes.length === 0) return
    const wallMs = replica.wall.now(this.#node.now())
    for (const node of nodes) machine.retired.retire(node as NodeId, this.#advertisedName(node), wallMs)
    this.#node.requestCommit('disk')
  }

  /** Returns the other nodes that have this name, including retired ones. */
  #named(name: string): string[] {
    const { id, machine } = this.#node
    const known = [...this.#records.keys(), ...[...machine.membership.members()].map(({ node }) => node)]
    const retired = machine.retired.all.filter((standing) => standing.isRetired && standing.name === name)
    const nodes = new Set([
      ...known.filter((node) => this.#advertisedName(node) === name),
      ...retired.map(({ node }) => node),
    ])
    return [...nodes].filter((node) => node !== id).sort()
  }

  /** Returns the name that a member has advertised, in this run of the node or an earlier one. Empty if unknown. */
  #advertisedName(node: string): string {
    const name = this.#node.machine.membership.member(node as NodeId)?.name
    return name || (this.#records.get(node)?.name ?? '')
  }

  #remove(nodes: readonly string[]): void {
    const { frontier } = this.#node.machine.replica
    frontier.roster = frontier.roster.filter((node) => !nodes.includes(node))
    for (const node of nodes) {
      this.#records.delete(node)
      frontier.forget(node as NodeId)
    }
  }

  /** @internal Handles an event of the state machine. */
  event(event: MachineEvent): void {
    switch (event.kind) {
      case 'peer':
        return event.state === 'up' ? this.linked(event.node) : this.unlinked(event.node)
      case 'member-described':
        return this.#updateName(event.member.node)
      case 'member-dropped':
        if (this.#records.get(event.node)?.isDiskless !== true) return
        this.#records.delete(event.node)
        // A stale record only delays the takeover of budget rights after a restore, so it is saved with the next change.
        this.#isDirty = true
        return
      case 'retired':
        if (this.#records.delete(event.node)) this.#save()
        return
      case 'rejoined':
        if (this.#node.machine.links.peer(event.node) !== undefined) this.linked(event.node)
        return
      case 'name-claimed':
        return this.#retireNamesakes(event.node, event.name)
      default:
    }
  }

  /**
   * Retires the hosts that had a name before `successor` claimed it. One that is still running rejoins. One that
   * may have the last copy of a space stays, so that the health report shows the loss until an operator confirms it.
   */
  #retireNamesakes(successor: string, name: string): void {
    const namesakes = this.#hosts().filter((node) => node !== successor && this.#advertisedName(node) === name)
    this.#retire(namesakes.filter((node) => this.#node.holders.lastCopiesOn([node]).length === 0))
  }

  #updateName(node: string): void {
    const record = this.#records.get(node)
    const name = this.#advertisedName(node)
    if (record === undefined || name === (record.name ?? '')) return
    record.name = name
    if (record.isDiskless !== true) this.#save()
  }

  /** Called when a link to the member comes up. */
  linked(node: string): void {
    this.hasConnected = true
    if (!this.#records.has(node)) this.#evictAbsent()
    const { machine } = this.#node
    // A retired member that has returned is enrolled once it has overridden its retirement.
    if (machine.retired.has(node as NodeId)) return
    this.#enrol(node, !machine.isDiskless(node as NodeId))
  }

  /**
   * Limits the number of remembered absent hosts to `limits.unreachableMembers`, by forgetting those that have been
   * absent longest. Otherwise a node that gets a new id at every start would eventually fill the roster.
   */
  #evictAbsent(): void {
    const { membership } = this.#node.machine
    if (this.#records.size <= limits.unreachableMembers || this.#node.now() - this.#startedMs < discoveryMs) return
    const absent = [...this.#records.values()].filter(({ node, isDiskless }) => {
      const state = membership.member(node as NodeId)?.state
      return isDiskless !== true && state !== 'alive' && state !== 'suspect'
    })
    absent.sort((a, b) => b.lastMs - a.lastMs)
    this.#remove(absent.slice(limits.unreachableMembers).map(({ node }) => node))
  }

  /** Called when the last link to the member closes. */
  unlinked(node: string): void {
    const record = this.#records.get(node)
    if (record === undefined) return
    record.lastMs = this.#node.now()
    this.#isDirty = true
  }

  /** @internal Called when the membership protocol changes a member's state. */
  memberChanged({ node, state, isDiskless }: Member): void {
    const { machine } = this.#node
    // Most members of a large fleet never get a link to this node. A wait for all replicas must still miss them.
    const isUnmet = state === 'alive' && !machine.isMesh && !isDiskless && !this.#records.has(node)
    if (isUnmet && !machine.retired.has(node)) this.#enrol(node, true)
    if (state === 'alive' || state === 'left') this.#suspectedMs.delete(node)
    else if (!this.#suspectedMs.has(node)) {
      // The protocol drops long-dead members without an event, so remove their times here.
      const { membership } = this.#node.machine
      for (const other of this.#suspectedMs.keys()) if (!membership.member(other)) this.#suspectedMs.delete(other)
      this.#suspectedMs.set(node, this.#node.now())
    }
  }

  /** Persists the last-seen times. */
  close(): void {
    const { machine } = this.#node
    for (const { node } of machine.links.peers) this.unlinked(node)
    if (this.#isDirty && machine.replica.broken === undefined) this.#save()
  }

  #enrol(node: string, onRoster: boolean): void {
    const { machine } = this.#node
    const { frontier } = machine.replica
    // Prefer the address that the peer itself reported. Other members may still spread its old one.
    const address =
      machine.links.peer(node as NodeId)?.address ?? machine.membership.member(node as NodeId)?.address ?? ''
    const before = this.#records.get(node)
    if (before === undefined && this.#records.size >= wireLimits.frameMembers) return
    const lastMs = this.#node.now()
    const name = this.#advertisedName(node)
    const isDiskless = machine.isDiskless(node as NodeId)
    this.#records.set(node, {
      node,
      address,
      lastMs,
      onRoster,
      ...(name && { name }),
      ...(isDiskless && { isDiskless }),
    })
    if (onRoster && !frontier.roster.includes(node as NodeId)) {
      frontier.roster = [...frontier.roster, node as NodeId]
      const spaces = machine.links.peer(node as NodeId)?.spaces
      if (spaces !== undefined) frontier.holds(node as NodeId, spaces)
    }
    const isChanged = before?.address !== address || before.onRoster !== onRoster
    if (isChanged || lastMs - this.#savedMs >= saveEveryMs) this.#save()
    else this.#isDirty = true
  }

  #save(): void {
    this.#savedMs = this.#node.now()
    this.#isDirty = false
    const row = (): Uint8Array => new TextEncoder().encode(JSON.stringify([...this.#records.values()]))
    this.#node.replica.putLocal(peersKey, row)
    this.#node.requestCommit('os')
  }
}

function isPeerRecord(value: unknown): value is PeerRecord {
  if (typeof value !== 'object' || value === null) return false
  const { node, address, lastMs, onRoster, name = '' } = value as Record<string, unknown>
  return (
    typeof node === 'string' &&
    isNodeId(node) &&
    typeof name === 'string' &&
    typeof address === 'string' &&
    typeof lastMs === 'number' &&
    typeof onRoster === 'boolean'
  )
}

function isNodeId(text: string): boolean {
  return /^[0-9a-f]{16}$/.test(text)
}

function checkNode(node: unknown): string {
  if (typeof node === 'string' && isNodeId(node)) return node
  throw new SkeinError('invalid_argument', 'a node id must be 16 hexadecimal digits')
}
