/** Faults in the rule of an undo. The seeded incidents must find them, unless that depends on their timing. */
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
    find: "if (mayNeedPerson && !isGone && later.isDamaged(final)) return listAs('builds_on')",
    replace: '',
    tests,
  },
  {
    name: 'undo: writes after the end are undone',
    file: 'src/undo/undo-agent.ts',
    find: "by.has(write.agent) && timeToMs(write.time) >= by.untilMs ? 'other' : roleOfName(write.agent, by)",
    replace: 'roleOfName(write.agent, by)',
    tests,
  },
  {
    name: 'undo: a repetition without an end reverses the work of a fixed release',
    file: 'src/undo/driver/undo-run.ts',
    find: 'if (returned.length > 0) {',
    replace: 'if (false) {',
    tests,
  },
  {
    name: 'undo: an expiry counts as a write',
    file: 'src/undo/driver/incident-log.ts',
    find: "if (change.delta.reason !== 'expired') return keys",
    replace: 'if (keys.length >= 0) return keys',
    tests: ['src/undo/undo.test.ts'],
  },
  {
    name: 'undo: a record that has lost to the agent is not listed',
    file: 'src/undo/decided-conflicts.ts',
    find: 'if (!isUnchanged) return undefined',
    replace: 'if (loss !== undefined) return undefined',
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
