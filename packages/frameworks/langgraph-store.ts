/**
 * A LangGraph.js store backed by the agents' shared memory. Each item is stored as a memory with the item's key, and
 * the item's namespace becomes the memory's subject. MCP, Python and all other clients therefore see the same items,
 * and a search of this store also finds the memories that they wrote.
 */
import { BaseStore, validateNamespace } from '@langchain/langgraph-checkpoint'
import type {
  GetOperation,
  Item,
  ListNamespacesOperation,
  MatchCondition,
  Operation,
  OperationResults,
  PutOperation,
  SearchItem,
  SearchOperation,
} from '@langchain/langgraph-checkpoint'
import type { ClientSpace } from '@skein/client'
import { memoryOf, type ClientMemory, type MemoryView } from '@skein/memory/client'
import { entryOf } from '@skein/memory/layout'
import { subjectLabels, subjectName } from '@skein/memory/names'

/**
 * Maximum number of results that a node returns for one search. LangGraph's `filter` is applied afterwards, to these
 * results only.
 */
const maxSearchResults = 1_000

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

export class SkeinStore extends BaseStore {
  readonly #memory: ClientMemory

  constructor(space: ClientSpace) {
    super()
    this.#memory = memoryOf(space)
  }

  /**
   * Runs a batch of operations. Reads see the state before the batch. The writes are applied atomically, and the last
   * write to an item wins.
   */
  async batch<Operations extends Operation[]>(operations: Operations): Promise<OperationResults<Operations>> {
    const results = await Promise.all(operations.map((operation) => this.#read(operation)))
    await this.#write(operations.filter((operation) => 'value' in operation))
    return results as OperationResults<Operations>
  }

  async #read(operation: Operation): Promise<unknown> {
    if ('value' in operation) return undefined
    if ('namespacePrefix' in operation) return this.#search(operation)
    return 'key' in operation ? this.#get(operation) : this.#namespaces(operation)
  }

  async #get({ namespace, key }: GetOperation): Promise<Item | null> {
    checkNamespace(namespace)
    for await (const memory of this.#memory.list({ about: subjectName(namespace), isExact: true, key }))
      return itemOf(memory)
    return null
  }

  async #search({ namespacePrefix, filter, limit = 10, offset = 0, query }: SearchOperation): Promise<SearchItem[]> {
    checkNamespace(namespacePrefix, { allowEmpty: true })
    const about = namespacePrefix.length === 0 ? {} : { about: subjectName(namespacePrefix) }
    const all =
      query === undefined
        ? this.#memory.list(about)
        : await this.#memory.search(query, { ...about, limit: maxSearchResults })
    const items: SearchItem[] = []
    for await (const memory of all) {
      if (items.length >= offset + limit) break
      if (matchesFilter(memory.value, filter)) items.push(itemOf(memory))
    }
    return items.slice(offset)
  }

  async #namespaces({ matchConditions, maxDepth, limit, offset }: ListNamespacesOperation): Promise<string[][]> {
    const namespaces = new Map<string, string[]>()
    for await (const { about } of this.#memory.list()) {
      const namespace = subjectLabels(about)
      if (matchConditions?.every((condition) => matchesCondition(namespace, condition)) === false) continue
      const part = namespace.slice(0, maxDepth)
      namespaces.set(JSON.stringify(part), part)
    }
    return [...namespaces.values()].slice(offset, offset + limit)
  }

  async #write(puts: readonly PutOperation[]): Promise<void> {
    const last = new Map<string, PutOperation>()
    for (const put of puts) {
      checkNamespace(put.namespace)
      last.set(entryOf(subjectName(put.namespace), put.key), put)
    }
    if (last.size === 0) return
    const memories = [...last.values()].flatMap(({ namespace, key, value }) => {
      return value === null
        ? []
        : [{ about: subjectName(namespace), key, value: JSON.parse(JSON.stringify(value)) as Item['value'] }]
    })
    const remove = [...last].flatMap(([id, { value }]) => (value === null ? [id] : []))
    await this.#memory.change({ memories, remove })
  }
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
  filter: Readonly<Record<string, unknown>> = {},
): boolean {
  return Object.entries(filter).every(([field, expected]) => {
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

function itemOf({ about, key, value, createdAt, at, score }: MemoryView & { readonly score?: number }): SearchItem {
  const item = { namespace: subjectLabels(about), key, value, createdAt: new Date(createdAt), updatedAt: new Date(at) }
  return { ...item, ...(score !== undefined && { score }) }
}
