/** Tries a conditional write, and applies nothing, to learn which keys the rules of its space add to its turn. */
import { dryRun } from '../../base/dry-run.ts'
import { SkeinError } from '../../base/errors.ts'
import { copyArguments } from '../../node/api/conditional-receipt.ts'
import { changeOf } from '../../node/api/transaction.ts'
import type { OperationStager, PlannedOperation, PlannedWrite, RuleTurns } from '../../node/hooks.ts'
import type { RuleTrial } from '../conditional-call.ts'

export function ruleTrial(write: PlannedWrite, currentRules: () => RuleTurns | undefined): RuleTrial {
  /** A copy, because the caller may change its arguments while the write waits. */
  let operations: readonly PlannedOperation[] | undefined
  /** Those of the first trial. A call whose keys followed every other write would keep losing its place in the queue. */
  let freeing: readonly string[] | undefined
  return (handle) => {
    const rules = currentRules()
    if (rules === undefined) return undefined
    const tried = (operations ??= copyArguments(operationsToTry(write, rules)))
    if (tried.length === 0) return undefined
    const { stage = stageAll } = write
    try {
      return dryRun(handle, (tx) => {
        stage(tx, tried)
        const found = rules.keysOf(changeOf(tx))
        return { ...found, freeing: (freeing ??= found.freeing) }
      })
    } catch (error) {
      if (!(error instanceof SkeinError)) throw error
      // The write reports its own failure, unless what was in its way has expired by then.
      return { written: [], read: [], freeing: [], isChecked: false }
    }
  }
}

/** An operation that concerns the rules may depend on any other on its entry, such as the release of a claim. */
function operationsToTry({ operations }: PlannedWrite, rules: RuleTurns): PlannedOperation[] {
  const keys = new Set(operations.filter((operation) => rules.concerns(operation)).map(({ key }) => key))
  return operations.filter(({ key }) => keys.has(key))
}

function stageAll(tx: OperationStager, operations: readonly PlannedOperation[]): void {
  for (const { key, type, op, ...args } of operations) {
    if (type === undefined) tx.delete(key)
    else tx.run(key, type, op, args)
  }
}
