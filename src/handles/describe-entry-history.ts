/**
 * Describes each change in the history of an entry in words, such as `+3` or `added x`. Some cells store a state
 * instead of an action: a counter cell stores a running total, not the increment. The action is then derived by
 * comparing the cell's new value with its previous value.
 */
import { countText, valueText } from '../base/text/format.ts'

/**
 * The fields of a `HistoryItem` that are needed to describe it. Values are in JSON form, because the web console
 * receives only JSON.
 */
interface HistoryText {
  /** The key of the entry, if the history covers several entries. */
  readonly key?: string
  readonly cleared: boolean
  readonly purged?: boolean
  readonly picked?: boolean
  readonly changes: readonly HistoryChange[]
  readonly replaced?: readonly Omit<HistoryChange, 'supersedes'>[]
  readonly partial?: boolean
}

interface HistoryChange {
  readonly type: string
  readonly path: unknown
  readonly value?: unknown
  readonly expired?: boolean
  readonly supersedes: readonly unknown[]
}

/** A verb and its object. Adjacent actions with the same verb are merged. */
type Action = readonly [did: string, what?: string]
/**
 * Describes one cell change. `before` is the cell's previous value, or undefined if it had none or the log no longer
 * has it.
 */
type Describer = (change: HistoryChange, before: unknown, all: readonly HistoryChange[]) => readonly Action[]

const describers: Readonly<Record<string, Describer>> = {
  counter({ value, supersedes }, before) {
    // No operation of a counter removes a single cell.
    if (value === undefined) return []
    const total = balanceOf(value)
    if (before === undefined && supersedes.length > 0) return [[`${total} in total by its node`]]
    // A total that supersedes nothing starts at zero, also after a deletion.
    const by = total - (supersedes.length > 0 ? balanceOf(before) : 0)
    return [[by < 0 ? `${by}` : `+${by}`]]
  },
  set: ({ value, path }) => [[value === true ? 'added' : 'removed', valueText(path)]],
  flag: ({ value }) => [[value === true ? 'enabled' : 'disabled']],
  log: ({ value }, before) => [value === undefined ? removed(before) : ['appended', valueText(value)]],
  // A list item has a value cell and a position cell. A change that writes only the position cell is a move.
  list({ path, value }, before, all) {
    const [cell, id] = partsOf(path)
    if (cell === 'v') return [value === undefined ? removed(before) : ['inserted', valueText(value)]]
    const hasValue = all.some((other) => nameOf(other.path) === nameOf(['v', id]))
    return hasValue ? [] : [['moved an item']]
  },
  claim({ value }) {
    const { owner, until = 0, fence } = (value ?? {}) as { owner?: string | null; until?: number; fence?: number }
    if (typeof owner !== 'string') return [['released']]
    return [[`held by ${owner} until ${new Date(until).toISOString()} (fence ${fence})`]]
  },
  budget({ path, value, supersedes }, before) {
    if (value === undefined) return []
    const [cell, , to] = partsOf(path)
    if (cell === 'x') return [["took over its node's rights from before a restart"]]
    const [now, then] =
      cell === 't' ? [transferredTo(to, value), transferredTo(to, before)] : [accountOf(value), accountOf(before)]
    const suffix = before === undefined && supersedes.length > 0 ? ' in total' : ''
    return Object.entries(now)
      .map(([did, amount]) => [did, amount - (then[did] ?? 0)] as const)
      .filter(([, by]) => by !== 0)
      .map(([did, by]) => [`${did} ${by}${suffix}`])
  },
  text({ value }) {
    // An ordinary text change is described only as "edited". The changes listed in a text conflict also carry
    // `inserted` and `deleted`, and are described in more detail.
    const { inserted = '', deleted = 0 } = (value ?? {}) as { readonly inserted?: string; readonly deleted?: number }
    const deletions: readonly Action[] = deleted > 0 ? [[`deleted ${countText(deleted, 'character')}`]] : []
    const insertions: readonly Action[] = inserted === '' ? [] : [['wrote', valueText(inserted)]]
    return deletions.length + insertions.length === 0 ? [['edited']] : [...deletions, ...insertions]
  },
  doc: () => [['edited']],
}

/** Returns a description of each history item. The items must be sorted from oldest to newest. */
export function historyTexts(items: readonly HistoryText[]): string[] {
  const lastValues = new Map<string, unknown>()
  return items.map(({ key = '', cleared, purged, picked, changes, replaced = [] }) => {
    const cellOf = ({ type, path }: Omit<HistoryChange, 'supersedes'>): string => `${type} ${nameOf(path)} ${key}`
    if (!cleared) for (const old of replaced) lastValues.set(cellOf(old), old.value)
    const actions: Action[] = []
    if (cleared) actions.push(...describeClear(changes[0]?.type))
    if (purged === true) actions.push(['(purged)'])
    for (const change of changes) {
      const cell = cellOf(change)
      const describe = describers[change.type] ?? (picked === true ? pickActions : fieldActions)
      if (change.expired === true) actions.push(['(expired)'])
      else actions.push(...describe(change, lastValues.get(cell), changes))
      lastValues.set(cell, change.value)
    }
    return joinActions(actions)
  })
}

/** Describes a change without its neighbours in the entry's history. */
export function changeText(item: HistoryText): string {
  return historyTexts([item]).join('')
}

/** Describes what a change replaced, such as `stage = lead`. It is empty if the change's own description says it all. */
export function replacedText({ cleared, replaced = [], partial }: HistoryText): string {
  const texts = replaced.flatMap(({ type, path, value }) => {
    if (type === 'record' || type === 'register')
      return joinActions(fieldActions({ type, path, value, supersedes: [] }))
    if (type === 'log' || (type === 'list' && partsOf(path)[0] === 'v')) return valueText(value)
    if (type === 'flag') return value === true ? 'enabled' : 'disabled'
    return cleared && type === 'set' && value === true ? valueText(path) : []
  })
  const totals = cleared ? replaced.filter(({ type }) => type === 'counter') : []
  if (totals.length > 0) texts.push(String(totals.reduce((sum, { value }) => sum + balanceOf(value), 0)))
  const document = replaced.find(({ type }) => type === 'text' || type === 'doc')
  if (document !== undefined) texts.push(`a ${document.type}`)
  if (partial === true) texts.push(texts.length === 0 ? '(not kept)' : '(and more)')
  return texts.join(', ')
}

/**
 * Describes a change that cleared the entry. For a document or a log, a clear is not shown as a deletion, because
 * compacting a document and trimming a log also use clears.
 */
function describeClear(type: string | undefined): readonly Action[] {
  if (type === 'text' || type === 'doc') return []
  return [[type === 'log' ? 'dropped older items' : 'deleted']]
}

function fieldActions({ path, value }: HistoryChange): readonly Action[] {
  const where = path === null ? '' : Array.isArray(path) ? path.join('.') : valueText(path)
  if (value === undefined) return [['removed', where]]
  return [[where === '' ? valueText(value) : `${where} = ${valueText(value)}`]]
}

/** A pick removes only the rivals of the value that it keeps. */
function pickActions(change: HistoryChange): readonly Action[] {
  return fieldActions(change).map(([did, field]) =>
    field === undefined ? [did] : field === '' ? ['picked a side'] : ['picked a side for', field],
  )
}

function removed(before: unknown): Action {
  return before === undefined ? ['removed an item'] : ['removed', valueText(before)]
}

function joinActions(actions: readonly Action[]): string {
  const phrases: string[] = []
  let last: string | undefined
  for (const [verb, target] of actions) {
    if (verb !== last) phrases.push(target === undefined ? verb : `${verb} ${target}`)
    else if (target !== undefined) phrases.push(target)
    last = verb
  }
  return phrases.join(', ')
}

function nameOf(path: unknown): string {
  return JSON.stringify(path)
}

function partsOf(path: unknown): readonly unknown[] {
  return Array.isArray(path) ? path : []
}

/** Returns one node's contribution to a counter: the total that it added minus the total that it subtracted. */
function balanceOf(value: unknown): number {
  const [plus, minus] = partsOf(value)
  return Number(plus ?? 0) - Number(minus ?? 0)
}

/** Returns the totals in one origin's budget account. Unlike the other totals, `reserved` can also decrease. */
function accountOf(value: unknown): Readonly<Record<string, number>> {
  const [, , granted = 0, revoked = 0, spent = 0, held = {}] = partsOf(value)
  const reserved = Object.values(held as Readonly<Record<string, number>>).reduce((sum, amount) => sum + amount, 0)
  return { granted: Number(granted), revoked: Number(revoked), spent: Number(spent), reserved }
}

function transferredTo(to: unknown, total: unknown): Readonly<Record<string, number>> {
  const { $base64: base64 = '' } = to as { readonly $base64?: string }
  const node = Uint8Array.fromBase64(base64).toHex()
  return { [`given to ${node.slice(0, 16)}:`]: Number(total ?? 0) }
}
