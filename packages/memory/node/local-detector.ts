/**
 * The detector that a node runs itself, with a model for natural language inference.
 *
 * Such a model takes unrelated facts for rivals, such as "likes reading" and "likes cycling". So two memories are scored
 * only if their embeddings are somewhat alike. Their subject is left out of that comparison, because it makes any two
 * short texts alike. Other values are always scored, since the operator has entrusted only memories to the embedding
 * model, which may be a remote service.
 */
import { hash } from 'node:crypto'
import type { DetectorBody, DetectorResponse } from '@skein/core'
import { SkeinError } from '@skein/core/base'
import { tokenize } from '../bm25.ts'
import { cosineSimilarity } from '../embedding-search.ts'
import { isMemoryId } from '../storage-layout.ts'
import type { Embeddings } from './embeddings.ts'
import { LocalModel } from './local-model.ts'

/** Chosen for `Xenova/all-MiniLM-L6-v2`: see docs/reference/meaning.md#accuracy. */
const minSimilarity = 0.4
/** No useful threshold is below this score, so the other order of the texts could not change the outcome. */
const minUsefulScore = 0.5
/** About half of the model's 512 tokens. The library would cut only the second text, and possibly all of it. */
const maxSideCharacters = 1_000
/** A few megabytes. A fact is compared again whenever it is the neighbour of a new one. */
const maxCachedEmbeddings = 10_000

export class LocalDetector {
  readonly model: LocalModel<'contradiction'>
  readonly #embeddings: Embeddings | undefined
  /** By the digest of the text, least recently used first. */
  readonly #cache = new Map<string, Promise<Int8Array>>()
  readonly #closed = new AbortController()

  /** Without `embeddings`, every pair is scored. */
  constructor(model: string, embeddings: Embeddings | undefined) {
    if (typeof model !== 'string' || model === '')
      throw new SkeinError('invalid_argument', 'conflictModel must be the name or the folder of a model')
    this.model = new LocalModel('contradiction', model)
    this.#embeddings = embeddings
  }

  /** The score is the probability of a contradiction, in the order of the two texts that gives the lower one. */
  async detect({ sides }: DetectorBody, signal: AbortSignal): Promise<DetectorResponse> {
    const { model } = this.model.status
    if (await this.#areUnrelated(sides)) return { score: 0, model }
    const [a, b] = sides.map(({ text }) => text.slice(0, maxSideCharacters)) as [string, string]
    const score = await this.model.call([a, b], signal)
    return { score: score < minUsefulScore ? score : Math.min(score, await this.model.call([b, a], signal)), model }
  }

  /** An embedding reveals much of its text, so none may outlive a purge. */
  forgetEmbeddings(): void {
    this.#cache.clear()
  }

  close(): void {
    this.#closed.abort()
    this.model.close()
  }

  async #areUnrelated(sides: DetectorBody['sides']): Promise<boolean> {
    const embeddings = this.#embeddings
    const areTwoMemories = sides[0].key !== sides[1].key && sides.every(({ key }) => isMemoryId(key))
    if (embeddings === undefined || !areTwoMemories) return false
    const vectors = sides.map(({ text }) => this.#embed(embeddings, withoutSubject(text)))
    const [a, b] = (await Promise.all(vectors)) as [Int8Array, Int8Array]
    return cosineSimilarity(a, b) < minSimilarity
  }

  /** Concurrent pairs share the request for a text, so it does not end with the call that has made it. */
  #embed(embeddings: Embeddings, text: string): Promise<Int8Array> {
    const digest = hash('sha256', text, 'base64')
    let vector = this.#cache.get(digest)
    if (vector === undefined) {
      vector = embeddings.vectors([text], 'fact', this.#closed.signal).then(
        ([first]) => first as Int8Array,
        // A permanent error, as for an expired key, would count as the detector's rejection of the pair.
        (cause: unknown) =>
          Promise.reject(new Error(`the embedding model failed: ${(cause as Error).message}`, { cause })),
      )
      vector.catch(() => this.#cache.delete(digest))
    }
    this.#cache.delete(digest)
    this.#cache.set(digest, vector)
    if (this.#cache.size > maxCachedEmbeddings) this.#cache.delete(this.#cache.keys().next().value as string)
    return vector
  }
}

/** Turns `customers/bob: Bob's flat is in Oslo.` into `flat is in Oslo`. A full stop makes short texts alike, too. */
function withoutSubject(text: string): string {
  const end = text.indexOf(': ')
  const name = new Set(tokenize(text.slice(text.lastIndexOf('/', end) + 1, end)))
  const fact = text.slice(end + 2)
  const rest = fact
    .replaceAll(/([\p{L}\p{N}]+)(?:['’]s\b)? ?/gu, (match, word: string) =>
      name.has(tokenize(word)[0] ?? '') ? '' : match,
    )
    .replace(/\.$/, '')
    .trim()
  return rest === '' ? fact : rest
}
