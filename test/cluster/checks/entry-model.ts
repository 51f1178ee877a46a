/** What the calls of one writer do to one entry, written from docs/reference/types.md. */

export type Call =
  | { readonly type: 'register'; readonly op: 'set'; readonly value: string }
  /** `basedOn` is `''` if the entry must not exist, and `'*'` if it must. */
  | {
      readonly type: 'record'
      readonly op: 'set'
      readonly field: string
      readonly value: string
      readonly basedOn?: '' | '*'
    }
  | { readonly type: 'record'; readonly op: 'unset'; readonly field: string }
  | { readonly type: 'counter'; readonly op: 'incr'; readonly by: number }
  | { readonly type: 'set'; readonly op: 'add' | 'remove'; readonly value: string }
  | { readonly type: 'flag'; readonly op: 'enable' | 'disable' }
  | { readonly type: 'log'; readonly op: 'append'; readonly value: string }
  | { readonly type: 'list' | 'text'; readonly op: 'insert'; readonly at: number; readonly value: string }
  | { readonly type: 'list'; readonly op: 'remove'; readonly at: number }
  | { readonly type: 'doc'; readonly op: 'set'; readonly field: string; readonly value: string }
  | { readonly type: 'any'; readonly op: 'delete' }

/** Undefined if the entry does not exist. */
export type Entry = { readonly type: string; readonly value: unknown } | undefined

export type Effect = { readonly entry: Entry } | { readonly rejection: string }

export function apply(entry: Entry, call: Call): Effect {
  if (call.op === 'delete') return { entry: undefined }
  if ('basedOn' in call && (call.basedOn === '') !== (entry === undefined)) return { rejection: 'version_mismatch' }
  if (entry !== undefined && entry.type !== call.type) return { rejection: 'type_mismatch' }
  if ('at' in call) {
    const { length } = (entry?.value ?? []) as string | readonly string[]
    if (call.at > (call.op === 'insert' ? length : length - 1)) return { rejection: 'out_of_range' }
  }
  const value = valueAfter(entry?.value, call)
  const isEmpty = value === false || (typeof value === 'object' && Object.keys(value).length === 0)
  return { entry: isEmpty ? undefined : { type: call.type, value } }
}

function valueAfter(before: unknown, call: Exclude<Call, { op: 'delete' }>): object | string | number | boolean {
  const items = (before ?? []) as readonly string[]
  const fields = (before ?? {}) as Readonly<Record<string, string>>
  switch (call.type) {
    case 'register':
      return call.value
    case 'record':
    case 'doc':
      if (call.op === 'set') return { ...fields, [call.field]: call.value }
      return Object.fromEntries(Object.entries(fields).filter(([name]) => name !== call.field))
    case 'counter':
      return Number(before ?? 0) + call.by
    case 'set': {
      const others = items.filter((item) => item !== call.value)
      return call.op === 'add' ? [...others, call.value] : others
    }
    case 'flag':
      return call.op === 'enable'
    case 'log':
      return [...items, call.value]
    case 'list':
      return call.op === 'insert' ? items.toSpliced(call.at, 0, call.value) : items.toSpliced(call.at, 1)
    case 'text': {
      const text = (before ?? '') as string
      return text.slice(0, call.at) + call.value + text.slice(call.at)
    }
  }
}
