/**
 * Moves what a node wrote just before it met its first peers into the newer generation of the space that those peers have.
 * Otherwise a newcomer that writes at once would lose these entries, or stay alone with them.
 */
import { limits } from '../base/limits.ts'
import type { Sibling } from '../crdt/merge-cell.ts'
import { timeToMs } from '../crdt/clock.ts'
import { bytesToWrite, decodeDelta } from '../crdt/delta.ts'
import { nodeOf } from '../crdt/dot.ts'
import type { Replica } from './replica.ts'
import type { Space } from './space.ts'
import type { StoredSibling } from './page.ts'
import { isSystemKey } from './system-keys.ts'

/** The most that is moved in one step. A guess: some tenths of a second. */
const mostDeltas = 10_000
const mostBytes = 8 * 2 ** 20
/** A space with an older write does not move: its entries would get the time of the move, and look new. A guess. */
export const youngMs: number = 10 * 60_000

export interface SystemKeys {
  /** Other system entries end with their generation. */
  readonly moved: readonly string[]
  /** Entries under this prefix can neither move nor be dropped, so a space that has one stays. */
  readonly pinningPrefix: string
}

interface Moving {
  readonly key: string
  readonly sibling: Sibling & Pick<StoredSibling, 'name'>
}

/**
 * Returns false and changes nothing if others wrote to the space, or if it is old, large or incomplete, or the disk is busy.
 */
export function moveOver(
  replica: Replica,
  space: Space,
  generation: number,
  systemKeys: SystemKeys,
  nowMs: number,
): boolean {
  const keys = keysOf(space, nodeOf(replica.origin), nowMs)
  if (keys === undefined) return false
  const moving: Moving[] = []
  let leftBytes = mostBytes
  for (const key of keys) {
    if (key.startsWith(systemKeys.pinningPrefix)) return false
    if (isSystemKey(key) && !systemKeys.moved.includes(key)) continue
    for (const sibling of space.entry(key).siblings()) {
      const one = { key, sibling }
      moving.push(one)
      leftBytes -= sizeOf(one)
    }
  }
  // Check first: once the old generation has ended, nothing may stop the writes.
  if (leftBytes < 0 || replica.waitingBytes > limits.uncommittedBytes - 4 * mostBytes) return false
  const next = replica.openGeneration(space.name, generation)
  if (next === undefined) return false
  for (const [agent, some] of Map.groupBy(moving, ({ sibling }) => sibling.agent)) {
    let part: Moving[] = []
    let sizeBytes = 0
    const write = (): void => {
      replica.transact(next, { nowMs, agent, reason: 'moved' }, (change) => {
        for (const { key, sibling } of part) {
          change.repair(next.entry(key), sibling.name, [], sibling.value, sibling.expires)
        }
      })
      part = []
      sizeBytes = 0
    }
    for (const one of some) {
      part.push(one)
      sizeBytes += sizeOf(one)
      if (sizeBytes > limits.deltaBytes / 2 || part.length >= limits.deltaWrites / 2) write()
    }
    if (part.length > 0) write()
  }
  // List items are named by dots, which would repeat: this origin's sequence restarts in the new generation.
  replica.renewSoon()
  return true
}

function sizeOf({ key, sibling: { name, value } }: Moving): number {
  return bytesToWrite(key, name, value, 0)
}

/** The keys of everything ever written. Undefined if other nodes wrote too, or if the space is old, large or incomplete. */
function keysOf({ holders, logs }: Space, node: string, nowMs: number): Set<string> | undefined {
  if (holders.size > 0) return undefined
  const keys = new Set<string>()
  let deltas = 0
  for (const log of logs.values()) {
    deltas += log.seq
    if (nodeOf(log.origin) !== node || log.fork !== undefined || deltas > mostDeltas) return undefined
    for (let seq = 1; seq <= log.seq; seq++) {
      const entry = log.entry(seq)
      if (entry === undefined) return undefined
      const { time, clears, writes } = decodeDelta(log.origin, seq, entry.body)
      if (timeToMs(time) < nowMs - youngMs) return undefined
      for (const { key } of [...clears, ...writes]) keys.add(key)
    }
  }
  return keys
}
