/** Faults in raised conflicts, detectors and the spending limit. */
import type { Fault } from '../fault.ts'

const raise = ['src/conflicts/meaning/raise-conflict']
const withdrawal = ['src/conflicts/meaning/raise-and-withdraw']
const detection = ['src/conflicts/driver/detector-tasks']
const facts = ['packages/memory/contradictions']
const chat = ['src/conflicts/driver/chat-model']

export const meaningFaults: readonly Fault[] = [
  {
    name: 'meaning: the id of a report depends on the order of its dots',
    file: 'src/conflicts/meaning/raise-conflict.ts',
    find: '[...new Set(dots.map(dotName))].sort()',
    replace: '[...new Set(dots.map(dotName))]',
    tests: raise,
  },
  {
    name: 'meaning: read permission is enough to raise a conflict',
    file: 'src/conflicts/operations/conflict-service.ts',
    find: "  requireWritePermission(caller, 'write', space, { key })\n    }",
    replace: '}',
    tests: raise,
  },
  {
    name: 'meaning: a withdrawal ends the triage of what remains',
    file: 'src/conflicts/meaning/raise-and-withdraw.ts',
    find: 'own.length === open.length && ',
    replace: '',
    tests: withdrawal,
  },
  {
    name: "meaning: a withdrawal ends the triage of an entry's other reasons",
    file: 'src/conflicts/meaning/raise-and-withdraw.ts',
    find: '?.reasons.every(isAgentReport) === true',
    replace: ' !== undefined',
    tests: withdrawal,
  },
  {
    name: 'meaning: a repeated report is written again',
    file: 'src/conflicts/meaning/raise-and-withdraw.ts',
    find: ' && !isRepetition(record, report, raise)',
    replace: '',
    tests: withdrawal,
  },
  {
    name: 'meaning: a repeated report keeps its old values',
    file: 'src/conflicts/meaning/raise-and-withdraw.ts',
    find: 'writesOf(stored) === writesOf(report)',
    replace: 'true',
    tests: withdrawal,
  },
  {
    name: 'meaning: a correction accepts the report',
    file: 'src/conflicts/meaning/raise-and-withdraw.ts',
    find: '!changesEntries(choice)',
    replace: 'true',
    tests: withdrawal,
  },
  {
    name: 'meaning: an accepted report is raised again',
    file: 'src/conflicts/meaning/raise-and-withdraw.ts',
    find: 'isAccepted(record, name, finding) ? [] : ',
    replace: '',
    tests: withdrawal,
  },
  {
    name: 'meaning: a finding outlives its decision',
    file: 'src/conflicts/meaning/raise-and-withdraw.ts',
    find: 'if (record.accepts(report)) writer.remove(path)',
    replace: 'void [path, report]',
    tests: withdrawal,
  },
  {
    name: 'meaning: a reopened report keeps its mark',
    file: 'src/conflicts/record/agent-reports.ts',
    find: 'decisions.map(dotName)',
    replace: '[]',
    tests: withdrawal,
  },
  {
    name: 'meaning: any agent counts as the author of a report',
    file: 'src/conflicts/record/agent-reports.ts',
    find: 'path === reportPath(report.mark, agent)',
    replace: 'true',
    tests: withdrawal,
  },
  {
    name: 'meaning: each author of a report is a reason of its own',
    file: 'src/conflicts/record/agent-reports.ts',
    find: 'if (!reasons.some(isAgentReport)) return reasons',
    replace: 'return reasons',
    tests: withdrawal,
  },
  {
    name: 'meaning: each withdrawal counts as a recurrence',
    file: 'src/conflicts/resolve/escalation-policy.ts',
    find: 'isWithdrawal(decision) &&',
    replace: 'false &&',
    tests: withdrawal,
  },
  {
    name: 'meaning: each concurrent withdrawal closes the conflict again',
    file: 'src/conflicts/space-conflicts.ts',
    find: 'row === undefined && isWithdrawal(decision)',
    replace: 'false',
    tests: withdrawal,
  },
  {
    name: 'meaning: a hot key gets a task for every pair',
    file: 'src/conflicts/driver/detector-tasks.ts',
    find: '.slice(0, isFact ? maxNeighbours : maxGroupTasks)',
    replace: '',
    tests: detection,
  },
  {
    name: 'meaning: pending groups are forgotten at a restart',
    file: 'src/conflicts/meaning/unexamined-entry-groups.ts',
    find: 'replica.putLocal(this.#rowKey(id), row.finish())',
    replace: '',
    tests: detection,
  },
  {
    name: 'meaning: a memory shows a conflicting fact that the caller may not read',
    file: 'packages/memory/read-write-memories.ts',
    find: "keys.every((key) => hasPermission(caller, 'read', handle.name, key))",
    replace: 'keys.length > 0',
    tests: facts,
  },
  {
    name: 'meaning: the default rule sends a detector what a declared rule excepts',
    file: 'src/conflicts/rule-set.ts',
    find: '{ ...rule, except }',
    replace: 'rule',
    tests: facts,
  },
  {
    name: 'meaning: a resolver does not get long values',
    file: 'src/conflicts/resolve/evidence.ts',
    find: 'hasFullValues ? maxFullValueBytes : 0',
    replace: '0',
    tests: [...detection, 'src/conflicts/'],
  },
  {
    name: 'meaning: spent tokens are forgotten at a restart',
    file: 'src/conflicts/driver/token-budget.ts',
    find: 'this.#spentTokens = Number(spentTokens)',
    replace: 'this.#spentTokens = 0',
    tests: chat,
  },
]
