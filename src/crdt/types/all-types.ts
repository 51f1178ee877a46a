/**
 * The table of types. A new type is its own file and one line here. Operations over HTTP, the command line, the docs, the
 * simulator and the laws follow from this table, and the compiler names every other place that a type needs. Numbers
 * identify types on the wire and on disk, and are never reused.
 */
import { assert } from '../../base/assert.ts'
import { SkeinError } from '../../base/errors.ts'
import { invalid } from '../../base/schema.ts'
import { newest, type Sibling, type Siblings, type TypeId } from '../cell-model-and-merge.ts'
import type { CrdtType, TypeOperation } from '../crdt-type-interface.ts'
import { budget } from './budget/budget.ts'
import { claim } from './claim.ts'
import { counter } from './counter.ts'
import { doc } from './doc/doc.ts'
import { flag } from './flag.ts'
import { list } from './list.ts'
import { log } from './log.ts'
import { record } from './record.ts'
import { register } from './register.ts'
import { set } from './set.ts'
import { text } from './text/text.ts'

const table = {
  register, // 1
  record, // 2
  counter, // 3
  set, // 4
  flag, // 5
  log, // 6
  list, // 7
  claim, // 8
  budget, // 9
  text, // 10
  doc, // 11
}

export type TypeName = keyof typeof table

export const types: readonly CrdtType[] = Object.values(table)

const byId = new Map<TypeId, CrdtType>(types.map((type) => [type.id, type]))
const byName = new Map<string, CrdtType>(types.map((type) => [type.name, type]))
assert(byId.size === types.length && byName.size === types.length, 'type ids and names are unique')

const conditionalOperations = operationsWhere(({ conditional }) => conditional !== undefined)
const absenceDependentOperations = operationsWhere(
  (operation) => operation.dependsOnAbsence === true || operation.conditional !== undefined,
)

/**
 * Returns the CRDT type with this numeric id, or undefined for a type that only a newer release of Skein knows. Cells
 * of unknown types are kept unchanged.
 */
export function typeOf(id: TypeId): CrdtType | undefined {
  return byId.get(id)
}

/** A type of a later release reads as a failure, so that no read, listing, watch or export takes its entry for absent. */
export function typeOrUnknown(id: TypeId): CrdtType {
  return typeOf(id) ?? unknownType(id)
}

function unknownType(id: TypeId): CrdtType {
  const failure = new SkeinError('type_mismatch', 'only a newer version of Skein can read this type: upgrade this node')
  return {
    id,
    name: `unknown ${id}`,
    merge: 'concurrent values are kept',
    operations: {},
    read: () => ({ value: undefined, concurrent: [], failure }),
  }
}

/** Returns the sibling that wins in a cell: the one that the CRDT type's `winner` picks, or else the newest. */
export function winningSibling(id: TypeId, siblings: Siblings): Sibling | undefined {
  return typeOf(id)?.winner?.(siblings) ?? newest(siblings)
}

export function typeNamed(name: string): CrdtType | undefined {
  return byName.get(name)
}

/** Looks up a type by an untrusted name. Throws `invalid_argument` if there is none. */
export function requireType(name: unknown): CrdtType {
  const type = typeof name === 'string' ? typeNamed(name) : undefined
  if (type !== undefined) return type
  throw unknownTypeError(`unknown type ${String(name)}`, [...byName.keys()])
}

export function operationNamed(type: string | undefined, name: string): TypeOperation | undefined {
  const operations = typeNamed(type ?? '')?.operations
  return operations !== undefined && Object.hasOwn(operations, name) ? operations[name] : undefined
}

export function requireOperation({ name, operations }: CrdtType, operationName: string): TypeOperation {
  const operation = Object.hasOwn(operations, operationName) ? operations[operationName] : undefined
  if (operation !== undefined) return operation
  throw unknownTypeError(`${name} has no operation ${operationName}`, Object.keys(operations))
}

/**
 * Throws unless the operation exists and takes all these arguments. An operation reads only the arguments that it
 * knows, so a misspelt or misplaced one, such as a precondition, would have no effect. Without a type, the only
 * operation is the deletion of the entry.
 */
export function rejectUnknownArguments(typeName: string | undefined, operationName: string, args: object): void {
  const isDeletion = typeName === undefined && operationName === 'delete'
  const { parameters = [], options = [] } = isDeletion ? {} : requireOperation(requireType(typeName), operationName)
  const unknown = Object.keys(args).find((name) => !parameters.includes(name) && !options.includes(name))
  if (unknown === undefined) return
  const known = [...parameters, ...options].join(', ') || 'no arguments'
  throw invalid(unknown, `is not an argument of ${typeName ?? 'entry'} ${operationName}, which takes ${known}`)
}

function unknownTypeError(problem: string, known: readonly string[]): SkeinError {
  return new SkeinError('invalid_argument', `${problem}; use one of ${known.join(', ')}`, { known })
}

/**
 * Reports whether any write belongs to a type, such as a budget or claim, whose deltas must be durable before they are
 * sent to peers.
 */
export function sendsAfterDurable(writes: readonly { readonly type: TypeId }[]): boolean {
  return writes.some(({ type }) => typeOf(type)?.sendsAfterDurable === true)
}

/** Reports whether only one of several nodes should succeed with the operation, as if it had `basedOn`. */
export function isConditionalOperation(type: string | undefined, operation: string): boolean {
  return conditionalOperations.get(type)?.has(operation) === true
}

/** Reports whether the operation must wait for a node that is catching up. See `TypeOperation.dependsOnAbsence`. */
export function dependsOnAbsence(type: string, operation: string): boolean {
  return absenceDependentOperations.get(type)?.has(operation) === true
}

/** Returns the names of the matching operations by type. A type without any is left out, and costs one lookup. */
function operationsWhere(matches: (operation: TypeOperation) => boolean): ReadonlyMap<unknown, ReadonlySet<string>> {
  const byType = new Map<string, ReadonlySet<string>>()
  for (const type of types) {
    const names = Object.keys(type.operations).filter((name) => matches(requireOperation(type, name)))
    if (names.length > 0) byType.set(type.name, new Set(names))
  }
  return byType
}
