/**
 * Keeps an MCP agent from silently overwriting changes that it has not seen. The node remembers the version at which
 * the agent last read each entry, and passes that version as `basedOn` when the agent writes the entry. Changes by
 * others since the read then count as concurrent. The versions are kept by the node because a client of the 2026
 * protocol has no session.
 *
 * A write does not update the remembered version, because the agent still has not seen what others wrote since its
 * read. The agent's own writes never count as concurrent.
 */
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { FairQuota, type QuotaItem } from '../fair-quota.ts'
import type { ToolInput } from './tool.ts'

/** Approximate memory overhead of an item, excluding its strings. */
const itemBytes = 200

export class ReadVersions {
  readonly #items = new Map<string, QuotaItem<{ readonly name: string; readonly version: string }>>()
  readonly #quota = new FairQuota<{ readonly name: string; readonly version: string }>()

  get(caller: string, name: string): string | undefined {
    return this.#items.get(`${caller}\n${name}`)?.item.version
  }

  /** Records a version. At the memory limit, the caller that holds the most loses its oldest versions. */
  set(caller: string, name: string, version: string): void {
    const item = { name: `${caller}\n${name}`, version }
    this.#delete(item.name)
    this.#items.set(item.name, this.#quota.hold(caller, item, itemBytes + 2 * (item.name.length + version.length)))
    while (this.#quota.size > limits.mcpReadBytes) this.#delete(this.#quota.oldestOfLargest()?.item.name ?? '')
  }

  #delete(name: string): void {
    const item = this.#items.get(name)
    if (item !== undefined) this.#quota.release(item)
    this.#items.delete(name)
  }
}

/**
 * Identifies the MCP client whose reads are remembered. Clients that have the same caller and no session are
 * distinguished by their agent names.
 */
export interface ReadScope {
  readonly versions: ReadVersions
  readonly caller: string
  readonly session?: string | undefined
}

type CallOperation = (operation: string, args: ToolInput) => Promise<unknown>

/**
 * Runs the node operations of one tool call or resource read. It records the version of each entry that is read, and
 * passes the last recorded version as `basedOn` when that entry is written.
 */
export class TrackedCall {
  readonly #call: CallOperation
  readonly #scope: ReadScope
  readonly #agent: string | undefined
  readonly #read = new Map<string, string>()

  constructor(call: CallOperation, scope: ReadScope, agent: string | undefined) {
    this.#call = call
    this.#scope = scope
    this.#agent = agent
  }

  async call(operation: string, args: ToolInput): Promise<unknown> {
    if (operation === 'get') return this.#get(args)
    if (operation !== 'op' && operation !== 'delete') return this.#call(operation, args)
    const { versions, caller } = this.#scope
    const basedOn = versions.get(caller, this.#nameOf(args))
    if (basedOn === undefined) return this.#call(operation, args)
    try {
      return await this.#call(operation, { ...args, basedOn })
    } catch (error) {
      if (!(error instanceof SkeinError && error.code === 'replica_behind')) throw error
      // `replica_behind` means that this node lacks the version in `basedOn`. The agent read that version from this
      // same node, so the space must have been deleted since. Retry with an empty `basedOn`, because the agent has seen
      // nothing of the recreated space.
      return this.#call(operation, { ...args, basedOn: '' })
    }
  }

  async #get(args: ToolInput): Promise<unknown> {
    try {
      const entry = (await this.#call('get', args)) as { readonly version: string }
      this.#read.set(this.#nameOf(args), entry.version)
      return entry
    } catch (error) {
      // A `not_found` error counts as a read: it tells the agent that the entry does not exist.
      const isMissing = error instanceof SkeinError && error.code === 'not_found'
      if (isMissing) this.#scope.versions.set(this.#scope.caller, this.#nameOf(args), '')
      throw error
    }
  }

  /**
   * Remembers the versions that this call read, as the basis for later writes. Call it only once it is certain that the
   * response will deliver those reads to the agent.
   */
  delivered(): void {
    for (const [name, version] of this.#read) this.#scope.versions.set(this.#scope.caller, name, version)
  }

  #nameOf({ space, key }: ToolInput): string {
    return JSON.stringify([this.#scope.session, this.#agent, space, key])
  }
}
