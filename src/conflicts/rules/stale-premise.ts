/**
 * The `stale` rule: a write named an entry in `basedOn` that it only read, and another node had already changed that
 * entry. A change that the writer's own node knows of rejects the write instead.
 */
import { listText } from '../../base/text/format.ts'
import { defineRule } from './rule-interface.ts'

export const stale = defineRule({
  name: 'stale',
  description: 'a write was based on an entry that had already changed on another node',
  severity: 'medium',
  advice: 'Check whether the write is still right, given what was true by then. Correct it, or dismiss the conflict.',
  // Any value may be the one that was based on a premise.
  readsCell: () => true,
  inspect: ({ entry: { key }, stalePremises }) =>
    stalePremises.map(({ premise, written, missed }) => {
      const others = listText([...new Set(missed.map(({ agent }) => agent))])
      return {
        cited: [...written, ...missed],
        heldKeys: [key],
        premise,
        detail: `${written[0]?.agent} wrote ${key} based on a version of ${premise.key} that ${others} had already changed`,
      }
    }),
})
