/**
 * The oracle for invariants. It uses neither indexes nor deltas: it reads the final state as an application would, and
 * requires that exactly its violations are open or were accepted by a decision. Effects are checked against all
 * receipts ever written.
 */
import { decodeValue } from '../../../src/base/encoding/msgpack.ts'
import { isObject, type Value } from '../../../src/base/encoding/value.ts'
import type { Conflict } from '../../../src/conflicts/resolve/evidence.ts'
import type { RuleDeclaration } from '../../../src/conflicts/rule-set.ts'
import { pathValue } from '../../../src/crdt/cell-model-and-merge.ts'
import { counter } from '../../../src/crdt/types/counter.ts'
import { log } from '../../../src/crdt/types/log.ts'
import { record } from '../../../src/crdt/types/record.ts'
import type { Site, Written } from './conflicts.test-kit.ts'

const kinds = ['unique', 'reference', 'bound', 'schema', 'effect']

export function isInvariant({ rule }: { readonly rule: string }): boolean {
  return kinds.includes(rule)
}

type Fields = Readonly<Record<string, Value | undefined>>

/** The subjects that are violated in the state of a site. The schema is that of the random histories. */
function violated(site: Site, rule: RuleDeclaration & Readonly<Record<string, unknown>>): readonly Value[][] {
  const keys = site.keys().filter((key) => !key.startsWith('.skein/system/'))
  const records = keys.map((key) => ({ key, fields: site.read(key, record) as Fields }))
  const field = rule['field'] as string
  switch (rule.rule) {
    case 'unique':
      return [...Map.groupBy(records, ({ fields }) => fields[field])].flatMap(([value, all]) =>
        value !== undefined && all.length > 1 ? [[value]] : [],
      )
    case 'reference':
      return records.flatMap(({ key, fields }) => {
        const name = fields[field]
        const parent = typeof name === 'string' ? String(rule['to']) + name : undefined
        return parent === undefined || keys.includes(parent) ? [] : [[parent, key]]
      })
    case 'bound': {
      const summed = rule['keys'] as string[]
      const sum = summed.reduce((all, key) => all + (site.read(key, counter) as number), 0)
      return sum < Number(rule['min']) ? [summed] : []
    }
    default:
      return records.flatMap(({ key, fields: { status, owner } }) => {
        const hasOwner = owner !== undefined && (typeof owner !== 'string' || /^[x-z]$/.test(owner))
        return (status === 'done' || status === 'failed') && !hasOwner ? [[key]] : []
      })
  }
}

/** The idempotency keys that got two different receipts. With a key field, only receipts that were written with it count. */
function paidTwice(
  written: readonly Written[],
  rule: RuleDeclaration & { readonly rule: 'effect' },
): readonly Value[][] {
  const receipts = new Map<Value, Set<Value>>()
  for (const { delta } of written) {
    const objects = new Map<string, { readonly key: string; fields: Fields }>()
    for (const { key, type, path, value } of delta.writes) {
      if (value === undefined || (type !== record.id && type !== log.id)) continue
      const held = decodeValue(value)
      const name = type === log.id ? key + path : key
      const fields = type === log.id ? held : { [(pathValue(path) as string[]).join('.')]: held }
      if (isObject(fields)) objects.set(name, { key, fields: { ...objects.get(name)?.fields, ...fields } })
    }
    for (const { key, fields } of objects.values()) {
      const receipt = fields[rule['receipt'] as string]
      const under = rule['key'] === undefined ? key : fields[rule['key'] as string]
      if (receipt !== undefined && under !== undefined)
        receipts.set(under, (receipts.get(under) ?? new Set<Value>()).add(receipt))
    }
  }
  return [...receipts].flatMap(([under, all]) => (all.size > 1 ? [[under]] : []))
}

export function invariantDifferences(
  site: Site,
  written: readonly Written[],
  rules: readonly RuleDeclaration[],
): string[] {
  const all = site.all()
  return rules.filter(isInvariant).flatMap((rule) => {
    const name = rule.name ?? rule.rule
    const isEffect = rule.rule === 'effect'
    const expected = (isEffect ? paidTwice(written, rule) : violated(site, rule)).map((subject) =>
      JSON.stringify(subject),
    )
    const cases = Map.groupBy(
      all.filter((conflict) => conflict.rule === name),
      ({ subject }) => JSON.stringify(subject),
    )
    const isReported = ({ state, decisions }: Conflict): boolean =>
      state === 'open' || decisions.some(({ agent }) => agent !== 'policy:evidence')
    const mismatches = expected
      .filter((subject) => cases.get(subject)?.some(isReported) !== true)
      .map((subject) => `${name} ${subject} is missing`)
    for (const [subject, ofSubject] of cases) {
      const open = ofSubject.filter(({ state }) => state === 'open')
      const isDecided = ofSubject.some(({ decisions }) => decisions.length > 0)
      if (!isDecided && ofSubject.length > 1) mismatches.push(`${name} ${subject} has ${ofSubject.length} cases`)
      if (expected.includes(subject) || (isEffect && rule['key'] !== undefined)) continue
      if (isEffect || open.some(({ contradictory }) => !contradictory))
        mismatches.push(`${name} ${subject} is raised, but the invariant holds`)
    }
    return mismatches
  })
}
