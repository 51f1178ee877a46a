/**
 * The flag: a boolean in one cell, false until written. An enable wins over a concurrent disable, unless the disable
 * specifies `wins: 'disable'`. See existence.ts for the mechanism.
 */
import { rootPath } from '../merge-cell.ts'
import type { CrdtType } from '../type.ts'
import { choiceArgument } from './arguments.ts'
import { add, findNegative, drop, exists, forbid } from './existence.ts'

export const flag: CrdtType<boolean> = {
  id: 5,
  name: 'flag',
  merge: 'enabling wins over a concurrent disabling unless the disabling asks to win',
  expiring: true,
  repeatable: true,
  operations: {
    enable: {
      parameters: [],
      run(cells, change) {
        add(cells, change, rootPath)
      },
    },
    disable: {
      parameters: [],
      run(cells, change, args) {
        const disable = choiceArgument(args, 'wins', ['enable', 'disable'], 'enable') === 'enable' ? drop : forbid
        disable(cells, change, rootPath)
      },
    },
  },
  foremost: findNegative,
  read(cells) {
    return { value: exists(cells.get(rootPath)), concurrent: [] }
  },
  isContested: () => false,
}
