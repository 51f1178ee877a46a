/**
 * The table of types. A new type is its own file and one line here. Operations over HTTP, the command line, the docs, the
 * simulator and the laws follow from this table, and the compiler names every other place that a type needs. Numbers
 * identify types on the wire and on disk, and are never reused.
 */
import { assert } from '../../base/assert.ts'
import { SkeinError } from '../../base/errors.ts'
import { newest, type Sibling, type Siblings, type TypeId } from '../merge-cell.ts'
import type { CrdtType, TypeOperation } from '../type.ts'
import { budget } from './budget.ts'
import { claim } from './claim.ts'
import { counter } from './counter.ts'
import { doc } from './doc.ts'
import { flag } from './flag.ts'
import { list } from './list.ts'
import { log } from './log.ts'
import { record } from './record.ts'
import { register } from './register.ts'
import { set } from './set.ts'
import { text } from './text.ts'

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
assert(byId.size === types.length && byName.size === types.length, 'types have numbers and names of their own')

/** Undefined for types that a newer version wrote. Their cells are kept unchanged. */
export function typeOf(id: TypeId): CrdtType | undefined {
  return byId.get(id)
}

/** Returns the sibling that represents a cell of this type. */
export function winningSibling(id: TypeId, siblings: Siblings): Sibling | undefined {
  return typeOf(id)?.foremost?.(siblings) ?? newest(siblings)
}

export function typeNamed(name: string): CrdtType | undefined {
  return byName.get(name)
}

/** Looks up a type by an untrusted name. Throws `unknown_type` if there is none. */
export function requireType(name: unknown): CrdtType {
  const type = typeof name === 'string' ? typeNamed(name) : undefined
  if (type !== undefined) return type
  throw unknownTypeError(`there is no type ${String(name)}`, [...byName.keys()])
}

export function requireOperation({ name, operations }: CrdtType, operationName: string): TypeOperation {
  const operation = Object.hasOwn(operations, operationName) ? operations[operationName] : undefined
  if (operation !== undefined) return operation
  throw unknownTypeError(`${name} has no operation ${operationName}`, Object.keys(operations))
}

function unknownTypeError(problem: string, known: readonly string[]): SkeinError {
  return new SkeinError('unknown_type', `${problem}; there are ${known.join(', ')}`, { known })
}

/**
 * Reports whether any write concerns an account or a fence, so that its delta must be durable before it leaves the
 * node.
 */
export function leavesFromDisk(writes: readonly { readonly type: TypeId }[]): boolean {
  return writes.some(({ type }) => typeOf(type)?.leavesFromDisk === true)
}
