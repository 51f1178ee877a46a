/** Keeps a diskless member from closing silently with writes that exist nowhere else. */
import { SkeinError } from '../../../base/errors.ts'
import { listText } from '../../../base/text/format.ts'
import type { Dot } from '../../../crdt/version-vector.ts'
import type { AppliedDelta } from '../../../replica/replica.ts'
import type { Space } from '../../../replica/space.ts'
import type { NodeId } from '../../../wire/frame-types.ts'
import type { NodeCore } from '../../driver/node-core-interface.ts'
import type { FirstCatchUp } from './first-catch-up.ts'
import type { Peers } from './peer-status.ts'
import type { Fleet, SpaceDots } from '../replication/replication-progress.ts'

/** How long a closing node waits for a peer to confirm its writes. It is below the daemon's shutdown timeout. */
const confirmTimeoutMs = 10_000

interface DisklessHost extends Pick<NodeCore, 'id' | 'machine' | 'hasSeeds'> {
  readonly fleet: Pick<Fleet, 'awaitCopies'>
  readonly firstCatchUp: Pick<FirstCatchUp, 'hasJoined'>
  readonly peers: Pick<Peers, 'members'>
}

export class DisklessWrites {
  readonly #node: DisklessHost
  /** For each space and origin, the last dot that this node wrote. */
  readonly #written = new Map<Space, Map<string, Dot>>()

  constructor(node: DisklessHost) {
    this.#node = node
  }

  applied({ space, delta: { origin, seq }, own }: AppliedDelta): void {
    const { id, machine } = this.#node
    if (!own || !machine.isDiskless(id as NodeId)) return
    this.#written.getOrInsertComputed(space, () => new Map<string, Dot>()).set(origin, { origin, seq })
  }

  spaceDeleted(space: Space): void {
    this.#written.delete(space)
  }

  /** Waits until peers have this node's writes. Returns `writes_lost` if they do not confirm that in time. */
  async handOver(): Promise<SkeinError | undefined> {
    if (this.#written.size === 0 || !this.#node.hasSeeds()) return undefined
    const writes = [...this.#written].map(([space, dots]) => ({ space, dots: [...dots.values()] }))
    const lost = await this.#node.fleet.awaitCopies(
      writes,
      (write, replicas) => this.#isKept(write, replicas),
      confirmTimeoutMs,
    )
    if (lost.length === 0) return undefined
    const spaces = lost.map(({ name }) => name)
    const message = `this diskless node has closed, but no peer confirmed its last writes to ${listText(spaces)} within ${confirmTimeoutMs} ms`
    return new SkeinError('writes_lost', message, { spaces })
  }

  #isKept({ space, dots }: SpaceDots, replicas: readonly NodeId[]): boolean {
    const { machine, peers, firstCatchUp } = this.#node
    const hasEnded = (node: NodeId): boolean =>
      machine.isDiskless(node) && machine.membership.member(node)?.state === 'left'
    // The data of a fleet without hosts is meant to end with its members, unless one remains that this node can dial.
    const isLast =
      firstCatchUp.hasJoined &&
      peers
        .members()
        .every(
          ({ node, diskless, address, linked }) => hasEnded(node as NodeId) || (diskless && address === '' && !linked),
        )
    if (space.deleted || isLast) return true
    // Two jobs that close at once must not rely on each other.
    const hosts = replicas.filter((node) => !machine.isDiskless(node))
    const keepers = hosts.length > 0 ? hosts : replicas.filter((node) => !hasEnded(node))
    return keepers.some((node) => dots.every((dot) => machine.hasConfirmed(space, node, dot)))
  }
}
