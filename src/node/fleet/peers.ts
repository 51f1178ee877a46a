/**
 * The other members as an operator sees them: their state, their lag, and which of them log pruning waits for. Known
 * members are persisted with their addresses, so that a restarted node can rejoin its fleet.
 */
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { listOf, number, object, oneOf, string, boolean, integer, type ValueOf } from '../../base/schema.ts'
import type { RowReader } from '../../base/rows.ts'
import { tryParseJson, asList } from '../../base/value.ts'
import { decodeMemberMeta, decodeRelease } from '../../gossip/member-table.ts'
import { localKey } from '../../replica/row-keys.ts'
import type { Space } from '../../replica/space.ts'
import type { NodeId } from '../../wire/frame.ts'
import { isBucket } from '../../wire/names.ts'
import type { SkeinNode } from '../node.ts'
import type { SpaceLag } from './fleet.ts'

/** The peer fields shared by the node's API and its status. */
export const peerFields = {
  node: string,
  'name?': {
    ...string,
    description: 'Its name: `--name`, or that of its host. Absent if it was not heard of since this node started.',
  },
  state: oneOf(
    ['alive', 'suspect', 'dead', 'left', 'unknown'],
    '`unknown`: it is on the roster, and was not heard of since this node started.',
  ),
  apart: { ...listOf(string), description: 'Spaces of which the peer has a different one with the same name.' },
  unheld: { ...integer, description: 'How many of its spaces this node could not take. The log has the reasons.' },
  zone: string,
  'trouble?': { ...string, description: 'What it says of itself: `full` or `failing` while its disk refuses writes.' },
  'aheadMs?': { ...number, description: 'Its clock, less that of this node, if they refuse each other for that.' },
  version: { ...string, description: 'The version of Skein that it runs.' },
  linked: boolean,
  onRoster: { ...boolean, description: 'Logs wait for it before they are pruned.' },
}
const fields = object(peerFields)

export interface PeerStatus extends ValueOf<typeof fields> {
  readonly address: string
  /** How long this member's missing deltas have blocked log pruning. */
  readonly blocksMs: number | undefined
  /** Wall-clock time at which it was last linked. */
  readonly lastSeenMs: number | undefined
  /** The lag in each space that both nodes replicate. For an absent member, the last known state. */
  readonly spaces: readonly SpaceLag[]
}

/** The stored record of a member that this node has been linked to. */
interface PeerRecord {
  readonly node: string
  address: string
  lastMs: number
  onRoster: boolean
}

const rowKey = localKey('peers')
/**
 * How many remembered addresses a node dials after a restart, besides its join addresses. Untuned: enough that some
 * will respond.
 */
const triedAddresses = 8
/**
 * How often last-seen times are stored if nothing else has changed. In a large fleet, links open and close constantly,
 * and the row lists all members. After a crash, the times only decide which members to dial first.
 */
const saveEveryMs = 3_600_000
/**
 * How long after a start it takes to learn of all live members. Untuned: member lists are exchanged every half minute.
 */
const discoveryMs = 600_000

export class Peers {
  readonly #node: SkeinNode
  /**
   * Whether every linked member is added to the roster automatically. If so, a linked member cannot be removed from it.
   */
  readonly #isEnrolling: boolean
  readonly #records = new Map<string, PeerRecord>()
  readonly #startedMs: number
  #savedMs = 0
  /** Whether a last-seen time has changed since the last save. */
  #isDirty = false

  constructor(node: SkeinNode, isEnrolling: boolean) {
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
        // A bucket participates only while it is configured.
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
    const { machine } = this.#node
    this.#node.readable()
    const members = new Map([...machine.membership.members()].map((member) => [member.node as string, member]))
    const blockers = new Map(machine.blockers.map(({ node, ageMs }) => [node, ageMs]))
    const links = new Map([...machine.links.peers].map((peer) => [peer.node as string, peer]))
    const names = this.names()
    const clocks = new Map<string, number>(machine.replica.wall.apart)
    const nodes = new Set([
      ...clocks.keys(),
      ...machine.holders.buckets.keys(),
      ...members.keys(),
      ...this.#records.keys(),
    ])
    return [...nodes].sort().map((node) => {
      const member = members.get(node)
      const record = this.#records.get(node)
      const link = links.get(node)
      // The last known version vectors of absent members show which spaces they replicated.
      const isKnown = (space: Space): boolean => machine.replica.cut.vectorOf(space.id, node as NodeId) !== undefined
      const spaces = machine.replica.spaces.filter(
        (space) => machine.holders.holds(space, node as NodeId) ?? isKnown(space),
      )
      const name = names.get(node)
      const { zone, trouble } = decodeMemberMeta(member?.zone ?? '')
      const aheadMs = clocks.get(node)
      return {
        node,
        ...(name !== undefined && { name }),
        address: member?.address ?? record?.address ?? machine.holders.buckets.get(node as NodeId) ?? '',
        // A bucket has no membership state.
        state: member?.state ?? (link === undefined ? 'unknown' : 'alive'),
        zone,
        ...(trouble !== '' && { trouble }),
        ...(aheadMs !== undefined && { aheadMs }),
        linked: link !== undefined,
        version: decodeRelease(member?.version ?? 0),
        onRoster: machine.replica.cut.roster.includes(node as NodeId),
        blocksMs: blockers.get(node as NodeId),
        lastSeenMs: link === undefined ? record?.lastMs : this.#node.now(),
        spaces: spaces.map((space) => this.#node.fleet.lag(space, node)),
        apart: machine.replica.spaces
          .filter((space) => this.#node.fleet.apart(space).includes(node as NodeId))
          .map(({ name }) => name),
        unheld: link?.unheld.size ?? 0,
      }
    })
  }

  /** Returns the names of all nodes. A name shared by several nodes is followed by a prefix of the id. */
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
    return this.#node.machine.replica.cut.roster
  }

  /** A node that has just started knows the other members from its roster. */
  isMember(node: string): boolean {
    return this.roster.includes(node) || this.#node.machine.membership.member(node as NodeId) !== undefined
  }

  /** Puts a member on the roster: from now on, logs wait for it. */
  async add(node: string): Promise<void> {
    this.#enrol(checkNode(node), true)
  }

  /**
   * Removes a member from the roster and forgets it, so that log pruning no longer waits for it. If it is still running
   * and has the fleet key, it rejoins within seconds and catches up through a full comparison. A linked member is
   * rejected unless the roster is managed manually, because its next link would add it again.
   */
  async forget(node: string): Promise<void> {
    this.#node.readable()
    const isKnown = this.#records.has(checkNode(node)) || this.roster.includes(node)
    if (!isKnown) throw new SkeinError('invalid_argument', `no member ${node} was ever met here`, { node })
    if (this.#isEnrolling && this.#node.machine.links.peer(node as NodeId) !== undefined) {
      const message = `member ${node} is still linked: stop it, or change the fleet key to keep it out. If it is gone, try again in some seconds`
      throw new SkeinError('invalid_argument', message, { node })
    }
    this.#remove([node])
    this.#save()
  }

  #remove(nodes: readonly string[]): void {
    const { cut } = this.#node.machine.replica
    cut.roster = cut.roster.filter((node) => !nodes.includes(node))
    for (const node of nodes) {
      this.#records.delete(node)
      cut.forget(node as NodeId)
    }
  }

  /** A link to the member is up. */
  met(node: string): void {
    if (!this.#records.has(node)) this.#evictAbsent()
    this.#enrol(node, this.#isEnrolling || this.#records.get(node)?.onRoster === true)
  }

  /**
   * Forgets the members that have been absent longest. Otherwise nodes that return under a new id each time would fill
   * the roster.
   */
  #evictAbsent(): void {
    const { membership } = this.#node.machine
    if (this.#records.size <= limits.awayMembers || this.#node.now() - this.#startedMs < discoveryMs) return
    const absent = [...this.#records.values()].filter(({ node, onRoster }) => {
      const state = membership.member(node as NodeId)?.state
      return state !== 'alive' && state !== 'suspect' && (this.#isEnrolling || !onRoster)
    })
    absent.sort((a, b) => b.lastMs - a.lastMs)
    this.#remove(absent.slice(limits.awayMembers).map(({ node }) => node))
  }

  /** The last link to the member has ended. */
  parted(node: string): void {
    const record = this.#records.get(node)
    if (record === undefined) return
    record.lastMs = this.#node.now()
    this.#isDirty = true
  }

  /** Stores the times of the last links. */
  close(): void {
    const { machine } = this.#node
    for (const { node } of machine.links.peers) this.parted(node)
    if (this.#isDirty && machine.replica.broken === undefined) this.#save()
  }

  #enrol(node: string, onRoster: boolean): void {
    const { machine } = this.#node
    const { cut } = machine.replica
    // Prefer the address that the peer itself reported. Other members may still spread its old one.
    const address =
      machine.links.peer(node as NodeId)?.address ?? machine.membership.member(node as NodeId)?.address ?? ''
    const before = this.#records.get(node)
    if (before === undefined && this.#records.size >= limits.frameMembers) return
    const lastMs = this.#node.now()
    this.#records.set(node, { node, address, lastMs, onRoster })
    if (onRoster && !cut.roster.includes(node as NodeId)) cut.roster = [...cut.roster, node as NodeId]
    const isChanged = before?.address !== address || before.onRoster !== onRoster
    if (isChanged || lastMs - this.#savedMs >= saveEveryMs) this.#save()
    else this.#isDirty = true
  }

  #save(): void {
    this.#savedMs = this.#node.now()
    this.#isDirty = false
    const row = new TextEncoder().encode(JSON.stringify([...this.#records.values()]))
    this.#node.wrote(this.#node.replica.keep(rowKey, row), 'os')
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
  throw new SkeinError('invalid_argument', 'a node is named by 16 hexadecimal digits')
}
