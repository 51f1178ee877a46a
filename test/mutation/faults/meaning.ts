/** Planted faults in raised conflicts, detectors and the spending limit. */
import type { Fault } from '../fault.ts'

const raise = ['src/conflicts/meaning/raise']
const detection = ['src/node/conflicts/detection']
const chat = ['src/node/conflicts/chat-model']

export const meaningFaults: readonly Fault[] = [
  {
    name: 'meaning: the id of a report depends on the order of its dots',
    file: 'src/conflicts/meaning/raise.ts',
    find: '[...new Set(dots.map(dotName))].sort()',
    replace: '[...new Set(dots.map(dotName))]',
    tests: raise,
  },
  {
    name: 'meaning: the right to read is enough to raise a conflict',
    file: 'src/service/conflict-service.ts',
    find: "  requireWritePermission(caller, 'write', space, { key })\n    }",
    replace: '}',
    tests: raise,
  },
  {
    name: 'meaning: a hot key gets a task for every pair',
    file: 'src/node/conflicts/detection.ts',
    find: '.slice(0, limits.groupTasks)',
    replace: '',
    tests: detection,
  },
  {
    name: 'meaning: pending groups are forgotten at a restart',
    file: 'src/conflicts/meaning/pending-groups.ts',
    find: 'replica.keep(this.#rowKey(id), row.finish())',
    replace: '',
    tests: detection,
  },
  {
    name: 'meaning: a resolver does not get long values',
    file: 'src/conflicts/meaning/writes.ts',
    find: 'return { ...part, value, cutBytes: 0 }',
    replace: 'return part',
    tests: detection,
  },
  {
    name: 'meaning: spent tokens are forgotten at a restart',
    file: 'src/node/conflicts/token-budget.ts',
    find: 'this.#spentTokens = Number(spentTokens)',
    replace: 'this.#spentTokens = 0',
    tests: chat,
  },
]
