/** The knowledge of a watcher about each space, only from the reported changes: every delta once, and in causal order. */
import { covers, type Vector } from '../../../src/crdt/version-vector.ts'
import type { Space } from '../../../src/replica/space.ts'
import { isSameVector } from '../../../packages/testing/sim/node-driver.ts'
import { chronicleOf } from '../chronicle.ts'
import type { Checker, CheckerContext } from '../../../packages/testing/sim/checker-interface.ts'

export function watchers(context: CheckerContext): Checker {
  const vectors = new WeakMap<Space, Vector>()
  /** A snapshot was merged in this step. Only the end of the step shows the vector that it led to. */
  const merged = new Set<Space>()
  return {
    opened: (_host, { machine }) => {
      for (const space of machine.replica.spaces) {
        vectors.set(space, new Map(space.vector))
        if (space.catchingUp) context.count('snapshot: resumed from the disk')
      }
    },
    applied: (host, _life, { space, delta, body, own, fault }) => {
      const vector: Vector = vectors.get(space) ?? new Map()
      const isMerged = merged.has(space)
      const { origin, seq } = delta
      const where = `node ${host.index}, ${space.name}: ${origin.slice(16)}-${seq}`
      const before = vector.get(origin) ?? 0
      if (seq <= before && !isMerged) context.violate('watchers', `${where} was reported a second time`)
      else if (seq > before + 1 && !isMerged) context.violate('causal', `${where} came after ${before}`)
      for (const dot of delta.context) {
        if (covers(vector, dot) || fault !== undefined || isMerged) continue
        if (space.logs.get(dot.origin)?.fork !== undefined) continue
        context.violate('causal', `${where} came before ${dot.origin.slice(16)}-${dot.seq}, which its writer had seen`)
      }
      const chronicle = chronicleOf(context, space)
      if (chronicle.find(delta, body) !== undefined) {
        // Two copies of one memory may write the same bytes, for example when both delete expired values.
        if (own && !context.cloned) context.violate('one dot', `${where} was written a second time`)
      } else if (!own) context.violate('one dot', `${where} was applied, but no node wrote these bytes`)
      else if (chronicle.write(delta, body, fault) === undefined) {
        context.violate('one dot', `${where} was written out of order`)
      }
      if (own && !context.cloned && chronicle.isForked(origin)) {
        context.violate('one dot', `${where} was written a second time, with other bytes`)
      }
      vectors.set(space, vector.set(origin, seq))
    },
    merged: (_host, _life, space) => {
      merged.add(space)
      if (space.catchingUp) context.count('snapshot: a committed snapshot is applied')
      if (space.snapshotMerge?.scope.stale !== undefined) context.count('snapshot: only the difference is applied')
    },
    stepped: (host, { machine }) => {
      for (const space of machine.replica.spaces) {
        if (merged.delete(space)) vectors.set(space, new Map(space.vector))
        else if (!isSameVector(vectors.get(space) ?? new Map(), space.vector)) {
          const what = `node ${host.index}, ${space.name}: its vector moved, and no watcher was notified`
          context.violate('watchers', what)
        }
      }
    },
  }
}
