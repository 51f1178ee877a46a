/** Deletes old checkpoints of a thread, and what only they needed. */
import { SkeinError } from '../../src/base/errors.ts'
import type { ClientSpace } from '../client/index.ts'
import {
  deleteKeys,
  isMismatch,
  keyPath,
  piecesAtOnce,
  piecesIn,
  readText,
  unlessDeleted,
  unusedMark,
  type Check,
} from './large-values.ts'
import type { CheckpointRow, SavedState, WritesRow } from './saver.ts'

interface Found {
  readonly key: string
  readonly row: CheckpointRow
  readonly channels: ReadonlySet<string>
  /** Channels that LangGraph rebuilds from the results of earlier checkpoints, back to one that has the whole value. */
  readonly rebuilt: readonly string[]
  readonly pieces: readonly string[]
  /** The keys of its results begin with this. */
  readonly results: string
}

interface Thread {
  readonly checkpoints: readonly Found[]
  readonly results: readonly { readonly key: string; readonly pieces: readonly string[] }[]
}

/** How long a pruning waits for members that seem alive. It does not wait for absent ones. Untuned. */
const barrierMs = 2_000

/**
 * Keeps the last checkpoints of each namespace. A host that has not seen this pruning may continue from a deleted checkpoint, and refer to
 * its pieces. So they are only marked, and a later pruning deletes them once no such host can be left.
 */
export async function prune(space: ClientSpace, thread: string, keep: number, check: Check): Promise<void> {
  const path = await keyPath(thread)
  const parts = `parts/${path}`
  // Read the marks first: a mark that changes from here on protects its piece.
  const marks = await Array.fromAsync(space.entries(`${parts}~unused`))
  const before = await readThread(space, path)
  const kept = keptOf(before.checkpoints, keep)
  const dropped = before.checkpoints.filter((checkpoint) => !kept.has(checkpoint))
  const isDropped = ({ key }: { readonly key: string }): boolean =>
    dropped.some(({ results }) => key.startsWith(results))
  const rows = [...dropped, ...before.results.filter(isDropped)]
  const needed = piecesOf({ checkpoints: [...kept], results: before.results.filter((row) => !isDropped(row)) })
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

  const named = new Set([...piecesOf(before), ...unused])
  const due = marks.flatMap(({ key, version }) => {
    const piece = key.slice(parts.length + unusedMark.length)
    return key.startsWith(parts + unusedMark) && !named.has(piece) ? [{ key, version, piece }] : []
  })
  if (due.length === 0 || !(await passesBarrier(space))) return
  // No host can start to refer to these pieces any more without writing them again, and all earlier references are here.
  const stillNamed = piecesOf(await readThread(space, path))
  for (const batch of batchesOf(due.filter(({ piece }) => !stillNamed.has(piece)))) {
    const deletion = space.transact((tx) => {
      check(tx)
      for (const { key, version, piece } of batch) {
        tx.delete(key)
        tx.expect(key, version)
        tx.delete(parts + piece)
      }
    })
    await deletion.durable.catch((error: unknown) => {
      // A piece was written or marked again. The next pruning deletes the others.
      if (!isMismatch(error)) throw error
    })
  }
}

async function passesBarrier(space: ClientSpace): Promise<boolean> {
  try {
    return await space.barrier(barrierMs)
  } catch (error) {
    // A node of version 0.3 does not have the operation. The pieces stay until it is upgraded.
    if (error instanceof SkeinError && error.code === 'invalid_argument') return false
    throw error
  }
}

function* batchesOf<Item>(items: readonly Item[]): Generator<readonly Item[], void, void> {
  for (let from = 0; from < items.length; from += piecesAtOnce) yield items.slice(from, from + piecesAtOnce)
}

function piecesOf({ checkpoints, results }: Thread): ReadonlySet<string> {
  return new Set([...checkpoints, ...results].flatMap(({ pieces }) => pieces))
}

async function readThread(space: ClientSpace, path: string): Promise<Thread> {
  const checkpoints = await foundIn(space, path)
  const results = await Array.fromAsync(space.entries(`writes/${path}`), ({ key, value }) => {
    return { key, pieces: piecesIn((value as unknown as WritesRow).writes) }
  })
  return { checkpoints, results }
}

async function foundIn(space: ClientSpace, path: string): Promise<Found[]> {
  const found: Found[] = []
  for await (const { key, value } of space.entries(`checkpoints/${path}`)) {
    const row = value as unknown as CheckpointRow
    const text = await unlessDeleted(readText(space, `parts/${path}`, row.state))
    // An incomplete checkpoint is pruned like any other.
    const { values = [], metadata = ['json', '{}'] } = JSON.parse(text ?? '{}') as Partial<SavedState>
    const { counters_since_delta_snapshot: counters = {} } = JSON.parse(metadata[1]) as {
      readonly counters_since_delta_snapshot?: object
    }
    const pieces = [row.state, ...values.map(([, [, stored]]) => stored)].flatMap(piecesIn)
    const channels = new Set(values.map(([channel]) => channel))
    const results = `writes/${await keyPath(row.thread, row.namespace, row.id)}`
    found.push({ key, row, channels, rebuilt: Object.keys(counters), pieces, results })
  }
  return found
}

function keptOf(found: readonly Found[], keep: number): ReadonlySet<Found> {
  const kept = new Set<Found>()
  const places = new Map(found.map((one) => [`${one.row.id} ${one.row.namespace}`, one]))
  const namespaces = Map.groupBy(found, ({ row }) => row.namespace)
  const oldest = namespaces.get('')?.slice(0, keep).at(-1)?.row.id ?? ''
  for (const [namespace, all] of namespaces) {
    for (const last of all.slice(0, keep)) {
      // A namespace with a colon belongs to one step of the main one, which is over.
      if (namespace.includes(':') && last.row.id < oldest) continue
      let missing = last.rebuilt
      for (let one: Found | undefined = last; one !== undefined;) {
        const { channels, row }: Found = one
        kept.add(one)
        missing = missing.filter((channel) => !channels.has(channel))
        one = missing.length > 0 ? places.get(`${row.parent} ${namespace}`) : undefined
      }
    }
  }
  return kept
}
