/**
 * The naive oracle: finds every conflict of a history by brute force. It compares all pairs of deltas, knows each
 * writer's full causal context, and has its own simple implementation of every rule.
 */
import { decodeChange } from '@automerge/automerge'
import { ContentDeleted, ContentType, Item, decodeUpdate } from 'yjs'
import { decodeValue } from '../../../src/base/encoding/msgpack.ts'
import type { Value } from '../../../src/base/encoding/value.ts'
import { pathValue } from '../../../src/crdt/cell-model-and-merge.ts'
import { timeToMs } from '../../../src/crdt/hybrid-clock.ts'
import type { Delta } from '../../../src/crdt/delta.ts'
import type { Dot } from '../../../src/crdt/version-vector.ts'
import type { Written } from './conflicts.test-kit.ts'
import { caseId } from '../../../src/conflicts/record/case.ts'
import { dotName } from '../../../src/conflicts/dot-codec.ts'
import { decisionHistoryId } from '../../../src/conflicts/record/decision-history.ts'
import type { RuleDeclaration } from '../../../src/conflicts/rule-set.ts'

/** One decoded write of a delta. */
interface Fact {
  readonly key: string
  readonly type: number
  readonly names: readonly string[]
  readonly raw: Value
  /** Undefined for a removal. */
  readonly value: Value | undefined
}

interface Act {
  readonly dot: Dot
  readonly name: string
  readonly time: number
  /** True for an automatic closure. */
  readonly isClosing: boolean
  readonly facts: readonly Fact[]
  readonly deleted: readonly string[]
  /** The choice that the delta makes for each case that it decides. */
  readonly decides: ReadonlyMap<string, string>
  /** Reports whether the writer had seen the other delta. */
  saw(other: Dot): boolean
}

export interface Expected {
  readonly branches: ReadonlySet<string>
  readonly isOpen: boolean
  /** A description for failure messages. */
  readonly about: string
}

function actOf({ delta, seen }: Written): Act {
  const facts: Fact[] = []
  const keys = new Set<string>()
  const decides = new Map<string, string>()
  for (const { key, type, path, value } of delta.writes) {
    const raw = pathValue(path)
    const held = value && decodeValue(value)
    if (key.startsWith('.skein/system/case/') && (raw as Value[])[0] === 'd') {
      const { kind, branch, value: written, action } = held as { [name: string]: Value }
      decides.set(key.slice('.skein/system/case/'.length), JSON.stringify([kind, branch, written, action]))
    }
    // Repairs only complete a decision.
    if (key.startsWith('.skein/system/') || ['policy:evidence', 'policy:restore'].includes(delta.agent)) continue
    keys.add(key)
    const names = Array.isArray(raw) ? (raw as string[]) : []
    facts.push({ key, type, names, raw, value: held })
  }
  const deleted = delta.clears.map(({ key }) => key).filter((key) => !keys.has(key))
  const { origin, seq } = delta
  return {
    dot: { origin, seq },
    name: dotName(delta),
    time: delta.time,
    isClosing: delta.agent === 'policy:evidence',
    // A decision only removes the losing values, which conflicts with no other write.
    facts: decides.size > 0 ? facts.filter(isPut) : facts,
    deleted,
    decides,
    saw: (other) => other.seq <= (seen.get(other.origin) ?? 0) && dotName(other) !== dotName(delta),
  }
}

const same = (a: unknown, b: unknown): boolean => JSON.stringify(a) === JSON.stringify(b)
const isPut = ({ value }: Fact): boolean => value !== undefined
const startsWith = (long: readonly string[], short: readonly string[]): boolean =>
  short.length <= long.length && short.every((name, at) => name === long[at])
const subjectOf = ({ key, type, names }: Fact): Value[] => [key, type, type === 2 ? names : []]

/** Returns the subjects on which two deltas conflict. */
type Evaluator = (a: Act, b: Act, rule: Readonly<Record<string, unknown>>) => Value[][]

const bothWays =
  (evaluate: Evaluator): Evaluator =>
  (a, b, rule) => [...evaluate(a, b, rule), ...evaluate(b, a, rule)]

const fieldOf = (fact: Fact, field: unknown): boolean =>
  field === undefined ? fact.type === 1 : fact.type === 2 && same(fact.names, [field])

const pairs = (a: Act, b: Act): [Fact, Fact][] =>
  a.facts.filter(isPut).flatMap((x) => b.facts.filter(isPut).map((y): [Fact, Fact] => [x, y]))

interface InsertionPoint {
  readonly left: string
  readonly right: string
  readonly isAppend: boolean
}

/** Decodes an edit character by character, using Yjs itself. */
function editOf(
  { facts }: Act,
  key: string,
): { readonly places: readonly InsertionPoint[]; readonly gone: ReadonlySet<string> } {
  const updates = facts.flatMap(({ key: at, type, raw, value }) => {
    const isSnapshot = Array.isArray(raw) && Array.isArray(raw[0])
    return at === key && type === 10 && !isSnapshot && value instanceof Uint8Array ? [decodeUpdate(value)] : []
  })
  const own = new Set<string>()
  for (const { structs } of updates) {
    for (const { id, length } of structs) for (let at = 0; at < length; at++) own.add(`${id.client} ${id.clock + at}`)
  }
  const gone = new Set<string>()
  for (const { ds } of updates) {
    for (const [client, ranges] of ds.clients) {
      for (const { clock, len } of ranges) for (let at = 0; at < len; at++) gone.add(`${client} ${clock + at}`)
    }
  }
  const places: InsertionPoint[] = []
  for (const { structs } of updates) {
    for (const struct of structs) {
      if (!(struct instanceof Item)) continue
      const { origin, rightOrigin } = struct
      // These documents hold only maps, so neither a write nor the value that it replaces is a passage.
      if (key.startsWith('m-')) {
        if (origin !== null) gone.delete(`${origin.client} ${origin.clock}`)
        continue
      }
      const right = rightOrigin === null ? '' : `${rightOrigin.client} ${rightOrigin.clock}`
      const beginning = rightOrigin === null ? 'start' : ''
      const left = origin === null ? beginning : `${origin.client} ${origin.clock}`
      if (!own.has(left))
        places.push({ left, right: own.has(right) ? '' : right, isAppend: origin !== null && right === '' })
    }
  }
  const removed = new Set([...gone].filter((name) => !own.has(name)))
  return { places: places.filter(({ isAppend }) => !isAppend || removed.size > 0), gone: removed }
}

/** What a delta did to the locations of a document: set a value, removed it (null), or wrote inside it. */
interface Locations {
  readonly set: ReadonlyMap<string, string | null>
  readonly inside: ReadonlySet<string>
}

/** The generated documents hold only numbers and maps of numbers. */
function locationsOf({ facts }: Act, key: string): Locations {
  const set = new Map<string, string | null>()
  const inside = new Set<string>()
  const held = facts.flatMap(({ key: at, raw, value }) => {
    const isSnapshot = Array.isArray(raw) && (key.startsWith('d-') || Array.isArray(raw[0]))
    return at === key && value instanceof Uint8Array && !isSnapshot ? [value] : []
  })
  // The maps that this delta created, with their locations, by the creating operation.
  const created = new Map<string, { readonly at: string; readonly fields: Map<string, Value> }>()
  const put = (name: string, parent: string, at: string, field: string, value: Value | undefined): void => {
    const own = created.get(parent)
    if (own !== undefined) {
      if (value === undefined) own.fields.delete(field)
      else own.fields.set(field, value)
      const sorted = [...own.fields].sort(([x], [y]) => (x < y ? -1 : 1))
      if (set.get(own.at) !== null) set.set(own.at, JSON.stringify(sorted))
      return
    }
    if (typeof value === 'object') created.set(name, { at, fields: new Map() })
    set.set(at, value === undefined ? null : typeof value === 'object' ? '[]' : JSON.stringify(value))
  }
  if (key.startsWith('d-')) {
    const own = new Set<string>()
    for (const { ops, startOp, actor } of held.map(decodeChange).sort((a, b) => a.startOp - b.startOp)) {
      for (const [at, { action, obj, key: field = '', value, pred }] of ops.entries()) {
        const name = `${startOp + at}@${actor}`
        own.add(name)
        if (obj !== '_root' && !created.has(obj)) inside.add(obj)
        const given = action === 'del' ? undefined : action === 'makeMap' ? {} : (value as Value)
        put(name, obj, JSON.stringify([obj, field]), field, given)
        if (created.has(obj)) continue
        for (const operation of pred) if (!own.has(operation)) set.set(JSON.stringify([operation]), null)
      }
    }
  } else {
    const nameOf = ({ client, clock }: { client: number; clock: number }): string => `${client}-${clock}`
    const updates = held.map(decodeUpdate)
    const items = updates.flatMap(({ structs }) => structs.filter((struct) => struct instanceof Item))
    const isOwn = (name: string): boolean => items.some(({ id }) => nameOf(id) === name)
    for (const { ds } of updates) {
      for (const [client, ranges] of ds.clients) {
        for (const { clock, len } of ranges) {
          for (let at = clock; at < clock + len; at++) {
            const name = nameOf({ client, clock: at })
            if (!isOwn(name)) set.set(JSON.stringify([name]), null)
          }
        }
      }
    }
    // A write over an existing value names only that value, and inherits its location.
    const spots = new Map<string, readonly [home: string, at: string, field: string]>()
    for (const { id, origin, parent, parentSub, content } of items) {
      const name = nameOf(id)
      const home = typeof parent === 'string' ? parent : parent === null ? '' : nameOf(parent as Item['id'])
      const before = origin === null ? undefined : nameOf(origin)
      const spot = (before === undefined ? undefined : spots.get(before)) ?? [
        home,
        JSON.stringify(before === undefined ? [home, parentSub] : [before]),
        parentSub ?? '',
      ]
      spots.set(name, spot)
      if (typeof parent === 'object' && parent !== null && !created.has(home)) inside.add(home)
      if (content instanceof ContentDeleted) continue
      put(name, ...spot, content instanceof ContentType ? {} : (content.getContent()[0] as Value))
    }
  }
  return { set, inside }
}

const evaluators: Record<string, Evaluator> = {
  field: (a, b, rule) =>
    pairs(a, b).flatMap(([x, y]) => {
      const fields = rule['fields'] as readonly string[] | undefined
      if (fields !== undefined && ![x, y].every(({ names }) => fields.includes(names[0] as string))) return []
      if (x.key !== y.key || x.type !== y.type || (x.type !== 1 && x.type !== 2)) return []
      if (same(x.raw, y.raw)) return same(x.value, y.value) ? [] : [[x.key, x.type, []]]
      if (x.type !== 2) return []
      const [upper, lower] = x.names.length < y.names.length ? [x, y] : [y, x]
      if (!startsWith(lower.names, upper.names) || same(upper.value, {})) return []
      return [[x.key, x.type, []]]
    }),
  delete: bothWays((a, b) =>
    b.facts.filter(isPut).flatMap((put) => {
      const subjects: Value[][] = a.deleted.includes(put.key) ? [[put.key]] : []
      for (const gone of a.facts) {
        if (gone.value !== undefined || gone.key !== put.key || gone.type !== put.type) continue
        if (gone.type !== 1 && gone.type !== 2) continue
        if (startsWith(put.names, gone.names)) subjects.push([gone.key])
      }
      return subjects
    }),
  ),
  claim: (a, b) =>
    pairs(a, b).flatMap(([x, y]) => {
      if (x.type !== 8 || y.type !== 8 || x.key !== y.key) return []
      const [first, second] = [x.value, y.value] as unknown as { owner: string | null; until: number }[]
      if (!first?.owner || !second?.owner || first.owner === second.owner) return []
      return first.until < timeToMs(b.time) || second.until < timeToMs(a.time) ? [] : [[x.key]]
    }),
  exclusive: (a, b, rule) =>
    pairs(a, b).flatMap(([x, y]) => {
      if (x.key !== y.key || !fieldOf(x, rule['field']) || !fieldOf(y, rule['field']) || same(x.value, y.value))
        return []
      const groups = rule['values'] as Value[][]
      const against = groups.some((group) => group.includes(x.value as Value) && group.includes(y.value as Value))
      return against ? [subjectOf(x)] : []
    }),
  transition: (a, b, rule) =>
    pairs(a, b).flatMap(([x, y]) => {
      if (x.key !== y.key || !fieldOf(x, rule['field']) || !fieldOf(y, rule['field']) || same(x.value, y.value))
        return []
      const isFirst = a.time === b.time ? a.dot.origin < b.dot.origin : a.time < b.time
      const [from, to] = isFirst ? [x.value, y.value] : [y.value, x.value]
      const steps = rule['steps'] as Record<string, Value[]>
      if (typeof from !== 'string' || typeof to !== 'string') return []
      return (steps[from] ?? []).includes(to) ? [] : [subjectOf(x)]
    }),
  stale: bothWays((a, b, rule) =>
    a.facts.flatMap(({ key, type, names, value }) => {
      if (type !== 2 || value === undefined || names.length !== 2 || names[0] !== rule['field']) return []
      const read = names[1] as string
      return b.deleted.includes(read) || b.facts.some((fact) => fact.key === read) ? [[key, read]] : []
    }),
  ),
  fence: bothWays((a, b, rule) =>
    a.facts.flatMap(({ key, type, names, value }) => {
      if (type !== 2 || typeof value !== 'number' || names.length !== 2 || names[0] !== rule['field']) return []
      const isFirst = a.time === b.time ? a.dot.origin < b.dot.origin : a.time < b.time
      const held = b.facts.find((fact) => fact.key === names[1] && fact.type === 8)?.value as
        | { fence: number }
        | undefined
      return held !== undefined && value < held.fence && !isFirst ? [[names[1] as string, key]] : []
    }),
  ),
  text: (a, b) => {
    const keys = new Set(a.facts.filter(({ type }) => type === 10).map(({ key }) => key))
    return [...keys].flatMap((key) => {
      const first = editOf(a, key)
      const other = editOf(b, key)
      const isWithin = (places: readonly InsertionPoint[], gone: ReadonlySet<string>): boolean =>
        places.some(({ left, right }) => gone.has(left) && gone.has(right))
      const shared = [...first.gone].filter((name) => other.gone.has(name)).length
      const overlaps =
        first.places.some((x) =>
          other.places.some((y) => (x.left !== '' && x.left === y.left) || (x.right !== '' && x.right === y.right)),
        ) ||
        isWithin(first.places, other.gone) ||
        isWithin(other.places, first.gone) ||
        (shared > 0 && (shared < first.gone.size || shared < other.gone.size))
      return overlaps ? [[key]] : []
    })
  },
  document: (a, b) => {
    const keys = new Set(a.facts.map(({ key }) => key).filter((key) => key.startsWith('d-') || key.startsWith('m-')))
    return [...keys].flatMap((key) => {
      const [first, second] = [locationsOf(a, key), locationsOf(b, key)]
      const inside = (places: Locations, at: string): boolean => places.inside.has((JSON.parse(at) as string[]).join())
      return [...new Set([...first.set.keys(), ...second.set.keys()])]
        .filter((at) => {
          const [x, y] = [first.set.get(at), second.set.get(at)]
          if (x !== undefined && y !== undefined) return x !== y
          return x === undefined ? inside(first, at) : inside(second, at)
        })
        .map((at) => [key, ...(JSON.parse(at) as string[])])
    })
  },
  types: (a, b) => pairs(a, b).flatMap(([x, y]) => (x.key === y.key && x.type !== y.type ? [[x.key]] : [])),
}

/** Two conflicting deltas. */
interface Pair {
  readonly a: Act
  readonly b: Act
  readonly rule: RuleDeclaration
  readonly subject: Value[]
}

/** Returns every case that the history should produce, by id. */
export function conflictsOf(
  space: string,
  written: readonly Written[],
  rules: readonly RuleDeclaration[],
): Map<string, Expected> {
  const acts = written.map(actOf)
  const pairsById = new Map<string, Pair[]>()
  const histories = new Map<string, Act[]>()
  // The deltas are in causal order, so decisions are added to their histories in that order.
  const decisionsOf = new Map<string, Act[]>()
  const historyOfCase = new Map<string, string>()
  const conflicting: Pair[] = []
  for (const [at, b] of acts.entries()) {
    for (const a of acts.slice(0, at)) {
      if (a.saw(b.dot) || b.saw(a.dot)) continue
      for (const rule of rules) {
        for (const subject of evaluators[rule.rule]?.(a, b, rule) ?? []) conflicting.push({ a, b, rule, subject })
      }
    }
  }
  // Case ids depend on earlier decisions, and the subject of a decision is known only from its case id, so iterate to a
  // fixed point.
  for (;;) {
    const before = pairsById.size
    for (const { a, b, rule, subject } of conflicting) {
      const name = rule.name ?? rule.rule
      const decisionHistory = decisionHistoryId(name, subject)
      const both = (histories.get(decisionHistory) ?? []).filter(
        (decision) => a.saw(decision.dot) && b.saw(decision.dot),
      )
      const last = both.filter((decision) => !both.some((later) => later.saw(decision.dot)))
      const id = caseId(
        space,
        name,
        subject,
        last.map(({ dot }) => dot),
      )
      historyOfCase.set(id, decisionHistory)
    }
    histories.clear()
    for (const act of acts) {
      const decided = new Set([...act.decides.keys()].flatMap((id) => historyOfCase.get(id) ?? []))
      for (const decisionHistory of decided)
        histories.set(decisionHistory, [...(histories.get(decisionHistory) ?? []), act])
    }
    pairsById.clear()
    for (const pair of conflicting) {
      const { a, b, rule, subject } = pair
      const name = rule.name ?? rule.rule
      const both = (histories.get(decisionHistoryId(name, subject)) ?? []).filter(
        (decision) => a.saw(decision.dot) && b.saw(decision.dot),
      )
      const last = both.filter((decision) => !both.some((later) => later.saw(decision.dot)))
      const id = caseId(
        space,
        name,
        subject,
        last.map(({ dot }) => dot),
      )
      const pairs = pairsById.get(id) ?? []
      pairsById.set(id, pairs)
      pairs.push(pair)
    }
    if (pairsById.size === before) break
  }
  for (const act of acts) {
    for (const id of act.decides.keys()) decisionsOf.set(id, [...(decisionsOf.get(id) ?? []), act])
  }
  return new Map(
    Array.from(pairsById, ([id, pairs]) => {
      const [{ rule, subject }] = pairs as [Pair]
      const branches = new Set(pairs.flatMap(({ a, b }) => [a, b]))
      const decisions = decisionsOf.get(id) ?? []
      const last = decisions.filter((decision) => !decisions.some((later) => later.saw(decision.dot)))
      const isContradictory =
        new Set(last.flatMap(({ decides, isClosing }) => (isClosing ? [] : [decides.get(id)]))).size > 1
      const knewAll = last.some((decision) => [...branches].every(({ dot }) => decision.saw(dot)))
      const namesOf = (acts: readonly Act[]): Set<string> => new Set(acts.map(({ name }) => name))
      return [
        id,
        {
          branches: namesOf([...branches]),
          isOpen: isContradictory || !knewAll,
          about: `${rule.name ?? rule.rule} ${JSON.stringify(subject)}`,
        },
      ]
    }),
  )
}

/** Formats a history for failure messages. */
export function describeHistory(written: readonly Written[]): string {
  return written
    .map(({ delta, seen }) => ({ delta: withoutSystemWrites(delta), seen }))
    .filter(({ delta }) => delta.writes.length > 0 || delta.clears.length > 0)
    .map(
      ({ delta, seen }) =>
        `${describeDelta(delta)} having seen ${Array.from(seen, ([o, s]) => `${o[0]}${s}`).join(' ')}`,
    )
    .join('\n')
}

function describeDelta({ origin, seq, writes, clears }: Delta): string {
  const changes = writes.map(
    ({ key, path, value }) =>
      `${key}${JSON.stringify(pathValue(path))}=${value ? JSON.stringify(decodeValue(value)) : 'gone'}`,
  )
  return `${origin[0]}${seq}: ${[...changes, ...clears.map(({ key }) => `${key} cleared`)].join(', ')}`
}

/** Omits system writes, except decisions. */
function withoutSystemWrites(delta: Delta): Delta {
  const writes = delta.writes.filter(
    ({ key, path }) =>
      !key.startsWith('.skein/system/') ||
      (key.startsWith('.skein/system/case') && (pathValue(path) as Value[])[0] === 'd'),
  )
  return { ...delta, writes }
}
