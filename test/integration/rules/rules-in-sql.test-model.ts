/**
 * Rules as the constraints of a real PostgreSQL, over a table of keys and `jsonb` documents. It is written from what
 * SQL's constraints mean, and shares no code with the rules.
 *
 * These are all the differences between a rule and the plain constraint. The SQL that makes up for one cites its number.
 *
 * 1. A column has a type, and a field has none. A value that a rule cannot read fails a CHECK here, where a column would
 *    reject it on input. A record that the rule exempts may have any values.
 * 2. `where` has the meaning that it has in queries. It is never unknown: `ne` is IS DISTINCT FROM, null matches a missing
 *    field, and a range matches only values of its type.
 * 3. Rules are checked at the end of a transaction, like constraints that are INITIALLY DEFERRED.
 * 4. A range without a start is exempt, whereas PostgreSQL takes it to be unbounded.
 * 5. A time is an ISO 8601 text, and counts as milliseconds since 1970. PostgreSQL also reads `March 1, 2027`.
 *    Only ranges and `check` know times. Elsewhere, two ways to write one instant are two texts.
 * 6. The sum of a group in which no record counts is 0, not NULL.
 * 7. SQL has no constraint for a bound on a group, or for an array of references. A constraint trigger stands in.
 * 8. A node may have violations after a merge, and accepts a write that does not worsen them. A table cannot have any, so
 *    rejections are compared only on a single node. A sum of all records with a positive `min` is violated from the start,
 *    and is not drawn.
 */
import connect from 'postgres'
import type { Scalar } from '../../../src/handles/where-filter.ts'
import type { DrawnRule, Fields, Write } from './drawn-rules.test-kit.ts'

const functions = String.raw`
  CREATE EXTENSION btree_gist;

  -- Difference 5.
  CREATE FUNCTION instant(value jsonb) RETURNS numeric IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
    IF jsonb_typeof(value) = 'string' AND value #>> '{}' ~ '^\d{4}-\d\d-\d\d([T ]\d\d:\d\d.*)?$' THEN
      RETURN extract(epoch FROM (value #>> '{}')::timestamptz) * 1000;
    END IF;
    RETURN NULL;
  EXCEPTION WHEN data_exception THEN RETURN NULL;
  END $$;

  CREATE FUNCTION amount(value jsonb) RETURNS numeric IMMUTABLE
    RETURN CASE WHEN jsonb_typeof(value) = 'number' THEN value::numeric END;

  CREATE FUNCTION point_of(value jsonb) RETURNS numeric IMMUTABLE RETURN coalesce(amount(value), instant(value));

  CREATE FUNCTION words(value jsonb) RETURNS text IMMUTABLE
    RETURN CASE WHEN jsonb_typeof(value) = 'string' THEN value #>> '{}' END;

  CREATE FUNCTION id_of(value jsonb) RETURNS text IMMUTABLE
    RETURN CASE WHEN jsonb_typeof(value) IN ('string', 'number') THEN value #>> '{}' END;

  CREATE FUNCTION items(value jsonb) RETURNS SETOF jsonb IMMUTABLE LANGUAGE sql AS $$
    SELECT jsonb_array_elements(CASE WHEN jsonb_typeof(value) = 'array' THEN value ELSE jsonb_build_array(value) END)
  $$;

  CREATE FUNCTION are_ids(value jsonb) RETURNS boolean IMMUTABLE
    RETURN NOT EXISTS (SELECT FROM items(value) item WHERE item <> 'null' AND id_of(item) IS NULL);

  -- Difference 7. The arguments are the name of a rule, and the query for its violations.
  CREATE FUNCTION reject_violations() RETURNS trigger LANGUAGE plpgsql AS $$ DECLARE violated boolean; BEGIN
    EXECUTE 'SELECT EXISTS (' || TG_ARGV[1] || ')' INTO violated;
    IF violated THEN RAISE check_violation USING CONSTRAINT = TG_ARGV[0]; END IF;
    RETURN NULL;
  END $$;`

const createTable = `DROP TABLE IF EXISTS records; CREATE TABLE records (key text PRIMARY KEY, doc jsonb NOT NULL)`

/** The class of SQLSTATE for a violated constraint. */
const integrityViolation = '23'

/** One violation. A flaw is about a single record, and belongs to the conflict of that entry. */
export interface Violation {
  readonly rule: string
  readonly isFlaw: boolean
  readonly keys: readonly string[]
}

export class RulesInSql implements AsyncDisposable {
  readonly #sql: connect.Sql

  private constructor(url: string) {
    const connection = { TimeZone: 'UTC', synchronous_commit: 'off', jit: 'off' }
    this.#sql = connect(url, { max: 1, onnotice: () => undefined, connection })
  }

  /** Creates a database on the server, in which texts are ordered by their bytes. */
  static async create(serverUrl: string): Promise<RulesInSql> {
    await using server = new RulesInSql(serverUrl)
    await server.#sql.unsafe(`CREATE DATABASE rules TEMPLATE template0 ENCODING 'UTF8' LOCALE 'C'`)
    const database = new RulesInSql(new URL('/rules', serverUrl).href)
    await database.#run(functions)
    return database
  }

  /** Starts an empty table with the constraints of these rules. */
  async constrain(rules: readonly DrawnRule[]): Promise<void> {
    const statements = rules.flatMap((rule) => {
      const { valid, constraints } = translate(rule)
      return [`ALTER TABLE records ADD CONSTRAINT ${rule.name}_record CHECK (${valid})`, ...constraints]
    })
    await this.#run(createTable, ...statements)
  }

  /** Makes the writes in one transaction. Returns the name of the constraint that rejects it, if one does. */
  async write(writes: readonly Write[]): Promise<string | undefined> {
    // Difference 3. A partial index cannot be deferred, so the old rows leave before the new ones come.
    const removal = `DELETE FROM records WHERE key IN (${writes.map(({ key }) => text(key)).join()})`
    try {
      await this.#run(removal, ...writes.flatMap(({ key, after }) => (after === undefined ? [] : insert(key, after))))
      return undefined
    } catch (error) {
      if (error instanceof connect.PostgresError && error.code.startsWith(integrityViolation))
        return error.constraint_name
      throw error
    }
  }

  /** Loads the records into a table without constraints, and queries it for violations. */
  async violations(rules: readonly DrawnRule[], records: ReadonlyMap<string, Fields>): Promise<Violation[]> {
    await this.#run(createTable, ...Array.from(records, ([key, fields]) => insert(key, fields)))
    const queries = rules.flatMap((rule) => {
      const { valid, violations } = translate(rule)
      const name = `${text(rule.name)} AS rule`
      const flaws = `SELECT ${name}, true AS "isFlaw", ARRAY[key] AS keys FROM records WHERE NOT (${valid})`
      return violations === undefined ? flaws : [flaws, `SELECT ${name}, false, keys FROM (${violations}) found`]
    })
    return [...(await this.#sql.unsafe<Violation[]>(queries.join(' UNION ALL ')))]
  }

  async #run(...statements: readonly string[]): Promise<void> {
    await this.#sql.unsafe(statements.join(';\n'))
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#sql.end()
  }
}

interface Translation {
  /** The expression of a CHECK on each row. */
  readonly valid: string
  /** The statements that create the constraints between rows. */
  readonly constraints: readonly string[]
  /** A query with a row for each violation of those constraints, whose column `keys` names the records. */
  readonly violations?: string
}

function translate(rule: DrawnRule): Translation {
  const { name } = rule
  const isWatched = `starts_with(key, ${text(rule.prefix)})`
  const matches = all([isWatched, ...conditionsOf(rule.where ?? {}).map(filter)])
  switch (rule.rule) {
    case 'unique': {
      const columns = (rule.fields ?? [rule.field ?? '']).map(column)
      return {
        valid: 'true',
        constraints: [`CREATE UNIQUE INDEX ${name} ON records (${columns.join()}) WHERE ${matches}`],
        violations: `SELECT array_agg(key) AS keys FROM records WHERE ${matches} AND ${arePresent(columns)}
          GROUP BY ${columns.join()} HAVING count(*) > 1`,
      }
    }
    case 'overlap': {
      const by = (rule.by ?? []).map(column)
      const [start, end] = [column(rule.start), column(rule.end)]
      // Difference 4.
      const applies = `${matches} AND ${arePresent([...by, start])}`
      const isRange = `(point_of(${start}) <= CASE WHEN ${end} IS NULL THEN 'infinity' ELSE point_of(${end}) END) IS TRUE`
      const range = `numrange(point_of(${start}), point_of(${end}))`
      const elements = [...by.map((each) => `(${each}::text) WITH =`), `${range} WITH &&`]
      return {
        valid: `NOT (${applies}) OR ${isRange}`,
        constraints: [
          `ALTER TABLE records ADD CONSTRAINT ${name} EXCLUDE USING gist (${elements.join()}) WHERE (${applies})`,
        ],
        // Each range is listed with the last of the earlier ones that it overlaps.
        violations: `WITH ranges AS MATERIALIZED (
            SELECT key, jsonb_build_array(${by.join()}) AS owner, ${range} AS during FROM records WHERE ${applies} AND ${isRange})
          SELECT DISTINCT ON (later.key) ARRAY[earlier.key, later.key] AS keys
          FROM ranges later JOIN ranges earlier ON earlier.owner = later.owner AND earlier.during && later.during
          WHERE (lower(earlier.during), earlier.key) < (lower(later.during), later.key)
          ORDER BY later.key, lower(earlier.during) DESC, earlier.key DESC`,
      }
    }
    case 'bound': {
      const by = (rule.by ?? []).map(column)
      const value = rule.field === undefined ? `'1'::jsonb` : column(rule.field)
      const isReadable = `(${value} IS NULL OR amount(${value}) IS NOT NULL)`
      const valid = `NOT (${matches} AND ${arePresent(by)}) OR ${isReadable}`
      const isWithin = `BETWEEN '${rule.min ?? '-infinity'}' AND '${rule.max ?? 'infinity'}'`
      if (rule.by === undefined && rule.together === undefined)
        return { valid: all([valid, `NOT ${matches} OR amount(${value}) ${isWithin}`]), constraints: [] }
      // Difference 6.
      const sum = `coalesce(sum(amount(${value})) FILTER (WHERE ${matches}), 0)`
      // A conflict names the records that count. Too low a sum can also be repaired by the other members of a group.
      const counting = `array_agg(key) FILTER (WHERE ${matches} AND amount(${value}) IS NOT NULL)`
      const isGroup = rule.by !== undefined || rule.count === true
      const named = `CASE WHEN ${isGroup} AND ${sum} < '${rule.min ?? '-infinity'}' THEN array_agg(key) ELSE ${counting} END`
      const violations = `SELECT ${named} AS keys FROM records WHERE ${isWatched} AND ${arePresent(by)}
        GROUP BY jsonb_build_array(${by.join()}) HAVING NOT ${sum} ${isWithin}`
      return { valid, constraints: [trigger(name, violations)], violations }
    }
    case 'check':
      return { valid: `NOT (${matches}) OR ${all(conditionsOf(rule.require).map(requirement))}`, constraints: [] }
    case 'reference': {
      const value = column(rule.field)
      const dangling = (rows: string): string => `SELECT DISTINCT ARRAY[key, parent] AS keys
        FROM (SELECT key, ${text(rule.to)} || id_of(item) AS parent FROM records, items(${value}) item WHERE ${rows}) child
        WHERE parent NOT IN (SELECT key FROM records)`
      return {
        valid: `NOT (${matches}) OR are_ids(${value})`,
        constraints: [
          `ALTER TABLE records ADD COLUMN ${name} text
            GENERATED ALWAYS AS (CASE WHEN ${matches} THEN ${text(rule.to)} || id_of(${value}) END) STORED
            CONSTRAINT ${name} REFERENCES records INITIALLY DEFERRED`,
          trigger(`${name}_array`, dangling(`${matches} AND jsonb_typeof(${value}) = 'array'`)),
        ],
        violations: dangling(matches),
      }
    }
  }
}

function trigger(name: string, violations: string): string {
  return `CREATE CONSTRAINT TRIGGER ${name} AFTER INSERT OR DELETE ON records INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION reject_violations(${text(name)}, ${text(violations)})`
}

interface Condition {
  readonly field: string
  readonly operator: string
  readonly operand: Scalar | readonly Scalar[] | { readonly field: string }
}

function conditionsOf(conditions: object): Condition[] {
  return Object.entries(conditions).flatMap(([field, value]: [string, unknown]) =>
    Object.entries<unknown>(typeof value === 'object' && value !== null ? { ...value } : { eq: value }).map(
      ([operator, operand]) => ({ field, operator, operand }) as Condition,
    ),
  )
}

const signs: Readonly<Record<string, string>> = { eq: '=', ne: '<>', gt: '>', gte: '>=', lt: '<', lte: '<=' }

/** Difference 2. */
function filter({ field, operator, operand }: Condition): string {
  const value = column(field)
  switch (operator) {
    case 'eq':
    case 'ne':
    case 'in': {
      const equalities = [operand].flat().map((each) => `${value} IS NOT DISTINCT FROM ${constant(each)}`)
      return `${operator === 'ne' ? 'NOT' : ''} (${equalities.join(' OR ')})`
    }
    case 'exists':
      return `(${stored(field)} IS NOT NULL) = ${operand === true}`
    case 'contains':
      return `(${value} @> ${constant([operand])}) IS TRUE`
    default: {
      const typed = typeof operand === 'number' ? 'amount' : 'words'
      return `(${typed}(${value}) ${signs[operator]} ${typed}(${constant(operand)})) IS TRUE`
    }
  }
}

/** A comparison with NULL is unknown, which a CHECK accepts. */
function requirement(condition: Condition): string {
  const { field, operator, operand } = condition
  const value = column(field)
  if (operator === 'exists' || operand === null) return filter(condition)
  if (Array.isArray(operand)) return `${value} IN (${operand.map(constant).join()})`
  if (operator === 'contains') return `${value} @> ${constant([operand])}`
  const other = typeof operand === 'object' && 'field' in operand ? column(operand.field) : constant(operand)
  const compare = (as: string): string => `${as}(${value}) ${signs[operator]} ${as}(${other})`
  if (operator === 'eq' || operator === 'ne') return `coalesce(${compare('instant')}, ${compare('')})`
  // Difference 1: only two numbers, two times or two other texts have an order.
  return `CASE WHEN ${value} IS NULL OR ${other} IS NULL THEN NULL
    WHEN coalesce(instant(${value}), instant(${other})) IS NOT NULL THEN (${compare('instant')}) IS TRUE
    ELSE coalesce(${compare('amount')}, ${compare('words')}, false) END`
}

function stored(field: string): string {
  return `doc #> ${text(`{${field.replaceAll('.', ',')}}`)}`
}

/** A field as a column, which is NULL if the field is missing or null. */
function column(field: string): string {
  return `nullif(${stored(field)}, 'null')`
}

function constant(value: unknown): string {
  return value === null ? 'NULL::jsonb' : `${text(JSON.stringify(value))}::jsonb`
}

function text(value: string): string {
  return `'${value.replaceAll("'", "''")}'`
}

function all(conditions: readonly string[]): string {
  return `(${['true', ...conditions].map((each) => `(${each})`).join(' AND ')})`
}

function arePresent(columns: readonly string[]): string {
  return all(columns.map((each) => `${each} IS NOT NULL`))
}

function insert(key: string, fields: Fields): string {
  return `INSERT INTO records VALUES (${text(key)}, ${constant(fields)})`
}
