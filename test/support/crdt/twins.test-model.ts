/**
 * Slow and readable twins of the types. A twin knows no cells, superseded dots or deltas. It gets the events of a
 * history, each with the set of events that its writer had seen, and defines what a replica that knows them must
 * read. The laws compare both after every step of random histories.
 */
import { compareUtf8, binaryString, compareBytes } from '../../../src/base/encoding/bytes.ts'
import { encodeValue } from '../../../src/base/encoding/encode-value.ts'
import { decodeValue } from '../../../src/base/encoding/msgpack.ts'
import { nodeOf, type OriginId } from '../../../src/crdt/version-vector.ts'
import { isFields } from '../../../src/base/encoding/value.ts'
import type { TypeName } from '../../../src/crdt/types/all-types.ts'

export interface Event {
  readonly origin: OriginId
  readonly seq: number
  readonly time: number
  readonly nowMs: number
  readonly agent: string
  /** An operation of the type, or `delete entry` for the whole entry. */
  readonly operation: string
  readonly args: Readonly<Record<string, unknown>>
  /** All events that happened before, transitively. */
  readonly saw: ReadonlySet<Event>
  /** The value of the entry at the writer. An operation on a position means the position in this value. */
  readonly shown: unknown
}

export interface Lost {
  readonly event: Event
  readonly shown: unknown
}

export interface Shown {
  readonly value: unknown
  /** Most recent first. */
  readonly concurrent: readonly Lost[]
}

export interface Twin {
  read(known: ReadonlySet<Event>): Shown
  /** The part of a value that the twin predicts, if not all of it. */
  view?(value: unknown): unknown
  /** The result or rejection that the writer must get, if the type promises one. */
  answer?(event: Event): unknown
  /** The operations that the twin does not model. */
  readonly omits?: readonly string[]
}

/** One value that an event wrote. */
interface Write {
  readonly event: Event
  readonly value: unknown
}

const canonical = (value: unknown): unknown => decodeValue(encodeValue(value))
const bytes = (value: unknown): string => binaryString(encodeValue(value))

function compareEvents(a: Event, b: Event): number {
  return a.time - b.time || (a.origin < b.origin ? -1 : a.origin > b.origin ? 1 : a.seq - b.seq)
}

function oldestFirst<T extends { readonly event: Event }>(writes: readonly T[]): T[] {
  return writes.toSorted((a, b) => compareEvents(a.event, b.event))
}

/** The writes that were not ended by a known event that had seen them. */
function live<W extends { readonly event: Event }>(
  writes: readonly W[],
  known: ReadonlySet<Event>,
  ends: (later: Event, write: W) => boolean,
): W[] {
  const events = [...known]
  return writes.filter((write) => !events.some((later) => later.saw.has(write.event) && ends(later, write)))
}

/** Caches a result that depends only on an event and what it had seen. */
function perEvent<T>(make: (event: Event) => T): (event: Event) => T {
  const known = new WeakMap<Event, { readonly made: T }>()
  return (event) => {
    let entry = known.get(event)
    if (entry === undefined) known.set(event, (entry = { made: make(event) }))
    return entry.made
  }
}

const register: Twin = {
  read(known) {
    const writes = [...known]
      .filter((event) => event.operation === 'set')
      .map((event) => ({ event, value: event.args['value'] }))
    const standing = oldestFirst(live(writes, known, () => true))
    const shown = standing.pop()
    return {
      value: shown && canonical(shown.value),
      concurrent: standing.map(({ event, value }) => ({ event, shown: canonical(value) })).reverse(),
    }
  },
}

interface FieldWrite extends Write {
  readonly path: readonly string[]
}

const isEmptyObject = (value: unknown): boolean => bytes(value) === '\x80'

/** The leaves that a `set` names, whether or not they change anything. */
function leaves(given: object, path: readonly string[] = []): { path: string[]; value: unknown }[] {
  return Object.entries(given)
    .filter(([, value]) => value !== undefined)
    .flatMap(([name, value]: [string, unknown]) => {
      const here = [...path, name]
      const nested = typeof value === 'object' && value !== null && !Array.isArray(value)
      if (nested && Object.values(value).some((field) => field !== undefined)) return leaves(value, here)
      return [{ path: here, value: nested ? {} : value }]
    })
}

const within = (path: readonly string[], prefix: readonly string[]): boolean =>
  prefix.every((name, at) => path[at] === name)
const strictlyBelow = (path: readonly string[], prefix: readonly string[]): boolean =>
  path.length > prefix.length && within(path, prefix)
const same = (a: readonly string[], b: readonly string[]): boolean => a.length === b.length && within(a, b)

/** The leaves that a `set` really wrote: those that changed something at the writer. */
const fieldWrites = perEvent((event: Event): FieldWrite[] => {
  if (event.operation !== 'set' && event.operation !== 'replace') return []
  const before = liveFields(event.saw).filter((write) => !isReplaced(event, write))
  return leaves(event.args['fields'] as object)
    .filter(({ path, value }) => {
      // A value that a concurrent write hides is written again, or the writer would not get what it asked for.
      const shown = path.reduce((outer, name) => (isFields(outer) ? outer[name] : undefined), event.shown)
      if (shown === undefined || isFields(shown) !== isEmptyObject(value)) return true
      const here = before.filter((write) => same(write.path, path))
      if (isEmptyObject(value)) {
        const objectStands = here.length > 0 || before.some((write) => strictlyBelow(write.path, path))
        return !objectStands || here.some((write) => !isEmptyObject(write.value))
      }
      return here.length !== 1 || bytes(here[0]?.value) !== bytes(value)
    })
    .map(({ path, value }) => ({ event, path, value }))
})

/** Whether a `replace` does not name that field. */
function isReplaced({ operation, args }: Event, write: FieldWrite): boolean {
  return operation === 'replace' && !leaves(args['fields'] as object).some(({ path }) => same(path, write.path))
}

function endsField(later: Event, write: FieldWrite): boolean {
  if (isReplaced(later, write)) return true
  if (later.operation === 'delete entry') return true
  if (later.operation === 'unset') {
    const paths = later.args['paths'] as readonly (string | readonly string[])[]
    return paths.some((path) => within(write.path, typeof path === 'string' ? [path] : path))
  }
  if (fieldWrites(later).some(({ path }) => same(path, write.path))) return true
  return leaves(later.args['fields'] as object).some(({ path, value }) => {
    if (!isEmptyObject(value) && strictlyBelow(write.path, path)) return true
    return !isEmptyObject(write.value) && strictlyBelow(path, write.path)
  })
}

function liveFields(known: ReadonlySet<Event>): FieldWrite[] {
  return live([...known].flatMap(fieldWrites), known, endsField)
}

const record: Twin = {
  read(known) {
    const lost: FieldWrite[] = []
    const show = (path: readonly string[], writes: readonly FieldWrite[]): unknown => {
      const scalars = oldestFirst(writes.filter((write) => same(write.path, path) && !isEmptyObject(write.value)))
      const scalar = scalars.pop()
      const object = oldestFirst(writes.filter((write) => !same(write.path, path) || isEmptyObject(write.value)))
      const newestOfObject = object.at(-1)
      if (scalar && (!newestOfObject || compareEvents(scalar.event, newestOfObject.event) > 0)) {
        lost.push(...scalars, ...object)
        return canonical(scalar.value)
      }
      if (scalar) lost.push(...scalars, scalar)
      const names = new Set(
        object.filter((write) => write.path.length > path.length).map((write) => write.path[path.length] as string),
      )
      return Object.fromEntries(
        [...names].map((name) => {
          const here = [...path, name]
          return [
            name,
            show(
              here,
              object.filter((write) => within(write.path, here)),
            ),
          ]
        }),
      )
    }
    const value = show([], liveFields(known))
    const shown = oldestFirst(lost).map(({ event, path, value: field }) => ({
      event,
      shown: { path, value: canonical(field) },
    }))
    return { value, concurrent: shown.reverse() }
  },
}

/**
 * The total that an origin had added, as of its latest event. A deletion resets it to nothing, unless the origin
 * wrote again without having seen the deletion. That restores its whole total.
 */
function totalOf(origin: OriginId, known: ReadonlySet<Event>): number {
  const events = [...known]
  const latest = events.reduce<Event | undefined>((best, event) => {
    if (event.origin !== origin || event.operation !== 'incr') return best
    return best === undefined || event.seq > best.seq ? event : best
  }, undefined)
  if (latest === undefined) return 0
  if (events.some((event) => event.operation === 'delete entry' && event.saw.has(latest))) return 0
  return (latest.args['by'] as number) + totalOf(origin, latest.saw)
}

/** Valid without deletions. */
const counter: Twin = {
  read(known) {
    const origins = new Set([...known].map((event) => event.origin))
    return { value: [...origins].reduce((sum, origin) => sum + totalOf(origin, known), 0), concurrent: [] }
  },
}

/** For set and flag: which elements exist, given that events add and remove them by name. */
function existence(
  elements: (event: Event) => readonly string[],
  bringing: string,
  forbids: (event: Event) => boolean,
): (known: ReadonlySet<Event>) => string[] {
  type Claim = Write & { readonly element: string; readonly value: boolean }
  const claims = perEvent((event: Event): Claim[] => {
    if (event.operation !== bringing && !forbids(event)) return []
    const value = event.operation === bringing
    const before = standing(event.saw)
    return [...new Set(elements(event))]
      .filter((element) => {
        const here = before.filter((claim) => claim.element === element)
        return here.length !== 1 || here[0]?.value !== value
      })
      .map((element) => ({ event, element, value }))
  })
  const ended = perEvent((event: Event): ReadonlySet<string> => {
    const before = standing(event.saw)
    const written = claims(event).map(({ element }) => element)
    if (event.operation === bringing || forbids(event)) return new Set(written)
    return new Set(
      elements(event).filter((element) => before.some((claim) => claim.element === element && claim.value)),
    )
  })
  function standing(known: ReadonlySet<Event>): Claim[] {
    return live([...known].flatMap(claims), known, (later, { element }) => {
      return later.operation === 'delete entry' || ended(later).has(element)
    })
  }
  return (known) => {
    const all = standing(known)
    const yes = all.filter(({ value }) => value).map(({ element }) => element)
    return [...new Set(yes)].filter((element) => !all.some((claim) => claim.element === element && !claim.value))
  }
}

const elementsIn = existence(
  (event) => (event.operation === 'delete entry' ? [] : (event.args['values'] as unknown[]).map(bytes)),
  'add',
  (event) => event.args['wins'] === 'remove',
)

const set: Twin = {
  read(known) {
    const order = (a: string, b: string): number => compareBytes(Buffer.from(a, 'latin1'), Buffer.from(b, 'latin1'))
    return {
      value: elementsIn(known)
        .toSorted(order)
        .map((path) => decodeValue(Buffer.from(path, 'latin1'))),
      concurrent: [],
    }
  },
}

const flagIn = existence(
  (event) => (event.operation === 'delete entry' ? [] : ['it']),
  'enable',
  (event) => event.args['wins'] === 'disable',
)

const flag: Twin = {
  read: (known) => ({ value: flagIn(known).length === 1, concurrent: [] }),
}

interface LogItem extends Write {
  readonly time: number
  readonly index: number
}

/** Later than every item that the writer saw, even if a clock was ahead. */
const logTime = perEvent((event: Event): number => {
  const latest = Math.max(0, ...liveItems(event.saw).map(({ time }) => time))
  return latest > event.time ? latest + 1 : event.time
})

function logOrder(a: LogItem, b: LogItem): number {
  return a.time - b.time || compareEvents(a.event, b.event) || a.index - b.index
}

function appended(event: Event): LogItem[] {
  if (event.operation !== 'append') return []
  const values = event.args['values'] as unknown[]
  const keep = (event.args['keep'] as number | undefined) ?? values.length
  const kept = values.slice(-Math.min(keep, values.length) || values.length)
  return kept.map((value, index) => ({ event, value, index, time: logTime(event) }))
}

/** The items that an append with `keep` removes, of those that its writer saw. */
const cutOff = perEvent((event: Event): ReadonlySet<string> => {
  const keep = event.args['keep'] as number | undefined
  const values = event.args['values'] as unknown[] | undefined
  if (keep === undefined || values === undefined || values.length === 0) return new Set()
  const seen = liveItems(event.saw)
  const room = Math.max(keep - values.length, 0)
  return new Set(seen.slice(0, Math.max(seen.length - room, 0)).map(itemName))
})

function itemName({ event, index }: LogItem): string {
  return `${event.origin} ${event.seq} ${index}`
}

function liveItems(known: ReadonlySet<Event>): LogItem[] {
  return live([...known].flatMap(appended), known, (later, item) => {
    return later.operation === 'delete entry' || cutOff(later).has(itemName(item))
  }).toSorted(logOrder)
}

const log: Twin = {
  read: (known) => ({ value: liveItems(known).map(({ value }) => canonical(value)), concurrent: [] }),
}

/** Predicts which items exist. Their order has a reference model of its own beside the type. */
const list: Twin = {
  read(known) {
    const removed = (event: Event): readonly unknown[] => {
      const { at, count } = event.args as { at: number; count: number }
      return event.operation === 'remove' ? (event.shown as unknown[]).slice(at, at + count) : []
    }
    const inserted = [...known].flatMap((event) => {
      if (event.operation !== 'insert' && event.operation !== 'append') return []
      return (event.args['values'] as unknown[]).map((value) => ({ event, value }))
    })
    const standing = live(inserted, known, (later, item) => {
      return later.operation === 'delete entry' || removed(later).includes(item.value)
    })
    return { value: list.view?.(standing.map(({ value }) => value)), concurrent: [] }
  },
  view: (value) => (value as number[]).toSorted((a, b) => a - b),
}

interface Tenure {
  readonly event: Event
  readonly fence: number
  readonly holder: string | null
  readonly until: number
  readonly ttlMs?: number
  readonly acquiredAt?: string
  /** Whether a second process is known to have this name and fence. */
  readonly isShared?: boolean
}

const rejected = (code: string): { readonly rejected: string } => ({ rejected: code })

/** The outcome of a claim operation at its writer: the result, and the tenure that it writes, if any. */
const claimed = perEvent((event: Event): { readonly answer: unknown; readonly tenure: Tenure | undefined } => {
  const standing = tenures(event.saw)
  const top = standing.at(-1)
  const fence = event.args['fence'] as number
  const owner = (event.args['owner'] as string | undefined) ?? event.agent
  const ttlMs = event.args['ttlMs'] as number
  const until = event.nowMs + ttlMs
  const write = (tenure: Omit<Tenure, 'event'>, answer: unknown): { answer: unknown; tenure: Tenure | undefined } => {
    const only = standing.length === 1 ? top : undefined
    const { fence, holder, until, ttlMs } = tenure
    const alike = only?.fence === fence && only.holder === holder && only.until === until && only.ttlMs === ttlMs
    return { answer, tenure: alike ? undefined : { ...tenure, event } }
  }
  const reject = (code: string): { answer: unknown; tenure: undefined } => ({
    answer: rejected(code),
    tenure: undefined,
  })
  const node = nodeOf(event.origin)
  const isShared = standing.some(
    (each) =>
      each.fence === fence && each.holder === owner && (each.isShared === true || each.acquiredAt !== top?.acquiredAt),
  )
  const isHolder = top?.holder === owner && (!isShared || nodeOf(top.event.origin) === node)
  const held = top && top.holder !== null && top.until >= event.nowMs
  switch (event.operation) {
    case 'check':
      return held && top.fence === fence && isHolder ? { answer: undefined, tenure: undefined } : reject('stale_fence')
    case 'forget':
      return held ? reject('claim_held') : { answer: undefined, tenure: undefined }
    case 'acquire': {
      if (held) return reject('claim_held')
      const next = (top?.fence ?? 0) + 1
      return write(
        { fence: next, holder: owner, until, ttlMs, acquiredAt: node },
        { fence: next, holder: owner, until },
      )
    }
    case 'renew':
      if (top?.fence !== fence || !isHolder) return reject('stale_fence')
      return write({ ...top, until, ttlMs, isShared }, { fence, holder: owner, until })
    case 'release':
      if (top?.fence !== fence || (top.holder !== null && !isHolder)) return reject('stale_fence')
      if (top.holder === null) return { answer: undefined, tenure: undefined }
      return write({ fence, holder: null, until: 0 }, undefined)
    default:
      if (top === undefined) return { answer: undefined, tenure: undefined }
      return write({ fence: top.fence, holder: null, until: 0 }, undefined)
  }
})

/** The live tenures. The current one is last. */
function tenures(known: ReadonlySet<Event>): Tenure[] {
  const written = [...known].flatMap((event) => claimed(event).tenure ?? [])
  const ends = (later: Event): boolean => later.operation === 'forget' || claimed(later).tenure !== undefined
  return live(written, known, ends).toSorted((a, b) => {
    return a.fence - b.fence || compareUtf8(a.event.origin, b.event.origin) || a.event.seq - b.event.seq
  })
}

const claim: Twin = {
  read(known) {
    const standing = tenures(known)
    const top = standing.pop()
    const shown = ({ holder, fence, until }: Tenure): object => ({ holder, fence, until })
    if (top === undefined) return { value: { holder: null, fence: 0, until: 0 }, concurrent: [] }
    const others = oldestFirst(standing.filter(({ holder }) => holder !== null))
    return {
      value: shown(top),
      concurrent: others.map((other) => ({ event: other.event, shown: shown(other) })).reverse(),
    }
  },
  answer: (event) => claimed(event).answer,
}

type Amounts = Readonly<Record<'granted' | 'revoked' | 'spent' | 'held' | 'given' | 'taken', number>>

/** The open reservations of an origin, by id. */
function open(origin: OriginId, known: ReadonlySet<Event>): Map<string, number> {
  const own = [...known].filter((event) => event.origin === origin).toSorted((a, b) => a.seq - b.seq)
  const held = new Map<string, number>()
  let number = 0
  for (const { operation, args } of own) {
    if (operation === 'reserve') held.set(`${origin.slice(16)}-${++number}`, args['amount'] as number)
    else if (operation === 'settle' || operation === 'refund') held.delete(args['id'] as string)
  }
  return held
}

function amountsOf(known: ReadonlySet<Event>, origin?: OriginId): Amounts {
  const events = [...known]
  const own = events.filter((event) => origin === undefined || event.origin === origin)
  const sum = (from: readonly Event[], ...operations: readonly string[]): number =>
    from
      .filter(({ operation }) => operations.includes(operation))
      .reduce((total, { args }) => total + (args['amount'] as number), 0)
  const origins = new Set(own.map((event) => event.origin))
  const toOrigin = events.filter(({ args }) => args['to'] === origin)
  return {
    granted: sum(own, 'grant'),
    revoked: sum(own, 'revoke'),
    spent: sum(own, 'spend', 'settle') - sum(own, 'reimburse'),
    held: [...origins]
      .flatMap((origin) => [...open(origin, known).values()])
      .reduce((total, amount) => total + amount, 0),
    given: sum(own, 'transfer'),
    taken: sum(toOrigin, 'transfer'),
  }
}

/** Does not cover takeovers, duplicate creations and schedules, which have tests of their own. */
const budget: Twin = {
  omits: ['grantOnce', 'refill'],
  read(known) {
    const { granted, revoked, spent, held } = amountsOf(known)
    return { value: { granted, revoked, spent, held, overspent: 0 }, concurrent: [] }
  },
  view(value) {
    const { granted, revoked, spent, held, overspent } = value as Record<string, number>
    return { granted, revoked, spent, held, overspent }
  },
  answer({ origin, operation, args, saw }) {
    if (operation === 'delete entry') return saw.size > 0 ? rejected('invalid_operation') : undefined
    if (operation === 'grant') return undefined
    const { granted, revoked, spent, held, given, taken } = amountsOf(saw, origin)
    const rights = granted - revoked - spent - held - given + taken
    const amount = (args['amount'] ?? 0) as number
    if (operation === 'reimburse') return amount > amountsOf(saw).spent ? rejected('invalid_argument') : undefined
    if (operation === 'settle' || operation === 'refund') {
      const reserved = open(origin, saw).get(args['id'] as string)
      if (reserved === undefined) {
        // The reservation belongs to an earlier epoch of the same node, which no node has declared retired
        // here.
        const kin = new Set(
          [...saw].map((event) => event.origin).filter((other) => other.startsWith(origin.slice(0, 16))),
        )
        const waits = [...kin].some((other) => open(other, saw).has(args['id'] as string))
        return rejected(waits ? 'reservation_pending' : 'invalid_operation')
      }
      return amount - reserved > rights ? rejected('budget_exceeded') : undefined
    }
    if (amount > rights) return rejected('budget_exceeded')
    const number = [...saw].filter((event) => event.origin === origin && event.operation === 'reserve').length + 1
    return operation === 'reserve' ? { id: `${origin.slice(16)}-${number}` } : undefined
  },
}

/** Documents have reference models of their own, beside their types, which are rebuilt from all writes. */
export const twins: Readonly<Record<string, Twin>> = {
  register,
  record,
  counter,
  set,
  flag,
  log,
  list,
  claim,
  budget,
} satisfies Record<Exclude<TypeName, 'text' | 'doc'>, Twin>
