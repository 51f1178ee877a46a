/** Removed values stay removed: the check uses only deltas and live siblings, and not the merge. */
import type { Space } from '../../../src/replica/space.ts'
import { chronicleOf } from '../chronicle.ts'
import type { Checker, CheckerContext } from '../../../packages/testing/sim/checker-interface.ts'
import { readingOf, type AuditedCell } from './audit.ts'

export function noResurrection(context: CheckerContext): Checker {
  const lookAt = (node: number, space: Space, cells: readonly AuditedCell[]): void => {
    /** By dot. Few deltas supersede a live sibling, and only then does its place matter. */
    const live = new Map<string, Map<number, string[]>>()
    const byKey = new Map<string, { readonly type: number; readonly origin: string; readonly seq: number }[]>()
    for (const [key, type, path, siblings] of cells) {
      for (const { origin, seq } of siblings) {
        let bySeq = live.get(origin)
        if (bySeq === undefined) live.set(origin, (bySeq = new Map<number, string[]>()))
        const cell = `${key} ${type} ${path}`
        const written = bySeq.get(seq)
        if (written === undefined) bySeq.set(seq, [cell])
        else written.push(cell)
        const dots = byKey.get(key)
        if (dots === undefined) byKey.set(key, [{ type, origin, seq }])
        else dots.push({ type, origin, seq })
      }
    }
    for (const { delta, seen, fault } of chronicleOf(context, space).covered(space.logs.values())) {
      if (fault !== undefined) continue
      const by = `${delta.origin.slice(16)}-${delta.seq}`
      for (const { key, type, path, supersedes } of delta.writes) {
        for (const dot of supersedes) {
          if (live.get(dot.origin)?.get(dot.seq)?.includes(`${key} ${type} ${path}`) !== true) continue
          const what = `node ${node}, ${space.name}: ${key} holds ${dot.origin.slice(16)}-${dot.seq}`
          context.violate('no resurrection', `${what}, which ${by} superseded`)
        }
      }
      for (const { key, type, keep } of delta.clears) {
        for (const dot of byKey.get(key) ?? []) {
          if (type !== 0 && dot.type !== type) continue
          if ((seen.get(dot.origin as never) ?? 0) < dot.seq) continue
          if (keep.some((kept) => kept.origin === dot.origin && kept.seq === dot.seq)) continue
          const what = `node ${node}, ${space.name}: ${key} holds ${dot.origin.slice(16)}-${dot.seq}`
          context.violate('no resurrection', `${what}, which ${by} cleared`)
        }
      }
    }
  }
  return {
    quiescent: () => {
      for (const { index, disk } of context.hosts) {
        if (disk.corrupt) continue
        for (const { space, cells } of readingOf(context, { index, disk }).spaces) lookAt(index, space, cells)
      }
    },
  }
}
