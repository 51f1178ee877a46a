/** The interface of a user-supplied program for the simulated agents, which replaces the default workload. */
import type { ChangeSet } from '../../../src/crdt/change.ts'
import type { Conflicts } from '../../../src/conflicts/conflicts.ts'
import type { RuleSet } from '../../../src/conflicts/rule-set.ts'
import type { CustomFunctions } from '../../../src/conflicts/rules/custom.ts'
import type { Committed } from '../../../src/replica/replica.ts'
import type { Space } from '../../../src/replica/space.ts'

/** The writing agent, and the node and space that it writes to. */
export interface Writer {
  readonly agent: string
  readonly node: number
  readonly space: string
  /** The wall clock of its host, which may be skewed. */
  readonly nowMs: number
  /** A monotonic clock without skew. */
  readonly steadyMs: number
  /**
   * Returns a random integer below `count`, derived from the scenario's seed. Any other random source would make runs
   * irreproducible.
   */
  readonly below: (count: number) => number
}

export interface Program {
  /** The rules for all spaces. Without rules, nothing counts as a conflict. */
  readonly rules: RuleSet | undefined
  /** The functions that rules of kind `custom` refer to. */
  readonly custom: CustomFunctions
  /** May resolve a conflict instead of writing. Returns undefined if it does not. */
  decide?(conflicts: Conflicts, space: Space, writer: Writer): Committed<unknown> | undefined
  /** Performs one write of the scenario. Must call `shortOf` if a budget had no escrow rights left for it. */
  write(change: ChangeSet, space: Space, writer: Writer, shortOf: (key: string) => void): void
}
