/** Records the rows that a node writes, and replays them on the bare database. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Level } from 'level'
import type { RowReader, RowScanner } from '../../src/base/row-interfaces.ts'
import type { Durability, SpaceHandle } from '../../src/index.ts'
import { SkeinNode } from '../../src/node/node.ts'
import { openLevelStore } from '../../src/store/level.ts'
import type { Batch, Store } from '../../src/store/store-interface.ts'
import type { FieldWrite } from '../harness/data.ts'

export const writers = 64

export async function temporary(): Promise<{ readonly dir: string; readonly remove: () => Promise<void> }> {
  const dir = await mkdtemp(join(tmpdir(), 'skein-bench-'))
  return { dir, remove: () => rm(dir, { recursive: true, force: true }) }
}

/** Each writer takes the next write, and waits until it is durable before taking another. */
export async function writeAll(space: SpaceHandle, writes: readonly FieldWrite[]): Promise<void> {
  let next = 0
  const writer = async (): Promise<void> => {
    for (let write = writes[next++]; write !== undefined; write = writes[next++]) {
      await space.record(write.key).set(write.fields).durable
    }
  }
  await Promise.all(Array.from({ length: writers }, writer))
}

export type Operation = readonly [key: Uint8Array, value: Uint8Array | undefined]

/** Forwards everything to a store, and copies the rows of each batch. */
function recording(store: Store, batches: Operation[][]): Store {
  const inner = new Map<Batch, Batch>()
  const reads: RowReader & RowScanner = { get: (key) => store.get(key), range: (range) => store.range(range) }
  return {
    ...reads,
    supports: store.supports,
    opening: store.opening,
    get status() {
      return store.status
    },
    get lastBatch() {
      return store.lastBatch
    },
    snapshot: () => store.snapshot(),
    scrub: (options) => store.scrub(options),
    compact: () => store.compact(),
    sizeOf: (range) => store.sizeOf(range),
    reclaim: (range) => store.reclaim(range),
    close: () => store.close(),
    [Symbol.asyncDispose]: () => store.close(),
    batch() {
      const batch = store.batch()
      const operations: Operation[] = []
      batches.push(operations)
      const outer: Batch = {
        get count() {
          return batch.count
        },
        get sizeBytes() {
          return batch.sizeBytes
        },
        seal: () => batch.seal(),
        put(key, value) {
          operations.push([key.slice(), value.slice()])
          batch.put(key, value)
        },
        del(key) {
          operations.push([key.slice(), undefined])
          batch.del(key)
        },
      }
      inner.set(outer, batch)
      return outer
    },
    write(batch, durability) {
      const under = inner.get(batch) ?? batch
      inner.delete(batch)
      return store.write(under, durability)
    },
  }
}

/** The rows of these writes, batch by batch, as a node with this durability commits them. */
export async function recorded(writes: readonly FieldWrite[], durability: Durability): Promise<Operation[][]> {
  const { dir, remove } = await temporary()
  const batches: Operation[][] = []
  const node = await SkeinNode.open({
    store: recording(await openLevelStore({ dir: join(dir, 'data') }), batches),
    agent: 'bench',
    durability,
    retention: { retentionMs: Infinity, retentionBytes: Infinity },
    cacheBytes: 32 * 2 ** 20,
    node: '00000000000000aa',
    randomId: () => '0000000000000004',
    now: Date.now,
  })
  batches.length = 0
  await writeAll(node.space('tasks'), writes)
  await node.close()
  await remove()
  return batches.filter((operations) => operations.length > 0)
}

type Database = Level<Uint8Array, Uint8Array>

/** With the same options as the store's own database. */
export async function openBare(dir: string): Promise<Database> {
  const database: Database = new Level(join(dir, 'bare'), {
    keyEncoding: 'view',
    valueEncoding: 'view',
    writeBufferSize: 24 * 2 ** 20,
    cacheSize: 16 * 2 ** 20,
    maxOpenFiles: 40,
  })
  await database.open()
  return database
}

export async function replay(
  database: Database,
  batches: readonly (readonly Operation[])[],
  sync: boolean,
): Promise<void> {
  for (const operations of batches) {
    const batch = database.batch()
    for (const [key, value] of operations) {
      if (value === undefined) batch.del(key)
      else batch.put(key, value)
    }
    await batch.write({ sync })
  }
}
