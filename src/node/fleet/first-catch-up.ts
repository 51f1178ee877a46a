/**
 * Tracks the spaces that this node is fetching for the first time. Until such a fetch ends, a missing entry may simply
 * not have arrived, so the node must not report it as absent. See docs/internals/decisions/partial-replicas.md.
 *
 * A first catch-up has two phases:
 * 1. Discovery: a node that has never joined its fleet does not know which spaces exist. The phase ends when the
 *    members have announced their spaces, or when no peer can be reached.
 * 2. Transfer: each discovered space is incomplete until this node has everything that its linked holders reported. An
 *    incomplete space with no linked holder answers from its local state, so that an isolated node keeps working.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { asFields, asList, tryParseJson } from '../../base/encoding/value.ts'
import { SkeinError } from '../../base/errors.ts'
import { localKey } from '../../replica/row-keys.ts'
import type { Space } from '../../replica/space.ts'
import type { NodeCore } from '../node-core-interface.ts'
import type { Fleet } from './replication-progress.ts'

const rowKey = localKey('first-catch-up')
/**
 * How long discovery waits for a join address that neither accepts nor refuses the connection, and then for members
 * that do not answer the roll call. Untuned: several intercontinental round trips.
 */
export const discoveryTimeoutMs = 2_000
/** How long opening a node waits for the first catch-up. It exceeds the time that an isolated node needs to give up. */
const openTimeoutMs = discoveryTimeoutMs + 500
/** How long an asynchronous read waits for the first catch-up before it fails. Untuned. */
const readTimeoutMs = 10_000
/** The delay that `catching_up` asks clients to leave between attempts. Untuned. */
const retryAfterMs = 100
const pollIntervalMs = 5

interface CatchUpHost extends Pick<
  NodeCore,
  'replica' | 'machine' | 'store' | 'isOpen' | 'hasSeeds' | 'checkReadable'
> {
  readonly fleet: Pick<Fleet, 'discover' | 'fetch' | 'linkedHolders'>
  persist(): void
}

export class FirstCatchUp {
  readonly #node: CatchUpHost
  /** The node's `spaces` setting, as text. A different setting may select spaces that the node has never fetched. */
  readonly #setting: string
  /** Whether the members have announced their spaces to this node under its current `spaces` setting. */
  #hasJoined = true
  #isDiscovering = false
  #isCallingRoll = false
  #isScheduled = false
  readonly #incomplete = new Set<Space>()
  /** The incomplete spaces for which a call of `Fleet.fetch` is running. */
  readonly #fetching = new Set<Space>()

  constructor(node: CatchUpHost, spacesSetting: readonly string[]) {
    this.#node = node
    this.#setting = JSON.stringify(spacesSetting)
  }

  /** Restores the state of the previous run. Call it after the replica has loaded, and before any link opens. */
  load(): void {
    const { store, replica, machine } = this.#node
    const row = asFields(tryParseJson(new TextDecoder().decode(store.get(rowKey))))
    const ids = new Set(asList(row['incomplete']))
    for (const space of replica.spaces) if (ids.has(space.id)) this.#incomplete.add(space)
    const { isDiallingSeeds } = machine.links
    this.#hasJoined = !isDiallingSeeds || (row['joinedWith'] === this.#setting && this.#incomplete.size === 0)
    this.#isDiscovering = !this.#hasJoined
  }

  /**
   * Waits briefly for the first catch-up while the node opens. Embedded reads are synchronous and cannot wait, so this
   * spares them `catching_up` unless the transfer is long.
   */
  async start(): Promise<void> {
    if (!this.#isDiscovering) return
    void this.#endDiscoveryIfIsolated()
    const isOver = (): boolean =>
      !this.#isDiscovering && ![...this.#incomplete].some(({ name }) => this.isUnderWay(name))
    await this.#pollUntil(isOver, openTimeoutMs)
  }

  async #endDiscoveryIfIsolated(): Promise<void> {
    const { links } = this.#node.machine
    const isAlone = (): boolean => links.count === 0
    await this.#pollUntil(() => !this.#isDiscovering || (isAlone() && !links.isDiallingSeeds), discoveryTimeoutMs)
    // A linked peer either announces its spaces, which leads to `joined`, or its link times out.
    await this.#pollUntil(() => !this.#isDiscovering || isAlone(), Infinity)
    this.#isDiscovering = false
  }

  /** Reports whether an entry that is missing from the space may only be waiting for the first catch-up. */
  isUnderWay(name: string): boolean {
    if (!this.#isDiscovering && this.#incomplete.size === 0) return false
    const space = this.#node.replica.find(name)
    if (space === undefined) return this.#isDiscovering
    if (this.#isDiscovering) return this.#incomplete.has(space) || space.replicaSet.size === 0
    return this.#incomplete.has(space) && this.#node.fleet.linkedHolders(space).length > 0
  }

  /** Throws `catching_up` if the first catch-up of the space is under way. */
  check(name: string, key?: string): void {
    if (!this.isUnderWay(name)) return
    const unknown = key === undefined ? 'which entries exist' : `whether ${key} exists`
    const message = `this node is still fetching space ${name} for the first time, and cannot tell ${unknown}`
    throw new SkeinError('catching_up', message, { space: name, ...(key !== undefined && { key }), retryAfterMs })
  }

  /**
   * Throws `catching_up` unless the first catch-up of the space has finished. Unlike `check`, it also throws on a node
   * that was isolated before then.
   */
  checkComplete(name: string, key: string): void {
    const { replica, machine } = this.#node
    const space = replica.find(name)
    const isStranded = !this.#hasJoined && this.#node.hasSeeds && machine.links.hasForeignSeeds
    if (!isStranded && (space === undefined || !this.#incomplete.has(space))) return
    const message = `this node has not fetched space ${name} from its fleet yet, and cannot tell whether ${key} exists`
    throw new SkeinError('catching_up', message, { space: name, key, retryAfterMs })
  }

  /** Waits briefly while a node without links is making its first attempt to reach its peers, as after a restart. */
  async whileDialling(): Promise<void> {
    const { links } = this.#node.machine
    await this.#pollUntil(() => links.count > 0 || !links.isDiallingSeeds, discoveryTimeoutMs)
  }

  /** Throws `catching_up` if the node does not know yet which spaces exist. */
  checkDiscovered(): void {
    if (!this.#isDiscovering) return
    const message = 'this node is still joining its fleet, and cannot tell which spaces exist'
    throw new SkeinError('catching_up', message, { retryAfterMs })
  }

  /** Waits until the first catch-up of the space is no longer under way, the timeout expires, or `signal` aborts. */
  async wait(name: string, timeoutMs: number = readTimeoutMs, signal?: AbortSignal): Promise<void> {
    await this.#pollUntil(() => !this.isUnderWay(name) || signal?.aborted === true, timeoutMs)
    this.#node.checkReadable()
    if (signal?.aborted === true) throw new SkeinError('aborted', 'the wait was aborted', {}, signal.reason)
  }

  /**
   * Called when a peer lists a space that this node holds, before the peer joins the space's replica set. `isNew` means
   * that the list has just created the space here. `isFirst` means that it is the first list on the link, so the peer
   * had the space before. A space that is created while two nodes are linked needs no catch-up.
   */
  listed(space: Space, isNew: boolean, isFirst: boolean): void {
    const isUnfetched = isNew ? isFirst || this.#isDiscovering : isFirst && !this.#hasJoined
    if (!isUnfetched || space.replicaSet.size > 0) return
    this.#incomplete.add(space)
    this.#save()
  }

  /** Called when a peer has announced its spaces. Continues the catch-up after the current step of the machine. */
  announced(): void {
    if (this.#isScheduled || (this.#hasJoined && this.#incomplete.size === 0)) return
    this.#isScheduled = true
    setImmediate(() => {
      this.#isScheduled = false
      if (!this.#node.isOpen) return
      void (this.#hasJoined ? this.#fetch() : this.#discover()).catch((error: unknown) => {
        // The node was closed or has halted. The next start continues.
        if (!(error instanceof SkeinError)) throw error
      })
    })
  }

  async #discover(): Promise<void> {
    if (this.#isCallingRoll) return
    this.#isCallingRoll = true
    await this.#node.fleet.discover(discoveryTimeoutMs)
    this.#isCallingRoll = false
    this.joined()
  }

  /** Called when the reachable members have announced their spaces. */
  joined(): void {
    if (this.#hasJoined || !this.#node.machine.links.hasPeerAnnouncement) return
    this.#hasJoined = true
    this.#isDiscovering = false
    this.#save()
    this.announced()
  }

  async #fetch(): Promise<void> {
    for (const space of this.#incomplete) if (space.deleted) this.#incomplete.delete(space)
    const spaces = [...this.#incomplete].filter(
      (space) => !this.#fetching.has(space) && this.#node.fleet.linkedHolders(space).length > 0,
    )
    if (spaces.length === 0) return
    for (const space of spaces) this.#fetching.add(space)
    await this.#node.fleet.fetch(spaces)
    for (const space of spaces) this.#fetching.delete(space)
    // A space is still incomplete if its holders went away. One of them may have returned already.
    this.announced()
  }

  /** Called when this node has everything that the holders of the space reported. */
  completed(space: Space): void {
    if (this.#incomplete.delete(space)) this.#save()
  }

  /** Stores the state in the same batch as the changes that it describes. */
  #save(): void {
    this.#node.replica.putLocal(rowKey, () => {
      const incomplete = [...this.#incomplete].map(({ id }) => id)
      return new TextEncoder().encode(JSON.stringify({ joinedWith: this.#hasJoined && this.#setting, incomplete }))
    })
    queueMicrotask(() => this.#node.isOpen && this.#node.persist())
  }

  async #pollUntil(isDone: () => boolean, timeoutMs: number): Promise<void> {
    const startMs = performance.now()
    for (let waitedMs = 0; this.#node.isOpen && !isDone() && waitedMs < timeoutMs;) {
      await sleep(Math.min(Math.max(pollIntervalMs, waitedMs / 10), retryAfterMs))
      waitedMs = performance.now() - startMs
    }
  }
}
