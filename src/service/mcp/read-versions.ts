/**
 * Remembers the version of each entry that an agent last read through MCP, on which its writes to that entry are based.
 * The node tracks this because a client of the 2026 protocol has no session. A write does not update the version: the
 * agent has not seen what others wrote in between, and its own writes never count against it.
 */
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { FairQuota, type QuotaItem } from '../shares.ts'
import type { ToolInput } from './tool.ts'

/** Approximate memory overhead of an item, excluding its strings. */
const itemBytes = 200

export class ReadVersions {
  readonly #items = new Map<string, QuotaItem<{ readonly name: string; readonly version: string }>>()
  readonly #shares = new FairQuota<{ readonly name: string; readonly version: string }>()

  get(caller: string, name: string): string | undefined {
    return this.#items.get(`${caller}\n${name}`)?.item.version
  }

  /** Records a version. At the memory limit, the caller that holds the most loses its oldest versions. */
  set(caller: string, name: string, version: string): void {
    const item = { name: `${caller}\n${name}`, version }
    this.#delete(item.name)
    this.#items.set(item.name, this.#shares.hold(caller, item, itemBytes + 2 * (item.name.length + version.length)))
    while (this.#shares.size > limits.mcpReadBytes) this.#delete(this.#shares.oldestOfLargest()?.item.name ?? '')
  }

  #delete(name: string): void {
    const item = this.#items.get(name)
    if (item !== undefined) this.#shares.release(item)
    this.#items.delete(name)
  }
}

/** Identifies a client. Sessionless clients of one caller are distinguished by their agent names. */
export interface ReadScope {
  readonly versions: ReadVersions
  readonly caller: string
  readonly session?: string | undefined
}

type Ask = (operation: string, args: ToolInput) => Promise<unknown>

/**
 * The operations of one tool call or resource read. Records the versions that it reads, and bases its writes on earlier
 * reads.
 */
export class TrackedCall {
  readonly #ask: Ask
  readonly #scope: ReadScope
  readonly #agent: string | undefined
  readonly #read = new Map<string, string>()

  constructor(ask: Ask, scope: ReadScope, agent: string | undefined) {
    this.#ask = ask
    this.#scope = scope
    this.#agent = agent
  }

  async ask(operation: string, args: ToolInput): Promise<unknown> {
    if (operation === 'get') return this.#get(args)
    if (operation !== 'op' && operation !== 'delete') return this.#ask(operation, args)
    const { versions, caller } = this.#scope
    const basedOn = versions.get(caller, this.#nameOf(args))
    if (basedOn === undefined) return this.#ask(operation, args)
    try {
      return await this.#ask(operation, { ...args, basedOn })
    } catch (error) {
      if (!(error instanceof SkeinError && error.code === 'behind')) throw error
      // The version was read on this node, so its space was deleted since. The agent has seen nothing of the new one.
      return this.#ask(operation, { ...args, basedOn: '' })
    }
  }

  async #get(args: ToolInput): Promise<unknown> {
    try {
      const entry = (await this.#ask('get', args)) as { readonly version: string }
      this.#read.set(this.#nameOf(args), entry.version)
      return entry
    } catch (error) {
      // The agent learns from this error that the entry does not exist.
      const isMissing = error instanceof SkeinError && error.code === 'not_found'
      if (isMissing) this.#scope.versions.set(this.#scope.caller, this.#nameOf(args), '')
      throw error
    }
  }

  /** Call this once the response is certain to contain what was read. */
  delivered(): void {
    for (const [name, version] of this.#read) this.#scope.versions.set(this.#scope.caller, name, version)
  }

  #nameOf({ space, key }: ToolInput): string {
    return JSON.stringify([this.#scope.session, this.#agent, space, key])
  }
}
