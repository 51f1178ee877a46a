/**
 * What the good agents were told, and the judgement of a space against it. It knows only acknowledged calls, the public
 * reads and the undo's report, and nothing of the rule.
 */
import type { SkeinClient } from '../../../packages/client/index.ts'
import { taskPrefix } from '../../../src/base/reserved-keys.ts'
import type { UndoReport } from '../../../src/index.ts'
import { contestPrefix } from './contests.ts'

/** An embedded space has the same methods, and `await` makes their results alike. */
export type AnySpace = ReturnType<SkeinClient['space']>

/** Every text that the rogue writes begins with this. */
export const badMark = 'BAD'
export const openingBalance = 1_000

/** A field of a record, an element of a collection or a word of a text, or else the whole value. */
export type Place = readonly [key: string, field: string]

export class Ledger {
  /** By key and field, the values that it may have. There are two after a call that changed nothing. */
  readonly expected: Map<string, Map<string, readonly unknown[]>> = new Map()
  /** Values that two sides of a partition wrote to one field. Neither has replaced the other. */
  readonly rivals: Map<string, string[]> = new Map()
  readonly damaged: Set<string> = new Set()

  set([key, field]: Place, ...values: readonly unknown[]): void {
    this.expected.set(key, (this.expected.get(key) ?? new Map<string, readonly unknown[]>()).set(field, values))
  }

  get([key, field]: Place): readonly unknown[] {
    return this.expected.get(key)?.get(field) ?? [undefined]
  }

  add(place: Place, amount: number): void {
    this.set(place, Number(this.get(place)[0] ?? 0) + amount)
  }
}

export interface Verdict {
  readonly violations: string[]
  /** Entries that the rogue has damaged, by outcome. */
  readonly counts: { right: number; rightAndListed: number; listed: number }
}

/** The causes that may excuse a wrong text. A later write by another agent must simply stay. */
const excuses: ReadonlySet<string> = new Set(['conflict', 'rival', 'created', 'tied', 'not_kept'])

export async function judge(space: AnySpace, ledger: Ledger, report: UndoReport): Promise<Verdict> {
  const verdict: Verdict = { violations: [], counts: { right: 0, rightAndListed: 0, listed: 0 } }
  const fail = (problem: string): void => void verdict.violations.push(problem)
  // `rogue-worker.ts` judges the tasks, and `contests.ts` its records.
  for (const { key } of report.review)
    if (!ledger.damaged.has(key) && !key.startsWith(taskPrefix) && !key.startsWith(contestPrefix))
      fail(`${key} is listed, but was not damaged`)
  for (const key of new Set([...ledger.expected.keys(), ...ledger.damaged])) {
    const { fields, hidden, isDisputed } = await readFields(space, key)
    const listed = report.review.filter((finding) => finding.key === key)
    const rivals = ledger.rivals.get(key)
    let isRight = true
    for (const field of new Set([...fields.keys(), ...(ledger.expected.get(key)?.keys() ?? [])])) {
      const [value, expected] = [fields.get(field), field === 'shared' && rivals ? rivals : ledger.get([key, field])]
      const findings = listed.filter((each) => each.field === undefined || isWithin(field, each.field))
      const isAmount = typeof expected[0] === 'number'
      if (expected.includes(value ?? (key.startsWith('counter/') ? 0 : undefined))) continue
      // The node has not lost such a write, but let it expire.
      const hasExpired = value === undefined && findings.some(({ cause }) => cause === 'lifetime')
      if (hasExpired) continue
      // Concurrent additions await a decision, with or without a rogue.
      if (isAmount && isDisputed && Math.abs(Number(value)) < 1e6) continue
      isRight = false
      const story = `${key} ${field} is ${JSON.stringify(value)}, and must be ${JSON.stringify(expected)}`
      if (!findings.some(({ cause }) => isAmount || excuses.has(cause))) fail(`${story}: it is not listed`)
      const isShown = (good: unknown): boolean =>
        hidden.includes(good) || findings.some(({ before }) => before === good)
      if (!isAmount && !expected.some((good) => good === undefined || isShown(good)) && !isWholeEntry(findings))
        fail(`${story}: the good value is lost`)
    }
    const isReported = (value: string): boolean =>
      listed.some(({ before, cause }) => before === value || cause === 'conflict' || cause === 'lifetime')
    for (const value of rivals ?? [])
      if (fields.get('shared') !== value && !hidden.includes(value) && !isReported(value))
        fail(`${key} has lost the concurrent value ${value}`)
    if (listed.length === 0 && hidden.some((value) => JSON.stringify(value).includes(badMark)))
      fail(`${key} hides a value of the rogue, and is not listed`)
    if (ledger.damaged.has(key)) verdict.counts[isRight ? (listed.length > 0 ? 'rightAndListed' : 'right') : 'listed']++
  }
  return verdict
}

function isWithin(a: string, b: string): boolean {
  return a === b || a.startsWith(`${b}.`) || b.startsWith(`${a}.`)
}

function isWholeEntry(findings: UndoReport['review']): boolean {
  return findings.some(({ field }) => field === undefined)
}

async function readFields(
  space: AnySpace,
  key: string,
): Promise<{ fields: Map<string, unknown>; hidden: unknown[]; isDisputed: boolean }> {
  const read = await space.read(key)
  const fields = new Map<string, unknown>()
  if (read === undefined) return { fields, hidden: [], isDisputed: false }
  const { type, value, conflicts = [] } = read
  const items = type === 'text' ? String(value).split(' ').filter(Boolean) : Array.isArray(value) ? value : undefined
  // An item that occurs twice counts as 2, which no ledger expects.
  if (items !== undefined) for (const item of items) fields.set(String(item), fields.has(String(item)) ? 2 : true)
  else if (type === 'record') flatten(value, '', fields)
  else fields.set('', value)
  const handle = type === 'record' ? space.record(key) : type === 'register' ? space.register(key) : undefined
  const hidden = ((await handle?.siblings()) ?? []).map((sibling) => sibling.value)
  // A decision leaves the values that it has rejected in the entry.
  return { fields, hidden: conflicts.length > 0 ? hidden : [], isDisputed: conflicts.length > 0 }
}

function flatten(value: unknown, name: string, fields: Map<string, unknown>): void {
  if (typeof value !== 'object' || value === null) return void fields.set(name, value)
  for (const [inner, each] of Object.entries(value)) flatten(each, name === '' ? inner : `${name}.${inner}`, fields)
}
