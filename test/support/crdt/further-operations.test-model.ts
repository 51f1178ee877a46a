/**
 * Random arguments for the operations that the simulator's workload leaves out. Some would contradict its checkers, as
 * `forget` resets a fence, and any addition there changes the run of every recorded seed.
 */
import * as Automerge from '@automerge/automerge'
import * as Y from 'yjs'
import type { Prng } from '../../../src/base/prng.ts'

type Generator = (chance: Prng, value: unknown) => Readonly<Record<string, unknown>>

const version: Generator = (chance) => ({ name: chance.pick(['draft', 'final']) })

export const furtherOperations: Readonly<Record<string, Readonly<Record<string, Generator>>>> = {
  list: { append: (chance) => ({ values: [chance.uint32()] }) },
  claim: {
    check: (_chance, value) => ({ fence: Math.max((value as { readonly fence: number }).fence, 1) }),
    forget: () => ({}),
  },
  budget: {
    grantOnce: (chance) => ({ amount: chance.pick([10, 50]) }),
    refill: (chance) => ({ amount: chance.pick([0, 10]), every: '0 0 * * *' }),
  },
  text: {
    replace: (chance) => ({ find: chance.pick(['a', 'bc', 'line']), text: chance.pick(['', 'x']) }),
    update(chance) {
      const doc = new Y.Doc()
      doc.clientID = chance.uint32()
      doc.getText('text').insert(0, 'typed')
      return { update: Y.encodeStateAsUpdate(doc) }
    },
    undo: (chance) => ({ agent: chance.pick(['agent-a', 'agent-b']) }),
    saveVersion: version,
    restoreVersion: version,
    deleteVersion: version,
  },
  doc: {
    change(chance) {
      const empty = Automerge.init<{ a: number }>({ actor: chance.uint32().toString(16).padStart(32, '0') })
      const doc = Automerge.change(empty, { time: 0 }, (fields) => void (fields.a = chance.below(3)))
      return { change: Automerge.getLastLocalChange(doc) }
    },
  },
}
