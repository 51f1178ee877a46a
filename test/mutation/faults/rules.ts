/** Faults in the rules that state constraints. PostgreSQL detects the first ones, and the oracle for conflicts the last. */
import type { Fault } from '../fault.ts'

const postgres = ['test/integration/rules/postgres-oracle']
const oracle = ['src/conflicts/conflicts-oracle']

export const ruleFaults: readonly Fault[] = [
  {
    name: 'rules: unique takes a missing field for a value',
    file: 'src/conflicts/rules/rule-record.ts',
    find: 'return values.includes(null) ? undefined : values',
    replace: 'return values.every((value) => value === null) ? undefined : values',
    tests: postgres,
  },
  {
    name: 'rules: unique ignores where',
    file: 'src/conflicts/rules/unique.ts',
    find: 'new Selection({ fields, where, hasItems: true })',
    replace: 'new Selection({ fields, hasItems: true })',
    tests: postgres,
  },
  {
    name: 'rules: overlap takes an empty range for a point',
    file: 'src/conflicts/rules/overlap.ts',
    find: 'if (end === start) return none',
    replace: '',
    tests: postgres,
  },
  {
    name: 'rules: overlap misses the ranges that start within a merged one',
    file: 'src/conflicts/rules/overlap.ts',
    find: '    yield [next.key]\n',
    replace: '',
    tests: postgres,
  },
  {
    name: 'rules: the offset of a time is ignored',
    file: 'src/conflicts/rules/iso-time.ts',
    find: "sign === '-' ? clockSeconds + offsetSeconds : clockSeconds - offsetSeconds",
    replace: 'clockSeconds',
    tests: postgres,
  },
  {
    name: 'rules: a group of a bound ends with its last record that counts',
    file: 'src/conflicts/rules/bounded-sum.ts',
    find: 'if (!selection.includes(member)) return [share]',
    replace: 'if (!selection.includes(member)) return none',
    tests: postgres,
  },
  {
    name: 'rules: check rejects a comparison with a missing field',
    file: 'src/conflicts/rules/check.ts',
    find: ' || (operand === null && otherField !== undefined)',
    replace: '',
    tests: postgres,
  },
  {
    name: 'rules: reference follows only the first id of an array',
    file: 'src/conflicts/rules/reference.ts',
    find: '.slice(0, limits.referencedIds)',
    replace: '.slice(0, 1)',
    tests: postgres,
  },
  {
    name: 'rules: a write to a field of where does not update the index',
    file: 'src/conflicts/rules/rule-record.ts',
    find: '[...fields, ...Object.keys(where)]',
    replace: 'fields',
    tests: oracle,
  },
]
