/** Validates a choice against its conflict, and stages the changes that it makes to the entries. */
import { none } from '../../base/collections/short-lists.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { asList, isObject, type Fields, type Value } from '../../base/encoding/value.ts'
import { withEntryContext } from '../../base/error-context.ts'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { rejectUndefinedFields } from '../../base/reject-undefined-fields.ts'
import { rejectReservedKey } from '../../base/reserved-keys.ts'
import { check } from '../../base/schema.ts'
import { listText } from '../../base/text/format.ts'
import { pathOf } from '../../crdt/cell-model-and-merge.ts'
import { cellKey, type ChangeSet, type Entry } from '../../crdt/change-set.ts'
import type { TypeOperation } from '../../crdt/crdt-type-interface.ts'
import { noteExistence, removeInUse } from '../../crdt/entry-notes.ts'
import { clearFields } from '../../crdt/field-notes.ts'
import { overlaps, type Field } from '../../crdt/field-overlap.ts'
import { rejectUnknownArguments, requireOperation, requireType, typeOf } from '../../crdt/types/all-types.ts'
import { claim, settleDoubleClaim } from '../../crdt/types/claim.ts'
import { cellsOfFields, record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import { settleRace, winsKey } from '../../crdt/wins.ts'
import { cellNameOf, isViolation, keysOf, type Dispute, type Reason } from '../rules/finding.ts'
import { deletionSide, type DerivedConflict, type Side } from '../record/derived-conflict.ts'
import { isRecorded } from '../detect/evaluator.ts'
import {
  areOperations,
  changesEntries,
  conflictChoice,
  picksPassages,
  type Choice,
  type EntryOperation,
} from '../record/choice.ts'
import { checkRescueChoice } from '../record/deleted-space-writes.ts'
import { deletedSpace } from '../rules/deleted-space.ts'
import { deletion } from '../rules/deletion.ts'
import { fieldNamesOf } from '../../crdt/type-helpers/cell-helpers.ts'
import { doubleClaim } from '../rules/double-claim.ts'
import { isWinner, race } from '../rules/race.ts'
import type { SpaceView } from '../rules/space-view.ts'
import { stale } from '../rules/stale-premise.ts'
import { question } from '../rules/task-escalation.ts'
import { textOverlap } from '../rules/text.ts'
import { adviseOnRecords } from './advice.ts'
import { correctionOf } from './corrections.ts'
import { lossesOf } from './losers.ts'
import { racesLeftBy } from './losing-transactions.ts'
import { canPick, fieldPicks, reasonsOfOthers, stagePick, stageVisibleValues } from './pick.ts'
import { stageTextDecision } from './text-conflicts.ts'

type NamedView = SpaceView & { readonly name: string }

function invalidChoice(message: string): SkeinError {
  return new SkeinError('invalid_argument', `resolve: ${message}`)
}

/** Validates an untrusted choice against its conflict. Returns it as it is stored, with operations for corrections. */
export function admitChoice(space: Pick<SpaceView, 'entry'>, conflict: DerivedConflict, choice: Choice): Choice {
  check(conflictChoice, choice, 'choice')
  const { value, entries, operations, ...rest } = choice
  rejectUndefinedFields(entries ?? value)
  const forms = [value, entries, operations].filter((form) => form !== undefined)
  if (forms.length !== (choice.kind === 'write' ? 1 : 0))
    throw invalidChoice('write requires exactly one of value, entries and operations, and no other kind takes them')
  const isAboutEntries = conflict.rule.kind !== question && conflict.rule.kind !== deletedSpace
  const corrected = isAboutEntries ? (entries ?? entriesOfValue(conflict, value)) : undefined
  const admitted = corrected === undefined ? choice : { ...rest, operations: operationsOf(space, conflict, corrected) }
  checkChoice(conflict, admitted)
  return admitted
}

/** Returns the correction that `value` stands for, unless it is the value of the one disputed field or register. */
function entriesOfValue(conflict: DerivedConflict, value: Value | undefined): Choice['entries'] {
  if (value === undefined) return undefined
  const cell = valueCellOf(conflict)
  if (cell !== undefined && (cell.type !== record.id || !isObject(value))) return undefined
  const [key = '', ...others] = conflict.keys
  // A bare null must not delete an entry.
  if (others.length > 0 || value === null)
    throw invalidChoice(`the conflict is not about a single value; write entries, by key: ${listText(conflict.keys)}`)
  // An object could also be meant as the value of the disputed field.
  const [field] = cell === undefined ? none : fieldNamesOf(cell.path)
  if (field !== undefined && !Object.hasOwn(value as object, field))
    throw invalidChoice(`an object is taken as fields of ${key}, and must include the disputed field ${field}`)
  return { [key]: value }
}

function operationsOf(space: Pick<SpaceView, 'entry'>, conflict: DerivedConflict, entries: Fields): EntryOperation[] {
  encodeValue(entries)
  const operations = Object.entries(entries).flatMap(([key, value]) => {
    checkInvolved(conflict, key)
    return correctionOf(space, conflict, key, value)
  })
  if (operations.length > 0 && operations.length <= limits.transactOperations) return operations
  throw invalidChoice(`entries must make 1 to ${limits.transactOperations} changes, not ${operations.length}`)
}

function checkInvolved({ keys }: DerivedConflict, key: string): void {
  rejectReservedKey(key)
  if (!keys.includes(key)) throw invalidChoice(`${key} is not involved in this conflict, only ${listText(keys)}`)
}

function checkChoice(conflict: DerivedConflict, choice: Choice): void {
  const { kind, side, value, operations, action } = choice
  if (picksPassages(choice)) return checkPassageChoice(conflict, choice)
  if (conflict.rule.kind === deletedSpace) checkRescueChoice(choice)
  if (conflict.rule.kind === question) {
    // Accept a number as well as a string, because the command line parses an option name such as `1` as a number.
    if (kind === 'write' && (typeof value === 'string' || typeof value === 'number')) return
    throw invalidChoice("a task escalation must be decided with `write`, using one of the task's options as the value")
  }
  if (kind !== 'compensate' && (kind === 'pick') !== (side !== undefined)) {
    throw invalidChoice('side is required for pick, optional for compensate, and not allowed otherwise')
  }
  if ((kind === 'compensate') !== (action !== undefined)) {
    throw invalidChoice('action is required for compensate, and not allowed otherwise')
  }
  if ((kind === 'combine') !== (choice.fields !== undefined)) {
    throw invalidChoice('fields is required for combine, and not allowed otherwise')
  }
  if (kind === 'combine' && conflict.subject[0] !== 'entry') {
    throw invalidChoice('combine applies only to the conflict of one record or register')
  }
  const named = sideOf(conflict, choice)
  if (side !== undefined && named === undefined) {
    throw invalidChoice(`side must be one of ${conflict.sides.map(({ name }) => name).join(', ')}, not ${side}`)
  }
  if (kind === 'pick' && named !== undefined && !canPick(conflict, named)) {
    if (conflict.isBetweenEntries) throw invalidChoice(`${named.name} cannot be picked. ${adviseOnRecords(conflict)}`)
    throw invalidChoice(
      `picking ${named.name} would settle nothing, because that side has no rival value; write a correction, or dismiss the conflict`,
    )
  }
  if (operations !== undefined) checkOperations(conflict, operations)
  else if (value !== undefined) encodeValue(value)
}

function checkPassageChoice(conflict: DerivedConflict, { kind, side, fields, action }: Choice): void {
  if (kind !== 'pick' || (side ?? fields ?? action) !== undefined)
    throw invalidChoice('passages and keepOnce are allowed only for pick, instead of side')
  if (conflict.reasonsOf(textOverlap).length === 0 || conflict.isRewritten)
    throw invalidChoice('this conflict has no disputed passages of a text')
}

/** Returns the reasons about which a choice says nothing, and which therefore stay open. */
function reasonsLeftOpen(conflict: DerivedConflict, choice: Choice): ReadonlySet<Reason> {
  if (picksPassages(choice)) return new Set(conflict.reasons.filter(({ rule }) => rule.kind !== textOverlap))
  const picked = choice.kind === 'pick' ? sideOf(conflict, choice) : undefined
  return new Set(picked && [...reasonsOfOthers(conflict, picked), ...racesLeftBy(conflict, picked)])
}

export function sideOf({ sides }: DerivedConflict, { side }: Choice): Side | undefined {
  return sides.find(({ name }) => name === side)
}

function checkOperations(conflict: DerivedConflict, operations: readonly EntryOperation[]): void {
  if (!areOperations(operations)) throw invalidChoice('operations must be a list of objects with key and op')
  for (const { key, type, op, ...args } of operations) {
    checkInvolved(conflict, key)
    rejectUnknownArguments(type, op, args)
  }
  encodeValue(operations)
}

/** Returns the fields that an operation overwrites, or else its whole entry. */
export function targetsOfOperation({
  key,
  type,
  op,
  fields = {},
  unset,
  paths,
}: EntryOperation): { readonly key: string; readonly field?: Field }[] {
  if (type !== record.name || op === 'replace' || !isObject(fields)) return [{ key }]
  try {
    const removed = asList(unset ?? paths).map((names) => pathOf([names].flat()))
    return [...cellsOfFields(fields).keys(), ...removed].map((path) => ({ key, field: { type: record.id, path } }))
  } catch (error) {
    // A proposal of a faulty peer may have invalid fields.
    if (error instanceof SkeinError) return [{ key }]
    throw error
  }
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

/** A key that was created with two types keeps those that the operations write, and any that need a proper deletion. */
function removeRivalTypes(change: ChangeSet, entry: Entry, operations: readonly EntryOperation[]): void {
  const written = operations.filter(({ key }) => key === entry.key).map(({ type }) => type)
  if (entry.types().length < 2 || written.length === 0 || written.includes(undefined)) return
  for (const id of entry.types()) {
    const type = typeOf(id)
    if (type === undefined || written.includes(type.name) || type.delete !== undefined || type.isDocument === true)
      continue
    for (const [path, siblings] of Array.from(entry.cells(id).all()))
      change.repair(entry, cellKey(id, path), siblings, undefined, 0)
  }
}

/** Reports whether the conflict is about a single value that a decision can write. */
export function canWriteValue(conflict: DerivedConflict): boolean {
  return conflict.state === 'open' && (conflict.rule.kind === question || valueCellOf(conflict) !== undefined)
}

/** Returns the one field or register that is in dispute, if there is just one. */
export function valueCellOf({ disputes, cited }: DerivedConflict): Pick<Dispute, 'key' | 'type' | 'path'> | undefined {
  const cells = disputes.length > 0 ? disputes : cited.filter((each) => !isWinner(each))
  const [first] = cells
  if (first === undefined || typeOf(first.type)?.overwrites !== true) return undefined
  return cells.every((cell) => cellNameOf(cell) === cellNameOf(first)) ? first : undefined
}

/**
 * Adds the writes of a decision to the transaction. If it `isFinal`, the other disputed fields keep their visible values,
 * except those that a pick leaves open.
 */
export function stageDecision(
  change: ChangeSet,
  space: NamedView,
  conflict: DerivedConflict,
  choice: Choice,
  isFinal: boolean,
): void {
  const picked = choice.kind === 'pick' ? sideOf(conflict, choice) : undefined
  const [subject, key] = conflict.subject
  const open = reasonsLeftOpen(conflict, choice)
  const isEnded = (reason: Reason): boolean => !open.has(reason)
  if (conflict.reasonsOf(race).some(isEnded)) settleRace(change, space.entry(winsKey(key)))
  for (const claimKey of keysOf(conflict.reasons.filter(({ rule }) => rule.kind === doubleClaim).filter(isEnded))) {
    settleRace(change, space.entry(winsKey(claimKey)))
    if (!space.entry(claimKey).types().includes(claim.id)) continue
    const run: TypeOperation['run'] = (cells, own) => settleDoubleClaim(cells, own, picked)
    change.run(space.entry(claimKey), claim, { parameters: [], conditional: 'write', run }, {})
  }
  if (conflict.reasonsOf(deletion).some(isEnded) && picked !== deletionSide) {
    noteExistence(change, space.entry(key))
    removeInUse(change, space.entry(key))
  }
  if (picked !== undefined && subject === 'entry') stagePick(change, space.entry(key), conflict, picked)
  if (picked !== deletionSide) stageTextDecision(change, space, conflict, choice)
  const operations = picked === undefined ? choice.operations : lossesOf(conflict, picked)
  for (const operation of operations ?? none) applyOperation(change, space, operation)
  if (subject === 'entry') removeRivalTypes(change, space.entry(key), choice.operations ?? none)
  const cell = choice.kind === 'write' && choice.operations === undefined ? valueCellOf(conflict) : undefined
  if (cell !== undefined) applyOperation(change, space, writeOf(cell, choice.value ?? null))
  // A decision also settles a field by naming the value that it has.
  const entry = subject === 'entry' && choice.kind === 'write' ? space.entry(key) : undefined
  if (entry !== undefined) clearFields(change, entry, change.repeated(key))
  if (!isFinal || subject !== 'entry') return
  // The decider computed this correction from what it read. Treat it as a conditional write, so that a concurrent
  // update is reported.
  if (choice.kind === 'write' && conflict.reasonsOf(race).length > 0) change.win(key)
  const isDecided = decidesField(conflict, choice)
  const openFields = new Set(Array.from(open, ({ dispute }) => dispute && cellNameOf(dispute)))
  stageVisibleValues(
    change,
    space.entry(key),
    conflict.disputes.filter((dispute) => !isDecided(dispute) && !openFields.has(cellNameOf(dispute))),
  )
}

/** Returns a test of whether a choice says anything about a disputed field. */
function decidesField(conflict: DerivedConflict, choice: Choice): (dispute: Dispute) => boolean {
  const side = sideOf(conflict, choice)
  const picked = new Set(side && fieldPicks(conflict, side).map(({ dispute }) => dispute.path))
  const targets = choice.operations?.flatMap(targetsOfOperation)
  return (dispute) => {
    if (choice.kind === 'pick') return side === deletionSide || picked.has(dispute.path)
    return targets?.some(({ key, field = dispute }) => key === dispute.key && overlaps(field, dispute)) ?? true
  }
}

function writeOf({ key, type, path }: Pick<Dispute, 'key' | 'type' | 'path'>, value: Value): EntryOperation {
  if (type === register.id) return { key, type: register.name, op: 'set', value }
  const fields = fieldNamesOf(path).reduceRight((inner: Value, name) => ({ [name]: inner }), value)
  return { key, type: record.name, op: 'set', fields }
}

/**
 * Returns what a decision accepts, so that it no longer keeps the conflict open. A choice that leaves the entries alone
 * accepts everything. A pick or a correction accepts only what no write can repair, such as an effect that happened
 * twice. If a rule still finds something in the changed entries, the conflict stays open.
 */
export function acceptedReasons(conflict: DerivedConflict, choice: Choice, isFinal: boolean): readonly Reason[] {
  const { rule } = conflict
  const open = reasonsLeftOpen(conflict, choice)
  const reasons = conflict.reasons.filter((reason) => !open.has(reason))
  // A task is escalated for as long as its own record says so.
  if (rule.kind === question) return none
  const { kind } = choice
  const isDecided = isFinal ? () => true : decidesField(conflict, choice)
  // Another node may concurrently have copied the problem to the record, to keep it open after a write removed its
  // cause. Accept such copies too. The exception is an invariant after a pick or a correction, which may still be
  // violated.
  const isEnded = (reason: Reason): boolean =>
    reason.dispute === undefined
      ? (reason.rule.needsPerson || reason.rule.kind === race) && !(isViolation(reason) && changesEntries(choice))
      : isDecided(reason.dispute)
  const kept = reasons.filter(isEnded).map((reason): Reason => ({ ...reason, isKept: true }))
  if (!changesEntries(choice)) return [...reasons, ...kept]
  const accepted = reasons.filter(
    (reason) =>
      isRecorded(reason) ||
      reason.rule.kind.hasExternalEffects === true ||
      (reason.rule.kind === stale && (isFinal || kind === 'write')),
  )
  return [...accepted, ...kept]
}
