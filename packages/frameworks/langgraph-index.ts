/**
 * Semantic search with the application's own embedding model. The embeddings of an item are stored in its memory, each
 * under the digest of its text. An embedding of an earlier or a rival value is therefore never used.
 */
import type { IndexConfig } from '@langchain/langgraph-checkpoint'
import { sha256Of } from './chunked-strings.ts'
import type { ItemValue } from './langgraph-values.ts'

/** By name, embeddings as little-endian floats of 32 bits. */
export type ItemEmbeddings = Readonly<Record<string, Uint8Array>>

/** Maximum bytes of the embeddings that are stored with an item: 32 of 1,536 dimensions. Each search computes the rest. */
const maxStoredBytes = 200_000
/** What an embedding takes beside its floats. */
const overheadBytes = 64

interface Indexed {
  readonly value: ItemValue
  /** The paths that the item's put has selected. */
  readonly fields: readonly string[] | undefined
  readonly stored?: Readonly<Record<string, unknown>> | undefined
}

export class ItemIndex {
  readonly fields: readonly string[]
  readonly #model: IndexConfig['embeddings']

  constructor({ embeddings, fields = ['$'] }: IndexConfig) {
    this.#model = embeddings
    this.fields = fields
  }

  /** Returns the embeddings of each item. It calls the model once, for the texts that have none of these dimensions. */
  async embed(items: readonly Indexed[], dimensions?: number): Promise<ItemEmbeddings[]> {
    const missing = new Map<string, string>()
    const found: (readonly [name: string, stored: Uint8Array | undefined])[][] = []
    for (const { value, fields = this.fields, stored } of items) {
      const ofItem: (typeof found)[number] = []
      for (const text of fields.flatMap((path) => textsAt(value, stepsOf(path)))) {
        const name = (await sha256Of(text)).slice(0, 32)
        const bytes = stored?.[name]
        const isUsable = bytes instanceof Uint8Array && bytes.length / 4 === dimensions
        if (!isUsable) missing.set(name, text)
        ofItem.push([name, isUsable ? bytes : undefined])
      }
      found.push(ofItem)
    }
    const vectors = missing.size === 0 ? [] : await this.#model.embedDocuments([...missing.values()])
    if (vectors.length !== missing.size)
      throw new Error(`the embedding model returned ${vectors.length} embeddings for ${missing.size} texts`)
    const computed = new Map([...missing.keys()].map((name, at) => [name, bytesOf(vectors[at] as number[])]))
    return found.map((ofItem) =>
      Object.fromEntries(ofItem.map(([name, stored]) => [name, stored ?? (computed.get(name) as Uint8Array)])),
    )
  }

  /** Scores each item by the cosine of its nearest embedding. An item without embeddings has no score. */
  async score(
    query: string,
    items: readonly Indexed[],
  ): Promise<{ readonly score: number | undefined; readonly embeddings: ItemEmbeddings }[]> {
    const vector = await this.#model.embedQuery(query)
    return (await this.embed(items, vector.length)).map((embeddings) => {
      const scores = Object.values(embeddings).map((bytes) => cosine(vector, bytes))
      return { score: scores.length === 0 ? undefined : Math.max(...scores), embeddings }
    })
  }
}

/** Splits a path such as `chapters[*].{title,author.name}`. `$` is the whole value. */
function stepsOf(path: string): readonly string[] {
  return path === '$' ? [] : (path.match(/\[[^\]]*\]|\{[^}]*\}|[^.[{]+/g) ?? [])
}

/** Selects texts as `InMemoryStore` does. The `getTextAtPath` that LangGraph exports knows only some of its paths. */
function textsAt(value: unknown, [step, ...rest]: readonly string[]): string[] {
  if (value === null || value === undefined) return []
  if (step === undefined) return [typeof value === 'string' ? value : JSON.stringify(value, null, 2)]
  if (typeof value !== 'object') return []
  if (step === '*') return Object.values(value).flatMap((part) => textsAt(part, rest))
  const inner = step.slice(1, -1)
  if (step.startsWith('{')) return inner.split(',').flatMap((path) => textsAt(value, stepsOf(path.trim())))
  if (!step.startsWith('[')) return Object.hasOwn(value, step) ? textsAt((value as ItemValue)[step], rest) : []
  if (!Array.isArray(value)) return []
  return inner === '*' ? value.flatMap((item) => textsAt(item, rest)) : textsAt(value.at(Number(inner)), rest)
}

/** Returns the embeddings that fit into a memory. */
export function storable(embeddings: ItemEmbeddings): ItemEmbeddings {
  let sizeBytes = 0
  return Object.fromEntries(
    Object.entries(embeddings).filter(([, bytes]) => (sizeBytes += bytes.length + overheadBytes) <= maxStoredBytes),
  )
}

function bytesOf(vector: readonly number[]): Uint8Array {
  const view = new DataView(new ArrayBuffer(4 * vector.length))
  for (const [at, number] of vector.entries()) view.setFloat32(4 * at, number, true)
  return new Uint8Array(view.buffer)
}

function cosine(query: readonly number[], bytes: Uint8Array): number {
  if (bytes.length !== 4 * query.length)
    throw new Error(`the embedding of the query has ${query.length} dimensions, but that of a text ${bytes.length / 4}`)
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length)
  let product = 0
  let querySquares = 0
  let squares = 0
  for (let at = 0; at < query.length; at++) {
    const ofQuery = query[at] as number
    const number = view.getFloat32(4 * at, true)
    product += ofQuery * number
    querySquares += ofQuery ** 2
    squares += number ** 2
  }
  return product / Math.sqrt(querySquares * squares) || 0
}
