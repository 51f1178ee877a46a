/**
 * Takes this node out of its fleet, so that its data directory can be deleted without losing anything:
 *
 * 1. Check that another host can take over each space. Until then the node works as usual.
 * 2. Reject local writes, and announce the retirement. From now on, no peer that leaves relies on this node.
 * 3. Fetch what the peers have, and let each feature hand over what only this node may use.
 * 4. Stop accepting deltas, and wait until a host that stays has stored everything that this node has.
 *
 * If a step fails, the node is an ordinary member again. See docs/internals/decisions/fleet.md#leaving.
 */
import { SkeinError } from '../../../base/errors.ts'
import { listOf, object, string, type ValueOf } from '../../../base/schema.ts'
import type { Driver } from '../../driver/driver.ts'
import type { NodeCore } from '../../driver/node-core-interface.ts'
import type { NodeHooks } from '../../hooks.ts'
import type { Fleet, ReachOptions } from '../replication/replication-progress.ts'

export type LeaveOptions = Pick<ReachOptions, 'signal'> & {
  /** How long to wait for peers, before and again after the node stops accepting writes. The default is 10 s. */
  readonly timeoutMs?: number
}

export const leaveReport = object({
  node: string,
  confirmedBy: { ...listOf(string), description: 'The peers that confirmed that they have the data of the node.' },
  keptBudgets: {
    ...listOf(object({ space: string, key: string })),
    description: 'Budgets in which the node still has reservations, or rights that it could not hand over.',
  },
})
export interface LeaveReport extends ValueOf<typeof leaveReport> {}

interface LeaveHost extends Pick<NodeCore, 'id' | 'replica' | 'machine' | 'hasSeeds' | 'requestCommit' | 'flush'> {
  readonly driver: Pick<Driver, 'feed'>
  readonly fleet: Pick<Fleet, 'synced' | 'awaitSuccessors' | 'isBehindHost'>
  readonly hooks: readonly NodeHooks[]
}

/** How long step 3 waits for a member that seems alive but does not respond. This allows for several round trips. */
const catchUpTimeoutMs = 2_000

/** Runs all steps. Once it resolves, the caller must close the node, which accepts no more writes or deltas. */
export async function leaveFleet(node: LeaveHost, options: LeaveOptions): Promise<LeaveReport> {
  const { replica, fleet, driver } = node
  checkMayLeave(node)
  await fleet.awaitSuccessors(options)
  try {
    driver.feed({ kind: 'departure', stage: 'announced' })
    node.requestCommit('disk')
    await node.flush()
    await fleet
      .synced(
        () => replica.spaces,
        { ...options, peers: 'alive', timeoutMs: catchUpTimeoutMs },
        (member) => !fleet.isBehindHost(member),
      )
      .catch((error: unknown) => {
        if (!(error instanceof SkeinError) || error.code !== 'replication_timeout') throw error
      })
    const handovers = await Promise.all(node.hooks.flatMap((hooks) => hooks.prepareLeave?.() ?? []))
    for (const handover of handovers) handover.handOver()
    driver.feed({ kind: 'departure', stage: 'sealed' })
    node.requestCommit('disk')
    await node.flush()
    const confirmedBy = await fleet.awaitSuccessors(options)
    return { node: node.id, confirmedBy, keptBudgets: handovers.flatMap((handover) => handover.kept()) }
  } catch (error) {
    driver.feed({ kind: 'departure', stage: 'none' })
    throw error
  }
}

function checkMayLeave({ machine, replica, hasSeeds, hooks }: LeaveHost): void {
  if (!hasSeeds() && replica.frontier.roster.length === 0 && machine.membership.active().length === 0) {
    throw new SkeinError('invalid_operation', 'this node has no peers, so there is no fleet to leave: just stop it')
  }
  for (const each of hooks) each.checkLeave?.()
}
