/** Garbage collection for a thread: deletes old checkpoints, and the writes and pieces that only they refer to. */
import { SkeinError } from '../../src/base/errors.ts'
import type { ClientSpace } from '../client/index.ts'
import {
  deleteKeys,
  isVersionMismatch,
  keyPath,
  maxPiecesPerTransaction,
  pieceDigestsOf,
  readText,
  unlessDeleted,
  unusedMark,
  type TransactionGuard,
} from './large-values.ts'
import type { CheckpointRow, SavedState, WritesRow } from './saver.ts'

interface StoredCheckpoint {
  readonly key: string
  readonly row: CheckpointRow
  readonly channels: ReadonlySet<string>
  /** Channels that LangGraph rebuilds from the writes of earlier checkpoints, back to one that holds the full value. */
  readonly rebuilt: readonly string[]
  readonly pieces: readonly string[]
  /** The key prefix of its task results. */
  readonly results: string
}

interface Thread {
  readonly checkpoints: readonly StoredCheckpoint[]
  readonly results: readonly { readonly key: string; readonly pieces: readonly string[] }[]
}

/** How long pruning waits for members that appear alive. It does not wait for unreachable ones. Untuned. */
const barrierTimeoutMs = 2_000

/**
 * Keeps the last `keep` checkpoints of each namespace. A host that has not seen this pruning may still continue from a
 * deleted checkpoint and refer to its pieces. Pieces are therefore only marked, and a later pruning deletes them once
 * no such host can remain.
 */
export async function prune(space: ClientSpace, thread: string, keep: number, check: TransactionGuard): Promise<void> {
  const path = await keyPath(thread)
  const parts = `parts/${path}`
  // Read the marks first: any later change to a mark protects its piece.
  const marks = await Array.fromAsync(space.entries(`${parts}~unused`))
  const before = await readThread(space, path)
  const retained = selectRetained(before.checkpoints, keep)
  const dropped = before.checkpoints.filter((checkpoint) => !retained.has(checkpoint))
  const isDropped = ({ key }: { readonly key: string }): boolean =>
    dropped.some(({ results }) => key.startsWith(results))
  const rows = [...dropped, ...before.results.filter(isDropped)]
  const needed = piecesOf({ checkpoints: [...retained], results: before.results.filter((row) => !isDropped(row)) })
  // Version 0.3 listed unused pieces in entries `~unused/ID`.
  const lists = marks.filter(({ key }) => key.startsWith(`${parts}~unused/`))
  const listed = lists.flatMap(({ value }) => value as unknown as readonly string[])
  const unused = [...new Set([...rows.flatMap(({ pieces }) => pieces), ...listed])].filter(
    (piece) => !needed.has(piece),
  )
  for (const batch of batchesOf(unused)) {
    await space.transact((tx) => {
      check(tx)
      for (const piece of batch) tx.counter(parts + unusedMark + piece).incr(1)
    }).durable
  }
  await deleteKeys(
    space,
    [...rows, ...lists].map(({ key }) => key),
    check,
  )

  const referenced = new Set([...piecesOf(before), ...unused])
  const due = marks.flatMap(({ key, version }) => {
    const piece = key.slice(parts.length + unusedMark.length)
    return key.startsWith(parts + unusedMark) && !referenced.has(piece) ? [{ key, version, piece }] : []
  })
  if (due.length === 0 || !(await passesBarrier(space))) return
  // After the barrier, all earlier references are visible here, and no host can add one without rewriting the piece.
  const stillReferenced = piecesOf(await readThread(space, path))
  for (const batch of batchesOf(due.filter(({ piece }) => !stillReferenced.has(piece)))) {
    const deletion = space.transact((tx) => {
      check(tx)
      for (const { key, version, piece } of batch) {
        tx.delete(key)
        tx.expect(key, version)
        tx.delete(parts + piece)
      }
    })
    await deletion.durable.catch((error: unknown) => {
      // A piece was rewritten or marked again. The next pruning deletes the rest of the batch.
      if (!isVersionMismatch(error)) throw error
    })
  }
}

async function passesBarrier(space: ClientSpace): Promise<boolean> {
  try {
    return await space.barrier(barrierTimeoutMs)
  } catch (error) {
    // A version 0.3 node does not have this operation. The pieces stay until it is upgraded.
    if (error instanceof SkeinError && error.code === 'invalid_argument') return false
    throw error
  }
}

function* batchesOf<Item>(items: readonly Item[]): Generator<readonly Item[], void, void> {
  for (let from = 0; from < items.length; from += maxPiecesPerTransaction)
    yield items.slice(from, from + maxPiecesPerTransaction)
}

function piecesOf({ checkpoints, results }: Thread): ReadonlySet<string> {
  return new Set([...checkpoints, ...results].flatMap(({ pieces }) => pieces))
}

async function readThread(space: ClientSpace, path: string): Promise<Thread> {
  const checkpoints = await readCheckpoints(space, path)
  const results = await Array.fromAsync(space.entries(`writes/${path}`), ({ key, value }) => {
    return { key, pieces: pieceDigestsOf((value as unknown as WritesRow).writes) }
  })
  return { checkpoints, results }
}

async function readCheckpoints(space: ClientSpace, path: string): Promise<StoredCheckpoint[]> {
  const checkpoints: StoredCheckpoint[] = []
  for await (const { key, value } of space.entries(`checkpoints/${path}`)) {
    const row = value as unknown as CheckpointRow
    const text = await unlessDeleted(readText(space, `parts/${path}`, row.state))
    // An incomplete checkpoint is pruned like any other.
    const { values = [], metadata = ['json', '{}'] } = JSON.parse(text ?? '{}') as Partial<SavedState>
    const { counters_since_delta_snapshot: counters = {} } = JSON.parse(metadata[1]) as {
      readonly counters_since_delta_snapshot?: object
    }
    const pieces = [row.state, ...values.map(([, [, stored]]) => stored)].flatMap(pieceDigestsOf)
    const channels = new Set(values.map(([channel]) => channel))
    const results = `writes/${await keyPath(row.thread, row.namespace, row.id)}`
    checkpoints.push({ key, row, channels, rebuilt: Object.keys(counters), pieces, results })
  }
  return checkpoints
}

function selectRetained(checkpoints: readonly StoredCheckpoint[], keep: number): ReadonlySet<StoredCheckpoint> {
  const retained = new Set<StoredCheckpoint>()
  const byId = new Map(
    checkpoints.map((checkpoint) => [`${checkpoint.row.id} ${checkpoint.row.namespace}`, checkpoint]),
  )
  const namespaces = Map.groupBy(checkpoints, ({ row }) => row.namespace)
  const oldest = namespaces.get('')?.slice(0, keep).at(-1)?.row.id ?? ''
  for (const [namespace, all] of namespaces) {
    for (const last of all.slice(0, keep)) {
      // A namespace with a colon belongs to one step of the root namespace. Drop it if that step precedes all retained
      // ones.
      if (namespace.includes(':') && last.row.id < oldest) continue
      let missing = last.rebuilt
      for (let current: StoredCheckpoint | undefined = last; current !== undefined;) {
        const { channels, row }: StoredCheckpoint = current
        retained.add(current)
        missing = missing.filter((channel) => !channels.has(channel))
        current = missing.length > 0 ? byId.get(`${row.parent} ${namespace}`) : undefined
      }
    }
  }
  return retained
}
