/** The agents of the random histories of conflicts, as a program for the simulator. */
import type { Program } from '../../packages/testing/sim/program-interface.ts'
import type { ConflictOracle } from '../support/conflicts/conflict-properties.test-model.ts'
import { DisputingAgents, ruleSetOf } from '../support/conflicts/disputing-agents.test-kit.ts'
import { observers } from './checkers/conflicts.ts'

const agents = new WeakMap<ConflictOracle, DisputingAgents>()

export const disputes: Program = {
  rules: ruleSetOf(5),
  decide(_, space, { below }) {
    const observer = observers.get(space)
    if (observer === undefined) return undefined
    const { oracle, node } = observer
    if (!agents.has(oracle)) agents.set(oracle, new DisputingAgents(oracle))
    return agents.get(oracle)?.act(node, { below })
  },
  // Reached only by a node's first write to a space, which declares the rules.
  write: () => undefined,
}
