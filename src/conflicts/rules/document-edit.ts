/**
 * Describes what one delta did within a document, in the same terms for Automerge and Yjs: the locations that it set,
 * the values that it removed, and the existing objects that it wrote into. It reads only the bytes of the delta, using
 * our own bounds-checked parsers for both formats. Neither library runs here, and the rest of the document is not read.
 *
 * A *place* is a location that has the same name for all its writers. In Automerge it is a key of an object or an item
 * of a list. A Yjs client names a key only if the key had no value; a write over an existing value names that value,
 * which is then the place.
 */
import { digestOf } from '../../base/digest.ts'
import { limits } from '../../base/limits.ts'
import type { Value } from '../../base/value.ts'
import { operationsOf, type ChangeChunk } from '../../crdt/types/automerge-check.ts'
import { contentOf, structKind, type Struct, type Update } from '../../crdt/types/yjs-check.ts'
import { rangesOf, unitName } from './unit-ranges.ts'

type DocumentPlace = readonly string[]

export interface PlaceChange {
  readonly place: DocumentPlace
  /** `inside`: the delta wrote into an object or text that was in this place before. */
  readonly did: 'set' | 'remove' | 'inside'
  readonly value: Value
  /** The operation that set the value, and those that it replaced, if the format names them. */
  readonly name?: string | undefined
  readonly over?: readonly string[]
}

/**
 * Longer names are replaced by digests, because names are part of a case's subject and a longer name is rarely read.
 * Untuned.
 */
const maxNameLength = 128

/**
 * Returns a memoizing function that replaces long names with their digests. A change can apply one name to two hundred
 * thousand operations at one byte each, so names must be shortened before they are used.
 */
function nameShortener(): (name: string) => string {
  const digests = new Map<string, string>()
  return (name) => {
    if (name.length <= maxNameLength) return name
    let digest = digests.get(name)
    if (digest === undefined) digests.set(name, (digest = digestOf(name)))
    return digest
  }
}

/** A value, or a container that the same delta filled. */
type Content = Value | Container

/** Deeper values are omitted, because they become evidence, whose depth is limited. */
const maxDepth = 16
const head = '_head'

/** A map, list or text, as far as one delta filled it. */
class Container {
  readonly #kind: string
  readonly #fields = new Map<string, Content>()
  /** The content of each item, by the item's name. Undefined for an item that was removed again. */
  readonly #items = new Map<string, Content | undefined>()
  readonly #next = new Map<string, string>()

  constructor(kind: string) {
    this.#kind = kind
  }

  set(key: string, content: Content | undefined): void {
    if (content === undefined) this.#fields.delete(key)
    else this.#fields.set(key, content)
  }

  insert(name: string, after: string | undefined, content: Content | undefined): void {
    if (this.#items.has(name)) return
    const before = after !== undefined && this.#items.has(after) ? after : head
    const next = this.#next.get(before)
    if (next !== undefined) this.#next.set(name, next)
    this.#next.set(before, name)
    this.#items.set(name, content)
  }

  replace(name: string, content: Content | undefined): void {
    if (this.#items.has(name)) this.#items.set(name, content)
  }

  value(depth: number): Value {
    if (depth === maxDepth) return null
    const fields = Object.fromEntries(Array.from(this.#fields, ([key, content]) => [key, valueOf(content, depth + 1)]))
    if (this.#kind === 'map') return fields
    const items: Value[] = []
    for (let at = this.#next.get(head); at !== undefined; at = this.#next.get(at)) {
      const content = this.#items.get(at)
      if (content !== undefined) items.push(valueOf(content, depth + 1))
    }
    if (this.#fields.size > 0 || (this.#kind !== 'list' && this.#kind !== 'text')) return [this.#kind, fields, items]
    return this.#kind === 'text' && items.every((item) => typeof item === 'string') ? items.join('') : items
  }
}

function valueOf(content: Content, depth: number): Value {
  return content instanceof Container ? content.value(depth) : content
}

class PlaceChanges {
  readonly #byPlace = new Map<string, Omit<PlaceChange, 'value'> & { readonly content: Content }>()

  set(place: DocumentPlace, content: Content, name?: string, over: readonly string[] = []): void {
    this.#byPlace.set(place.join('\u0000'), { place, did: 'set', content, name, over })
  }

  remove(place: DocumentPlace): void {
    this.#byPlace.set(place.join('\u0000'), { place, did: 'remove', content: null })
  }

  /**
   * Returns a container that collects writes into an existing object or text. Returns undefined if its place was also
   * set or removed, which takes precedence.
   */
  inside(place: DocumentPlace, kind: 'map' | 'text'): Container | undefined {
    const at = place.join('\u0000')
    let change = this.#byPlace.get(at)
    if (change === undefined) this.#byPlace.set(at, (change = { place, did: 'inside', content: new Container(kind) }))
    return change.did === 'inside' && change.content instanceof Container ? change.content : undefined
  }

  /** Values that were set come first, because only a limited number of places is compared. */
  all(): readonly PlaceChange[] {
    const all = [...this.#byPlace.values()]
    const order = (['set', 'inside', 'remove'] as const).flatMap((did) => all.filter((change) => change.did === did))
    return order
      .slice(0, limits.documentPlaces)
      .map(({ content, ...change }) => ({ ...change, value: valueOf(content, 0) }))
  }
}

/** What the changes of one delta did in an Automerge document. */
export function automergeEdit(changes: readonly ChangeChunk[]): readonly PlaceChange[] {
  const edit = new PlaceChanges()
  const shorten = nameShortener()
  const created = new Map<string, Container>()
  const own = new Set<string>()
  for (const change of changes.toSorted((a, b) => a.startOp - b.startOp)) {
    for (const { name, object, key: longKey, element, inserted, does, value, over } of operationsOf(change)) {
      const key = longKey && shorten(longKey)
      own.add(name)
      if (does === 'mark') continue
      let content: Content | undefined = value
      if (does === 'map' || does === 'list' || does === 'text') created.set(name, (content = new Container(does)))
      else if (does === 'delete') content = undefined
      const container = created.get(object)
      const into =
        container ?? (object === '_root' ? undefined : edit.inside([object], key === undefined ? 'text' : 'map'))
      if (does !== 'increment') {
        if (key !== undefined) into?.set(key, content)
        else if (inserted) into?.insert(name, element, content)
        else into?.replace(element ?? '', content)
      }
      if (container !== undefined || inserted) continue
      const place = key === undefined ? [element ?? ''] : [object, key]
      const before = over.filter((operation) => !own.has(operation))
      // An increment counts as a write into the counter, because it is lost if another writer replaces the counter.
      if (does === 'increment')
        for (const operation of before) edit.inside([operation], 'text')?.insert(name, undefined, value)
      else {
        if (content === undefined) edit.remove(place)
        else edit.set(place, content, name, before)
        for (const operation of before) if (operation !== element) edit.remove([operation])
      }
    }
  }
  return edit.all()
}

/** Where a struct is: its container, if the delta created that, and its key or place. */
interface Position {
  readonly home: Container | undefined
  readonly key: string
  readonly place: DocumentPlace
}

/** Kinds of containers, by the numbers that Yjs gives to its shared types. */
const typeKinds = ['list', 'map', 'text', '', 'fragment', '', 'xml'] as const

/**
 * Returns what the updates of one delta did to the keys of a Yjs document and their values. Character edits are left to
 * the `text` rule.
 */
export function yjsEdit(updates: readonly Update[]): readonly PlaceChange[] {
  const edit = new PlaceChanges()
  const { removed, deleted } = rangesOf(updates)
  const shorten = nameShortener()
  // The value of a key is a single unit, and long ranges are characters. Short ranges therefore come first, and the
  // rest may be truncated.
  let left = limits.documentPlaces
  for (const [client, from, to] of removed.toSorted((a, b) => a[2] - a[1] - (b[2] - b[1]))) {
    for (let clock = from; clock < to && left > 0; clock++, left--) edit.remove([unitName({ client, clock })])
  }
  const created = new Map<string, Container>()
  const positions = new Map<string, Position>()
  for (const update of updates) {
    for (const struct of update.sections.flatMap(({ structs }) => structs)) {
      if (struct.kind === structKind.gc || struct.kind === structKind.skip) continue
      const position = positionOf(struct, created, positions, shorten)
      const last = unitName({ client: struct.client, clock: struct.clock + struct.length - 1 })
      positions.set(last, position)
      const isGone = struct.kind === structKind.deleted || deleted.has(struct)
      const contents = isGone ? [] : contentsOf(update, struct, created)
      const { parent } = struct
      const target =
        position.home ??
        (typeof parent === 'object' ? edit.inside([unitName(parent)], struct.keyed ? 'map' : 'text') : undefined)
      if (struct.keyed) {
        target?.set(position.key, contents[0])
        if (position.home === undefined && contents[0] !== undefined) edit.set(position.place, contents[0])
        continue
      }
      let after = struct.left && unitName(struct.left)
      for (const [at, content] of contents.entries()) {
        const name = at === contents.length - 1 ? last : unitName({ client: struct.client, clock: struct.clock + at })
        target?.insert(name, after, content)
        after = name
      }
    }
  }
  return edit.all()
}

/** A struct names its parent only if it has no neighbour. Otherwise it has the position of its neighbour. */
function positionOf(
  { left, right, parent, key: longKey = '' }: Struct,
  created: ReadonlyMap<string, Container>,
  positions: ReadonlyMap<string, Position>,
  shorten: (name: string) => string,
): Position {
  const key = shorten(longKey)
  if (typeof parent === 'object') return { home: created.get(unitName(parent)), key, place: [unitName(parent), key] }
  if (parent !== undefined) return { home: undefined, key, place: [shorten(parent), key] }
  const neighbour = (left && positions.get(unitName(left))) ?? (right && positions.get(unitName(right)))
  return neighbour ?? { home: undefined, key, place: [left === undefined ? '' : unitName(left)] }
}

function contentsOf(update: Update, struct: Struct, created: Map<string, Container>): readonly Content[] {
  const contents = contentOf(update, struct)
  if (struct.kind !== structKind.type) return contents
  const [type, name] = contents[0] as readonly [number, string?]
  const container = new Container(name ?? typeKinds[type] ?? '')
  created.set(unitName(struct), container)
  return [container]
}
