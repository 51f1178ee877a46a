/**
 * The other members as an operator sees them: their state, their lag, and which of them log pruning waits for. Known
 * members are persisted with their addresses, so that a restarted node can rejoin its fleet.
 */
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { listOf, number, object, oneOf, string, boolean, integer, type ValueOf } from '../../base/schema.ts'
import type { RowReader } from '../../base/row-interfaces.ts'
import { tryParseJson, asList } from '../../base/encoding/value.ts'
import { decodeMemberMeta, decodeRelease, type Member } from '../../gossip/member-table.ts'
import { localKey } from '../../replica/row-keys.ts'
import type { Space } from '../../replica/space.ts'
import type { NodeId } from '../../wire/frame-types.ts'
import { isBucket } from '../../wire/short-ids.ts'
import type { Journal } from '../history/journal.ts'
import type { NodeCore } from '../node-core-interface.ts'
import type { SpaceLag, Fleet } from './replication-progress.ts'

/** The peer fields shared by the node's API and its status. */
export const peerFields = {
  node: string,
  'name?': {
    ...string,
    description: "The peer's `--name`, or its host name. Absent if this node has not heard of it since starting.",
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
    description: 'The problem that the peer advertises: `full` or `failing` while its store rejects writes.',
  },
  'aheadMs?': {
    ...number,
    description: "The peer's clock minus this node's, if the skew makes them reject each other.",
  },
  version: { ...string, description: 'The Skein version that the peer runs.' },
  linked: boolean,
  onRoster: { ...boolean, description: 'Whether log pruning waits for the peer.' },
  'forgotten?': { ...boolean, description: 'An operator has forgotten the peer, so it is not expected to return.' },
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

/** The stored record of a member that this node has been linked to. */
interface PeerRecord {
  readonly node: string
  address: string
  lastMs: number
  onRoster: boolean
}

const rowKey = localKey('peers')
/**
 * How many addresses of previously connected peers a node dials after a restart, besides its join addresses. The number
 * should be large enough that at least some of those peers respond. Untuned.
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
 * yet. Untuned: member lists are exchanged every half minute.
 */
const discoveryMs = 600_000

interface PeersHost extends Pick<
  NodeCore,
  'id' | 'settings' | 'replica' | 'machine' | 'now' | 'checkReadable' | 'requestCommit'
> {
  readonly fleet: Pick<Fleet, 'lag' | 'nameCollisions'>
  readonly journal: Pick<Journal, 'get'>
}

export class Peers {
  readonly #node: PeersHost
  /**
   * Whether every linked member is added to the roster automatically. If so, a member cannot be removed from the roster
   * while it is linked.
   */
  readonly #isEnrolling: boolean
  readonly #records = new Map<string, PeerRecord>()
  /** The members that an operator has forgotten. The membership protocol lists them as dead for another day. */
  readonly #forgotten = new Set<string>()
  /** When each member that is now suspect or dead stopped responding. */
  readonly #suspectedMs = new Map<NodeId, number>()
  readonly #startedMs: number
  #savedMs = 0
  /** Whether a last-seen time has changed since the last save. */
  #isDirty = false

  constructor(node: PeersHost, isEnrolling: boolean) {
    this.#node = node
    this.#isEnrolling = isEnrolling
    this.#startedMs = node.now()
  }

  /** Reads the members known from earlier runs. An unreadable row must not prevent startup. */
  static read(rows: RowReader): readonly PeerRecord[] {
    const row = rows.get(rowKey)
    if (row === undefined) return []
    const items: readonly unknown[] = asList(tryParseJson(new TextDecoder().decode(row)))
    return items.filter(isPeerRecord)
  }

  static addresses(records: readonly PeerRecord[]): string[] {
    return (
      records
        // Leave out remembered bucket addresses. A node must use a bucket only while its current configuration names
        // that bucket.
        .filter(({ address }) => address !== '' && !isBucket(address))
        .sort((a, b) => b.lastMs - a.lastMs)
        .slice(0, triedAddresses)
        .map(({ address }) => address)
    )
  }

  static roster(records: readonly PeerRecord[], own: string): string[] {
    return records.filter(({ onRoster, node }) => onRoster && node !== own).map(({ node }) => node)
  }

  load(records: readonly PeerRecord[]): void {
    for (const record of records) this.#records.set(record.node, { ...record })
  }

  /** All members that this node knows of, except itself. */
  list(): PeerStatus[] {
    const { machine, fleet } = this.#node
    this.#node.checkReadable()
    const names = this.names()
    return this.members().map((member) => {
      const node = member.node as NodeId
      // The last known version vectors of absent members show which spaces they replicated.
      const isKnown = (space: Space): boolean => machine.replica.frontier.vectorOf(space.id, node) !== undefined
      const spaces = machine.replica.spaces.filter((space) => machine.replicaSets.holds(space, node) ?? isKnown(space))
      const name = names.get(node)
      return {
        ...member,
        ...(name !== undefined && { name }),
        spaces: spaces.map((space) => fleet.lag(space, node)),
        nameCollisions: machine.replica.spaces
          .filter((space) => fleet.nameCollisions(space).includes(node))
          .map(({ name }) => name),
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
    const nodes = new Set([
      ...clocks.keys(),
      ...machine.replicaSets.buckets.keys(),
      ...members.keys(),
      ...this.#records.keys(),
    ])
    return [...nodes].sort().map((node) => {
      const member = members.get(node)
      const record = this.#records.get(node)
      const link = machine.links.peer(node as NodeId)
      const { zone, problem } = decodeMemberMeta(member?.zone ?? '')
      const aheadMs = clocks.get(node)
      // A bucket takes no part in the membership protocol, so it counts as alive while it is linked.
      const state = member?.state ?? (link === undefined ? 'unknown' : 'alive')
      const lostMs =
        state === 'dead' ? this.#suspectedMs.get(node as NodeId) : state === 'unknown' ? record?.lastMs : undefined
      return {
        node,
        address: member?.address ?? record?.address ?? machine.replicaSets.buckets.get(node as NodeId) ?? '',
        state,
        zone,
        ...(problem !== '' && { problem }),
        ...(aheadMs !== undefined && { aheadMs }),
        linked: link !== undefined,
        version: decodeRelease(member?.version ?? 0),
        onRoster: roster.has(node),
        ...(this.#forgotten.has(node) && { forgotten: true }),
        ...(lostMs !== undefined && { unreachableForMs: Math.max(0, nowMs - lostMs) }),
        blocksMs: blockers.get(node as NodeId),
        lastSeenMs: link === undefined ? record?.lastMs : nowMs,
        unreplicatedSpaces: link?.unreplicatedSpaces.size ?? 0,
      }
    })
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
    const members = [...this.#node.machine.membership.members()].map(({ node, zone }) => {
      return { node: node as string, name: decodeMemberMeta(zone).name }
    })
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
    this.#enrol(checkNode(node), true)
  }

  /**
   * Removes a member from the roster and forgets it, so that log pruning no longer waits for it. If the member is still
   * running and has the fleet key, it rejoins within seconds and catches up through a full comparison.
   *
   * If the roster is automatic, this method throws for a member that is currently linked, because that member would be
   * added again as soon as it reconnects.
   */
  async forget(node: string): Promise<void> {
    this.#node.checkReadable()
    const isKnown = this.#records.has(checkNode(node)) || this.isMember(node)
    if (!isKnown) throw new SkeinError('invalid_argument', `unknown member ${node}`, { node })
    if (this.#isEnrolling && this.#node.machine.links.peer(node as NodeId) !== undefined) {
      const message = `member ${node} is still connected: stop it, or rotate the fleet key to exclude it. If it has already stopped, retry in a few seconds`
      throw new SkeinError('invalid_argument', message, { node })
    }
    this.#remove([node])
    this.#forgotten.add(node)
    this.#save()
  }

  #remove(nodes: readonly string[]): void {
    const { frontier } = this.#node.machine.replica
    frontier.roster = frontier.roster.filter((node) => !nodes.includes(node))
    for (const node of nodes) {
      this.#records.delete(node)
      frontier.forget(node as NodeId)
    }
  }

  /** Called when a link to the member comes up. */
  linked(node: string): void {
    this.#forgotten.delete(node)
    if (!this.#records.has(node)) this.#evictAbsent()
    this.#enrol(node, this.#isEnrolling || this.#records.get(node)?.onRoster === true)
  }

  /**
   * Limits the number of remembered absent members to `limits.unreachableMembers`, by forgetting those that have been
   * absent longest. Otherwise a node that gets a new id at every start would eventually fill the roster.
   */
  #evictAbsent(): void {
    const { membership } = this.#node.machine
    if (this.#records.size <= limits.unreachableMembers || this.#node.now() - this.#startedMs < discoveryMs) return
    const absent = [...this.#records.values()].filter(({ node, onRoster }) => {
      const state = membership.member(node as NodeId)?.state
      return state !== 'alive' && state !== 'suspect' && (this.#isEnrolling || !onRoster)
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
  memberChanged({ node, state }: Member): void {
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
    if (before === undefined && this.#records.size >= limits.frameMembers) return
    const lastMs = this.#node.now()
    this.#records.set(node, { node, address, lastMs, onRoster })
    if (onRoster && !frontier.roster.includes(node as NodeId)) frontier.roster = [...frontier.roster, node as NodeId]
    const isChanged = before?.address !== address || before.onRoster !== onRoster
    if (isChanged || lastMs - this.#savedMs >= saveEveryMs) this.#save()
    else this.#isDirty = true
  }

  #save(): void {
    this.#savedMs = this.#node.now()
    this.#isDirty = false
    const row = new TextEncoder().encode(JSON.stringify([...this.#records.values()]))
    this.#node.requestCommit(this.#node.replica.putLocal(rowKey, row), 'os')
  }
}

function isPeerRecord(value: unknown): value is PeerRecord {
  if (typeof value !== 'object' || value === null) return false
  const { node, address, lastMs, onRoster } = value as Record<string, unknown>
  return (
    typeof node === 'string' &&
    /^[0-9a-f]{16}$/.test(node) &&
    typeof address === 'string' &&
    typeof lastMs === 'number' &&
    typeof onRoster === 'boolean'
  )
}

function checkNode(node: unknown): string {
  if (typeof node === 'string' && /^[0-9a-f]{16}$/.test(node)) return node
  throw new SkeinError('invalid_argument', 'a node id must be 16 hexadecimal digits')
}
