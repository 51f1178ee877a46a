/** Attaches budgets to a node. */
import { budget } from '../../crdt/types/budget/budget.ts'
import { rightsOf } from '../../crdt/types/budget/budget-ledger.ts'
import type { NodeHooks } from '../../node/hooks.ts'
import type { SkeinNode } from '../../node/node.ts'
import type { Space } from '../../replica/space.ts'
import { shortfallsOf } from '../escrow-transfer.ts'
import { BudgetRights, budgetRows } from '../escrow-transfer-scheduler.ts'
import { reclaimAuditing } from '../reclaim-audit.ts'
import { BudgetJournal } from './budget-journal.ts'
import { budgetExtension } from './budget-periods.ts'
import { BudgetRefills } from './budget-refills.ts'
import { RightsHandover } from './rights-handover.ts'
import { StrandedRights, type ReclaimOptions } from './stranded-rights.ts'

export function budgetHooks(node: SkeinNode): readonly NodeHooks[] {
  const { id, replica, machine, store, scheduler, now, requestCommit } = node.core
  const { scans, fleet } = node
  const handleOf = node.handleOf.bind(node)

  machine.attach(() => reclaimAuditing(replica.audit))
  const rights = machine.attach((context) => new BudgetRights(context))
  const writeOnce = node.writeOnce.bind(node)
  const journal = new BudgetJournal({ journal: node.journal, scheduler, rights, now, handleOf })
  const handover = new RightsHandover({ id, replica, scans, fleet, rights, now, requestCommit })
  const strandedRights = new StrandedRights({ id, replica, machine, scans, fleet, now, handleOf, requestRights })
  const stateOf = strandedRights.stateOf.bind(strandedRights)
  const refills = new BudgetRefills({ id, replica, scheduler, rights, handleOf, stateOf, requestRights, writeOnce })

  /** Asks peers for rights, because this node holds fewer than `amount`. */
  function requestRights(space: Space, key: string, amount: number): void {
    if (!node.isOpen) return
    refills.requested(space, key)
    journal.requested(space, key, amount)
    rights.low(space, key, amount)
    node.driver.feed({ kind: 'local' })
  }

  const api: NodeHooks = {
    nodeMembers: {
      strandedRights,
      async reclaimBudgets(options: ReclaimOptions = {}) {
        node.checkReadable()
        return strandedRights.reclaim(options)
      },
    },
    typeExtensions: [budgetExtension(stateOf)],
    async load() {
      for await (const page of store.range(budgetRows)) for (const [key] of page) rights.load(key)
    },
    rejected(space, errors) {
      for (const [key, { details }] of shortfallsOf(errors)) {
        // Request enough rights to retry the whole transaction: the amount of the failed spend, plus what the
        // transaction had already spent. The transaction has been rolled back, so the amount already spent is this
        // node's current rights minus the rights that were left at the failure.
        const localRights = rightsOf(space.entry(key).cells(budget.id), replica.origin)
        requestRights(space, key, Number(details['asked']) + Math.max(0, localRights - Number(details['available'])))
      }
    },
  }
  return [api, refills, journal, handover]
}
