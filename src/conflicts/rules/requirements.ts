/** The `require` setting of a `check` rule: a filter of queries, in which an operand may be `{ field }`. */
import { isObject, type Value } from '../../base/encoding/value.ts'
import { invalid } from '../../base/schema.ts'
import { checkWhere, type Condition, type Operators, type Scalar, type Where } from '../../handles/where-filter.ts'

const comparisons = ['eq', 'ne', 'gt', 'gte', 'lt', 'lte', 'contains'] as const

type Comparisons<Field> = {
  readonly [Operator in keyof Operators]?:
    | Exclude<Operators[Operator], undefined>
    | (Operator extends (typeof comparisons)[number] ? { readonly field: Field } : never)
}

/** `Field` is the fields that the conditions may name. */
export type Requirements<Field extends string = string> = { readonly [Name in Field]?: Scalar | Comparisons<Field> }

/** One operator on one field. If `otherField` is set, its value takes the place of `operand`. */
export interface Requirement extends Pick<Condition, 'field' | 'operator'> {
  readonly operand: Value
  readonly otherField: string | undefined
}

export function requirementsOf(filter: Requirements): readonly Requirement[] {
  return Object.entries(filter).flatMap(([field, value]) =>
    Object.entries(isObject(value) ? value : { eq: value }).map(([operator, operand]) => {
      const otherField = isObject(operand) ? operand['field'] : undefined
      return { field, operator, operand, otherField } as Requirement
    }),
  )
}

/** Returns the fields that a valid `require` or `where` names. */
export function fieldsOfFilter(filter: Requirements): readonly string[] {
  return [...new Set(requirementsOf(filter).flatMap(({ field, otherField = field }) => [field, otherField]))]
}

/** Validates untrusted requirements, apart from the names of the other fields. `label` names them in an error. */
export function checkRequirements(filter: Requirements, label: string): void {
  for (const { field, operator, operand, otherField } of requirementsOf(filter)) {
    const argument = `${label}.${field}.${operator}`
    if (operator === ('field' as string))
      throw invalid(
        argument,
        `is not an operator; to compare two fields, write { eq: { field: ${JSON.stringify(operand)} } }`,
      )
    if (!isObject(operand) || !comparisons.some((name) => name === operator)) continue
    if (typeof otherField !== 'string' || Object.keys(operand).length > 1)
      throw invalid(argument, 'must be compared with a string, a number, a boolean, null or { field }')
    if (otherField === field) throw invalid(argument, 'must name another field')
  }
  checkWhere(withoutOtherFields(filter), label)
}

/** Drops the comparisons with other fields, and keeps their fields, so that the rest can be validated as a filter. */
function withoutOtherFields(filter: Requirements): Where {
  const isOfFields = ([operator, operand]: [string, Value]): boolean =>
    isObject(operand) && comparisons.some((name) => name === operator)
  return Object.fromEntries(
    Object.entries(filter).map(([field, value]) => {
      if (!isObject(value) || !Object.entries(value).some(isOfFields)) return [field, value]
      return [field, { exists: true, ...Object.fromEntries(Object.entries(value).filter((item) => !isOfFields(item))) }]
    }),
  ) as Where
}
