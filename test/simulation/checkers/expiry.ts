/** An expiry removes nothing else: it only supersedes siblings that have a time to live. */
import { notesTypeId } from '../../../src/crdt/crdt-type-interface.ts'
import { timeToMs } from '../../../src/crdt/hybrid-clock.ts'
import { chronicleOf } from '../chronicle.ts'
import type { Checker, CheckerContext } from '../../../packages/testing/sim/checker-interface.ts'

export function expiry(context: CheckerContext): Checker {
  return {
    applied: (host, _life, { space, delta, own }) => {
      if (!own || delta.reason !== 'expired') return
      const chronicle = chronicleOf(context, space)
      for (const { key, type, path, supersedes } of delta.writes) {
        // Notes are no values, and go once the last value of their entry has expired.
        if (type === notesTypeId && space.visibleEntry(key, timeToMs(delta.time)).types().length === 0) continue
        for (const dot of supersedes) {
          const log = space.logs.get(dot.origin)
          const writes = (log && chronicle.inHistory(log, dot.seq))?.delta.writes ?? []
          const written = writes.find((one) => one.key === key && one.type === type && one.path === path)
          if (written === undefined || written.expires !== 0) continue
          const what = `node ${host.index}, ${space.name}: the expiry of ${key} took ${dot.origin.slice(16)}-${dot.seq} along`
          context.violate('expiry', `${what}, which does not expire`)
        }
      }
    },
  }
}
