/**
 * Faults injected below the store or into its files, each of which the checks must detect:
 *
 * - `early-ack` acknowledges a record before it is written (kills).
 * - `no-sync` never syncs the redo log (cuts).
 * - `no-replay` drops the records that a crash left (kills, clients).
 * - `erase-too-far` also erases the records that follow a checkpoint (kills, cuts).
 * - `no-erase` leaves covered records in the file after a compaction (clients).
 * - `ack-refused` acknowledges a record for which the log had no room (kills, cuts).
 * - `leaf`, `log-row` and `lost-write` change one row at the next open (kills).
 */
import { readNodeId } from '../../../src/node/storage/identity-rows.ts'
import { randomBytes } from 'node:crypto'
import type { RowRange } from '../../../src/base/row-interfaces.ts'
import type { SkeinNode } from '../../../src/node/node.ts'
import { openComposed } from '../../../src/open/features.ts'
import { openIdentity } from '../../../src/node/security/identity.ts'
import { openLevelStore, type LevelStoreOptions } from '../../../src/store/level.ts'
import { RedoLog } from '../../../src/store/redo-log.ts'
import type { Store } from '../../../src/store/store-interface.ts'
import type { InjectedFault } from './jobs.ts'

const dayMs = 24 * 60 * 60 * 1000

/** Opens a node as `openNode` does, but over the given store. */
export async function nodeOver(dir: string, store: Store): Promise<SkeinNode> {
  const { node } = await openIdentity(dir, readNodeId(store))
  return openComposed({
    store,
    node,
    agent: 'local',
    durability: 'disk',
    retention: { retentionMs: dayMs, retentionBytes: 64 * 1024 * 1024 },
    cacheBytes: 64 * 1024,
    randomId: () => randomBytes(8).toString('hex'),
    now: Date.now,
  })
}

export async function openWithFault(
  dir: string,
  inject: InjectedFault,
  options: Partial<LevelStoreOptions> = {},
): Promise<SkeinNode> {
  injectBelowStore(inject)
  const store = await openLevelStore({ ...options, dir })
  if (inject === 'leaf')
    await corruptRow(store, 0x0a, (value) => value.with(value.length - 1, (value.at(-1) as number) ^ 1))
  if (inject === 'log-row') await corruptRow(store, 0x08, () => undefined)
  if (inject === 'lost-write') await corruptRow(store, 0x05, () => undefined)
  return nodeOver(dir, faultyStore(store, inject))
}

let isInjected = false

/** Breaks the redo logs of this process. */
export function injectBelowStore(inject: InjectedFault | undefined): void {
  if (isInjected) return
  isInjected = true
  const { prototype } = RedoLog
  const cover = Reflect.get(prototype, 'cover') as RedoLog['cover']
  if (inject === 'erase-too-far') {
    prototype.cover = function (this: RedoLog) {
      cover.call(this, this.end)
    }
  }
  if (inject === 'no-erase') {
    const erase = Reflect.get(prototype, 'erase') as RedoLog['erase']
    const erased = new WeakSet<RedoLog>()
    // Only the first erase happens, without which the log would have no room.
    prototype.erase = async function (this: RedoLog) {
      if (erased.has(this)) return
      erased.add(this)
      await erase.call(this)
    }
  }
}

/** Wraps the store so that it lies about its redo log. */
export function faultyStore(store: Store, inject: InjectedFault | undefined): Store {
  const faults: Partial<Record<InjectedFault, Partial<Store>>> = {
    'early-ack': {
      append(record) {
        setTimeout((copy) => store.append(copy), 15, record.slice())
        return true
      },
    },
    'no-sync': { syncRecords: () => true },
    'no-replay': { takeRecords: () => store.takeRecords().slice(0, 0) },
    'ack-refused': { append: (record) => store.append(record) || true },
  }
  const fault = inject && faults[inject]
  if (fault === undefined) return store
  return new Proxy(store, {
    get: (target, name) => {
      const value: unknown = Reflect.get(fault, name) ?? Reflect.get(target, name, target)
      return typeof value === 'function' ? (value.bind(target) as unknown) : value
    },
  })
}

/** Changes one row behind the replica's back, or removes it if `change` returns undefined. */
async function corruptRow(
  store: Store,
  table: number,
  change: (value: Uint8Array) => Uint8Array | undefined,
): Promise<void> {
  const range: RowRange = { gte: Uint8Array.of(table), lt: Uint8Array.of(table + 1) }
  for await (const page of store.range(range)) {
    const [key, value] = page[Math.floor(page.length / 2)] ?? []
    if (key === undefined || value === undefined) return
    const batch = store.batch()
    const changed = change(value)
    if (changed === undefined) batch.del(key)
    else batch.put(key, changed)
    return store.write(batch)
  }
}
