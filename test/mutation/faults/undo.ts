/** Faults in the rule of an undo. The seeded incidents must find them. */
import type { Fault } from '../fault.ts'

const tests = ['test/fault/undo/incident.slow.test.ts']

export const undoFaults: readonly Fault[] = [
  {
    name: 'undo: a value comes back although another agent has since written or deleted it',
    file: 'src/undo/cell-state.ts',
    find: 'if (statements.findLast(follows) === undefined) removed.push(value)',
    replace: 'removed.push(value)',
    tests,
  },
  {
    name: 'undo: a transaction is undone entry by entry',
    file: 'src/undo/driver/undo-run.ts',
    find: 'return isBlocked || (isTied && needsPerson(planned))',
    replace: 'return false',
    tests,
  },
  {
    name: 'undo: an amount keeps the share of the agent',
    file: 'src/undo/later-writes.ts',
    find: 'sumOfChanges(differences, shown)',
    replace: 'shown',
    tests,
  },
  {
    name: 'undo: a write that builds on the damage is not listed',
    file: 'src/undo/entry-rule.ts',
    find: "if (mayNeedPerson && later.isDamaged(final)) return listAs('builds_on')",
    replace: '',
    tests,
  },
  {
    name: 'undo: writes after the end are undone',
    file: 'src/undo/undo-agent.ts',
    find: "by.has(write.agent) && !by.precedesEnd(write) ? 'other' : roleOfName(write.agent, by)",
    replace: 'roleOfName(write.agent, by)',
    tests,
  },
  {
    name: 'undo: a repetition without an end reverses the work of a fixed release',
    file: 'src/undo/driver/later-work.ts',
    find: 'if (agents.size === 0) return',
    replace: 'return',
    tests,
  },
  {
    name: "undo: the steps of another's workflow pass for the agent's own tasks",
    file: 'src/undo/driver/undo-tasks.ts',
    find: 'hasOutcome && this.#servesOthers(id)',
    replace: 'false',
    tests,
  },
]
