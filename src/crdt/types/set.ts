/**
 * The set: one cell per element, addressed by the element's canonical bytes. An add wins over a concurrent remove,
 * unless the remove specifies `wins: 'remove'`. See element-existence.ts for the mechanism.
 *
 * Elements are compared by value: {a: 1, b: 2} equals {b: 2, a: 1}. Nothing is merged inside an element.
 */
import { binaryString } from '../../base/encoding/bytes.ts'
import type { Value } from '../../base/encoding/value.ts'
import type { Cells, CrdtType } from '../crdt-type-interface.ts'
import { choiceArgument, valueArgument, valueArguments } from '../argument-validators.ts'
import { add, findNegative, drop, exists, forbid } from '../type-helpers/element-existence.ts'
import { valueOfPath } from '../type-helpers/cell-helpers.ts'

export function isElement(cells: Cells, value: unknown): boolean {
  return exists(cells.get(binaryString(valueArgument({ value }, 'value'))))
}

export const set: CrdtType<readonly Value[]> = {
  id: 4,
  name: 'set',
  merge: 'per element: an add wins over a concurrent remove, unless the remove requests to win',
  readsIn: 'cells',
  expiring: true,
  repeatable: true,
  operations: {
    add: {
      parameters: ['values'],
      options: ['ttlMs'],
      run(cells, change, args) {
        for (const element of valueArguments(args, 'values')) add(cells, change, binaryString(element))
      },
    },
    remove: {
      parameters: ['values'],
      options: ['wins'],
      run(cells, change, args) {
        const remove = choiceArgument(args, 'wins', ['add', 'remove'], 'add') === 'add' ? drop : forbid
        for (const element of valueArguments(args, 'values')) remove(cells, change, binaryString(element))
      },
    },
  },
  winner: findNegative,
  read(cells) {
    const elements: Value[] = []
    for (const [path, siblings] of cells.all()) {
      if (!exists(siblings)) continue
      const element = valueOfPath(path)
      if (element !== undefined) elements.push(element)
    }
    return { value: elements, concurrent: [] }
  },
  isContested: () => false,
}
