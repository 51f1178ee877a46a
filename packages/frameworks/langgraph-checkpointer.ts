/**
 * A LangGraph.js checkpointer that stores checkpoints in a space. If two workers resume the same thread, the thread
 * forks into two branches. Their states never mix, because a checkpoint refers only to the values of its own branch.
 *
 * A thread is stored in these entries, where each capitalized name is one path segment:
 * - `checkpoints/THREAD/NAMESPACE/ID`: a checkpoint. The keys sort newest first
 * - `writes/THREAD/NAMESPACE/ID/TASK/INDEX`: the results of a task, pending until the next checkpoint includes them
 * - `parts/THREAD/DIGEST`: a piece of a long string, see chunked-strings.ts
 * - `parts/THREAD/~unused-DIGEST`: marks a piece that a later pruning may delete, see checkpoint-pruning.ts
 * - `parts/THREAD/~ID`: created with a checkpoint `ID` that shares no pieces with earlier checkpoints, and deleted only
 *   with the thread. Later checkpoints check that it still exists before they reuse pieces
 */
import {
  BaseCheckpointSaver,
  TASKS,
  WRITES_IDX_MAP,
  compareWritesSortKeys,
  copyCheckpoint,
  getCheckpointId,
  maxChannelVersion,
  writesSortKey,
} from '@langchain/langgraph-checkpoint'
import type {
  ChannelVersions,
  Checkpoint,
  CheckpointListOptions,
  CheckpointMetadata,
  CheckpointPendingWrite,
  CheckpointTuple,
  DeltaChannelHistory,
  PendingWrite,
  SerializerProtocol,
} from '@langchain/langgraph-checkpoint'
import { SkeinError } from '@skein/core/base'
import { binaryString, fromBinaryString, fromUtf8 } from '@skein/core/primitives'
import type { ClientSpace, ClientTransaction, HoldOptions, Work } from '@skein/client'
import {
  LongTexts,
  deleteAll,
  isVersionMismatch,
  keyPath,
  pieceDigestsOf,
  readText,
  unlessDeleted,
} from './chunked-strings.ts'
import type { TransactionGuard, StoredText } from './chunked-strings.ts'
import { prune } from './checkpoint-pruning.ts'
import { beginTurn, type IfBusy, type Turn } from './turn.ts'

export type Config = CheckpointTuple['config']

interface CheckpointRef {
  readonly thread: string
  readonly namespace: string
  readonly id: string
}

export interface CheckpointRow extends CheckpointRef {
  readonly parent?: string
  /**
   * The id of the first checkpoint in this checkpoint's chain. A chain is a series of checkpoints in which each reuses
   * the stored pieces of its parent's long strings.
   */
  readonly base: string
  /** A `SavedState` as JSON. */
  readonly state: StoredText
}

export interface SavedState {
  readonly checkpoint: Serialized
  readonly metadata: Serialized
  readonly values: readonly (readonly [channel: string, ChannelValue])[]
}

type ChannelValue = readonly [type: string, text: StoredText]

/** A checkpoint whose stored values its successor can refer to. */
interface ParentCheckpoint {
  readonly key: string
  readonly row: CheckpointRow
  readonly values: SavedState['values']
}

export interface WritesRow {
  readonly task: string
  readonly path: string
  /**
   * The number of ordinary writes that the task had made when this row was stored, which is also the index of its next
   * one. It is 0 in the row of a special write, such as an interrupt or an error.
   */
  readonly end: number
  /** A list of `WriteText` as JSON. */
  readonly writes: StoredText
}

type WriteText = readonly [index: number, channel: string, type: string, text: string]

/** A value as LangGraph's serializer encodes it. `text` is JSON if `type` is `json`, and base64 otherwise. */
type Serialized = readonly [type: string, text: string]

/**
 * Channel values longer than this are split into pieces that are stored as separate entries. Later checkpoints refer to
 * the pieces instead of repeating the value. Untuned.
 */
const maxInlineChannelCharacters = 4000
/** Number of threads whose last checkpoint is cached. Untuned. */
const maxCachedThreads = 100
/** Number of a thread's checkpoints that may be sent before the first of them is durable. Untuned. */
const maxCheckpointsInFlight = 64
/**
 * Maximum number of checkpoints tracked in `#hasSuccessor`. It is large because a graph with trivial steps can run a
 * few thousand steps ahead of the checkpoints that have been written. Untuned.
 */
const maxTrackedCheckpoints = 10_000

interface SaverOptions {
  /** Enables pruning. Each thread retains at least this many checkpoints, and usually at most twice as many. */
  readonly keep?: number
  readonly serde?: SerializerProtocol
}

export class SkeinSaver extends BaseCheckpointSaver {
  readonly #space: ClientSpace
  readonly #keep: number | undefined
  /** The claims that this saver has acquired through `hold`, by thread id. */
  readonly #claims = new Map<string, { readonly key: string; readonly fence: number }>()
  /** The last checkpoint that this saver wrote, by thread and namespace, cached because the next one is based on it. */
  readonly #last = new Map<string, ParentCheckpoint>()
  /** By thread and namespace: a promise that resolves when the checkpoints sent so far are durable. */
  readonly #inFlight = new Map<string, Promise<unknown>>()
  /**
   * By checkpoint key, whether another checkpoint is certain to follow that checkpoint. If one is, `put` need not wait
   * for its write to be durable. The value is false if one of the checkpoint's task results can end the run, as an
   * interrupt or an error does.
   *
   * `putWrites` sets the value when the task results arrive. They may arrive before `put` writes the checkpoint,
   * because the graph can run many steps ahead.
   */
  readonly #hasSuccessor = new Map<string, boolean>()

  constructor(space: ClientSpace, { keep, serde }: SaverOptions = {}) {
    super(serde)
    if (keep !== undefined && !(Number.isInteger(keep) && keep > 0)) {
      throw new SkeinError('invalid_argument', `keep is a number of checkpoints, not ${keep}`, { argument: 'keep' })
    }
    this.#space = space
    this.#keep = keep
  }

  async getTuple(config: Config): Promise<CheckpointTuple | undefined> {
    const { thread_id: thread, checkpoint_ns: namespace = '' } = configurableOf(config)
    if (thread === undefined) return undefined
    const id = getCheckpointId(config)
    if (id !== '') {
      const row = await this.#row({ thread, namespace, id })
      return row && this.#tuple(row, config)
    }
    const prefix = `checkpoints/${await keyPath(thread, namespace)}`
    // The newest checkpoint may be deleted while it is being read; then fall back to the next newest.
    for (const query of [{ prefix, limit: 1 }, { prefix }]) {
      for await (const row of this.#rows<CheckpointRow>(query)) {
        const tuple = await this.#tuple(row)
        if (tuple !== undefined) return tuple
      }
    }
    return undefined
  }

  /**
   * Returns the history of channels that are rebuilt from earlier checkpoints. LangGraph treats a missing ancestor
   * checkpoint as the start of the thread. This override instead fails with `checkpoint_incomplete` if a channel
   * depends on the missing ancestor.
   */
  override async getDeltaChannelHistory(options: {
    config: Config
    channels: string[]
  }): Promise<Record<string, DeltaChannelHistory>> {
    let child: CheckpointTuple | undefined
    const remaining = new Set(options.channels)
    const getTuple = async (config: Config): Promise<CheckpointTuple | undefined> => {
      const tuple = await this.getTuple(config)
      if (child !== undefined && tuple === undefined) checkNotRebuilt(child, remaining)
      for (const channel of Object.keys(tuple?.checkpoint.channel_values ?? {})) remaining.delete(channel)
      return (child = tuple)
    }
    return super.getDeltaChannelHistory.call({ getTuple }, options)
  }

  async *list(config: Config, options: CheckpointListOptions = {}): AsyncGenerator<CheckpointTuple> {
    const { thread_id: thread, checkpoint_ns: namespace, checkpoint_id: id } = configurableOf(config)
    const { before, limit = Infinity, filter = {} } = options
    const end = before && getCheckpointId(before)
    let count = 0
    const names = thread === undefined ? [] : [thread, ...(namespace === undefined ? [] : [namespace])]
    for await (const row of this.#rows<CheckpointRow>({ prefix: `checkpoints/${await keyPath(...names)}` })) {
      if (count >= limit) return
      if (namespace !== undefined && namespace !== row.namespace) continue
      if ((id && id !== row.id) || (end && row.id >= end)) continue
      const tuple = await this.#tuple(row)
      if (tuple === undefined) continue
      const metadata = tuple.metadata as Readonly<Record<string, unknown>>
      if (!Object.entries(filter).every(([name, expected]) => metadata[name] === expected)) continue
      count++
      yield tuple
    }
  }

  async put(
    config: Config,
    checkpoint: Checkpoint,
    metadata: CheckpointMetadata,
    newVersions: ChannelVersions,
  ): Promise<Config> {
    const { thread, namespace, id: parent } = refOf(config)
    const { turn } = configurableOf(config)
    const fullMetadata = turn === undefined ? metadata : { ...metadata, turn }
    const ref = { thread, namespace, id: checkpoint.id, ...(parent !== undefined && { parent }) }
    const path = await keyPath(thread, namespace)
    const draft = (before?: ParentCheckpoint) =>
      this.#draft(ref, { checkpoint, metadata: fullMetadata, newVersions }, before)
    const before = parent === undefined ? undefined : await this.#loadParent({ thread, namespace, id: parent })
    const { fitsOneTransaction, send } = await draft(before)
    // If another checkpoint is certain to follow, do not wait for this write. Once the later checkpoint is durable,
    // this checkpoint is durable too.
    const isFollowed = fitsOneTransaction && this.#hasSuccessor.get(await keyOf(ref)) === true
    const written = send().catch(async (error: unknown) => {
      if (!isVersionMismatch(error)) throw error
      // A version mismatch means that another host has deleted pieces that this checkpoint reuses. Forget the cached
      // parent checkpoint, so that the next write stores all its pieces afresh.
      this.#last.delete(path)
      if (!isFollowed) await (await draft()).send()
    })
    const sent = Promise.all([this.#inFlight.get(path), written])
    if (isFollowed && metadata.step % maxCheckpointsInFlight !== 0) {
      // Suppress the unhandled rejection. The next call of `put` that awaits these writes reports the failure.
      sent.catch(() => undefined)
      setBounded(this.#inFlight, path, sent)
    } else {
      this.#inFlight.delete(path)
      await sent
    }
    if (this.#keep !== undefined && metadata.step % this.#keep === 0) {
      await prune(this.#space, thread, this.#keep, (tx) => this.#checkFence(tx, thread))
    }
    return configOf(ref)
  }

  /**
   * Prepares the write of a checkpoint. Values that are unchanged since the checkpoint `before` are not stored again.
   */
  async #draft(
    ref: Omit<CheckpointRow, 'base' | 'state'>,
    { checkpoint, metadata, newVersions }: CheckpointUpdate,
    before?: ParentCheckpoint,
  ): Promise<{ readonly fitsOneTransaction: boolean; readonly send: () => Promise<void> }> {
    const { thread, namespace, id, parent } = ref
    const { channel_values: current, ...rest } = copyCheckpoint(checkpoint)
    const { row: { base } = { base: id }, values: earlier = [] } = before ?? {}
    const parts = `parts/${await keyPath(thread)}`
    const texts = new LongTexts(
      this.#space,
      parts,
      earlier.flatMap(([, [, text]]) => pieceDigestsOf(text)),
    )
    const unchanged = new Map(earlier.filter(([channel]) => !Object.hasOwn(newVersions, channel)))
    const values: [string, ChannelValue][] = []
    for (const [channel, value] of Object.entries(current)) {
      const stored = unchanged.get(channel)
      if (stored !== undefined) values.push([channel, stored])
      else if (Object.hasOwn(newVersions, channel) || (parent !== undefined && before === undefined)) {
        const [type, text] = await this.#serialize(value)
        values.push([channel, [type, await texts.add(text, maxInlineChannelCharacters)]])
      }
    }
    const state: SavedState = {
      checkpoint: await this.#serialize(rest),
      metadata: await this.#serialize(metadata),
      values,
    }
    const row: CheckpointRow = { ...ref, base, state: await texts.add(JSON.stringify(state)) }
    const key = await keyOf(ref)
    const mark = `${parts}~${encodeURIComponent(base)}`
    let isMarked = before !== undefined
    // Fail if another host has deleted the thread, and with it the mark, or has pruned the parent checkpoint.
    const requiredKeys = (): string[] => [...(isMarked ? [mark] : []), ...(before === undefined ? [] : [before.key])]
    const check: TransactionGuard = (tx) => {
      this.#checkFence(tx, thread)
      if (!isMarked) tx.list(mark).insert(0, id)
      isMarked = true
    }
    setBounded(this.#last, await keyPath(thread, namespace), { key, row, values })
    const { fitsOneTransaction } = texts
    return {
      fitsOneTransaction,
      send: () => texts.write((tx) => tx.register<CheckpointRow>(key).set(row), { check, requiredKeys }),
    }
  }

  /**
   * Stores the writes of a LangGraph task. An ordinary write that is already stored is kept. A special write, such as
   * an interrupt, replaces the stored one.
   */
  async putWrites(config: Config, writes: PendingWrite[], task: string, path: string = ''): Promise<void> {
    const { thread, namespace, id } = refOf(config)
    if (id === undefined) throw missingSetting('checkpoint_id')
    const prefix = `writes/${await keyPath(thread, namespace, id, task)}`
    const serialized = writes.map(async ([channel, value], position): Promise<WriteText> => {
      const index = Object.hasOwn(WRITES_IDX_MAP, channel) ? (WRITES_IDX_MAP[channel] as number) : position
      return [index, channel, ...(await this.#serialize(value))]
    })
    const all = await Promise.all(serialized)
    const checkpoint = await keyOf({ thread, namespace, id })
    const areOrdinary = all.every(([index]) => index >= 0) && this.#hasSuccessor.get(checkpoint) !== false
    setBounded(this.#hasSuccessor, checkpoint, areOrdinary, maxTrackedCheckpoints)
    for (let end = 0; ;) {
      // Select the writes that are not stored yet, and all special writes (those with a negative index). The ordinary
      // writes go into one entry, so that a reader never sees only some of them.
      const fresh = all.filter(([index]) => index < 0 || index >= end)
      const texts = new LongTexts(this.#space, `parts/${await keyPath(thread)}`)
      const rows: [first: number, row: WritesRow][] = []
      for (const [first, group] of Map.groupBy(fresh, ([index]) => Math.min(index, end))) {
        const stored = await texts.add(JSON.stringify(group))
        rows.push([first, { task, path, end: first < 0 ? 0 : all.length, writes: stored }])
      }
      if (rows.length === 0) return
      const basedOn = Object.fromEntries(rows.flatMap(([first]) => (first < 0 ? [] : [[prefix + first, '']])))
      try {
        return await texts.write(
          (tx) => {
            for (const [first, row] of rows) tx.register<WritesRow>(prefix + first).set(row)
          },
          { check: (tx) => this.#checkFence(tx, thread), basedOn },
        )
      } catch (error) {
        if (!isVersionMismatch(error)) throw error
      }
      for await (const row of this.#rows<WritesRow>({ prefix })) end = Math.max(end, row.end)
    }
  }

  async deleteThread(thread: string): Promise<void> {
    const path = await keyPath(thread)
    for (const kind of ['checkpoints', 'writes', 'parts']) {
      await deleteAll(this.#space, `${kind}/${path}`, (tx) => this.#checkFence(tx, thread))
    }
  }

  /**
   * Returns the last checkpoint of each branch of a thread, newest first. More than one means that the thread was
   * forked, deliberately or by workers that resumed it concurrently. Each branch can be resumed.
   */
  async branches(thread: string, namespace: string = ''): Promise<Config[]> {
    const prefix = `checkpoints/${await keyPath(thread, namespace)}`
    const rows = await Array.fromAsync(this.#rows<CheckpointRow>({ prefix }))
    const parents = new Set(rows.map(({ parent }) => parent))
    return rows.filter(({ id }) => !parents.has(id)).map(configOf)
  }

  /** @internal */
  async beginTurn(thread: string, turn: Turn, ifBusy: IfBusy): Promise<void> {
    await beginTurn(this.#space, turn, `parts/${await keyPath(thread)}~turn`, ifBusy)
  }

  /**
   * Runs `work` while this agent holds the thread's claim. Other callers of `hold` for the same thread fail with
   * `claim_held` meanwhile. If the claim is lost, `signal` aborts, and this saver rejects further writes by `work` with
   * `stale_fence`.
   */
  async hold<T>(thread: string, work: Work<T>, options?: HoldOptions): Promise<T> {
    const key = `claims/${await keyPath(thread)}`
    return this.#space.claim(key).hold(async (signal, fence, confirmed) => {
      const claim = { key, fence }
      this.#claims.set(thread, claim)
      try {
        return await work(signal, fence, confirmed)
      } finally {
        if (this.#claims.get(thread) === claim) this.#claims.delete(thread)
      }
    }, options)
  }

  #checkFence(tx: ClientTransaction, thread: string): void {
    const claim = this.#claims.get(thread)
    if (claim !== undefined) tx.claim(claim.key).check(claim.fence)
  }

  async *#rows<Row>(query: { readonly prefix: string; readonly limit?: number }): AsyncGenerator<Row> {
    for await (const { value } of this.#space.entries(query)) yield value as unknown as Row
  }

  async #row(ref: CheckpointRef): Promise<CheckpointRow | undefined> {
    return (await this.#space.register<CheckpointRow>(await keyOf(ref)).get()).value
  }

  async #state({ thread, state }: CheckpointRow): Promise<SavedState> {
    return JSON.parse(await this.#load(thread, state)) as SavedState
  }

  /**
   * Loads a checkpoint. Returns undefined if it was deleted while being read. Fails with `checkpoint_incomplete` if the
   * checkpoint exists but pieces of its long strings are missing.
   */
  async #tuple(row: CheckpointRow, config?: Config): Promise<CheckpointTuple | undefined> {
    const tuple = await unlessDeleted(this.#loadTuple(row, config))
    if (tuple !== undefined || (await this.#row(row)) === undefined) return tuple
    const { thread, namespace, id, parent } = row
    const message = `checkpoint ${id} of thread ${thread} refers to pieces that were deleted`
    throw new SkeinError('checkpoint_incomplete', message, { thread, namespace, id, ...(parent && { parent }) })
  }

  async #loadTuple(row: CheckpointRow, config: Config = configOf(row)): Promise<CheckpointTuple> {
    const { thread, namespace, parent } = row
    const [state, writes] = await Promise.all([this.#state(row), this.#writes(row)])
    const checkpoint = (await this.#deserialize(state.checkpoint)) as Checkpoint
    const metadata = (await this.#deserialize(state.metadata)) as CheckpointMetadata
    const values = state.values.map(async ([channel, [type, text]]) => {
      return [channel, await this.#deserialize([type, await this.#load(thread, text)])] as const
    })
    checkpoint.channel_values = Object.fromEntries(await Promise.all(values))
    const pendingWrites = writes.map(({ write }) => write)
    if (parent === undefined) return { config, checkpoint, metadata, pendingWrites }
    if (checkpoint.v < 4) await this.#migratePendingSends(checkpoint, { thread, namespace, id: parent })
    return { config, checkpoint, metadata, pendingWrites, parentConfig: configOf({ thread, namespace, id: parent }) }
  }

  /**
   * Fills in the tasks that are pending in an old checkpoint. Before version 4 of LangGraph's checkpoint format, these
   * tasks were stored with the writes of the parent checkpoint.
   */
  async #migratePendingSends(checkpoint: Checkpoint, parent: CheckpointRef): Promise<void> {
    const writes = await this.#writes(parent)
    const versions = Object.values(checkpoint.channel_versions)
    checkpoint.channel_values[TASKS] = writes.flatMap(({ write: [, channel, value] }) =>
      channel === TASKS ? [value] : [],
    )
    checkpoint.channel_versions[TASKS] =
      versions.length > 0 ? maxChannelVersion(...versions) : this.getNextVersion(undefined)
  }

  /** Returns a checkpoint's pending writes, in the order in which the graph applies them. */
  async #writes({ thread, namespace, id }: CheckpointRef) {
    const all: { readonly order: ReturnType<typeof writesSortKey>; readonly write: CheckpointPendingWrite }[] = []
    const prefix = `writes/${await keyPath(thread, namespace, id)}`
    for await (const { task, path, writes } of this.#rows<WritesRow>({ prefix })) {
      for (const [index, channel, ...text] of JSON.parse(await this.#load(thread, writes)) as WriteText[]) {
        all.push({ order: writesSortKey(path, task, index), write: [task, channel, await this.#deserialize(text)] })
      }
    }
    return all.sort((a, b) => compareWritesSortKeys(a.order, b.order))
  }

  async #loadParent(ref: CheckpointRef): Promise<ParentCheckpoint | undefined> {
    const last = this.#last.get(await keyPath(ref.thread, ref.namespace))
    if (last?.row.id === ref.id) return last
    const row = await this.#row(ref)
    const state = row && (await unlessDeleted(this.#state(row)))
    return row && state && { key: await keyOf(ref), row, values: state.values }
  }

  async #load(thread: string, text: StoredText): Promise<string> {
    return readText(this.#space, `parts/${await keyPath(thread)}`, text)
  }

  async #serialize(value: unknown): Promise<Serialized> {
    const [type, bytes] = await this.serde.dumpsTyped(value)
    return [type, type === 'json' ? fromUtf8(bytes) : btoa(binaryString(bytes))]
  }

  async #deserialize([type, text]: Serialized): Promise<unknown> {
    return this.serde.loadsTyped(type, type === 'json' ? text : fromBinaryString(atob(text)))
  }
}

/** The arguments with which LangGraph describes a new checkpoint. */
interface CheckpointUpdate {
  readonly checkpoint: Checkpoint
  readonly metadata: CheckpointMetadata
  readonly newVersions: ChannelVersions
}

interface Configurable {
  readonly thread_id?: string
  readonly checkpoint_ns?: string
  readonly checkpoint_id?: string
  /** Set by `takeTurn`, which reads it back from the metadata of the last checkpoint. */
  readonly turn?: string
}

function configurableOf({ configurable = {} }: Config): Configurable {
  return configurable
}

function refOf(config: Config): Omit<CheckpointRef, 'id'> & { readonly id: string | undefined } {
  const { thread_id: thread, checkpoint_ns: namespace = '', checkpoint_id: id } = configurableOf(config)
  if (thread === undefined) throw missingSetting('thread_id')
  return { thread, namespace, id }
}

/**
 * Throws if one of `channels` can be rebuilt only from this checkpoint's ancestors. Call it for a checkpoint whose
 * parent has been deleted. The channels that depend on ancestors are those listed in `counters_since_delta_snapshot`.
 * Any other channel began after the parent.
 */
function checkNotRebuilt({ config, metadata }: CheckpointTuple, channels: ReadonlySet<string>): void {
  const channel = Object.keys(metadata?.counters_since_delta_snapshot ?? {}).find((name) => channels.has(name))
  if (channel === undefined) return
  const { thread, namespace, id } = refOf(config)
  const message = `channel ${channel} of thread ${thread} is rebuilt from checkpoints before ${id}, which were deleted`
  throw new SkeinError('checkpoint_incomplete', message, { thread, namespace, id, channel })
}

function missingSetting(name: string): SkeinError {
  return new SkeinError('invalid_argument', `the checkpointer needs a ${name}: { configurable: { ${name}: '...' } }`)
}

/** Inserts into a bounded map, evicting the least recently set key. */
function setBounded<Item>(items: Map<string, Item>, key: string, item: Item, maxSize: number = maxCachedThreads): void {
  items.delete(key)
  items.set(key, item)
  const [oldest = ''] = items.keys()
  if (items.size > maxSize) items.delete(oldest)
}

function configOf({ thread, namespace, id }: CheckpointRef): Config {
  return { configurable: { thread_id: thread, checkpoint_ns: namespace, checkpoint_id: id } }
}

/**
 * Returns the entry key of a checkpoint. LangGraph's checkpoint ids are version 6 UUIDs, which begin with a timestamp.
 * Entries are listed in ascending key order, so each hex digit of the id is complemented to make the newest checkpoint
 * come first.
 */
async function keyOf({ thread, namespace, id }: CheckpointRef): Promise<string> {
  const inverse = id.replace(/[0-9a-f]/g, (digit) => (15 - Number.parseInt(digit, 16)).toString(16))
  return `checkpoints/${await keyPath(thread, namespace)}${encodeURIComponent(inverse)}`
}
