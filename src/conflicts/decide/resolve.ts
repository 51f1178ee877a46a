/** Validates a choice against its case, and stages the changes that it makes to the entries. */
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { aboutEntry } from '../../base/located.ts'
import { encodeValue } from '../../base/msgpack.ts'
import { isObject } from '../../base/value.ts'
import { cellKey, type ChangeSet } from '../../crdt/change.ts'
import { hasDot, sameDot, type Sibling } from '../../crdt/merge-cell.ts'
import { claim } from '../../crdt/types/claim.ts'
import { record } from '../../crdt/types/record.ts'
import { operationCalled, typeCalled, typeOf } from '../../crdt/types/all-types.ts'
import { keysOf, type Case } from '../record/case.ts'
import { areOperations, decisionKinds, type Choice, type EntryOperation } from '../record/choice.ts'
import { checkRescueChoice, isDeletedSpace } from '../record/rescued.ts'
import { dotName } from '../dots.ts'
import { hasFields } from '../rules/deletion.ts'
import type { Disputed } from '../rules/rule.ts'
import type { SpaceView } from '../rules/space-view.ts'
import { overlaps, type CellAddress } from './cell-set.ts'
import { disputedCells, followsAll, isInDispute, isOverwritten } from './dispute.ts'
import { BranchPick } from './pick.ts'
import { reference } from '../rules/reference.ts'
import { isQuestion } from './questions.ts'

type NamedView = SpaceView & { readonly name: string }

function wrong(message: string): SkeinError {
  return new SkeinError('invalid_argument', `resolve: ${message}`)
}

export function checkRevision({ id, revision }: Case, seen: string): void {
  if (revision === seen) return
  throw new SkeinError('conflict_changed', `conflict ${id} is at revision ${revision}`, { id, revision })
}

/** Checks whether a choice, which comes from outside, fits the case. */
export function checkChoice(known: Case, choice: Choice): void {
  const { kind, branch, value, operations, action } = choice
  const { target } = known
  if (!decisionKinds.includes(kind)) throw wrong(`kind must be one of ${decisionKinds.join(', ')}`)
  if (isDeletedSpace(known)) checkRescueChoice(choice)
  if (isQuestion(known)) {
    // A number is the answer `1`, as a command line reads it.
    if (kind === 'write' && (typeof value === 'string' || typeof value === 'number')) return
    throw wrong('a question is decided by `write`, with one of the answers of its task as the value')
  }
  if (kind !== 'compensate' && (kind === 'pick') !== (branch !== undefined)) {
    throw wrong('a branch is given for pick, perhaps for compensate, and only there')
  }
  if ((kind === 'write') !== (value !== undefined || operations !== undefined)) {
    throw wrong('a value or operations are given for write, and only there')
  }
  if ((kind === 'compensate') !== (action !== undefined)) {
    throw wrong('an action is given for compensate, and only there')
  }
  if (branch !== undefined && !hasDot(known.branches, branch)) {
    throw wrong(`${dotName(branch)} is no branch of this conflict`)
  }
  if (kind === 'pick' && !takesPick(known)) {
    throw wrong(
      'its sides are not about one value, so none can replace the others; decide with operations (`--write`), or dismiss it',
    )
  }
  if (kind !== 'write') return
  if (operations !== undefined) {
    if (value !== undefined) throw wrong('give a value or operations, not both')
    return checkOperations(known, operations)
  }
  if (target?.type === claim.id) throw wrong('a claim cannot be written; pick one of the holders')
  if (!takesValue(known)) throw wrong(`a conflict of ${known.kind} is about no single value; write operations`)
  if (target?.type === record.id && isObject(value)) throw wrong('the fields of a record are written one by one')
  encodeValue(value)
}

function checkOperations(known: Case, operations: readonly EntryOperation[]): void {
  if (!areOperations(operations) || operations.length > limits.transactOperations) {
    throw wrong(`operations are a list of 1 to ${limits.transactOperations} objects with key and op`)
  }
  // A parent that is missing is in no branch if its deletion has left the log.
  const keys: readonly unknown[] = [...keysOf(known), ...(known.kind === reference.name ? known.subject : [])]
  for (const { key, type, op, ifMatch } of operations) {
    if (ifMatch !== undefined) throw wrong('a decision is based on a revision, so it takes no ifMatch')
    if (!keys.includes(key)) throw wrong(`${key} is not involved in this conflict`)
    if (type !== undefined || op !== 'delete') operationCalled(typeCalled(type), op)
  }
  encodeValue(operations)
}

function operate(change: ChangeSet, space: NamedView, { key, type, op, ...args }: EntryOperation): void {
  const entry = space.entry(key)
  if (type === undefined) return change.delete(entry, typeOf)
  const called = typeCalled(type)
  const operation = operationCalled(called, op)
  try {
    change.run(entry, called, operation, args, 0, typeOf)
  } catch (error) {
    throw aboutEntry(error, type, key, space.name)
  }
}

/** What a pick is about: the cell or entry that the rule named, or the only cell that all branches wrote. */
function targetOf({ target, branches }: Case): Disputed | undefined {
  if (target !== undefined) return target
  const parts = branches.flatMap((branch) => branch.parts)
  const [first] = parts
  if (first === undefined || !hasFields(first.type)) return undefined
  const { key, type, path } = first
  const isSameCell = parts.every(
    (part) => part.act !== 'delete' && part.key === key && part.type === type && part.path === path,
  )
  return isSameCell ? { key, type, path } : undefined
}

/** Whether one of the branches can replace all others. */
export function takesPick(known: Case): boolean {
  return !isQuestion(known) && !isDeletedSpace(known) && targetOf(known) !== undefined
}

/** Whether the case is about a single value that can be written. A decision about a claim can only pick one of its holders. */
export function takesValue(known: Case): boolean {
  return isQuestion(known) || valueCellOf(known) !== undefined
}

/** The cell that `write` sets. Undefined if the branches also collide in other fields, which one value cannot settle. */
function valueCellOf(known: Case): CellAddress | undefined {
  const { key, type, path } = known.target ?? {}
  if (key === undefined || type === undefined || path === undefined || type === claim.id) return undefined
  const cell = { key, type, path }
  return disputedCells(known).every((other) => overlaps(other, cell)) ? cell : undefined
}

/** Stages the changes of a decision. They replace no value whose writer had seen all branches. */
export function settle(change: ChangeSet, space: NamedView, known: Case, choice: Choice): void {
  if (choice.kind === 'pick') {
    const picked = known.branches.find((branch) => choice.branch !== undefined && sameDot(branch, choice.branch))
    const target = targetOf(known)
    if (picked === undefined || target === undefined || isOverwritten(space, known)) return
    return new BranchPick(change, space, known, picked, target).apply()
  }
  for (const operation of choice.operations ?? []) operate(change, space, operation)
  const cell = choice.kind === 'write' && choice.operations === undefined ? valueCellOf(known) : undefined
  if (cell !== undefined) writeValue(change, space, known, cell, encodeValue(choice.value))
}

function writeValue(change: ChangeSet, space: SpaceView, known: Case, cell: CellAddress, value: Uint8Array): void {
  const entry = space.entry(cell.key)
  const related = Array.from(entry.cells(cell.type).all()).filter(([path]) => overlaps({ ...cell, path }, cell))
  const isLater = (sibling: Sibling): boolean =>
    !isInDispute(known, sibling) && followsAll(space, sibling, known.branches)
  if (isOverwritten(space, known) || related.some(([, siblings]) => siblings.some(isLater))) {
    throw wrong(
      `${cell.key} was changed by a writer that had seen all sides; dismiss the conflict, or write to the entry`,
    )
  }
  change.repair(entry, cellKey(cell.type, cell.path), [], value, 0)
  for (const [path, siblings] of related) {
    const disputed = siblings.filter((sibling) => isInDispute(known, sibling))
    const written = path === cell.path ? value : undefined
    if (disputed.length > 0) change.repair(entry, cellKey(cell.type, path), disputed, written, 0)
  }
}
