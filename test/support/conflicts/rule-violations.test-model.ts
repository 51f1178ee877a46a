/**
 * Finds the violations of `unique`, `overlap`, `bound`, `check` and `reference` by comparing all records, and checks that a
 * node lists exactly those. It knows no times and no `keys` of a bound. `test/integration/rules` covers the values of
 * every type, and this model what decisions, policies, expiry and changing rules do to a violation.
 */
import { isDeepStrictEqual } from 'node:util'
import { isFields } from '../../../src/base/encoding/value.ts'
import { isReservedKey } from '../../../src/base/reserved-keys.ts'
import { conflictId } from '../../../src/conflicts/record/subject.ts'
import type { Conflict, ConflictSide } from '../../../src/conflicts/resolve/evidence.ts'
import type { ConflictRule } from '../../../src/conflicts/rules/rule-interface.ts'
import { recordIdOf } from '../../../src/conflicts/system-keys.ts'
import { record } from '../../../src/crdt/types/record.ts'
import { countMissing, covers, type ReadonlyVector } from '../../../src/crdt/version-vector.ts'
import { namesOf, readEntries, type Observed, type Reporter } from './observed-values.test-model.ts'

interface Row {
  readonly key: string
  readonly fields: unknown
}

/** A flaw is about a single record, and is a reason of that entry's conflict. Any other violation is a conflict of its own. */
interface Violation {
  readonly isFlaw: boolean
  readonly keys: readonly string[]
  /** For a bound: names the sum, and says by how much it is off. */
  readonly sum?: { readonly group: readonly unknown[]; readonly excess: number }
}

/** A decision that has left the values of its entries as they were. */
interface Acceptance {
  readonly keys: readonly string[]
  readonly seen: ReadonlyVector
  readonly sums: readonly AcceptedSum[]
  /** The rules that its conflict was about. */
  readonly rules: readonly ConflictRule[]
}

export type AcceptedSum = NonNullable<Violation['sum']> & { readonly rule: string }

type Conditions = Readonly<Record<string, unknown>>

interface Settings {
  readonly where?: Conditions
  readonly require?: Conditions
  readonly field?: string
  readonly fields?: readonly string[]
  readonly by?: readonly string[]
  readonly start?: string
  readonly end?: string
  readonly to?: string
  readonly min?: number
  readonly max?: number
  readonly loser?: Conditions
}

/** `rows` has all records under the rule's prefix. */
type Model = (settings: Settings, rows: readonly Row[], exists: (key: string) => boolean) => Violation[]

const models: Readonly<Record<string, Model>> = {
  unique: ({ where, field = '', fields = [field] }, rows) =>
    groupsOf(select(rows, where), fields)
      .filter((group) => group.length > 1)
      .map(among),

  overlap: ({ where, by = [], start = '', end = '' }, rows) =>
    groupsOf(select(rows, where), by).flatMap((group) => {
      const violations: Violation[] = []
      const ranges: (Row & { readonly from: number; readonly to: number })[] = []
      for (const row of group) {
        const [from, to] = [valueOf(row, start), valueOf(row, end) ?? Infinity]
        if (from === null) continue
        if (typeof from !== 'number' || typeof to !== 'number' || to < from) violations.push(flawOf(row))
        else if (from < to) ranges.push({ ...row, from, to })
      }
      ranges.sort((a, b) => a.from - b.from || (a.key < b.key ? -1 : 1))
      for (const [at, later] of ranges.entries()) {
        const earlier = ranges.slice(0, at).findLast(({ to }) => later.from < to)
        if (earlier !== undefined) violations.push(among([earlier, later]))
      }
      return violations
    }),

  bound: ({ where, by = [], field, min = -Infinity, max = Infinity }, rows) =>
    groupsOf(rows, by).flatMap((group) => {
      const amountOf = (row: Row): unknown => (field === undefined ? 1 : valueOf(row, field))
      const selected = select(group, where).filter((row) => amountOf(row) !== null)
      const counted = selected.filter((row) => typeof amountOf(row) === 'number')
      const flaws = selected.filter((row) => !counted.includes(row)).map(flawOf)
      const sum = counted.reduce((total, row) => total + (amountOf(row) as number), 0)
      const excess = Math.max(min - sum, sum - max)
      if (excess <= 0) return flaws
      // Too low a sum can also be repaired by a member that does not count yet.
      const named = among(sum < min ? group : counted)
      return [...flaws, { ...named, sum: { group: by.map((name) => valueOf(group[0] as Row, name)), excess } }]
    }),

  check: ({ where, require = {} }, rows) =>
    select(rows, where)
      .filter((row) =>
        comparisonsOf(row, require).some(
          ({ value, operator, operand }) => value !== null && operand !== null && !compare(value, operator, operand),
        ),
      )
      .map(flawOf),

  reference: ({ where, field = '', to = '' }, rows, exists) =>
    select(rows, where).flatMap((row) => {
      const id = valueOf(row, field)
      if (id === null) return []
      if (typeof id !== 'string' && typeof id !== 'number') return [flawOf(row)]
      return exists(to + id) ? [] : [{ isFlaw: false, keys: [row.key, to + id] }]
    }),
}

/** The kinds of rule that this model judges. */
export const modelledKinds: readonly string[] = Object.keys(models)

export function readRows(node: Observed): readonly Row[] {
  const { space } = node.layer
  return [...node.keys()]
    .filter((key) => !isReservedKey(key) && space.entry(key).types().includes(record.id))
    .map((key) => ({ key, fields: record.read(space.entry(key).cells(record.id)).value }))
}

function violationsOf(node: Observed, { kind, prefix, settings }: ConflictRule, rows = readRows(node)): Violation[] {
  const covered = rows.filter(({ key }) => key.startsWith(prefix))
  return models[kind.name]?.(settings as Settings, covered, (key) => node.layer.space.entry(key).exists) ?? []
}

export class ViolationOracle {
  readonly #report: Reporter
  /** The names of the rules that have required a person in any version. */
  readonly #reserved = new Set<string>()
  /** For each acceptance: the rules whose violation a node has seen end, and what that node had then. */
  readonly #endings = new WeakMap<Acceptance, { readonly rule: string; readonly vector: ReadonlyVector }[]>()

  constructor(report: Reporter) {
    this.#report = report
  }

  /** Call this after each step of a node whose rules may change. */
  noteRules({ layer }: Observed): void {
    for (const { name, needsPerson } of layer.rules.set.rules) if (needsPerson) this.#reserved.add(name)
  }

  /** A node must list each violation that no decision has accepted, and no other, unless it was recorded for a person. */
  check(node: Observed, listed: readonly Conflict[], received: readonly Acceptance[]): void {
    const report = this.#report
    this.noteRules(node)
    for (const rule of node.layer.rules.set.rules.filter(({ kind }) => modelledKinds.includes(kind.name))) {
      const conflicts = listed.filter(({ reasons }) => reasons.some((reason) => reason.rule === rule.name))
      const violations = violationsOf(node, rule)
      const acceptances = received.filter((acceptance) => !this.#hasEnded(node, rule, violations, acceptance))
      for (const violation of violations) {
        const what = `${violation.isFlaw ? 'a flaw' : 'a violation'} of ${rule.kind.name}`
        const isStillAccepted = isAccepted(node, rule, violation, acceptances)
        if (!isStillAccepted && isAccepted(node, rule, violation, received))
          report.count(`${what} recurs after its acceptance`)
        if (conflicts.some((conflict) => this.#shows(node, rule, conflict, violation)))
          report.count(`${what} is listed`)
        else if (isStillAccepted) report.count(`${what} is accepted`)
        else report.violate('conflicts', `${node.name} misses ${what} (${rule.name}) in ${violation.keys.join()}`)
      }
      for (const conflict of conflicts) {
        if (violations.some((violation) => this.#shows(node, rule, conflict, violation))) continue
        if (this.#mayOutlast(node, rule, conflict)) report.count('a violation outlasts its cause, for a person')
        else report.violate('conflicts', `${node.name} invents a violation of ${rule.name}: ${conflict.summary}`)
      }
    }
  }

  /** An acceptance ends with its violation. That holds on every node which has heard from one that saw the end. */
  #hasEnded(
    { layer }: Observed,
    rule: ConflictRule,
    violations: readonly Violation[],
    acceptance: Acceptance,
  ): boolean {
    const { vector } = layer.space
    const endings = this.#endings.getOrInsert(acceptance, [])
    const isKnown = (ending: (typeof endings)[number]): boolean =>
      ending.rule === rule.name && countMissing(ending.vector, vector) === 0
    if (endings.some(isKnown)) return true
    const goesOn = ({ keys, sum }: Violation): boolean =>
      keys.some((key) => acceptance.keys.includes(key)) ||
      acceptance.sums.some(({ group }) => isDeepStrictEqual(group, sum?.group))
    const wasAccepted = acceptance.rules.some((accepted) => isDeepStrictEqual(accepted, rule))
    if (wasAccepted && layer.pending === 0 && !violations.some(goesOn))
      endings.push({ rule: rule.name, vector: new Map(vector) })
    return false
  }

  /** Returns the violated sums that a conflict is about. */
  sumsOf(node: Observed, conflict: Conflict): readonly AcceptedSum[] {
    return node.layer.rules.set.rules
      .filter(({ name, kind }) => kind.name === 'bound' && conflict.reasons.some(({ rule }) => rule === name))
      .flatMap((rule) =>
        violationsOf(node, rule).flatMap((violation) =>
          violation.sum && this.#shows(node, rule, conflict, violation) ? { ...violation.sum, rule: rule.name } : [],
        ),
      )
  }

  /** Promise 16. `before` holds the records as they were before the pick. */
  checkPick(node: Observed, label: string, conflict: Conflict, picked: ConflictSide, before: readonly Row[]): void {
    const violate = (message: string): void => this.#report.violate('disputed cells', `${label} ${message}`)
    const rule = node.layer.rules.inForce.rules.find(({ name }) => name === conflict.reasons[0]?.rule)
    const { loser } = (rule?.settings ?? {}) as Settings
    if (rule === undefined || !isDeepStrictEqual(loser, conflict.loser)) return violate("does not use its rule's loser")
    this.#report.count(`a pick decides between records under ${rule.kind.name}`)
    const losers = picked.losers?.keys ?? []
    const after = readRows(node)
    const expected = before.map(({ key, fields }) => ({
      key,
      fields: losers.includes(key) ? { ...(fields as Conditions), ...loser } : fields,
    }))
    if (!isDeepStrictEqual(after, expected)) violate(`does not give exactly ${losers.join()} the fields of a loser`)

    // No record loses without need. With any one of them back, the kept record and the other survivors break the rule again.
    const survivors = after.filter(({ key }) => conflict.keys.includes(key))
    const breaksRule = (rows: readonly Row[]): boolean =>
      violationsOf(node, rule, rows).some(({ isFlaw, keys }) => !isFlaw && keys.includes(picked.key ?? ''))
    for (const old of before.filter(({ key }) => losers.includes(key)))
      if (!breaksRule(survivors.map((row) => (row.key === old.key ? old : row)))) violate(`needlessly drops ${old.key}`)
    if (breaksRule(survivors)) violate(`leaves ${picked.key} in violation`)
  }

  #shows(node: Observed, rule: ConflictRule, conflict: Conflict, { isFlaw, keys }: Violation): boolean {
    const isOfEntry = keys.some((key) => conflict.id === conflictId(node.layer.space.id, ['entry', key]))
    if (isFlaw || isOfEntry) return isFlaw && isOfEntry
    if (!keys.every((key) => conflict.keys.includes(key))) return false
    // Rival decisions also name the records that they were about.
    return conflict.keys.length === keys.length || conflict.contradictory || this.#mayOutlast(node, rule, conflict)
  }

  /** The record keeps what awaits a person, for as long as a rule of that name is in force. */
  #mayOutlast(node: Observed, { name }: ConflictRule, { id }: Conflict): boolean {
    return this.#reserved.has(name) && [...node.keys()].some((key) => recordIdOf(key) === id)
  }
}

/** Whether the decisions about these records have seen every value that the rule reads in them, or as bad a sum. */
function isAccepted(
  node: Observed,
  rule: ConflictRule,
  { keys, sum }: Violation,
  acceptances: readonly Acceptance[],
): boolean {
  const coversSum = ({ rule: name, group, excess }: AcceptedSum): boolean =>
    name === rule.name && sum !== undefined && isDeepStrictEqual(group, sum.group) && sum.excess <= excess
  if (acceptances.some(({ sums }) => sums.some(coversSum))) return true
  const { field, fields = [], by = [], start, end, require = {} } = rule.settings as Settings
  const named = [field, ...fields, ...by, start, end, ...Object.keys(require)].map((name) => name?.split('.')[0])
  const relevant = acceptances.filter((acceptance) => keys.some((key) => acceptance.keys.includes(key)))
  const values = readEntries(node, keys).filter((value) => !value.isHidden && named.includes(namesOf(value)[0] ?? ''))
  return relevant.length > 0 && values.every((value) => relevant.some(({ seen }) => covers(seen, value)))
}

function flawOf({ key }: Row): Violation {
  return { isFlaw: true, keys: [key] }
}

function among(rows: readonly Row[]): Violation {
  return { isFlaw: false, keys: rows.map(({ key }) => key) }
}

/** Returns null for a missing field. */
function valueOf({ fields }: Row, name: string): unknown {
  return name.split('.').reduce((value, part) => (isFields(value) ? value[part] : undefined), fields) ?? null
}

/** Groups the records that have all of these fields by their values. */
function groupsOf(rows: readonly Row[], names: readonly string[]): Row[][] {
  const valuesOf = (row: Row): unknown[] => names.map((name) => valueOf(row, name))
  const complete = rows.filter((row) => !valuesOf(row).includes(null))
  const firstEqual = (row: Row): unknown => complete.find((other) => isDeepStrictEqual(valuesOf(other), valuesOf(row)))
  return [...Map.groupBy(complete, firstEqual).values()]
}

function select(rows: readonly Row[], where: Conditions = {}): Row[] {
  return rows.filter((row) =>
    comparisonsOf(row, where).every(({ value, operator, operand }) => compare(value, operator, operand)),
  )
}

function comparisonsOf(row: Row, conditions: Conditions): { value: unknown; operator: string; operand: unknown }[] {
  return Object.entries(conditions).flatMap(([name, condition]) =>
    Object.entries(isFields(condition) ? condition : { eq: condition }).map(([operator, operand]) => ({
      value: valueOf(row, name),
      operator,
      operand: isFields(operand) ? valueOf(row, operand['field'] as string) : operand,
    })),
  )
}

function compare(value: unknown, operator: string, operand: unknown): boolean {
  if (operator === 'eq') return isDeepStrictEqual(value, operand)
  if (operator === 'ne') return !isDeepStrictEqual(value, operand)
  if (operator !== 'lte') throw new Error(`the model must be taught the operator ${operator}`)
  if (typeof value === 'number' && typeof operand === 'number') return value <= operand
  return typeof value === 'string' && typeof operand === 'string' && value <= operand
}
