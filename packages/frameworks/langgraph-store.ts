/**
 * A LangGraph.js store backed by the agents' shared memory. Each item is stored as a memory with the item's key, and
 * the item's namespace becomes the memory's subject. MCP, Python and all other clients therefore see the same items,
 * and a search of this store also finds the memories that they wrote.
 *
 * A put that follows a read in the same run of a graph is merged with what others have written since; see
 * docs/reference/frameworks.md.
 */
import { BaseStore, validateNamespace } from '@langchain/langgraph-checkpoint'
import type {
  GetOperation,
  IndexConfig,
  Item,
  ListNamespacesOperation,
  MatchCondition,
  Operation,
  OperationResults,
  PutOperation,
  SearchItem,
  SearchOperation,
} from '@langchain/langgraph-checkpoint'
import { isObject, limits, SkeinError, type Fields } from '@skein/core/base'
import { checkOptions } from '@skein/core/primitives'
import type { ClientSpace } from '@skein/client'
import { memoryOf, type ClientMemory, type MemoryView } from '@skein/memory/client'
import { annotationField, embeddingsField, entryOf, memoryPrefix } from '@skein/memory/layout'
import { maxNameCharacters, subjectLabels, subjectName } from '@skein/memory/names'
import type { MemoryReader } from '@skein/memory/reads'
import { sha256Of } from './chunked-strings.ts'
import { ItemIndex, storable, type ItemEmbeddings } from './langgraph-index.ts'
import { observeQueuedOperations, readerOf } from './langgraph-readers.ts'
import { decodeItem, longDigestOf, encodeItem, shapeOf, withShape, type ItemValue } from './langgraph-values.ts'
import { barrierTimeoutMs, ignoringFailure, LongValues, type Texts } from './long-values.ts'

/** Without an index, the node ranks this many matches of a query. The other items follow them. */
const maxRankedByNode = 100
/** The node ranks by this much of a query. */
const maxQueryCharacters = 4_000
/** The order of an item's fields is kept only if it takes at most this many characters. */
const maxShapeCharacters = 20_000
/** An item is stored for this multiple of its time to live, so that most reads need not write to refresh it. */
const ttlSlack = 1.1
/** With less than this share of its time to live left, an item is refreshed even if that may raise a conflict. */
const urgentShare = 0.5

type Match = (value: unknown, operand: unknown) => boolean

const filterOperators: Readonly<Record<string, Match>> = {
  $eq: (value, operand) => value === operand,
  $ne: (value, operand) => value !== operand,
  $gt: (value, operand) => Number(value) > Number(operand),
  $gte: (value, operand) => Number(value) >= Number(operand),
  $lt: (value, operand) => Number(value) < Number(operand),
  $lte: (value, operand) => Number(value) <= Number(operand),
  $in: (value, operand) => Array.isArray(operand) && operand.includes(value),
  $nin: (value, operand) => !Array.isArray(operand) || !operand.includes(value),
}

export interface SkeinStoreOptions {
  /** Ranks searches with your own embedding model, as in LangGraph's stores. */
  readonly index?: IndexConfig
  /** As in `PostgresStore`. `defaultTtl` is in minutes. */
  readonly ttl?: { readonly defaultTtl?: number; readonly refreshOnRead?: boolean }
}

interface PutOptions {
  /** The time to live, in minutes. */
  readonly ttl?: number
}

/** What a put has said beside the value. It is stored as the memory's annotation, in JSON. */
interface Annotation {
  readonly shape?: unknown
  /** The paths to embed. */
  readonly fields?: readonly string[] | undefined
  /** In minutes. */
  readonly ttl?: number | undefined
  /** The item's key, if it is too long for a memory. */
  readonly key?: string | undefined
}

interface Put {
  readonly reader: MemoryReader
  readonly id: string
  readonly ttlMs: number | undefined
  readonly texts: Texts
  /** Undefined for a deletion. */
  readonly memory:
    | {
        readonly about: string
        readonly key: string
        readonly value: ItemValue
        readonly annotation: string
        readonly embeddings?: ItemEmbeddings
      }
    | undefined
}

/** What `sidesOf` needs of a conflict. */
interface ItemConflict {
  readonly keys: readonly string[]
  readonly sides: readonly {
    readonly name: string
    readonly values: readonly { readonly path: unknown; readonly dot: unknown; readonly value?: unknown }[]
  }[]
}

/** A memory, with the value of its item if that has been read. */
interface Found {
  readonly memory: MemoryView
  readonly value?: ItemValue
  readonly score?: number | undefined
}

interface Loaded extends Found {
  readonly value: ItemValue
}

interface Read {
  readonly reader: MemoryReader
  readonly id: string
  readonly memory: MemoryView | undefined
}

/** Reports an item that the caller is given, or has asked for in vain. */
type OnRead = (id: string, memory: MemoryView | undefined) => void

export class SkeinStore extends BaseStore {
  readonly #space: ClientSpace
  readonly #memory: ClientMemory
  readonly #longValues: LongValues
  readonly #index: ItemIndex | undefined
  readonly #ttl: NonNullable<SkeinStoreOptions['ttl']>
  readonly indexConfig: IndexConfig | undefined

  constructor(space: ClientSpace, options: SkeinStoreOptions = {}) {
    super()
    const { index, ttl = {} } = checkOptions(options, ['index', 'ttl'])
    this.#space = space
    this.#memory = memoryOf(space)
    this.#longValues = new LongValues(space, memoryPrefix, longDigestOf)
    this.#index = index && new ItemIndex(index)
    this.#ttl = ttl
    this.indexConfig = index
    observeQueuedOperations()
  }

  override async put(
    namespace: string[],
    key: string,
    value: Item['value'],
    index?: false | string[],
    options?: PutOptions,
  ): Promise<void> {
    validateNamespace(namespace)
    await this.batch([{ namespace, key, value, ...(index !== undefined && { index }), options } as PutOperation])
  }

  /**
   * Runs a batch of operations. Reads see the state before the batch. The writes are applied atomically if they fit into
   * one transaction and have the same time to live. The last write to an item wins, unless parallel tasks of a graph
   * write the same item. Those writes are merged in turn.
   */
  async batch<Operations extends Operation[]>(operations: Operations): Promise<OperationResults<Operations>> {
    const readers = operations.map(readerOf)
    const prepared = await this.#prepare(operations, readers)
    const puts = new Map(prepared.map((put) => [nameOf(put.reader, put.id), put]))
    const reads: Read[] = []
    const results = await Promise.all(
      operations.map((operation, at) =>
        this.#read(operation, (id, memory) => reads.push({ reader: readers[at] as MemoryReader, id, memory })),
      ),
    )
    await this.#refresh(reads.flatMap(({ memory }) => memory ?? []))
    await this.#write([...puts.values()])
    // A write cannot be based on a read of its own batch, and is newer than that read.
    for (const { reader, id, memory } of reads)
      if (!puts.has(nameOf(reader, id))) this.#memory.remember(reader, id, memory)
    return results as OperationResults<Operations>
  }

  /**
   * Returns, by the name of each side of an item's open conflict, the value that picking it would leave: null for a
   * deletion. The conflict itself shows only the beginning of a long value.
   */
  async sidesOf({ keys: [id = ''], sides }: ItemConflict): Promise<Record<string, Item['value'] | null>> {
    const { value: record, siblings = [] } = (await this.#space.access.get(id, 'record', {}, { siblings: true })) ?? {}
    const nameOfValue = ({ path, dot }: { readonly path: unknown; readonly dot: unknown }): string =>
      JSON.stringify([path, dot])
    const stored = new Map(siblings.map((sibling) => [nameOfValue(sibling), sibling.value]))
    const values: [string, ItemValue | null][] = []
    for (const { name, values: disputed } of sides) {
      // A side that has only won a race, or made a decision, has nothing to pick.
      if (disputed.length === 0 && name !== 'deletion') continue
      let picked: unknown = record
      for (const each of disputed) {
        const value = 'value' in each ? each.value : stored.get(nameOfValue(each))
        if (Array.isArray(each.path) && value !== undefined) picked = withField(picked, each.path as string[], value)
      }
      const { value: fields = {} } = (picked ?? {}) as { readonly value?: ItemValue }
      values.push([name, name === 'deletion' ? null : await this.#decode(id, fields)])
    }
    return Object.fromEntries(values)
  }

  async #read(operation: Operation, onRead: OnRead): Promise<unknown> {
    if ('value' in operation) return null
    if ('namespacePrefix' in operation) return this.#search(operation, onRead)
    return 'key' in operation ? this.#get(operation, onRead) : this.#namespaces(operation)
  }

  async #get({ namespace, key }: GetOperation, onRead: OnRead): Promise<Item | null> {
    checkNamespace(namespace)
    const place = { about: subjectName(namespace), key: await storedKey(key) }
    const memory = await this.#find(place)
    const found = memory && (await this.#load({ memory }))
    onRead(entryOf(place.about, place.key), found?.memory)
    return found === undefined ? null : itemOf(found)
  }

  async #find({ about, key }: Pick<MemoryView, 'about' | 'key'>): Promise<MemoryView | undefined> {
    return (await Array.fromAsync(this.#memory.peekList({ about, isExact: true, key })))[0]
  }

  /** Reads an item's value. If a write has deleted its long parts meanwhile, returns the item as that has left it. */
  async #load(found: Found): Promise<Loaded | undefined> {
    const { memory } = found
    try {
      const value = found.value ?? (await this.#decode(memory.id, withShape(memory.value, annotationOf(memory).shape)))
      return { ...found, value }
    } catch (error) {
      if (!(error instanceof SkeinError && error.code === 'not_found')) throw error
      const newer = await this.#find(memory)
      if (newer?.version === memory.version) throw error
      return newer && this.#load({ memory: newer })
    }
  }

  #decode(id: string, fields: ItemValue): Promise<ItemValue> {
    return decodeItem(fields, (digest) => this.#longValues.read(id, digest))
  }

  /**
   * Restarts the time to live of items that have been read. That rewrites their values, which could undo a write that
   * this node has not seen, or take a side in a conflict. In those cases it waits until an item is close to expiry.
   */
  async #refresh(memories: readonly MemoryView[]): Promise<void> {
    const due = this.#ttl.refreshOnRead === true ? memories.filter((memory) => shareLeft(memory) < 1) : []
    if (due.length === 0) return
    await ignoringFailure(async () => {
      const isCurrent = await this.#space.barrier(barrierTimeoutMs)
      for (const memory of due) await ignoringFailure(() => this.#rewrite(memory, isCurrent))
    })
  }

  async #rewrite(memory: MemoryView, isCurrent: boolean): Promise<void> {
    const { value, version, conflicts = [] } = await this.#space.record(memory.id).get()
    const isSafe = isCurrent && conflicts.length === 0
    // A put since the read may have given the item another time to live.
    if (value === undefined || value[annotationField] !== memory.annotation) return
    if (!isSafe && shareLeft(memory) >= urgentShare) return
    const unchanged = this.#space.as({
      basedOn: version,
      allowRaces: true,
      ttlMs: ttlMsOf(annotationOf(memory).ttl as number),
    })
    await unchanged.record(memory.id).set(value).durable
  }

  /** A query orders the items, and excludes none. Items that it does not rank come last, the newest first. */
  async #search(
    { namespacePrefix, filter = {}, limit = 10, offset = 0, query }: SearchOperation,
    onRead: OnRead,
  ): Promise<SearchItem[]> {
    checkNamespace(namespacePrefix, { allowEmpty: true })
    const scope = namespacePrefix.length === 0 ? {} : { about: subjectName(namespacePrefix) }
    const index = query ? this.#index : undefined
    const end = index === undefined ? offset + limit : Infinity
    const needsValues = index !== undefined || Object.keys(filter ?? {}).length > 0
    const matches: Found[] = []
    for await (const memory of end > 0 ? this.#candidates(scope, query) : []) {
      const found = needsValues ? await this.#load({ memory }) : { memory, value: undefined }
      if (found === undefined) continue
      if (found.value === undefined) matches.push({ memory })
      else if (matchesFilter(found.value, filter)) matches.push(found)
      if (matches.length >= end) break
    }
    const ranked = index && query ? await this.#rank(index, query, matches as Loaded[]) : matches
    const page: SearchItem[] = []
    for (const match of ranked.slice(offset, offset + limit)) {
      const found = await this.#load(match)
      if (found === undefined) continue
      onRead(found.memory.id, found.memory)
      page.push({ ...itemOf(found), ...(found.score !== undefined && { score: found.score }) })
    }
    return page
  }

  /** Yields every memory in the scope. Without an index, those that the node finds for the query come first. */
  async *#candidates(scope: { readonly about?: string }, query?: string): AsyncGenerator<MemoryView, void, void> {
    const ranked: MemoryView[] = []
    if (query && this.#index === undefined) {
      const words = query.slice(0, maxQueryCharacters).toWellFormed()
      try {
        ranked.push(...(await this.#memory.peekSearch(words, { ...scope, limit: maxRankedByNode })))
      } catch (error) {
        if (!(error instanceof SkeinError && error.code === 'response_too_large')) throw error
      }
    }
    yield* ranked
    const ids = new Set(ranked.map(({ id }) => id))
    const withEmbeddings = query && this.#index ? ({ withEmbeddings: true } as const) : {}
    const all = await Array.fromAsync(this.#memory.peekList({ ...scope, ...withEmbeddings, limit: limits.pageItems }))
    yield* all.filter(({ id }) => !ids.has(id)).sort((a, b) => b.at - a.at)
  }

  /** Stores the embeddings that it had to compute, such as those of a merged value, for all later searches. */
  async #rank(index: ItemIndex, query: string, items: readonly Loaded[]): Promise<readonly Loaded[]> {
    if (items.length === 0) return items
    const scored = await index.score(
      query,
      items.map(({ memory, value }) => ({ value, fields: annotationOf(memory).fields, stored: memory.embeddings })),
    )
    for (const [at, { memory }] of items.entries()) {
      const { id, version = '', expires, embeddings: stored } = memory
      const added = Object.entries(storable(scored[at]?.embeddings ?? {})).filter(
        ([name, bytes]) => bytes !== stored?.[name],
      )
      if (added.length === 0) continue
      const ttl = expires !== undefined && { ttlMs: Math.max(1, expires - Date.now()) }
      const unchanged = this.#space.as({
        basedOn: version,
        allowRaces: true,
        local: true,
        durability: 'memory',
        ...ttl,
      })
      const fields: Fields = { [embeddingsField]: Object.fromEntries(added) }
      await ignoringFailure(() => unchanged.record(id).set(fields).durable)
    }
    const lowest = -2
    return items
      .map((item, at) => ({ ...item, score: scored[at]?.score }))
      .sort((a, b) => (b.score ?? lowest) - (a.score ?? lowest))
  }

  async #namespaces({ matchConditions, maxDepth, limit, offset }: ListNamespacesOperation): Promise<string[][]> {
    const namespaces = new Map<string, string[]>()
    for await (const { about } of this.#memory.peekList({ limit: limits.pageItems })) {
      const namespace = subjectLabels(about)
      if (matchConditions?.every((condition) => matchesCondition(namespace, condition)) === false) continue
      const part = namespace.slice(0, maxDepth)
      namespaces.set(JSON.stringify(part), part)
    }
    const sorted = [...namespaces.values()].sort((a, b) => a.join(':').localeCompare(b.join(':')))
    return sorted.slice(offset, offset + limit)
  }

  /** Converts the puts of a batch into memories. */
  async #prepare(operations: readonly Operation[], readers: readonly MemoryReader[]): Promise<Put[]> {
    // Copy the values before anything is awaited, because their callers may change them.
    const requests = operations.flatMap((operation, at) => {
      if (!('value' in operation)) return []
      const {
        namespace,
        key,
        index = this.#index?.fields,
        options,
      } = operation as PutOperation & { options?: PutOptions }
      checkNamespace(namespace)
      const value = JSON.parse(JSON.stringify(operation.value)) as ItemValue | null
      const fields = index === false || value === null ? [] : (index ?? undefined)
      const ttl = (options?.ttl ?? this.#ttl.defaultTtl) || undefined
      return { reader: readers[at] as MemoryReader, about: subjectName(namespace), key, value, fields, ttl }
    })
    const embedded = await this.#index?.embed(requests.map(({ value, fields }) => ({ value: value ?? {}, fields })))
    return Promise.all(
      requests.map(async ({ reader, about, key: itemKey, value, fields, ttl }, at): Promise<Put> => {
        const key = await storedKey(itemKey)
        const id = entryOf(about, key)
        if (value === null) return { reader, id, ttlMs: undefined, texts: new Map(), memory: undefined }
        const { fields: stored, texts } = await encodeItem(value)
        const shape = shapeOf(stored)
        const annotation = JSON.stringify({
          shape: JSON.stringify(shape).length <= maxShapeCharacters ? shape : undefined,
          fields,
          ttl,
          key: key === itemKey ? undefined : itemKey,
        } satisfies Annotation)
        const embeddings = storable(embedded?.[at] ?? {})
        const memory = {
          about,
          key,
          value: stored,
          annotation,
          ...(Object.keys(embeddings).length > 0 && { embeddings }),
        }
        return { reader, id, ttlMs: ttl && ttlMsOf(ttl), texts, memory }
      }),
    )
  }

  async #write(puts: readonly Put[]): Promise<void> {
    // A transaction writes an item once, so each further task that writes it needs another.
    const ofItems = [...Map.groupBy(puts, ({ id }) => id).values()]
    for (let turn = 0; ; turn++) {
      const now = ofItems.flatMap((all) => all[turn] ?? [])
      if (now.length === 0) return
      await this.#longValues.write(new Map(now.map(({ id, texts }) => [id, texts])), async () => {
        for (const group of Map.groupBy(now, ({ ttlMs }) => ttlMs).values()) await this.#commit(group)
      })
    }
  }

  /** Writes puts with the same time to live, in as few transactions as they fit into. */
  async #commit(puts: readonly Put[]): Promise<void> {
    try {
      if (puts.length <= limits.transactOperations) return await this.#change(puts)
    } catch (error) {
      if (!(error instanceof SkeinError && error.code === 'too_large') || puts.length === 1) throw error
    }
    const half = Math.ceil(puts.length / 2)
    await this.#commit(puts.slice(0, half))
    await this.#commit(puts.slice(half))
  }

  async #change(puts: readonly Put[]): Promise<void> {
    const memories = puts.flatMap(({ memory }) => memory ?? [])
    const remove = puts.flatMap(({ id, memory }) => (memory === undefined ? id : []))
    const ttlMs = puts[0]?.ttlMs
    const options = ttlMs === undefined ? {} : { ttlMs }
    const readers = new Map(puts.map(({ id, reader }) => [id, reader]))
    const readerOfId = (id: string): MemoryReader => readers.get(id) as MemoryReader
    try {
      await this.#memory.change({ memories, remove }, options, readerOfId)
    } catch (error) {
      // A node that does not know annotations rejects the request. It still stores the values.
      if (!(error instanceof SkeinError && error.message.includes('.annotation is not a known field'))) throw error
      const plain = memories.map(({ about, key, value }) => ({ about, key, value }))
      await this.#memory.change({ memories: plain, remove }, options, readerOfId)
    }
  }
}

/** Returns the key of an item's memory. */
async function storedKey(key: string): Promise<string> {
  return key.length <= maxNameCharacters && key.isWellFormed() ? key : `#${await sha256Of(JSON.stringify(key))}`
}

function ttlMsOf(minutes: number): number {
  return Math.max(1, Math.min(limits.ttlMs, Math.round(minutes * 60_000 * ttlSlack)))
}

/** Returns the share of an item's time to live that is left. */
function shareLeft(memory: MemoryView): number {
  const { expires = Infinity } = memory
  const { ttl = 0 } = annotationOf(memory)
  return ttl > 0 ? (expires - Date.now()) / (ttl * 60_000) : Infinity
}

/** Any client can write an annotation, so this omits what it does not understand. */
function annotationOf({ annotation = '{}' }: MemoryView): Annotation {
  let parsed: unknown
  try {
    parsed = JSON.parse(annotation)
  } catch {
    return {}
  }
  const { shape, fields, ttl, key } = Object(parsed) as Readonly<Record<string, unknown>>
  return {
    shape,
    fields: Array.isArray(fields) ? fields.filter((path) => typeof path === 'string') : undefined,
    ttl: typeof ttl === 'number' ? ttl : undefined,
    key: typeof key === 'string' ? key : undefined,
  }
}

function withField(whole: unknown, [name, ...rest]: readonly string[], value: unknown): unknown {
  if (name === undefined) return value
  const fields = isObject(whole) ? whole : {}
  return { ...fields, [name]: withField(fields[name], rest, value) }
}

function nameOf([task]: MemoryReader, id: string): string {
  return JSON.stringify([task?.id, id])
}

/**
 * Validates a namespace, allowing the reserved root `langgraph`. `BaseStore.put` rejects that root, but LangGraph
 * itself writes there through `batch`.
 */
function checkNamespace(namespace: string[], options: { readonly allowEmpty?: true } = {}): void {
  validateNamespace(namespace, { ...options, allowReservedRoot: true })
}

function matchesFilter(
  value: Readonly<Record<string, unknown>>,
  filter: Readonly<Record<string, unknown>> | null,
): boolean {
  return Object.entries(filter ?? {}).every(([field, expected]) => {
    const isPlain =
      typeof expected !== 'object' ||
      expected === null ||
      Object.keys(expected).some((name) => !Object.hasOwn(filterOperators, name))
    if (isPlain) return value[field] === expected
    return Object.entries(expected).every(([name, operand]) => (filterOperators[name] as Match)(value[field], operand))
  })
}

function matchesCondition(namespace: readonly string[], { matchType, path }: MatchCondition): boolean {
  const from = matchType === 'prefix' ? 0 : Math.max(0, namespace.length - path.length)
  const part = namespace.slice(from, from + path.length)
  return part.length === path.length && path.every((label, index) => label === '*' || label === part[index])
}

function itemOf({ memory, value }: Loaded): Item {
  const { about, key, createdAt, at } = memory
  const times = { createdAt: new Date(createdAt), updatedAt: new Date(at) }
  return { value, key: annotationOf(memory).key ?? key, namespace: subjectLabels(about), ...times }
}
