/** An expiry removes nothing else: it only supersedes siblings that have a time to live. */
import { notesTypeId } from '../../../src/crdt/crdt-type-interface.ts'
import { keptNotePath } from '../../../src/crdt/entry-notes.ts'
import { chronicleOf } from '../chronicle.ts'
import type { Checker, CheckerContext } from '../../../packages/testing/sim/checker-interface.ts'

export function expiry(context: CheckerContext): Checker {
  return {
    applied: (host, _life, { space, delta, own }) => {
      if (!own || delta.reason !== 'expired') return
      const chronicle = chronicleOf(context, space)
      const emptied = new Set(
        delta.writes.flatMap(({ key, type, path }) =>
          space.entry(key).cells(type).get(path).length === 0 ? key + keptNotePath(type, path) : [],
        ),
      )
      for (const { key, type, path, supersedes } of delta.writes) {
        // The note of a pick is no value. It must go once its cell is empty, or the expired value could be restored.
        if (type === notesTypeId && emptied.has(key + path)) continue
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
