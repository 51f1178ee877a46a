/** Validates a choice against its case, and stages the changes that it makes to the entries. */
import { rejectReservedKey } from '../../base/reserved-keys.ts'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { withEntryContext } from '../../base/error-context.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { isObject } from '../../base/encoding/value.ts'
import { cellKey, type ChangeSet } from '../../crdt/change-set.ts'
import { hasDot, sameDot, type Sibling } from '../../crdt/cell-model-and-merge.ts'
import { claim } from '../../crdt/types/claim.ts'
import { record } from '../../crdt/types/record.ts'
import { rejectUnknownArguments, requireOperation, requireType, typeOf } from '../../crdt/types/all-types.ts'
import { keysOf, type Case } from '../record/case.ts'
import { areOperations, decisionKinds, type Choice, type EntryOperation } from '../record/choice.ts'
import { checkRescueChoice, isDeletedSpace } from '../record/deleted-space-writes.ts'
import { dotName } from '../dot-codec.ts'
import { hasFields } from '../rules/deletion.ts'
import type { DisputeTarget } from '../rules/rule-interface.ts'
import type { SpaceView } from '../rules/space-view.ts'
import { overlaps, type CellAddress } from './cell-set.ts'
import { disputedCells, followsAll, isInDispute, isOverwritten } from './disputed-cells.ts'
import { BranchPick } from './apply-pick.ts'
import { reference } from '../rules/reference.ts'
import { isTextCase, keepVersion } from './text-versions.ts'
import { isTaskEscalation } from './task-escalations.ts'

type NamedView = SpaceView & { readonly name: string }

function invalidChoice(message: string): SkeinError {
  return new SkeinError('invalid_argument', `resolve: ${message}`)
}

export function checkRevision({ id, revision }: Case, seen: string): void {
  if (revision === seen) return
  throw new SkeinError('version_mismatch', `conflict ${id} has changed and is now at revision ${revision}`, {
    id,
    revision,
  })
}

/** Validates an untrusted choice against its case. */
export function checkChoice(conflict: Case, choice: Choice): void {
  const { kind, branch, value, operations, action } = choice
  const { target } = conflict
  if (!decisionKinds.includes(kind)) throw invalidChoice(`kind must be one of ${decisionKinds.join(', ')}`)
  if (isDeletedSpace(conflict)) checkRescueChoice(choice)
  if (isTaskEscalation(conflict)) {
    // Accept a number as well as a string, because the command line parses an option name such as `1` as a number.
    if (kind === 'write' && (typeof value === 'string' || typeof value === 'number')) return
    throw invalidChoice("a task escalation must be decided with `write`, using one of the task's options as the value")
  }
  if (kind !== 'compensate' && (kind === 'pick') !== (branch !== undefined)) {
    throw invalidChoice('branch is required for pick, optional for compensate, and not allowed otherwise')
  }
  if ((kind === 'write') !== (value !== undefined || operations !== undefined)) {
    throw invalidChoice('value or operations is required for write, and not allowed otherwise')
  }
  if ((kind === 'compensate') !== (action !== undefined)) {
    throw invalidChoice('action is required for compensate, and not allowed otherwise')
  }
  if (branch !== undefined && !hasDot(conflict.branches, branch)) {
    throw invalidChoice(`${dotName(branch)} is not a branch of this conflict`)
  }
  if (kind === 'pick' && !canPick(conflict)) {
    throw invalidChoice(
      'pick is not possible because the branches are not about a single value; decide with operations (`--write`), or dismiss the conflict',
    )
  }
  if (kind !== 'write') return
  if (operations !== undefined) {
    if (value !== undefined) throw invalidChoice('value and operations must not be combined')
    return checkOperations(conflict, operations)
  }
  if (target?.type === claim.id) throw invalidChoice('a claim cannot be written; pick one of the holders')
  if (!canWriteValue(conflict))
    throw invalidChoice(`a ${conflict.kind} conflict is not about a single value; write operations instead`)
  if (target?.type === record.id && isObject(value))
    throw invalidChoice('the value of a record field must not be an object; write its fields with operations')
  encodeValue(value)
}

function checkOperations(conflict: Case, operations: readonly EntryOperation[]): void {
  if (!areOperations(operations) || operations.length > limits.transactOperations) {
    throw invalidChoice(`operations must be a list of 1 to ${limits.transactOperations} objects with key and op`)
  }
  // For a dangling reference, the decision may also change the missing entry, whose key is in the case's subject. The
  // branches may not mention that key, because the deletion may have been pruned from the log.
  const keys: readonly unknown[] = [...keysOf(conflict), ...(conflict.kind === reference.name ? conflict.subject : [])]
  for (const { key, type, op, ifMatch, ...args } of operations) {
    rejectReservedKey(key)
    if (ifMatch !== undefined)
      throw invalidChoice('operations must not use ifMatch, because the decision already names a revision')
    if (!keys.includes(key)) throw invalidChoice(`${key} is not involved in this conflict`)
    rejectUnknownArguments(type, op, args)
  }
  encodeValue(operations)
}

function applyOperation(change: ChangeSet, space: NamedView, { key, type, op, ...args }: EntryOperation): void {
  const entry = space.entry(key)
  if (type === undefined) return change.delete(entry, typeOf)
  const crdtType = requireType(type)
  const operation = requireOperation(crdtType, op)
  try {
    change.run(entry, crdtType, operation, args, 0, typeOf)
  } catch (error) {
    throw withEntryContext(error, type, key, space.name)
  }
}

/**
 * Returns the cell or entry that a `pick` decision writes. This is the target that the rule named or, failing that, the
 * single cell that all branches wrote. Returns undefined if there is neither.
 */
function targetOf({ target, branches }: Case): DisputeTarget | undefined {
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

/** Reports whether the case can be decided by picking one of its sides (branches) as the winner. */
export function canPick(conflict: Case): boolean {
  if (isTextCase(conflict)) return true
  return !isTaskEscalation(conflict) && !isDeletedSpace(conflict) && targetOf(conflict) !== undefined
}

/**
 * Reports whether the case is about a single value that a decision can write. A claim does not qualify: a decision can
 * only pick one of its holders.
 */
export function canWriteValue(conflict: Case): boolean {
  return isTaskEscalation(conflict) || valueCellOf(conflict) !== undefined
}

/**
 * Returns the cell that a `write` decision sets. Returns undefined if the case is not about one writable cell, or if
 * the branches also collide in other fields, because one value cannot resolve those.
 */
function valueCellOf(conflict: Case): CellAddress | undefined {
  const { key, type, path } = conflict.target ?? {}
  if (key === undefined || type === undefined || path === undefined || type === claim.id) return undefined
  const cell = { key, type, path }
  return disputedCells(conflict).every((other) => overlaps(other, cell)) ? cell : undefined
}

/**
 * Adds the writes of a decision to the transaction. The decision never overwrites a later value, that is, one whose
 * writer had already seen all sides of the conflict.
 */
export function stageDecision(change: ChangeSet, space: NamedView, conflict: Case, choice: Choice): void {
  if (choice.kind === 'pick') {
    const picked = conflict.branches.find((branch) => choice.branch !== undefined && sameDot(branch, choice.branch))
    if (picked !== undefined && isTextCase(conflict)) return keepVersion(change, space, conflict, picked)
    const target = targetOf(conflict)
    if (picked === undefined || target === undefined || isOverwritten(space, conflict)) return
    return new BranchPick(change, space, conflict, picked, target).apply()
  }
  for (const operation of choice.operations ?? []) applyOperation(change, space, operation)
  const cell = choice.kind === 'write' && choice.operations === undefined ? valueCellOf(conflict) : undefined
  if (cell !== undefined) writeValue(change, space, conflict, cell, encodeValue(choice.value))
}

function writeValue(change: ChangeSet, space: SpaceView, conflict: Case, cell: CellAddress, value: Uint8Array): void {
  const entry = space.entry(cell.key)
  const related = Array.from(entry.cells(cell.type).all()).filter(([path]) => overlaps({ ...cell, path }, cell))
  const isLater = (sibling: Sibling): boolean =>
    !isInDispute(conflict, sibling) && followsAll(space, sibling, conflict.branches)
  if (isOverwritten(space, conflict) || related.some(([, siblings]) => siblings.some(isLater))) {
    throw invalidChoice(
      `${cell.key} was changed by a writer that had seen all branches; dismiss the conflict, or write to the entry directly`,
    )
  }
  change.repair(entry, cellKey(cell.type, cell.path), [], value, 0)
  for (const [path, siblings] of related) {
    const disputed = siblings.filter((sibling) => isInDispute(conflict, sibling))
    const written = path === cell.path ? value : undefined
    if (disputed.length > 0) change.repair(entry, cellKey(cell.type, path), disputed, written, 0)
  }
}
