/** Stores OpenAI Agents SDK sessions in a space. */
import type {
  AgentInputItem,
  SessionHistoryTransactionArgs,
  SessionHistoryTransactionAwareSession,
} from '@openai/agents-core'
import { SkeinError, type Value } from '@skein/core/base'
import { digestOf } from '@skein/core/codecs'
import type { PurgeOptions } from '@skein/core'
import type { ClientSpace } from '@skein/client'
import { deleteAll, keyPath } from './chunked-strings.ts'
import { Log } from './conversation-log.ts'
import type { ConversationPurge } from './turn.ts'

/**
 * The framework name recorded in the log entries of this SDK. It differs from the name for the Python SDK, because the
 * two SDKs use different item formats.
 */
export const framework = '@openai/agents'

export class SkeinSession implements SessionHistoryTransactionAwareSession {
  readonly #space: ClientSpace
  readonly #id: string
  readonly #log: Log<Value>

  constructor(space: ClientSpace, id: string) {
    this.#space = space
    this.#id = id
    this.#log = new Log(space, id, framework)
  }

  async getSessionId(): Promise<string> {
    return this.#id
  }

  async getItems(limit: number = Infinity): Promise<AgentInputItem[]> {
    return (await this.#log.last(limit)).map(itemOf)
  }

  /** Appends the items atomically: other agents' items come before or after them, never between. */
  async addItems(items: AgentInputItem[]): Promise<void> {
    await this.#log.append(items.map(jsonWithBytes))
  }

  async popItem(): Promise<AgentInputItem | undefined> {
    const last = await this.#log.pop()
    return last === undefined ? undefined : itemOf(last)
  }

  async clearSession(): Promise<void> {
    await this.#log.clear()
    await deleteAll(this.#space, await this.#prefix())
  }

  /** Erases the session and the tasks of its turns from every node, as `space.purge` does. */
  async purge(options?: PurgeOptions): Promise<ConversationPurge> {
    return this.#log.purgeWith([await this.#prefix()], options)
  }

  /**
   * Applies the transaction at most once per `operationId`. Fails if the history does not end with the expected items.
   */
  async applyHistoryTransaction({ operationId, transaction }: SessionHistoryTransactionArgs): Promise<void> {
    if (typeof operationId !== 'string' || operationId.trim() === '')
      throw invalidArgument('operationId must be a name')
    const key = `${await this.#prefix()}operations/${await keyPath(operationId)}`
    const digest = digestOf(jsonWithBytes(transaction))
    const isReplacement = transaction.type === 'replace_suffix'
    const suffix = isReplacement ? transaction.expectedSuffix : []
    await this.#log.change({
      removes: suffix.length,
      items: (isReplacement ? transaction.replacement : transaction.items).map(jsonWithBytes),
      once: operationId,
      decide: async (removed) => {
        const { value: applied } = await this.#space.register<string>(key).get()
        if (applied === digest) return false
        if (applied !== undefined)
          throw invalidArgument(`operation ${operationId} was applied with another transaction`)
        if (digestOf([...removed]) === digestOf(suffix.map(jsonWithBytes))) return true
        throw invalidArgument(`session ${this.#id} does not end with the expected items`)
      },
      also: (tx) => tx.register<string>(key).set(digest),
    })
  }

  async #prefix(): Promise<string> {
    return `sessions/${await keyPath(this.#id)}`
  }
}

/** Converts a value to JSON, encoding byte arrays (files and images) as base64. */
export function jsonWithBytes(value: unknown): Value {
  const text = JSON.stringify(value, function (this: Readonly<Record<string, unknown>>, name: string, json: unknown) {
    const original = this[name] // not `json`, in which `toJSON` has already replaced a `Buffer`
    return original instanceof Uint8Array ? { $bytes: original.toBase64() } : json
  })
  return JSON.parse(text) as Value
}

export function itemOf(json: Value): AgentInputItem {
  return JSON.parse(JSON.stringify(json), (_name, value: unknown) => {
    const isBytes = typeof value === 'object' && value !== null && '$bytes' in value && typeof value.$bytes === 'string'
    return isBytes ? Uint8Array.fromBase64(value.$bytes as string) : value
  }) as AgentInputItem
}

function invalidArgument(message: string): SkeinError {
  return new SkeinError('invalid_argument', message)
}
