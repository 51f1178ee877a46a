/**
 * Garbage collection for a LangGraph thread. Deletes old checkpoints, along with the task results and the pieces of
 * long strings (see chunked-strings.ts) that only those checkpoints refer to.
 */
import type { ClientSpace } from '@skein/client'
import {
  deleteKeys,
  isVersionMismatch,
  keyPath,
  maxPiecesPerTransaction,
  pieceDigestsOf,
  readText,
  unlessDeleted,
  unusedMark,
  type FenceCheck,
} from './chunked-strings.ts'
import type { CheckpointRow, SavedState, WritesRow } from './langgraph-checkpointer.ts'
import { readHeads, type BranchHead } from './thread-head.ts'

interface StoredCheckpoint {
  readonly key: string
  readonly row: CheckpointRow
  readonly channels: ReadonlySet<string>
  /**
   * The LangGraph channels whose values this checkpoint does not store. LangGraph rebuilds each from the writes of
   * earlier checkpoints, starting at the last checkpoint that holds the channel's full value.
   */
  readonly rebuilt: readonly string[]
  readonly pieces: readonly string[]
  /** The key prefix of the checkpoint's task results. */
  readonly results: string
}

interface Thread {
  readonly checkpoints: readonly StoredCheckpoint[]
  readonly results: readonly { readonly key: string; readonly pieces: readonly string[] }[]
}

/**
 * Timeout of the barrier that precedes the deletion of pieces. The barrier syncs the space with the other members, and
 * waits this long for those that appear alive. It does not wait for unreachable members.
 */
const barrierTimeoutMs = 2_000

export async function headKeyOf(thread: string): Promise<string> {
  return `threads/${await keyPath(thread)}`.slice(0, -1)
}

/**
 * Deletes all but the last `keep` checkpoints of each namespace. The last one of a branch that can be picked stays too.
 *
 * Checkpoints share the pieces in which their long strings are stored (see chunked-strings.ts). A piece that becomes
 * unused cannot be deleted at once, because a host that has not yet seen this pruning may still continue from a deleted
 * checkpoint and refer to the piece. Pieces are therefore deleted in two phases. This call only marks them for
 * deletion, and a later call deletes them once every host must have seen the marks.
 */
export async function prune(space: ClientSpace, thread: string, keep: number, check: FenceCheck): Promise<void> {
  const path = await keyPath(thread)
  const parts = `parts/${path}`
  // Read the existing deletion marks before anything else. A piece is deleted below only if its mark still has the
  // version read here. If another host changes or removes the mark in the meantime, the piece is kept.
  const marks = await Array.fromAsync(space.entries(parts + unusedMark))
  let before = await readThread(space, path)
  if (before.checkpoints.some(({ rebuilt }) => rebuilt.length > 0)) {
    // A branch that this node has not received may need any checkpoint to rebuild its channels.
    if (!(await space.barrier(barrierTimeoutMs))) return
    before = await readThread(space, path)
  }
  // Read the heads last, so that they cover every branch that has arrived.
  const heads = await readHeads(space.as({ local: true }), await headKeyOf(thread))
  const retained = selectRetained(before.checkpoints, heads, keep)
  const dropped = before.checkpoints.filter((checkpoint) => !retained.has(checkpoint))
  const isDropped = ({ key }: { readonly key: string }): boolean =>
    dropped.some(({ results }) => key.startsWith(results))
  const rows = [...dropped, ...before.results.filter(isDropped)]
  const needed = piecesOf({ checkpoints: [...retained], results: before.results.filter((row) => !isDropped(row)) })
  const unused = [...new Set(rows.flatMap(({ pieces }) => pieces))].filter((piece) => !needed.has(piece))
  for (const batch of batchesOf(unused)) {
    await space.transact((tx) => {
      check(tx)
      for (const piece of batch) tx.counter(parts + unusedMark + piece).incr(1)
    }).durable
  }
  await deleteKeys(
    space,
    rows.map(({ key }) => key),
    check,
  )

  const referenced = new Set([...piecesOf(before), ...unused])
  const due = marks.flatMap(({ key, version }) => {
    const piece = key.slice(parts.length + unusedMark.length)
    return referenced.has(piece) ? [] : [{ key, version, piece }]
  })
  if (due.length === 0 || !(await space.barrier(barrierTimeoutMs))) return
  // Read the thread again. The barrier has synced all members, so this read sees every reference to a piece that any
  // host has written. A host that adds a new reference from now on also rewrites the piece, and that write survives the
  // deletion below.
  const stillReferenced = piecesOf(await readThread(space, path))
  for (const batch of batchesOf(due.filter(({ piece }) => !stillReferenced.has(piece)))) {
    const basedOn = Object.fromEntries(batch.map(({ key, version }) => [key, version]))
    const deletion = space.as({ basedOn, allowRaces: true }).transact((tx) => {
      check(tx)
      for (const { key, piece } of batch) {
        tx.delete(key)
        tx.delete(parts + piece)
      }
    })
    await deletion.durable.catch((error: unknown) => {
      // A version mismatch means that another host has rewritten or marked again one of these pieces, so nothing in
      // this batch was deleted. The next pruning deletes the pieces that are still unused.
      if (!isVersionMismatch(error)) throw error
    })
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
    // A checkpoint whose pieces are missing is read as empty, so that it can be pruned like any other.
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

function selectRetained(
  checkpoints: readonly StoredCheckpoint[],
  heads: readonly BranchHead[],
  keep: number,
): ReadonlySet<StoredCheckpoint> {
  const retained = new Set<StoredCheckpoint>()
  const byId = new Map(
    checkpoints.map((checkpoint) => [`${checkpoint.row.id} ${checkpoint.row.namespace}`, checkpoint]),
  )
  const namespaces = Map.groupBy(checkpoints, ({ row }) => row.namespace)
  // The visible branch need not have the newest ids, because of a pick or a slow clock.
  const branches = heads.flatMap(({ id }, rank) => {
    const branch: StoredCheckpoint[] = []
    for (let next = byId.get(`${id} `); next !== undefined; next = byId.get(`${next.row.parent} `))
      if (branch.push(next) === (rank === 0 ? keep : 1)) break
    return branch
  })
  const roots = [...(namespaces.get('')?.slice(0, keep) ?? []), ...branches]
  const [oldest = ''] = roots.map(({ row }) => row.id).sort()
  for (const [namespace, all] of namespaces) {
    for (const last of namespace === '' ? roots : all.slice(0, keep)) {
      // A namespace with a colon belongs to a subgraph that ran during a single step of the root namespace. Do not
      // retain its checkpoints once they are older than every retained checkpoint of the root namespace.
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
