/** Computes embeddings through an HTTP endpoint, a function supplied by the application, or a local model. */
import { limits, SkeinError } from '@skein/core/base'
import { checkOptions } from '@skein/core/primitives'
import { quantize } from '../embedding-search.ts'
import { defaultCallLimits, EndpointCaller, type Endpoint } from '@skein/core/plugin'
import { LocalModel } from './local-model.ts'

/** Bytes of the response from an embedding endpoint: twice the size of 64 embeddings of 4,096 dimensions. */
const maxEmbeddingsBytes = 16_777_216

export interface EmbeddingsOptions {
  /** The name of the embedding model. All nodes that compute embeddings for a space must use the same model. */
  readonly model: string
  /**
   * An `/embeddings` endpoint, as provided by OpenAI, Ollama, llama.cpp and vLLM. Without `url` and `embed`, the model
   * runs on this host, which requires the package `@huggingface/transformers`.
   */
  readonly url?: string
  /** The API key for the endpoint. */
  readonly key?: string
  /** Returns one vector for each text. */
  readonly embed?: (texts: readonly string[], signal: AbortSignal) => Promise<readonly ArrayLike<number>[]>
}

/**
 * Conventions of known models, from their model cards. `query` and `fact` are the prefixes that the model expects
 * before a search query and before a stored text. `dimensions` is the shortest useful length to which its embeddings
 * can be truncated.
 */
const modelConventions: readonly {
  readonly model: RegExp
  readonly query?: string
  readonly fact?: string
  readonly dimensions?: number
}[] = [
  { model: /\be5\b/i, query: 'query: ', fact: 'passage: ' },
  { model: /nomic-embed-text/i, query: 'search_query: ', fact: 'search_document: ' },
  { model: /embeddinggemma/i, query: 'task: search result | query: ', fact: 'title: none | text: ' },
  { model: /text-embedding-3/i, dimensions: 512 },
]

/**
 * If embedding a query takes longer than this, the search uses keywords only. This is an acceptable wait for users and
 * agents.
 */
const queryTimeoutMs = 1_000
const factTimeoutMs = 60_000
/** Texts per call of a local model, which takes about 50 ms. A query must not wait long behind a call in progress. */
const localBatchSize = 8

export class Embeddings {
  readonly model: string
  /** The model, if it runs on this host. Its owner starts and closes it. */
  readonly local: LocalModel<'embed'> | undefined
  readonly #endpoint: Endpoint
  readonly #callers: Readonly<Record<'query' | 'fact', EndpointCaller>>

  /** Throws `invalid_argument` if an option is not valid, and `misconfigured` if a local model cannot run. */
  constructor(options: EmbeddingsOptions, now: () => number) {
    const { model, url, key, embed } = checkOptions(options, ['model', 'url', 'key', 'embed'])
    if (typeof model !== 'string' || model === '' || model.length > limits.ruleNameLength)
      throw invalid('model must be the name of a model')
    if (url !== undefined && embed !== undefined) throw invalid('specify either url or embed, not both')
    if (embed !== undefined && typeof embed !== 'function') throw invalid('embed must be a function')
    if (url !== undefined && (typeof url !== 'string' || !/^https?:\/\//.test(url) || !URL.canParse(url)))
      throw invalid('url must be an http:// or https:// URL')
    if (key !== undefined && typeof key !== 'string') throw invalid('key must be a string')
    this.model = model
    if (url === undefined && embed === undefined) this.local = new LocalModel('embed', model)
    this.#endpoint = url === undefined ? functionEndpoint(embed ?? embedWith(this.local!)) : httpEndpoint(url, key)
    const caller = (timeoutMs: number): EndpointCaller =>
      new EndpointCaller(this.#endpoint, { ...defaultCallLimits, attempts: 1, timeoutMs }, now)
    this.#callers = { query: caller(queryTimeoutMs), fact: caller(factTimeoutMs) }
  }

  /** Returns one embedding per text. Throws if the endpoint times out or its response is invalid. */
  async vectors(texts: readonly string[], kind: 'query' | 'fact', signal: AbortSignal): Promise<Int8Array[]> {
    // A search does not wait for the next attempt to load the model.
    if (kind === 'query' && this.local?.failure !== undefined) throw new Error(this.local.failure)
    const convention = modelConventions.find(({ model }) => model.test(this.model))
    const input = texts.map((text) => `${convention?.[kind] ?? ''}${text.slice(0, limits.embeddedCharacters)}`)
    const response = await this.#callers[kind].call('embeddings', { model: this.model, input }, signal)
    return parseEmbeddings(
      response,
      texts.length,
      Math.min(convention?.dimensions ?? Infinity, limits.embeddingDimensions),
    )
  }
}

function embedWith(model: LocalModel<'embed'>): NonNullable<EmbeddingsOptions['embed']> {
  return async (texts, signal) => {
    const vectors: number[][] = []
    for (let from = 0; from < texts.length; from += localBatchSize)
      vectors.push(...(await model.call(texts.slice(from, from + localBatchSize), signal)))
    return vectors
  }
}

interface Body {
  readonly input: readonly string[]
}

function functionEndpoint(embed: NonNullable<EmbeddingsOptions['embed']>): Endpoint {
  const call = async ({ input }: Body, signal: AbortSignal): Promise<unknown> => {
    const vectors: unknown = await embed(input, signal)
    return { data: Array.isArray(vectors) ? vectors.map((embedding: unknown) => ({ embedding })) : undefined }
  }
  return { kind: 'function', call }
}

function httpEndpoint(url: string, key: string | undefined): Endpoint {
  const target = new URL(url)
  if (!target.pathname.endsWith('/embeddings')) target.pathname = `${target.pathname.replace(/\/$/, '')}/embeddings`
  return {
    kind: 'webhook',
    url: target.href,
    // Allow private and loopback addresses. Only the operator configures this URL, and models usually run on the same
    // host.
    allowPrivate: true,
    maxResponseBytes: maxEmbeddingsBytes,
    ...(key !== undefined && { headers: { authorization: `Bearer ${key}` } }),
  }
}

/** Parses a response of the form `{ data: [{ index, embedding }] }`. */
function parseEmbeddings(response: unknown, count: number, dimensions: number): Int8Array[] {
  const { data } = Object(response) as { readonly data?: unknown }
  if (!Array.isArray(data) || data.length !== count) throw new Error(`the response must contain ${count} embeddings`)
  const vectors: Int8Array[] = []
  for (const [position, item] of data.entries()) {
    const { embedding, index = position } = Object(item) as {
      readonly embedding?: ArrayLike<unknown>
      readonly index?: unknown
    }
    const numbers = typeof embedding === 'object' && embedding !== null ? Array.from(embedding) : []
    if (numbers.length < 2 || !numbers.every(Number.isFinite))
      throw new Error('an embedding must be an array of finite numbers')
    if (!Number.isInteger(index) || (index as number) < 0 || (index as number) >= count)
      throw new Error('an embedding has an invalid index')
    vectors[index as number] = quantize((numbers as number[]).slice(0, dimensions))
  }
  const [first] = vectors
  for (let at = 0; at < count; at++) {
    if (vectors[at]?.length !== first?.length) throw new Error('the embeddings differ in length')
  }
  return vectors
}

function invalid(message: string): SkeinError {
  return new SkeinError('invalid_argument', `embeddings: ${message}`)
}
