/**
 * Resource adapter for the rows of an SQL table, such as customer access in an application's database. See
 * docs/agents/adapters.md.
 */
import { SkeinError, type Value } from '@skein/core/base'
import { checkOptions, unlessAborted } from '@skein/core/primitives'
import { RejectedError } from '@skein/worker/effect'
import type { ResourceAdapter } from '@skein/worker'
import type { ObservedResource } from '@skein/worker/drift'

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

/** Maximum delay until a created row is listed. It is short, because a row is visible as soon as it is written. */
const visibilityDelayMs = 1_000

export function table(options: TableOptions): ResourceAdapter {
  const {
    name,
    key,
    columns,
    query,
    placeholder = '$1',
  } = checkOptions(options, ['name', 'key', 'columns', 'query', 'placeholder'])
  if (columns.length === 0) throw new SkeinError('invalid_argument', `table ${name}: columns must not be empty`)
  const [tableName, keyColumn] = [name.split('.').map(quoted).join('.'), quoted(key)]

  /**
   * Joins `parts` into a statement and runs it. A parameter placeholder for `values[i]` is inserted after `parts[i]`.
   */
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
    visibilityDelayMs,

    async *list({ signal, only }) {
      const text = `select ${[key, ...columns].map(quoted).join(', ')} from ${tableName}`
      const rows =
        only === undefined ? run([text], [], signal) : run([`${text} where ${keyColumn} = `], [only.desiredId], signal)
      for (const row of await rows) {
        const id = String(row[key])
        yield { id, desiredId: id, fields: Object.fromEntries(columns.map((column) => [column, valueOf(row[column])])) }
      }
    },

    /**
     * Inserts the row. If it already exists, it is left unchanged, and the next observation compares it with the
     * desired state.
     */
    async create(desiredId, fields, { signal }) {
      const presentColumns = columns.filter((column) => column in fields)
      const into = `insert into ${tableName} (${[key, ...presentColumns].map(quoted).join(', ')}) values (`
      const parts = [into, ...presentColumns.map(() => ', '), `) on conflict (${keyColumn}) do nothing`]
      await run(parts, [desiredId, ...presentColumns.map((column) => fields[column] ?? null)], signal)
      return { id: desiredId, desiredId, fields } satisfies ObservedResource
    },

    /**
     * Updates the row only if the changed columns still have their observed values, so that a concurrent change is not
     * overwritten.
     */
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
      if (rows.length === 0) throw new RejectedError(`${name}: row ${id} was changed or removed concurrently`)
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
