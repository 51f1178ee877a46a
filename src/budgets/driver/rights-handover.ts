/** Hands this node's escrow rights to its peers: when it closes, leaves its fleet, or drops a space. */
import type { Durability } from '../../base/row-interfaces.ts'
import { budget } from '../../crdt/types/budget/budget.ts'
import { nodeOf, type Dot, type OriginId } from '../../crdt/version-vector.ts'
import type { Fleet } from '../../node/fleet/replication/replication-progress.ts'
import type { DropHandover, LeaveHandover, NodeHooks } from '../../node/hooks.ts'
import type { EntryScans } from '../../node/storage/entry-scans.ts'
import type { Replica } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import type { BudgetRights } from '../escrow-transfer-scheduler.ts'

/** How long a closing node waits for another node to store the transfer of its rights. */
const handoverTimeoutMs = 1_000

interface HandoverParts {
  readonly id: string
  readonly replica: Replica
  readonly scans: EntryScans
  readonly fleet: Fleet
  readonly rights: BudgetRights
  now(): number
  requestCommit(durability: Durability): void
}

export class RightsHandover implements NodeHooks {
  readonly #parts: HandoverParts

  constructor(parts: HandoverParts) {
    this.#parts = parts
  }

  /** Lets other nodes spend this node's rights while it is down. Waits briefly for a peer to store the transfer. */
  async handOverAtClose(): Promise<void> {
    const { replica, rights, fleet } = this.#parts
    const spaces = rights.leave(this.#parts.now())
    if (spaces.size === 0) return
    this.#parts.requestCommit('disk')
    const { origin } = replica
    const last = (space: Space): Dot => ({ origin, seq: space.vector.get(origin) ?? 0 })
    await Promise.all([...spaces].map((space) => fleet.awaitHandover(space, [last(space)], handoverTimeoutMs)))
  }

  async prepareLeave(): Promise<LeaveHandover> {
    const { replica, rights } = this.#parts
    const budgets: (readonly [Space, string])[] = []
    for (const space of replica.spaces) for (const key of await this.#findBudgets(space)) budgets.push([space, key])
    const held = (): typeof budgets => budgets.filter(([space, key]) => this.#hasRights(space, key))
    return {
      handOver: () => {
        for (const [space, key] of held()) rights.wrote(space, key)
        rights.leave(this.#parts.now())
      },
      kept: () => held().map(([space, key]) => ({ space: space.name, key })),
    }
  }

  async prepareDrop(space: Space): Promise<DropHandover> {
    const { rights } = this.#parts
    const keys = await this.#findBudgets(space)
    return (heir) => {
      // Add the budgets that this node first wrote during the search.
      for (const own of rights.own) if (own.space === space) keys.add(own.key)
      if (rights.handOver(space, [...keys], heir, this.#parts.now())) this.#parts.requestCommit('disk')
    }
  }

  /**
   * Lists the keys of all budgets in a space. The node's own list of budgets is not enough, because it lacks those in
   * which the node has only received rights, for example from a node that left earlier.
   */
  async #findBudgets(space: Space): Promise<Set<string>> {
    const keys = new Set<string>()
    const scan = this.#parts.scans.entries(space, '', '', (entry) => entry.types().includes(budget.id) && entry.key)
    for await (const key of scan) if (key !== false) keys.add(key)
    return keys
  }

  #hasRights(space: Space, key: string): boolean {
    if (space.deleted) return false
    const { rights, reservations } = budget.read(space.entry(key).cells(budget.id)).value
    const holders = [
      ...Object.entries(rights).flatMap(([origin, amount]) => (amount > 0 ? [origin] : [])),
      ...Object.values(reservations).map(({ origin }) => origin),
    ]
    return holders.some((origin) => nodeOf(origin as OriginId) === this.#parts.id)
  }
}
