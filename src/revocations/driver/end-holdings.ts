/** Ends the task leases, claims and reservations of a revoked agent. */
import { isReservedKey, systemAgent, taskPrefix } from '../../base/reserved-keys.ts'
import { budget } from '../../crdt/types/budget/budget.ts'
import { reservationsBy } from '../../crdt/types/budget/budget-ledger.ts'
import { claim, forcedRelease, holdingNodeOf } from '../../crdt/types/claim.ts'
import { nodeOf } from '../../crdt/version-vector.ts'
import type { SkeinNode } from '../../node/node.ts'
import type { StoredEntry } from '../../replica/entries/entry.ts'
import type { Space } from '../../replica/space.ts'
import { taskOf } from '../../tasks/dispatcher/task-listing-index.ts'
import { holderOf } from '../../tasks/task-state.ts'

/**
 * Through which nodes the agent must have taken what is ended. A node that hears of a revocation late must spare what
 * the agent has taken elsewhere with a new token.
 */
type Reach = 'this-node' | 'any-node'

/** Scans all spaces of the node. Resolves once the writes are durable. */
export async function endHoldings(node: SkeinNode, agent: string, reach: Reach): Promise<void> {
  const isReached = (through: string | undefined): boolean => reach === 'any-node' || through === node.id
  for (const space of node.replica.spaces) {
    await endLeases(node, space, agent, isReached)
    const handle = node.handleOf(space, { agent: systemAgent, reason: `${agent} was revoked` })
    const select = (entry: StoredEntry): string | undefined =>
      entry.types().some((type) => type === claim.id || type === budget.id) ? entry.key : undefined
    for await (const key of node.scans.entries(space, '', '', select)) {
      if (key === undefined || isReservedKey(key)) continue
      const through = holdingNodeOf(space.entry(key).cells(claim.id), agent)
      if (through !== undefined && isReached(through))
        await handle.access.runInternal(key, claim, forcedRelease).durable
      // Only the node that has made a reservation can close it.
      const refundable = reservationsBy(space.entry(key).cells(budget.id), agent).filter(
        ({ origin }) => nodeOf(origin) === node.id,
      )
      await Promise.all(refundable.map(({ id }) => handle.budget(key).refund(id).durable))
    }
  }
}

async function endLeases(
  node: SkeinNode,
  space: Space,
  agent: string,
  isReached: (through: string | undefined) => boolean,
): Promise<void> {
  for await (const [key, task] of node.scans.entries(
    space,
    taskPrefix,
    '',
    (entry) => [entry.key, taskOf(entry)] as const,
  )) {
    const attempt = task && holderOf(task)
    if (attempt?.by !== agent || !isReached(attempt.runner)) continue
    const tasks = await node.tasks.of(space)
    await tasks.run(tasks.dispatcher.endLease(key, attempt.id))
  }
}
