/** The interface of a user-supplied program for the simulated agents, which replaces the default workload. */
import type { ChangeSet, Committed, PlannedWrite, Space } from '@skein/core/simulator'
import type { Conflicts } from '@skein/core/conflicts/node'
import type { RuleSet, SpaceDefinition } from '@skein/core'

/** The writing agent, and the node and space that it writes to. */
export interface Writer {
  readonly agent: string
  readonly node: number
  readonly space: string
  /** The wall clock of its host, which may be skewed. */
  readonly nowMs: number
  /** A monotonic clock without skew. */
  readonly monotonicMs: number
  /**
   * Returns a random integer below `count`, derived from the scenario's seed. Any other random source would make runs
   * irreproducible.
   */
  readonly below: (count: number) => number
}

export interface Program {
  /** The rules that are declared in each space that has none. The default rules apply in any case. */
  readonly rules: RuleSet | undefined
  /** The schemas that each writer declares. */
  readonly schemas?: SpaceDefinition['jsonSchemas']
  /**
   * Called before each write of the scenario. It may resolve a conflict instead, and then returns the committed
   * decision. If it returns undefined, `write` is called.
   */
  decide?(conflicts: Conflicts, space: Space, writer: Writer): Committed<unknown> | undefined
  /**
   * Performs one write of the scenario. If the write fails because this node has no escrow rights left for a budget, it
   * must call `requestRights` with the budget's key. If it returns what needs a turn, the write
   * is abandoned, and performed again in its turn.
   */
  write(
    change: ChangeSet,
    space: Space,
    writer: Writer,
    requestRights: (key: string) => void,
  ): Pick<PlannedWrite, 'operations' | 'announced'> | void
}
