/**
 * Checkpoints of LangGraph.js in a space. A checkpoint refers to the values of its own branch, so two workers that resume one thread
 * never mix their states.
 *
 * Entries, where each name is a part of a path:
 * - `checkpoints/THREAD/NAMESPACE/ID`: newest first
 * - `writes/THREAD/NAMESPACE/ID/TASK/INDEX`: the results of a task, until the next checkpoint has them
 * - `parts/THREAD/DIGEST`: pieces of long texts, see large-values.ts
 * - `parts/THREAD/~unused-DIGEST`: marks a piece that a later pruning may delete, see pruning.ts
 * - `parts/THREAD/~ID`: there as long as nobody deletes the thread. It begins with the checkpoint `ID`, which shares no pieces with earlier ones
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
import { binaryString, fromBinaryString, fromUtf8 } from '../../src/base/bytes.ts'
import { SkeinError } from '../../src/base/errors.ts'
import type { ClientSpace, ClientTransaction, HoldOptions, Work } from '../client/index.ts'
import {
  LongTexts,
  deleteAll,
  isMismatch,
  missingVersion,
  keyPath,
  piecesIn,
  readText,
  unlessDeleted,
} from './large-values.ts'
import type { Check, StoredText } from './large-values.ts'
import { prune } from './pruning.ts'
import { beginTurn, type IfBusy, type Turn } from './turn.ts'

export type Config = CheckpointTuple['config']

interface Place {
  readonly thread: string
  readonly namespace: string
  readonly id: string
}

export interface CheckpointRow extends Place {
  readonly parent?: string
  /** The checkpoint with which the shared pieces begin. */
  readonly base: string
  /** A `State` as JSON. */
  readonly state: StoredText
}

export interface SavedState {
  readonly checkpoint: Serialized
  readonly metadata: Serialized
  readonly values: readonly (readonly [channel: string, ChannelValue])[]
}

type ChannelValue = readonly [type: string, text: StoredText]

/** The texts that the next checkpoint can refer to. */
interface Shared {
  readonly key: string
  readonly row: CheckpointRow
  readonly values: SavedState['values']
}

export interface WritesRow {
  readonly task: string
  readonly path: string
  /** The index after the last ordinary write; 0 for a special one. */
  readonly end: number
  /** A list of `WriteText` as JSON. */
  readonly writes: StoredText
}

type WriteText = readonly [index: number, channel: string, type: string, text: string]

/** JSON text, or the base64 text of other bytes. */
type Serialized = readonly [type: string, text: string]

/** Longer channel values are not repeated in later checkpoints, which refer to them. A guess. */
const repeatedCharacters = 4000
/** Threads whose last checkpoint this saver remembers. A guess. */
const rememberedThreads = 100
/** Checkpoints of a thread that are sent before the first of them is on the disk. A guess. */
const checkpointsInFlight = 64
/** Checkpoints whose results are remembered. A guess: a graph without any work is some thousand steps ahead. */
const checkpointsAhead = 10_000

interface SaverOptions {
  /** Deletes old checkpoints. Each thread has at least so many, and usually at most twice as many. */
  readonly keep?: number
  readonly serde?: SerializerProtocol
}

export class SkeinSaver extends BaseCheckpointSaver {
  readonly #space: ClientSpace
  readonly #keep: number | undefined
  /** The claims of the threads that this saver holds. */
  readonly #claims = new Map<string, { readonly key: string; readonly fence: number }>()
  /** The last checkpoint that this saver wrote, by thread and namespace, because the next one is based on it. */
  readonly #last = new Map<string, Shared>()
  /** Over when the checkpoints that were sent are on the disk. */
  readonly #sent = new Map<string, Promise<unknown>>()
  /**
   * Checkpoints with results, by key. The graph may be many steps ahead, so they may not be written yet. The value is false if a result can end the run,
   * as an interrupt or an error does.
   */
  readonly #passed = new Map<string, boolean>()

  constructor(space: ClientSpace, { keep, serde }: SaverOptions = {}) {
    super(serde)
    if (keep !== undefined && !(Number.isInteger(keep) && keep > 0)) {
      throw new SkeinError('invalid_argument', `keep is a number of checkpoints, not ${keep}`, { argument: 'keep' })
    }
    this.#space = space
    this.#keep = keep
  }

  async getTuple(config: Config): Promise<CheckpointTuple | undefined> {
    const { thread_id: thread, checkpoint_ns: namespace = '' } = namesIn(config)
    if (thread === undefined) return undefined
    const id = getCheckpointId(config)
    if (id !== '') {
      const row = await this.#row({ thread, namespace, id })
      return row && this.#tuple(row, config)
    }
    const prefix = `checkpoints/${await keyPath(thread, namespace)}`
    // The newest one may be deleted while it is read. Then the newest of the others counts.
    for (const query of [{ prefix, limit: 1 }, { prefix }]) {
      for await (const row of this.#rows<CheckpointRow>(query)) {
        const tuple = await this.#tuple(row)
        if (tuple !== undefined) return tuple
      }
    }
    return undefined
  }

  /** LangGraph takes a missing ancestor for the beginning of the thread. This fails with `checkpoint_incomplete` if a channel needs it. */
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
    const { thread_id: thread, checkpoint_ns: namespace, checkpoint_id: id } = namesIn(config)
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
      if (!Object.entries(filter).every(([name, wanted]) => metadata[name] === wanted)) continue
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
    const { thread, namespace, id: parent } = placeOf(config)
    const { turn } = namesIn(config)
    const about = turn === undefined ? metadata : { ...metadata, turn }
    const place = { thread, namespace, id: checkpoint.id, ...(parent !== undefined && { parent }) }
    const path = await keyPath(thread, namespace)
    const draft = (before?: Shared) => this.#draft(place, { checkpoint, metadata: about, newVersions }, before)
    const before = parent === undefined ? undefined : await this.#sharedBy({ thread, namespace, id: parent })
    const { fitsOneTransaction, send } = await draft(before)
    // If the graph has gone on, another checkpoint follows. When that one is on the disk, this one is there too.
    const isFollowed = fitsOneTransaction && this.#passed.get(await keyOf(place)) === true
    const written = send().catch(async (error: unknown) => {
      if (!isMismatch(error)) throw error
      // Somebody deleted the pieces that this checkpoint refers to. The next one must not refer to them.
      this.#last.delete(path)
      if (!isFollowed) await (await draft()).send()
    })
    const sent = Promise.all([this.#sent.get(path), written])
    if (isFollowed && metadata.step % checkpointsInFlight !== 0) {
      // The next checkpoint that waits reports a failure.
      sent.catch(() => undefined)
      remember(this.#sent, path, sent)
    } else {
      this.#sent.delete(path)
      await sent
    }
    if (this.#keep !== undefined && metadata.step % this.#keep === 0) {
      await prune(this.#space, thread, this.#keep, (tx) => this.#check(tx, thread))
    }
    return configOf(place)
  }

  /** Values that have not changed since the checkpoint `before` are not stored again. */
  async #draft(
    place: Omit<CheckpointRow, 'base' | 'state'>,
    { checkpoint, metadata, newVersions }: Changed,
    before?: Shared,
  ): Promise<{ readonly fitsOneTransaction: boolean; readonly send: () => Promise<void> }> {
    const { thread, namespace, id, parent } = place
    const { channel_values: current, ...rest } = copyCheckpoint(checkpoint)
    const { row: { base } = { base: id }, values: earlier = [] } = before ?? {}
    const parts = `parts/${await keyPath(thread)}`
    const texts = new LongTexts(
      this.#space,
      parts,
      earlier.flatMap(([, [, text]]) => piecesIn(text)),
    )
    const unchanged = new Map(earlier.filter(([channel]) => !Object.hasOwn(newVersions, channel)))
    const values: [string, ChannelValue][] = []
    for (const [channel, value] of Object.entries(current)) {
      const stored = unchanged.get(channel)
      if (stored !== undefined) values.push([channel, stored])
      else if (Object.hasOwn(newVersions, channel) || (parent !== undefined && before === undefined)) {
        const [type, text] = await this.#serialize(value)
        values.push([channel, [type, await texts.add(text, repeatedCharacters)]])
      }
    }
    const state: SavedState = {
      checkpoint: await this.#serialize(rest),
      metadata: await this.#serialize(metadata),
      values,
    }
    const row: CheckpointRow = { ...place, base, state: await texts.add(JSON.stringify(state)) }
    const key = await keyOf(place)
    const mark = `${parts}~${encodeURIComponent(base)}`
    let isMarked = before !== undefined
    const check: Check = (tx) => {
      this.#check(tx, thread)
      tx.list(mark).insert(0, ...(isMarked ? [] : [id]))
      if (isMarked) tx.expect(mark, '*')
      isMarked = true
      if (before === undefined) return
      // Another host may have pruned the thread. If not, this writes nothing.
      tx.register<CheckpointRow>(before.key).set(before.row)
      tx.expect(before.key, '*')
    }
    remember(this.#last, await keyPath(thread, namespace), { key, row, values })
    const { fitsOneTransaction } = texts
    return { fitsOneTransaction, send: () => texts.write((tx) => tx.register<CheckpointRow>(key).set(row), check) }
  }

  /** Ordinary writes of a task are kept as they were written first. Special ones, such as an interrupt, are replaced. */
  async putWrites(config: Config, writes: PendingWrite[], task: string, path: string = ''): Promise<void> {
    const { thread, namespace, id } = placeOf(config)
    if (id === undefined) throw missing('checkpoint_id')
    const prefix = `writes/${await keyPath(thread, namespace, id, task)}`
    const serialized = writes.map(async ([channel, value], position): Promise<WriteText> => {
      const index = Object.hasOwn(WRITES_IDX_MAP, channel) ? (WRITES_IDX_MAP[channel] as number) : position
      return [index, channel, ...(await this.#serialize(value))]
    })
    const all = await Promise.all(serialized)
    const checkpoint = await keyOf({ thread, namespace, id })
    const areOrdinary = all.every(([index]) => index >= 0) && this.#passed.get(checkpoint) !== false
    remember(this.#passed, checkpoint, areOrdinary, checkpointsAhead)
    for (let end = 0; ;) {
      // All ordinary writes are one entry, so that a reader never sees half of them.
      const fresh = all.filter(([index]) => index < 0 || index >= end)
      const texts = new LongTexts(this.#space, `parts/${await keyPath(thread)}`)
      const rows: [first: number, row: WritesRow][] = []
      for (const [first, group] of Map.groupBy(fresh, ([index]) => Math.min(index, end))) {
        const stored = await texts.add(JSON.stringify(group))
        rows.push([first, { task, path, end: first < 0 ? 0 : all.length, writes: stored }])
      }
      if (rows.length === 0) return
      try {
        return await texts.write(
          (tx) => {
            for (const [first, row] of rows) {
              tx.register<WritesRow>(prefix + first).set(row)
              if (first >= 0) tx.expect(prefix + first, missingVersion)
            }
          },
          (tx) => this.#check(tx, thread),
        )
      } catch (error) {
        if (!isMismatch(error)) throw error
      }
      for await (const row of this.#rows<WritesRow>({ prefix })) end = Math.max(end, row.end)
    }
  }

  async deleteThread(thread: string): Promise<void> {
    const path = await keyPath(thread)
    for (const kind of ['checkpoints', 'writes', 'parts']) {
      await deleteAll(this.#space, `${kind}/${path}`, (tx) => this.#check(tx, thread))
    }
  }

  /**
   * The last checkpoint of each branch of a thread, newest first. More than one means that the thread was forked: on purpose, or by workers
   * that resumed it at the same time. Each can be resumed.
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
   * Runs the work while this agent holds the thread. Others that call `hold` for the same thread fail with `claim_held` meanwhile. If
   * the hold is lost, `signal` aborts, and this saver refuses further writes of the work with `stale_fence`.
   */
  async hold<T>(thread: string, work: Work<T>, options?: HoldOptions): Promise<T> {
    const key = `claims/${await keyPath(thread)}`
    return this.#space.claim(key).hold(async (signal, fence) => {
      const claim = { key, fence }
      this.#claims.set(thread, claim)
      try {
        return await work(signal, fence)
      } finally {
        if (this.#claims.get(thread) === claim) this.#claims.delete(thread)
      }
    }, options)
  }

  #check(tx: ClientTransaction, thread: string): void {
    const claim = this.#claims.get(thread)
    if (claim !== undefined) tx.claim(claim.key).check(claim.fence)
  }

  async *#rows<Row>(query: { readonly prefix: string; readonly limit?: number }): AsyncGenerator<Row> {
    for await (const { value } of this.#space.entries(query)) yield value as unknown as Row
  }

  async #row(place: Place): Promise<CheckpointRow | undefined> {
    return (await this.#space.register<CheckpointRow>(await keyOf(place)).get()).value
  }

  async #state({ thread, state }: CheckpointRow): Promise<SavedState> {
    return JSON.parse(await this.#load(thread, state)) as SavedState
  }

  /** Undefined if the checkpoint was deleted while it was read. Fails with `checkpoint_incomplete` if it exists without all its pieces. */
  async #tuple(row: CheckpointRow, config?: Config): Promise<CheckpointTuple | undefined> {
    const tuple = await unlessDeleted(this.#wholeTuple(row, config))
    if (tuple !== undefined || (await this.#row(row)) === undefined) return tuple
    const { thread, namespace, id, parent } = row
    const what = `checkpoint ${id} of thread ${thread} refers to pieces that were deleted`
    throw new SkeinError('checkpoint_incomplete', what, { thread, namespace, id, ...(parent && { parent }) })
  }

  async #wholeTuple(row: CheckpointRow, config: Config = configOf(row)): Promise<CheckpointTuple> {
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
    if (checkpoint.v < 4) await this.#addSent(checkpoint, { thread, namespace, id: parent })
    return { config, checkpoint, metadata, pendingWrites, parentConfig: configOf({ thread, namespace, id: parent }) }
  }

  /** Before version 4 of the format, the tasks that a step sent were kept with the writes of its parent. */
  async #addSent(checkpoint: Checkpoint, parent: Place): Promise<void> {
    const writes = await this.#writes(parent)
    const versions = Object.values(checkpoint.channel_versions)
    checkpoint.channel_values[TASKS] = writes.flatMap(({ write: [, channel, value] }) =>
      channel === TASKS ? [value] : [],
    )
    checkpoint.channel_versions[TASKS] =
      versions.length > 0 ? maxChannelVersion(...versions) : this.getNextVersion(undefined)
  }

  /** In the order in which the graph applies them. */
  async #writes({ thread, namespace, id }: Place) {
    const all: { readonly order: ReturnType<typeof writesSortKey>; readonly write: CheckpointPendingWrite }[] = []
    const prefix = `writes/${await keyPath(thread, namespace, id)}`
    for await (const { task, path, writes } of this.#rows<WritesRow>({ prefix })) {
      for (const [index, channel, ...text] of JSON.parse(await this.#load(thread, writes)) as WriteText[]) {
        all.push({ order: writesSortKey(path, task, index), write: [task, channel, await this.#deserialize(text)] })
      }
    }
    return all.sort((a, b) => compareWritesSortKeys(a.order, b.order))
  }

  async #sharedBy(place: Place): Promise<Shared | undefined> {
    const last = this.#last.get(await keyPath(place.thread, place.namespace))
    if (last?.row.id === place.id) return last
    const row = await this.#row(place)
    const state = row && (await unlessDeleted(this.#state(row)))
    return row && state && { key: await keyOf(place), row, values: state.values }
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

/** What LangGraph says about a new checkpoint. */
interface Changed {
  readonly checkpoint: Checkpoint
  readonly metadata: CheckpointMetadata
  readonly newVersions: ChannelVersions
}

interface Names {
  readonly thread_id?: string
  readonly checkpoint_ns?: string
  readonly checkpoint_id?: string
  /** Of `takeTurn`, which finds it in the metadata of the last checkpoint. */
  readonly turn?: string
}

function namesIn({ configurable = {} }: Config): Names {
  return configurable
}

function placeOf(config: Config): Omit<Place, 'id'> & { readonly id: string | undefined } {
  const { thread_id: thread, checkpoint_ns: namespace = '', checkpoint_id: id } = namesIn(config)
  if (thread === undefined) throw missing('thread_id')
  return { thread, namespace, id }
}

/** Fails if one of the channels is rebuilt from the parent of `child`, which is gone. A channel without a counter began after it. */
function checkNotRebuilt({ config, metadata }: CheckpointTuple, channels: ReadonlySet<string>): void {
  const channel = Object.keys(metadata?.counters_since_delta_snapshot ?? {}).find((name) => channels.has(name))
  if (channel === undefined) return
  const { thread, namespace, id } = placeOf(config)
  const what = `channel ${channel} of thread ${thread} is rebuilt from checkpoints before ${id}, which were deleted`
  throw new SkeinError('checkpoint_incomplete', what, { thread, namespace, id, channel })
}

function missing(name: string): SkeinError {
  return new SkeinError('invalid_argument', `the checkpointer needs a ${name}: { configurable: { ${name}: '...' } }`)
}

/** Keeps the newest members. */
function remember<Item>(items: Map<string, Item>, key: string, item: Item, most: number = rememberedThreads): void {
  items.delete(key)
  items.set(key, item)
  const [oldest = ''] = items.keys()
  if (items.size > most) items.delete(oldest)
}

function configOf({ thread, namespace, id }: Place): Config {
  return { configurable: { thread_id: thread, checkpoint_ns: namespace, checkpoint_id: id } }
}

/**
 * LangGraph names checkpoints by UUIDs of version 6, which begin with the time. Each digit is replaced by 15 minus that digit, because entries are
 * listed in ascending order, and the newest checkpoint must come first.
 */
async function keyOf({ thread, namespace, id }: Place): Promise<string> {
  const inverse = id.replace(/[0-9a-f]/g, (digit) => (15 - Number.parseInt(digit, 16)).toString(16))
  return `checkpoints/${await keyPath(thread, namespace)}${encodeURIComponent(inverse)}`
}
