/**
 * The flag: a boolean in one cell, false until written. An enable wins over a concurrent disable, unless the disable
 * specifies `wins: 'disable'`. See element-existence.ts for the mechanism.
 */
import { rootPath } from '../cell-model-and-merge.ts'
import type { CrdtType } from '../crdt-type-interface.ts'
import { choiceArgument } from '../argument-validators.ts'
import { add, findNegative, drop, exists, forbid } from '../type-helpers/element-existence.ts'

export const flag: CrdtType<boolean> = {
  id: 5,
  name: 'flag',
  merge: 'enable wins over a concurrent disable, unless the disable requests to win',
  expiring: true,
  repeatable: true,
  operations: {
    enable: {
      parameters: [],
      options: ['ttlMs'],
      run(cells, change) {
        add(cells, change, rootPath)
      },
    },
    disable: {
      parameters: [],
      options: ['wins'],
      run(cells, change, args) {
        const disable = choiceArgument(args, 'wins', ['enable', 'disable'], 'enable') === 'enable' ? drop : forbid
        disable(cells, change, rootPath)
      },
    },
  },
  winner: findNegative,
  read(cells) {
    return { value: exists(cells.get(rootPath)), concurrent: [] }
  },
  isContested: () => false,
}
