/**
 * Resource adapter for the rows of an SQL table, such as customer access in an application's database. See
 * docs/reference/systems.md.
 */
import { SkeinError } from '../../../src/base/errors.ts'
import { checkOptions } from '../../../src/base/options.ts'
import type { Value } from '../../../src/base/value.ts'
import type { Found } from '../../../src/tasks/drift/difference.ts'
import { unlessAborted } from '../../../src/base/waiting/timers.ts'
import { NotDone } from '../effect.ts'
import type { System } from '../system.ts'

type Row = Readonly<Record<string, unknown>>

export interface TableOptions {
  /** The table name, optionally with its schema: `billing.access`. */
  readonly name: string
  /** The column that holds the desired-state id. Its values must be unique. */
  readonly key: string
  /** The columns that are compared. Each is a field of the same name. */
  readonly columns: readonly string[]
  /** Runs a statement in your database, and returns its rows. */
  readonly query: (text: string, values: readonly Value[]) => Promise<readonly unknown[]> | readonly unknown[]
  /** The parameter syntax of your database: `$1` by default, as in Postgres. */
  readonly placeholder?: '$1' | '?'
}

/** A database has no read-after-write delay. */
const findAfterMs = 1_000

export function table(options: TableOptions): System {
  const {
    name,
    key,
    columns,
    query,
    placeholder = '$1',
  } = checkOptions(options, ['name', 'key', 'columns', 'query', 'placeholder'])
  if (columns.length === 0) throw new SkeinError('invalid_argument', `the table ${name} has no columns to compare`)
  const [tableName, keyColumn] = [name.split('.').map(quoted).join('.'), quoted(key)]

  /** Runs a statement, with a placeholder after each part that has a value. */
  const run = async (
    parts: readonly string[],
    values: readonly Value[],
    signal: AbortSignal,
  ): Promise<readonly Row[]> => {
    signal.throwIfAborted()
    const text = parts.map((part, at) =>
      at < values.length ? `${part}${placeholder === '?' ? '?' : `$${at + 1}`}` : part,
    )
    return (await unlessAborted(query(text.join(''), values), signal)) as readonly Row[]
  }

  return {
    findAfterMs,

    async *list({ signal, only }) {
      const text = `select ${[key, ...columns].map(quoted).join(', ')} from ${tableName}`
      const rows =
        only === undefined ? run([text], [], signal) : run([`${text} where ${keyColumn} = `], [only.of], signal)
      for (const row of await rows) {
        const id = String(row[key])
        yield { id, of: id, fields: Object.fromEntries(columns.map((column) => [column, valueOf(row[column])])) }
      }
    },

    /** An existing row is left unchanged, and the next observation compares it. */
    async create(of, fields, { signal }) {
      const presentColumns = columns.filter((column) => column in fields)
      const into = `insert into ${tableName} (${[key, ...presentColumns].map(quoted).join(', ')}) values (`
      const parts = [into, ...presentColumns.map(() => ', '), `) on conflict (${keyColumn}) do nothing`]
      await run(parts, [of, ...presentColumns.map((column) => fields[column] ?? null)], signal)
      return { id: of, of, fields } satisfies Found
    },

    /** Compares and sets on the old values, so that a concurrent change is not overwritten. */
    async update({ id, fields: before }, fields, { signal }) {
      const changed = Object.keys(fields).filter((column) => columns.includes(column))
      const sets = changed.map((column, at) => `${at === 0 ? `update ${tableName} set` : ','} ${quoted(column)} = `)
      const checks = changed.map((column) => ` and ${quoted(column)} is not distinct from `)
      const values = [
        ...changed.map((column) => fields[column] ?? null),
        id,
        ...changed.map((column) => before[column] ?? null),
      ]
      const rows = await run([...sets, ` where ${keyColumn} = `, ...checks, ` returning ${keyColumn}`], values, signal)
      if (rows.length === 0) throw new NotDone(`${name}: somebody else has changed or removed ${id}`)
    },

    async remove({ id }, { signal }) {
      await run([`delete from ${tableName} where ${keyColumn} = `, ''], [id], signal)
    },
  }
}

function quoted(name: string): string {
  return `"${name.replaceAll('"', '""')}"`
}

/** Converts the driver-specific types of a column value. */
function valueOf(value: unknown): Value {
  if (value === undefined) return null
  if (value instanceof Date) return value.toISOString()
  if (typeof value !== 'bigint') return value as Value
  return Number.isSafeInteger(Number(value)) ? Number(value) : String(value)
}
