/** The CRDT type of the system entries that hold cases and decision histories, and the operations that write them. */
import { compareBytes } from '../../base/bytes.ts'
import { limits } from '../../base/limits.ts'
import type { Dot } from '../../crdt/dot.ts'
import type { Cells, Change, CrdtType } from '../../crdt/type.ts'
import { isFull, readCase, type Ancestor, type CaseDecision } from './case.ts'
import { decisionValue, dotPath, encodeBranch, encodeHead, headPath, morePath } from './case-cells.ts'
import { dotValue } from '../dots.ts'
import type { Finding } from './finding.ts'
import { systemTypes } from '../keys.ts'
import { latestDecisions, readDecisionHistory } from './thread.ts'

export type DecisionInput = Omit<CaseDecision, 'origin' | 'seq' | 'time' | 'agent'>

export const caseType: CrdtType<null> = {
  id: systemTypes.case,
  name: 'case',
  merge: 'branches and decisions come together; nothing goes',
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
    /** Records that this delta, a decision of the case `id`, changed an entry. */
    wrote: {
      parameters: ['id'],
      run(_, change, args) {
        change.put(dotPath('decision', change), String(args['id']))
      },
    },
    /** Adds a decision to the decision history of its subject. */
    note: {
      parameters: ['id'],
      run(cells, change, args) {
        const over = latestDecisions(readDecisionHistory(cells)).map(dotValue)
        change.put(dotPath('decision', change), { case: String(args['id']), over })
      },
    },
  },
  read: () => ({ value: null, concurrent: [] }),
}

/** Writes the part of a finding that the case does not have yet. */
function open(cells: Cells, change: Change, { head, branches, ancestors }: Finding): void {
  if (cells.get(headPath).length === 0) change.putBytes(headPath, encodeHead(head))
  // Resolved branches do not count against the limit, so a decision always frees capacity.
  let count = readCase('', cells)?.unsettled.length ?? 0
  let leftBytes = limits.caseBytes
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

/** Whether a case has this ancestor, with at least as many parts. The encoding of more parts has greater bytes. */
function hasAncestor(cells: Cells, ancestor: Ancestor, bytes: Uint8Array): boolean {
  return cells.get(dotPath('ancestor', ancestor)).some(({ value }) => compareBytes(value, bytes) >= 0)
}

/** Reports whether a case has all of a finding's ancestors, or is full. */
export function hasAncestors(cells: Cells, { ancestors }: Finding): boolean {
  return (
    isFull(cells) || [...ancestors.values()].every((ancestor) => hasAncestor(cells, ancestor, encodeBranch(ancestor)))
  )
}

/** Reports whether the case exists and either has all these branches or is full. */
export function hasBranches(cells: Cells, branches: readonly Dot[]): boolean {
  if (cells.get(headPath).length === 0) return false
  return branches.every((branch) => cells.get(dotPath('branch', branch)).length > 0) || isFull(cells)
}
