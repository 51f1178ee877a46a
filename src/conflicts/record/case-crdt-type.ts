/** The CRDT type of the system entries that hold cases and decision histories, and the operations that write them. */
import { compareBytes } from '../../base/encoding/bytes.ts'
import { limits } from '../../base/limits.ts'
import type { Dot } from '../../crdt/version-vector.ts'
import type { Cells, Change, CrdtType } from '../../crdt/crdt-type-interface.ts'
import { isFull, readCase, type Ancestor, type CaseDecision } from './case.ts'
import { decisionValue, encodeBranch, encodeHead } from './case-cells.ts'
import { dotPath, headPath, morePath } from './case-paths.ts'
import { dotValue } from '../dot-codec.ts'
import type { Finding } from './finding.ts'
import { systemTypes } from '../system-keys.ts'
import { latestDecisions, readDecisionHistory } from './decision-history.ts'

/**
 * Bytes of evidence added to a conflict at once: half a delta. Beyond this, the record only notes that more branches
 * exist. Untuned.
 */
const maxCaseBytes = 491_520

export type DecisionInput = Omit<CaseDecision, 'origin' | 'seq' | 'time' | 'agent'>

export const caseType: CrdtType<null> = {
  id: systemTypes.case,
  name: 'case',
  merge: 'branches and decisions accumulate; nothing is removed',
  operations: {
    open: {
      parameters: ['finding'],
      run(cells, change, args) {
        open(cells, change, args['finding'] as Finding)
      },
    },
    decide: {
      parameters: ['decision'],
      run(cells, change, args) {
        const { agent, time } = change
        if (cells.get(morePath).length > 0) change.remove(morePath)
        change.put(dotPath('decision', change), decisionValue({ ...(args['decision'] as DecisionInput), agent, time }))
      },
    },
    /**
     * Records that the current delta changed a user's entry as part of deciding case `id`. This operation runs on a
     * separate system entry, which lists all the decisions that changed the user's entry.
     */
    wrote: {
      parameters: ['id'],
      run(_, change, args) {
        change.put(dotPath('decision', change), String(args['id']))
      },
    },
    /** Adds this delta, a decision on case `id`, to the history of all decisions about the same subject. */
    note: {
      parameters: ['id'],
      run(cells, change, args) {
        const supersedes = latestDecisions(readDecisionHistory(cells)).map(dotValue)
        change.put(dotPath('decision', change), { case: String(args['id']), supersedes })
      },
    },
  },
  read: () => ({ value: null, concurrent: [] }),
}

/** Writes a detected conflict into its case, skipping the cells that the case already has. */
function open(cells: Cells, change: Change, { head, branches, ancestors }: Finding): void {
  if (cells.get(headPath).length === 0) change.putBytes(headPath, encodeHead(head))
  // Only unresolved branches count against `limits.caseBranches`, so a decision always makes room for new branches.
  let count = readCase('', cells)?.unresolved.length ?? 0
  let leftBytes = maxCaseBytes
  for (const branch of branches.values()) {
    const path = dotPath('branch', branch)
    if (cells.get(path).length > 0) continue
    const value = encodeBranch(branch)
    leftBytes -= value.length
    if (count >= limits.caseBranches || leftBytes < 0) {
      if (cells.get(morePath).length === 0) change.put(morePath, true)
      break
    }
    count++
    change.putBytes(path, value)
  }
  for (const ancestor of ancestors.values()) {
    const value = encodeBranch(ancestor)
    if (value.length > leftBytes || hasAncestor(cells, ancestor, value)) continue
    leftBytes -= value.length
    change.putBytes(dotPath('ancestor', ancestor), value)
  }
}

/**
 * Reports whether a case already records this ancestor (an earlier write that a conflicting delta superseded) in at
 * least as much detail. Comparing the encoded bytes is enough, because an ancestor that lists more cells sorts higher.
 */
function hasAncestor(cells: Cells, ancestor: Ancestor, bytes: Uint8Array): boolean {
  return cells.get(dotPath('ancestor', ancestor)).some(({ value }) => compareBytes(value, bytes) >= 0)
}

/**
 * Reports whether a case already records all superseded values (ancestors) of a finding. Also returns true if the case
 * has reached its limit on branches.
 */
export function hasAncestors(cells: Cells, { ancestors }: Finding): boolean {
  return (
    isFull(cells) || [...ancestors.values()].every((ancestor) => hasAncestor(cells, ancestor, encodeBranch(ancestor)))
  )
}

/**
 * Reports whether writing these branches would add nothing to an existing case. That is so if the case has them all, or
 * if it has reached its limit on branches.
 */
export function hasBranches(cells: Cells, branches: readonly Dot[]): boolean {
  if (cells.get(headPath).length === 0) return false
  return branches.every((branch) => cells.get(dotPath('branch', branch)).length > 0) || isFull(cells)
}
