/** The agents of the random histories of conflicts, as programs for the simulator, and the checks that only they allow. */
import { taskPrefix } from '../../src/base/reserved-keys.ts'
import type { Committed } from '../../src/replica/replica.ts'
import type { Space } from '../../src/replica/space.ts'
import type { Checker, CheckerContext } from '../../packages/testing/sim/checker-interface.ts'
import type { Program } from '../../packages/testing/sim/program-interface.ts'
import { completeScenario } from '../../packages/testing/sim/scenario-defaults.ts'
import type { Scenario } from '../../packages/testing/sim/scenario.ts'
import type { RunSettings } from '../../packages/testing/sim/simulation.ts'
import type { ConflictOracle } from '../support/conflicts/conflict-properties.test-model.ts'
import { constraintSetCount, firstConstraintVersion } from '../support/conflicts/constraint-sets.test-kit.ts'
import { DisputingAgents, hotField, hotRuleSetOf, ruleSetOf } from '../support/conflicts/disputing-agents.test-kit.ts'
import type { Observed } from '../support/conflicts/observed-values.test-model.ts'
import { allCheckers } from './checkers/all-checkers.ts'
import { observers } from './checkers/conflicts.ts'

const agentsOf = new WeakMap<ConflictOracle, DisputingAgents>()

function actIn(
  space: Space,
  act: (agents: DisputingAgents, node: Observed) => Committed<unknown>,
): Committed<unknown> | undefined {
  const observer = observers.get(space)
  if (observer === undefined) return undefined
  const { oracle, node } = observer
  if (!agentsOf.has(oracle)) agentsOf.set(oracle, new DisputingAgents(oracle))
  return act(agentsOf.get(oracle) as DisputingAgents, node)
}

export const disputes: Program = {
  rules: ruleSetOf(5),
  decide: (_, space, random) => actIn(space, (agents, node) => agents.act(node, random)),
  // Reached only by a node's first write to a space, which declares the rules.
  write: () => undefined,
}

/** Every fifth seed (2, 7 and so on) has the rules of `constraint-sets.test-kit.ts`. */
export function disputesOf(seed: number): Program {
  return seed % 5 === 2
    ? { ...disputes, rules: ruleSetOf(firstConstraintVersion + (Math.floor(seed / 5) % constraintSetCount)) }
    : disputes
}

/** Follows the conflicts of each node from step to step. That lists them after every change, so other workloads skip it. */
export function lastingConflicts(): Checker {
  return {
    stepped: (_, { machine }) => {
      for (const space of machine.replica.spaces) {
        const { oracle, node } = observers.get(space) ?? {}
        if (node !== undefined) oracle?.follow(node)
      }
    },
  }
}

/** The nodes have met, and know the rules, by the time that the first writes collide. */
const hotFromMs = 4_000

/** Three healthy nodes, 40 ms apart, whose agents all write one field at the same moments. */
export function hotScenario(seed: number): Scenario {
  const rounds = Array.from({ length: hotField.rounds }, (_, round) => hotFromMs + round * hotField.intervalMs)
  const writes = rounds.flatMap((at) => [0, 1, 2].map((node) => ({ kind: 'write', at, node }) as const))
  const actions = [{ kind: 'write', at: hotFromMs / 2, node: 0 } as const, ...writes]
  return completeScenario({ seed, nodes: 3, latencyMs: [30, 50], notifies: true, actions })
}

export function hotSettings(seed: number): RunSettings {
  const program: Program = {
    rules: hotRuleSetOf(seed),
    decide: (_, space, random) => actIn(space, (agents, node) => agents.writeHotField(node, random)),
    write: () => undefined,
  }
  return { program, checkers: [...allCheckers, timelyConflicts] }
}

/** Simulated nodes have no resolvers, so a resolver counts as asked once its task exists. */
function timelyConflicts(context: CheckerContext): Checker {
  const resolverTask = `${taskPrefix}skein:resolver:model/`
  return {
    applied: (_, __, { space, delta, own }) => {
      const { oracle, node } = observers.get(space) ?? {}
      if (node === undefined || !own || context.healed) return
      for (const { key } of delta.writes)
        if (key.startsWith(resolverTask)) oracle?.resolverAsked(key.slice(resolverTask.length).split('/')[0] as string)
      oracle?.checkProgress(node, context.now, hotField.deadlineMs)
    },
  }
}
