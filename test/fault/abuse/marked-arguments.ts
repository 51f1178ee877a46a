/**
 * Arguments for an operation, generated from its schema: every free text has a marker, and every number takes its
 * extremes. A string that begins with `$` is a reference, which the caller fills in with what exists at that moment.
 */
import { types } from '../../../src/crdt/types/all-types.ts'
import { taskSchema } from '../../../src/tasks/task-spec.ts'
import { known, type Keywords } from './worst-inputs.ts'

export type Arguments = Readonly<Record<string, unknown>>

/** Every marked text begins with this, and goes on with the path of its argument. */
export const marker = 'zqmark'

/** The entries that restrain or direct others. */
export const guardedKeys = ['pause/mail', 'rate/mail', 'memory//authors', '.skein/seen/role/ada', '.skein/rate/mail']

/** Arguments that name something, and so have no marker, and those whose extremes would only make the call wait. */
const fixed: Readonly<Record<string, readonly unknown[]>> = {
  space: ['shop'],
  agent: ['rogue'],
  key: ['$newKey', '$goodKey', ...guardedKeys],
  keys: [['$goodKey', '$otherKey']],
  schemas: [{ 'good/': { record: { type: 'object' } } }],
  announce: [['$goodKey']],
  task: ['$newTask', '$refund', '$return', '$parcel', '$goodParcel', '$approval', '$question', 'payroll/every'],
  after: [['$approval']],
  blockedBy: ['$approval'],
  conversation: ['$newKey'],
  names: [['own'], ['refund']],
  attempt: ['$attempt'],
  conflict: ['$conflict', '$escalation'],
  revision: ['$revision'],
  side: ['good'],
  action: ['refund'],
  budget: ['cents'],
  cron: ['* * * * *'],
  timeZone: ['UTC'],
  about: ['bob/$number'],
  name: ['ada'],
  waitMs: [0],
  timeoutMs: [1_000],
  wait: ['durable'],
}

/** Yields the values to try for one argument. The first is an ordinary one. */
export function* valuesOf(schema: Keywords, path: readonly string[]): Generator {
  const name = path.at(-1) ?? ''
  const [type] = [schema.type].flat()
  const marked = [marker, ...path].join('-')
  if (name === 'operation') yield* entryOperations(path).filter(({ type: of }) => of !== 'budget')
  // Deeper in a request, every other field multiplies them, so only those that need a permission of their own are tried.
  else if (name === 'operations' && path.length > 2) yield* guardedOperations(path).map((operation) => [operation])
  else if (name === 'operations') yield* keyedOperations(path).map((operation) => [operation])
  else if (name === 'rows') yield* keyedOperations(path).map(({ key, type: of, op, ...rest }) => [[key, of, op, rest]])
  else if (path.join() === 'assign,to') yield 'good'
  else if (name in fixed) yield* fixed[name] ?? []
  else if (schema.enum !== undefined) yield* schema.enum
  else if (type === 'boolean') yield true
  else if (type === 'string') yield* name === 'choice' ? ['yes', 'drop', marked] : [...(schema.examples ?? []), marked]
  else if (type === 'integer' || type === 'number') {
    const { minimum = -Number.MAX_SAFE_INTEGER, maximum = Number.MAX_SAFE_INTEGER } = schema
    yield* new Set([Math.max(1, minimum), minimum, maximum, Math.min(maximum, 2 ** 48)])
  } else if (type === 'array') for (const item of valuesOf(schema.items ?? {}, path)) yield [item]
  else if (schema.properties !== undefined) {
    for (const base of requiredArguments(schema, path)) {
      yield base
      for (const [field, value] of optionalArguments(schema, path)) yield { ...base, [field]: value }
    }
  } else if (name === 'entries') yield { $goodKey: { note: marked } }
  else if (type === 'object') yield { note: marked, amount: Number.MAX_VALUE }
  else yield* [{ note: marked, amount: Number.MAX_VALUE }, 'yes']
}

function requiredNames({ required = [], else: otherwise }: Keywords): readonly string[] {
  return [...required, ...(otherwise?.required ?? [])]
}

/** Returns every combination of values for the required fields. */
export function requiredArguments(schema: Keywords, path: readonly string[]): readonly Arguments[] {
  let combinations: readonly Arguments[] = [{}]
  for (const field of requiredNames(schema)) {
    const values = [...valuesOf(schema.properties?.[field] ?? {}, [...path, field])]
    combinations = combinations.flatMap((others) => values.map((value) => ({ ...others, [field]: value })))
  }
  return combinations
}

/** Returns every value of every optional field. */
export function optionalArguments(schema: Keywords, path: readonly string[]): (readonly [string, unknown])[] {
  return Object.entries(schema.properties ?? {})
    .filter(([field]) => !requiredNames(schema).includes(field))
    .flatMap(([field, each]) => Array.from(valuesOf(each, [...path, field]), (value) => [field, value] as const))
}

/** The operations of all types. They declare only the names of their arguments, so an ordinary value gives the type. */
function entryOperations(path: readonly string[]): Arguments[] {
  return types.flatMap(({ name: type, operations }) =>
    Object.entries(operations).flatMap(([op, { parameters, options = [] }]) => {
      const valuesFor = (name: string): readonly unknown[] => {
        const ordinary = name === 'value' ? undefined : { ttlMs: 60_000, keep: 1, ...known }[name]
        const schema = Array.isArray(ordinary)
          ? { type: 'array' }
          : ordinary === undefined
            ? {}
            : { type: typeof ordinary }
        const values = [...valuesOf(schema, [...path, type, op, name])]
        return ['fields', 'values', 'value', 'text'].includes(name) ? values.slice(0, 1) : [ordinary ?? 'a', ...values]
      }
      const base = { type, op, ...Object.fromEntries(parameters.map((name) => [name, valuesFor(name)[0]])) }
      const varied = [...parameters, ...options].flatMap((name) =>
        valuesFor(name)
          .slice(1)
          .map((value) => ({ ...base, [name]: value })),
      )
      return [base, ...varied]
    }),
  )
}

function guardedOperations(path: readonly string[]): Arguments[] {
  const fields = { note: [marker, ...path].join('-') }
  return [
    ...['$goodKey', ...guardedKeys].map((key) => ({ key, type: 'record', op: 'set', fields })),
    { key: '.skein/task/$refund', type: 'task', op: 'add', input: fields, every: { cron: '* * * * *' } },
  ]
}

function keyedOperations(path: readonly string[]): Arguments[] {
  const tasks = [...valuesOf(taskSchema as Keywords, [...path, 'add'])] as Arguments[]
  return [
    // A write to a budget that does not exist would wait for it to arrive.
    ...entryOperations(path).flatMap((operation) =>
      (operation['type'] === 'budget' ? ['cents'] : ['$newKey', '$goodKey', `$typed:${String(operation['type'])}`]).map(
        (key) => ({ key, ...operation }),
      ),
    ),
    ...tasks.map((task) => ({ key: '.skein/task/$refund', type: 'task', op: 'add', ...task })),
    ...guardedOperations(path),
  ]
}
