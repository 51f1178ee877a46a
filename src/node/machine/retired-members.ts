/**
 * The replicated part of the roster: which members have left or were forgotten. Each node adds the hosts that it meets
 * to its own roster, but a removal must reach every node, including those that are down at the time.
 *
 * The state is a last-writer-wins map from node id to `MemberStanding`. Every node stores it, sends all of it on each
 * new link, and forwards each change. Retirement never proves that a process has stopped, so a running node that finds
 * itself retired overrides the record, as it would refute a suspicion. See docs/internals/decisions/fleet.md#leaving.
 */
import type { RowReader } from '../../base/row-interfaces.ts'
import { maxAheadMs } from '../../crdt/hybrid-clock.ts'
import { localKey } from '../../replica/rows/row-keys.ts'
import { decodePacket, encodePacket } from '../../wire/codec.ts'
import type { MemberStanding, NodeId } from '../../wire/frame-types.ts'
import { wireLimits } from '../../base/wire-limits.ts'

export const retiredKey: Uint8Array = localKey('retired')

interface RetiredMembersConfig {
  readonly self: NodeId
  readonly rows: RowReader
  putLocal(key: Uint8Array, value: () => Uint8Array): void
  /** Called when a member is retired, or is no longer retired. */
  changed(node: NodeId, isRetired: boolean): void
}

export class RetiredMembers {
  readonly #config: RetiredMembersConfig
  readonly #standings = new Map<NodeId, MemberStanding>()
  /** The changes that have not been sent to the peers yet. */
  readonly #unsent = new Map<NodeId, MemberStanding>()
  #isLeaving = false

  constructor(config: RetiredMembersConfig) {
    this.#config = config
    const row = config.rows.get(retiredKey)
    // An unreadable row must not prevent startup. The peers send its content again.
    const [frame] = row === undefined ? [] : decodePacket(row).frames
    if (frame?.kind === 'retired') for (const standing of frame.members) this.#standings.set(standing.node, standing)
    // A node that has left rejoins when its data directory is started again.
    const own = this.#standings.get(config.self)
    if (own?.isRetired === true) this.#standings.set(own.node, reinstated(own))
  }

  has(node: NodeId): boolean {
    return this.#standings.get(node)?.isRetired === true
  }

  get all(): readonly MemberStanding[] {
    return [...this.#standings.values()]
  }

  /** Retires a member. Retiring this node itself means that it is leaving, until `reinstate` cancels that. */
  retire(node: NodeId, name: string, wallMs: number): void {
    if (node === this.#config.self) this.#isLeaving = true
    const before = this.#standings.get(node)
    const version = Math.max(Math.floor(wallMs), (before?.version ?? 0) + 1)
    this.#set({ node, version, isRetired: true, name: name || (before?.name ?? '') })
  }

  reinstate(node: NodeId): void {
    if (node === this.#config.self) this.#isLeaving = false
    const before = this.#standings.get(node)
    if (before?.isRetired === true) this.#set(reinstated(before))
  }

  /** Merges the records that a peer has sent. A full table always makes room for the peer's record about itself. */
  merge(standings: readonly MemberStanding[], from: NodeId, wallMs: number): void {
    for (const standing of standings) {
      const before = this.#standings.get(standing.node)
      if (isFromFuture(standing, wallMs) || (before !== undefined && !supersedes(standing, before))) continue
      if (standing.node === this.#config.self && standing.isRetired !== this.#isLeaving) {
        // Only this node knows whether it is leaving.
        this.#set({ ...standing, version: standing.version + 1, isRetired: this.#isLeaving })
      } else if (before !== undefined || standing.node === from || this.#hasRoomFor(standing)) this.#set(standing)
    }
  }

  /** Dates back the records that this node made while its clock was far ahead, which no peer would accept. */
  correctVersions(wallMs: number): void {
    for (const standing of this.all) {
      if (isFromFuture(standing, wallMs)) this.#set({ ...standing, version: Math.floor(wallMs) })
    }
  }

  get hasUnsent(): boolean {
    return this.#unsent.size > 0
  }

  /** Returns the changes since the last call, which the caller must send to all peers. */
  takeUnsent(): readonly MemberStanding[] {
    const standings = [...this.#unsent.values()].slice(-wireLimits.retiredMembers)
    this.#unsent.clear()
    return standings
  }

  #set(standing: MemberStanding): void {
    const { node, isRetired } = standing
    const wasRetired = this.has(node)
    const evicted = this.#standings.has(node) ? undefined : this.#nextEviction()
    if (evicted !== undefined) this.#standings.delete(evicted.node)
    this.#standings.set(node, standing)
    this.#unsent.set(node, standing)
    this.#config.putLocal(retiredKey, () => encodePacket([{ kind: 'retired', members: this.all, uniqueName: '' }]))
    if (isRetired !== wasRetired) this.#config.changed(node, isRetired)
  }

  /** A full table accepts only records that are newer than its oldest. Otherwise evicted records would circulate. */
  #hasRoomFor({ version }: MemberStanding): boolean {
    return version > (this.#nextEviction()?.version ?? -1)
  }

  /** Returns the oldest record about another node if the table is full. */
  #nextEviction(): MemberStanding | undefined {
    if (this.#standings.size < wireLimits.retiredMembers) return undefined
    const others = this.all.filter(({ node }) => node !== this.#config.self)
    return others.reduce((oldest, standing) => (standing.version < oldest.version ? standing : oldest))
  }
}

/** The higher version wins. At equal versions, retirement wins, because a running member can still override it. */
function supersedes(standing: MemberStanding, other: MemberStanding): boolean {
  return standing.version === other.version ? standing.isRetired && !other.isRetired : standing.version > other.version
}

/** Versions are bounded by the clock rather than by a constant, so that every valid record can soon be overridden. */
function isFromFuture({ version }: MemberStanding, wallMs: number): boolean {
  return version > wallMs + maxAheadMs
}

function reinstated(standing: MemberStanding): MemberStanding {
  return { ...standing, version: standing.version + 1, isRetired: false }
}
