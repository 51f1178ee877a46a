/**
 * The naive oracle: every conflict of a history, found by looking at all of it. It compares each delta with each other,
 * knows in full what each writer had seen, and has its own plain notion of every rule.
 */
import { decodeChange } from '@automerge/automerge'
import { ContentDeleted, ContentType, Item, decodeUpdate } from 'yjs'
import { decodeValue } from '../../../src/base/msgpack.ts'
import type { Value } from '../../../src/base/value.ts'
import { pathValue } from '../../../src/crdt/merge-cell.ts'
import { timeToMs } from '../../../src/crdt/clock.ts'
import type { Delta } from '../../../src/crdt/delta.ts'
import type { Dot } from '../../../src/crdt/dot.ts'
import type { Written } from './conflicts.test-kit.ts'
import { caseId } from '../../../src/conflicts/record/case.ts'
import { dotName } from '../../../src/conflicts/dots.ts'
import { threadId } from '../../../src/conflicts/record/thread.ts'
import type { RuleDeclaration } from '../../../src/conflicts/rule-set.ts'

/** What a delta did, in plain words. */
interface Fact {
  readonly key: string
  readonly type: number
  readonly names: readonly string[]
  readonly raw: Value
  /** Undefined where it was removed. */
  readonly value: Value | undefined
}

interface Act {
  readonly dot: Dot
  readonly name: string
  readonly time: number
  /** It closes a case by itself. */
  readonly isClosing: boolean
  readonly facts: readonly Fact[]
  readonly deleted: readonly string[]
  /** Cases that it decides, and what it says of each. */
  readonly decides: ReadonlyMap<string, string>
  /** Had its writer seen that other? */
  saw(other: Dot): boolean
}

export interface Expected {
  readonly branches: ReadonlySet<string>
  readonly isOpen: boolean
  /** Shown where the model and the replicas differ. */
  readonly about: string
}

function actOf({ delta, seen }: Written): Act {
  const facts: Fact[] = []
  const keys = new Set<string>()
  const decides = new Map<string, string>()
  for (const { key, type, path, value } of delta.writes) {
    const raw = pathValue(path)
    const held = value && decodeValue(value)
    if (key.startsWith('\u0000case/') && (raw as Value[])[0] === 'd') {
      const { kind, branch, value: written, action } = held as { [name: string]: Value }
      decides.set(key.slice('\u0000case/'.length), JSON.stringify([kind, branch, written, action]))
    }
    // Repairs only complete a decision.
    if (key.startsWith('\u0000') || ['policy:evidence', 'policy:restore'].includes(delta.agent)) continue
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
    // A decision removes what lost, which contradicts no other write.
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

/** Subjects over which these two are against each other. */
type Judge = (a: Act, b: Act, rule: RuleDeclaration) => Value[][]

const bothWays =
  (one: Judge): Judge =>
  (a, b, rule) => [...one(a, b, rule), ...one(b, a, rule)]

const fieldOf = (fact: Fact, field: unknown): boolean =>
  field === undefined ? fact.type === 1 : fact.type === 2 && same(fact.names, [field])

const pairs = (a: Act, b: Act): [Fact, Fact][] =>
  a.facts.filter(isPut).flatMap((x) => b.facts.filter(isPut).map((y): [Fact, Fact] => [x, y]))

interface Place {
  readonly left: string
  readonly right: string
  readonly isAppend: boolean
}

/** Letter by letter, as Yjs itself decodes an edit. */
function editOf(
  { facts }: Act,
  key: string,
): { readonly places: readonly Place[]; readonly gone: ReadonlySet<string> } {
  const updates = facts.flatMap(({ key: at, type, raw, value }) => {
    const isFold = Array.isArray(raw) && Array.isArray(raw[0])
    return at === key && type === 10 && !isFold && value instanceof Uint8Array ? [decodeUpdate(value)] : []
  })
  const own = new Set<string>()
  for (const { structs } of updates) {
    for (const { id, length } of structs) for (let at = 0; at < length; at++) own.add(`${id.client} ${id.clock + at}`)
  }
  const gone = new Set<string>()
  for (const { ds } of updates) {
    for (const [client, stretches] of ds.clients) {
      for (const { clock, len } of stretches) for (let at = 0; at < len; at++) gone.add(`${client} ${clock + at}`)
    }
  }
  const places: Place[] = []
  for (const { structs } of updates) {
    for (const struct of structs) {
      if (!(struct instanceof Item)) continue
      const { origin, rightOrigin } = struct
      // Some hold maps only: a write there is no passage, and neither is the value that it replaces.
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

/** What a delta did to the places of a document: gave them a value, or took away what was there (null), or wrote inside. */
interface Places {
  readonly set: ReadonlyMap<string, string | null>
  readonly inside: ReadonlySet<string>
}

/** Documents of the histories hold numbers, and maps of numbers. */
function placesOf({ facts }: Act, key: string): Places {
  const set = new Map<string, string | null>()
  const inside = new Set<string>()
  const held = facts.flatMap(({ key: at, raw, value }) => {
    const isFold = Array.isArray(raw) && (key.startsWith('d-') || Array.isArray(raw[0]))
    return at === key && value instanceof Uint8Array && !isFold ? [value] : []
  })
  // By what made it: a map of this very delta, and where it stands.
  const made = new Map<string, { readonly at: string; readonly fields: Map<string, Value> }>()
  const put = (name: string, home: string, at: string, field: string, value: Value | undefined): void => {
    const own = made.get(home)
    if (own !== undefined) {
      if (value === undefined) own.fields.delete(field)
      else own.fields.set(field, value)
      const sorted = [...own.fields].sort(([x], [y]) => (x < y ? -1 : 1))
      if (set.get(own.at) !== null) set.set(own.at, JSON.stringify(sorted))
      return
    }
    if (typeof value === 'object') made.set(name, { at, fields: new Map() })
    set.set(at, value === undefined ? null : typeof value === 'object' ? '[]' : JSON.stringify(value))
  }
  if (key.startsWith('d-')) {
    const own = new Set<string>()
    for (const { ops, startOp, actor } of held.map(decodeChange).sort((a, b) => a.startOp - b.startOp)) {
      for (const [at, { action, obj, key: field = '', value, pred }] of ops.entries()) {
        const name = `${startOp + at}@${actor}`
        own.add(name)
        if (obj !== '_root' && !made.has(obj)) inside.add(obj)
        const given = action === 'del' ? undefined : action === 'makeMap' ? {} : (value as Value)
        put(name, obj, JSON.stringify([obj, field]), field, given)
        if (made.has(obj)) continue
        for (const one of pred) if (!own.has(one)) set.set(JSON.stringify([one]), null)
      }
    }
  } else {
    const nameOf = ({ client, clock }: { client: number; clock: number }): string => `${client}-${clock}`
    const updates = held.map(decodeUpdate)
    const items = updates.flatMap(({ structs }) => structs.filter((struct) => struct instanceof Item))
    const isOwn = (name: string): boolean => items.some(({ id }) => nameOf(id) === name)
    for (const { ds } of updates) {
      for (const [client, stretches] of ds.clients) {
        for (const { clock, len } of stretches) {
          for (let at = clock; at < clock + len; at++) {
            const name = nameOf({ client, clock: at })
            if (!isOwn(name)) set.set(JSON.stringify([name]), null)
          }
        }
      }
    }
    // A write over a value names only that value, and takes its place.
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
      if (typeof parent === 'object' && parent !== null && !made.has(home)) inside.add(home)
      if (content instanceof ContentDeleted) continue
      put(name, ...spot, content instanceof ContentType ? {} : (content.getContent()[0] as Value))
    }
  }
  return { set, inside }
}

const judges: Record<string, Judge> = {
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
      const [one, other] = [x.value, y.value] as unknown as { owner: string | null; until: number }[]
      if (!one?.owner || !other?.owner || one.owner === other.owner) return []
      return one.until < timeToMs(b.time) || other.until < timeToMs(a.time) ? [] : [[x.key]]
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
      const one = editOf(a, key)
      const other = editOf(b, key)
      const isWithin = (places: readonly Place[], gone: ReadonlySet<string>): boolean =>
        places.some(({ left, right }) => gone.has(left) && gone.has(right))
      const shared = [...one.gone].filter((name) => other.gone.has(name)).length
      const isOver =
        one.places.some((x) =>
          other.places.some((y) => (x.left !== '' && x.left === y.left) || (x.right !== '' && x.right === y.right)),
        ) ||
        isWithin(one.places, other.gone) ||
        isWithin(other.places, one.gone) ||
        (shared > 0 && (shared < one.gone.size || shared < other.gone.size))
      return isOver ? [[key]] : []
    })
  },
  document: (a, b) => {
    const keys = new Set(a.facts.map(({ key }) => key).filter((key) => key.startsWith('d-') || key.startsWith('m-')))
    return [...keys].flatMap((key) => {
      const [one, other] = [placesOf(a, key), placesOf(b, key)]
      const inside = (places: Places, at: string): boolean => places.inside.has((JSON.parse(at) as string[]).join())
      return [...new Set([...one.set.keys(), ...other.set.keys()])]
        .filter((at) => {
          const [x, y] = [one.set.get(at), other.set.get(at)]
          if (x !== undefined && y !== undefined) return x !== y
          return x === undefined ? inside(one, at) : inside(other, at)
        })
        .map((at) => [key, ...(JSON.parse(at) as string[])])
    })
  },
  // Of this one function: both put a status of `doing`.
  custom: (a, b, rule) => {
    const keys = rule['keys'] as string[]
    const isDoing = ({ facts }: Act): boolean =>
      facts.some(({ key, names, value }) => keys.includes(key) && same(names, ['status']) && value === 'doing')
    return isDoing(a) && isDoing(b) ? [keys] : []
  },
  types: (a, b) => pairs(a, b).flatMap(([x, y]) => (x.key === y.key && x.type !== y.type ? [[x.key]] : [])),
}

/** Two that are against each other. */
interface Pair {
  readonly a: Act
  readonly b: Act
  readonly rule: RuleDeclaration
  readonly subject: Value[]
}

/** Every case that the history comes to, by id. */
export function conflictsOf(
  space: string,
  written: readonly Written[],
  rules: readonly RuleDeclaration[],
): Map<string, Expected> {
  const acts = written.map(actOf)
  const found = new Map<string, Pair[]>()
  const threads = new Map<string, Act[]>()
  // A decision comes into its thread when it is met here: deltas stand in an order in which causes come first.
  const decisionsOf = new Map<string, Act[]>()
  const threadOfCase = new Map<string, string>()
  const judged: Pair[] = []
  for (const [at, b] of acts.entries()) {
    for (const a of acts.slice(0, at)) {
      if (a.saw(b.dot) || b.saw(a.dot)) continue
      for (const rule of rules) {
        for (const subject of judges[rule.rule]?.(a, b, rule) ?? []) judged.push({ a, b, rule, subject })
      }
    }
  }
  // Ids depend on earlier decisions, and which case a decision is on depends on ids: until nothing moves.
  for (;;) {
    const before = found.size
    for (const { a, b, rule, subject } of judged) {
      const name = rule.name ?? rule.rule
      const thread = threadId(name, subject)
      const both = (threads.get(thread) ?? []).filter((one) => a.saw(one.dot) && b.saw(one.dot))
      const last = both.filter((one) => !both.some((later) => later.saw(one.dot)))
      const id = caseId(
        space,
        name,
        subject,
        last.map(({ dot }) => dot),
      )
      threadOfCase.set(id, thread)
    }
    threads.clear()
    for (const act of acts) {
      const decided = new Set([...act.decides.keys()].flatMap((id) => threadOfCase.get(id) ?? []))
      for (const thread of decided) threads.set(thread, [...(threads.get(thread) ?? []), act])
    }
    found.clear()
    for (const pair of judged) {
      const { a, b, rule, subject } = pair
      const name = rule.name ?? rule.rule
      const both = (threads.get(threadId(name, subject)) ?? []).filter((one) => a.saw(one.dot) && b.saw(one.dot))
      const last = both.filter((one) => !both.some((later) => later.saw(one.dot)))
      const id = caseId(
        space,
        name,
        subject,
        last.map(({ dot }) => dot),
      )
      const pairs = found.get(id) ?? []
      found.set(id, pairs)
      pairs.push(pair)
    }
    if (found.size === before) break
  }
  for (const act of acts) {
    for (const id of act.decides.keys()) decisionsOf.set(id, [...(decisionsOf.get(id) ?? []), act])
  }
  return new Map(
    Array.from(found, ([id, pairs]) => {
      const [{ rule, subject }] = pairs as [Pair]
      const branches = new Set(pairs.flatMap(({ a, b }) => [a, b]))
      const decisions = decisionsOf.get(id) ?? []
      const last = decisions.filter((one) => !decisions.some((later) => later.saw(one.dot)))
      const isContradictory =
        new Set(last.flatMap(({ decides, isClosing }) => (isClosing ? [] : [decides.get(id)]))).size > 1
      const knewAll = last.some((one) => [...branches].every(({ dot }) => one.saw(dot)))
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

/** For whoever reads a failing history. */
export function storyOf(written: readonly Written[]): string {
  return written
    .map(({ delta, seen }) => ({ delta: plainly(delta), seen }))
    .filter(({ delta }) => delta.writes.length > 0 || delta.clears.length > 0)
    .map(({ delta, seen }) => `${tell(delta)} having seen ${Array.from(seen, ([o, s]) => `${o[0]}${s}`).join(' ')}`)
    .join('\n')
}

function tell({ origin, seq, writes, clears }: Delta): string {
  const did = writes.map(
    ({ key, path, value }) =>
      `${key}${JSON.stringify(pathValue(path))}=${value ? JSON.stringify(decodeValue(value)) : 'gone'}`,
  )
  return `${origin[0]}${seq}: ${[...did, ...clears.map(({ key }) => `${key} cleared`)].join(', ')}`
}

/** Without what the system writes, but for decisions. */
function plainly(delta: Delta): Delta {
  const writes = delta.writes.filter(
    ({ key, path }) =>
      !key.startsWith('\u0000') || (key.startsWith('\u0000case') && (pathValue(path) as Value[])[0] === 'd'),
  )
  return { ...delta, writes }
}
