/**
 * The faults to inject: first those that tests must detect, then those that the simulator must find, grouped by source
 * folder.
 */
import type { Fault } from './fault.ts'
import { antiEntropyFaults } from './faults/anti-entropy.ts'
import { gossipFaults } from './faults/gossip.ts'
import { compensationFaults } from './faults/compensation.ts'
import { conflictFaults } from './faults/conflicts.ts'
import { keyFaults } from './faults/keys.ts'
import { nodeFaults } from './faults/node.ts'
import { replicaFaults } from './faults/replica.ts'
import { ruleFaults } from './faults/rules.ts'
import { taskFaults } from './faults/tasks.ts'
import { undoFaults } from './faults/undo.ts'
import { meaningFaults } from './faults/meaning.ts'
import { resolutionFaults } from './faults/resolution.ts'

const types = ['claim', 'counter', 'flag', 'list', 'log', 'record', 'register', 'set'].map(
  (name) => `src/crdt/types/${name}`,
)
const crdt = [
  'src/base',
  'src/crdt/hybrid-clock',
  'src/crdt/delta',
  'src/crdt/change-set',
  'src/crdt/laws',
  'src/crdt/classic',
  ...types,
  'src/replica',
]
const replica = ['src/replica', 'src/node/machine', 'src/node', 'src/service', 'src/service/http', 'src/service/mcp']
const store = ['src/store']
const forks = ['src/anti-entropy/fork-resolution', 'src/node/machine']
/** Runs a few simulator seeds. */
const fleet = ['test/simulation/simulation']

export const faults: readonly Fault[] = [
  {
    name: 'crdt: a merge keeps values that only the peer removed',
    file: 'src/crdt/cell-model-and-merge.ts',
    find: 'hasDot(theirs, sibling) || !covers(theirSeen, sibling)',
    replace: 'hasDot(theirs, sibling) || covers(seen, sibling)',
    tests: crdt,
  },
  {
    name: 'crdt: a merge resurrects values that were removed locally',
    file: 'src/crdt/cell-model-and-merge.ts',
    find: '!hasDot(mine, sibling) && !covers(seen, sibling)',
    replace: '!hasDot(mine, sibling)',
    tests: crdt,
  },
  {
    name: 'crdt: equal timestamps are not ordered by dot',
    file: 'src/crdt/cell-model-and-merge.ts',
    find: 'if (a.origin !== b.origin) return a.origin < b.origin ? -1 : 1\n  return a.seq - b.seq\n}\n\nexport function newest',
    replace: 'return 0\n}\n\nexport function newest',
    tests: crdt,
  },
  {
    name: 'crdt: a put omits some of the siblings that it observed',
    file: 'src/crdt/change-set.ts',
    find: 'if (this.isOwn(sibling) || hasDot(dots, sibling)) continue',
    replace: 'if (this.isOwn(sibling) || dots.length > 0) continue',
    tests: crdt,
  },
  {
    name: 'crdt: a rolled back transaction keeps the memoized state of types',
    file: 'src/crdt/change-set.ts',
    find: 'for (const staged of this.#staged.items) if (staged.touched) staged.dropMemos()',
    replace: 'this.#staged.clear()',
    tests: crdt,
  },
  {
    name: 'crdt: the clock returns one timestamp twice within a millisecond',
    file: 'src/crdt/hybrid-clock.ts',
    find: 'wall > this.#last ? wall : this.#last + 1',
    replace: 'wall >= this.#last ? wall : this.#last + 1',
    tests: crdt,
  },
  {
    name: 'crdt: a remote clock advances the local one without bound',
    file: 'src/crdt/hybrid-clock.ts',
    find: 'const clamped = Math.min(time, bound, maxWall)',
    replace: 'const clamped = Math.min(time, maxWall)',
    tests: crdt,
  },
  {
    name: 'crdt: a snapshot in non-canonical order is accepted',
    file: 'test/simulation/state.ts',
    find: 'if (!equalBytes(state.encode(), bytes))',
    replace: 'if (state.encode().length === 0)',
    tests: crdt,
  },
  {
    name: 'crdt: keys are ordered by UTF-16 code unit',
    file: 'src/base/encoding/bytes.ts',
    find: 'if (x >= 0xd800 && y >= 0xd800) {',
    replace: 'if (x > 0xffff) {',
    tests: crdt,
  },
  {
    name: 'crdt: the decoder accepts integers encoded as floats',
    file: 'src/base/encoding/msgpack.ts',
    find: "malformed('integer encoded as a float')",
    replace: 'value += 0',
    tests: crdt,
  },
  {
    name: 'crdt: a delta may write one cell twice',
    file: 'src/crdt/delta.ts',
    find: "if (cells.has(name)) reader.fail('cell written twice')",
    replace: '',
    tests: crdt,
  },
  {
    name: 'crdt: a counter does not use the latest totals of each origin',
    file: 'src/crdt/types/counter.ts',
    find: 'const totals = seq >= latestSeq ? decodeTotals(sibling.value) : undefined',
    replace: 'const totals = latest === undefined || seq <= latestSeq ? decodeTotals(sibling.value) : undefined',
    tests: crdt,
  },
  {
    name: 'crdt: a reacquired claim reuses the old fencing token',
    file: 'src/crdt/types/claim.ts',
    find: 'const fence = Math.max(lease?.fence ?? 0, replacedFence(change)) + 1',
    replace: 'const fence = lease?.fence ?? 1',
    tests: crdt,
  },
  {
    name: 'crdt: a claim expires only by its wall-clock deadline',
    file: 'src/crdt/types/claim.ts',
    find: 'const leftMs = Math.min(lease.until - change.nowMs, lease.ttlMs - change.unchangedMs(lease.sibling))',
    replace: 'const leftMs = Math.min(lease.until - change.nowMs, lease.ttlMs)',
    tests: crdt,
  },
  {
    name: 'crdt: an item with a future timestamp stays the newest of its log',
    file: 'src/crdt/types/log.ts',
    find: 'latest === time || latest === maxTime',
    replace: 'latest >= time',
    tests: crdt,
  },
  {
    name: "replica: a delta that does not extend its origin's hash chain is accepted",
    file: 'src/replica/replica.ts',
    find: "if (!extendsChain(delta, space.history.chainOf(dot.origin))) return 'forked'",
    replace: "if (!extendsChain(delta, space.history.chainOf(dot.origin)) && body.length === 0) return 'forked'",
    tests: replica,
  },
  {
    name: 'replica: the Merkle tree keeps superseded values',
    file: 'src/replica/space.ts',
    find: 'this.tree.subtract(leaf)\n',
    replace: '\n',
    tests: replica,
  },
  {
    name: 'replica: an empty leaf keeps its row',
    file: 'src/replica/merkle-tree.ts',
    find: '        sink.del(this.#key(leaf))\n        continue\n',
    replace: '',
    tests: replica,
  },
  {
    name: 'replica: the digest omits the sequence number of the dot',
    file: 'src/replica/merkle-tree.ts',
    find: '  digested.number(seq)\n',
    replace: '',
    tests: replica,
  },
  {
    name: 'replica: a reopened node reuses its origin',
    file: 'src/replica/replica.ts',
    find: 'this.#origin = originId(config.node + config.epoch)',
    replace: "this.#origin = originId(config.node + '0000000000000000')",
    tests: replica,
  },
  {
    name: 'replica: a clear removes values that its writer had not seen',
    file: 'src/replica/space.ts',
    find: '(earlier !== undefined && covers(earlier, dot))',
    replace: '(earlier?.size ?? 0) >= 0',
    tests: replica,
  },
  {
    name: 'replica: the log counts deltas in memory as stored',
    file: 'src/replica/log/origin-delta-log.ts',
    find: 'return this.#storedBefore ?? this.seq - this.#pending.length',
    replace: 'return this.seq',
    tests: replica,
  },
  {
    name: 'replica: pruning ignores the stable frontier',
    file: 'src/replica/pruning/log-pruning.ts',
    find: 'const isStable = frontier.isStable(space, log, segment.last)',
    replace: 'const isStable = frontier.isStable(space, log, segment.last) || segment.last > 0',
    tests: replica,
  },
  {
    name: 'redo: a write is acknowledged before its sync',
    file: 'src/node/driver/group-commit.ts',
    find: '(!isSynced || this.#store.syncRecords())',
    replace: '(!isSynced || this.#store.syncRecords() !== false)',
    tests: ['src/node/driver/group-commit'],
  },
  {
    name: 'redo: appends continue after one has failed',
    file: 'src/node/driver/group-commit.ts',
    find: 'if (!hasSucceeded) return this.#redo.refused(upTo)',
    replace: 'if (!hasSucceeded) return',
    tests: ['src/node/driver/group-commit'],
  },
  {
    name: 'redo: a planned append is made after a fatal error',
    file: 'src/node/driver/group-commit.ts',
    find: "if (this.#state !== 'open' || this.#fatalError !== undefined) return\n    if (this.#isAppendDue)",
    replace: "if (this.#state !== 'open') return\n    if (this.#isAppendDue)",
    tests: ['src/node/driver/group-commit'],
  },
  {
    name: 'replica: a dirty entry is evicted from the cache before it is stored',
    file: 'src/replica/entries/entry-cache.ts',
    find: 'if (entry.used || entry.dirtyIn > storedBatch) {',
    replace: 'if (entry.used) {',
    tests: replica,
  },
  {
    name: 'replica: timestamps go backwards after a restart',
    file: 'src/replica/replica.ts',
    find: 'this.#timesToResume.add(log.time)',
    replace: 'this.#timesToResume.add(0)',
    tests: replica,
  },
  {
    name: 'replica: a failed transaction advances the clock',
    file: 'src/replica/replica.ts',
    find: 'const { clears, writes } = change.finish()\n      if (clears.length',
    replace: 'const { clears, writes } = change.finish()\n      this.clock.next(nowMs)\n      if (clears.length',
    tests: replica,
  },
  {
    name: 'replica: expiry also removes the value that replaced the expired one',
    file: 'src/crdt/change-set.ts',
    find: 'if (hasDot(this.#stage(entry).get(type, path), dot)) this.removeSibling(entry, type, path, dot)',
    replace:
      'for (const each of this.#stage(entry).get(type, path)) if (each.seq >= dot.seq) this.removeSibling(entry, type, path, each)',
    tests: replica,
  },
  {
    name: 'replica: a written key is missing from the key filter',
    file: 'src/replica/entries/space-entries.ts',
    find: 'if (wasEmpty) this.#keys.add(entry.hash)',
    replace: 'if (wasEmpty) this.#keys.mayHave(entry.hash)',
    tests: replica,
  },
  {
    name: 'replica: a space that had entries when it was opened is treated as initially empty',
    file: 'src/replica/merkle-tree.ts',
    find: 'this.whole = this.root.every((lane) => lane === 0)',
    replace: 'this.whole = true',
    tests: replica,
  },
  {
    name: 'replica: a leaf whose row is lost is treated as empty',
    file: 'src/replica/merkle-tree.ts',
    find: 'sum.every((lane, i) => lane === this.root[i])',
    replace: 'sum.length === this.root.length',
    tests: replica,
  },
  {
    name: 'forks: deltas beyond the end of a closed origin are applied',
    file: 'src/replica/replica.ts',
    find: "if (space.logs.get(dot.origin)?.fork !== undefined) return 'closed'",
    replace: "if (space.logs.get(dot.origin)?.fork?.seq === 0) return 'closed'",
    tests: forks,
  },
  {
    name: 'forks: delivery waits for dots beyond the end of a closed origin',
    file: 'src/replica/log/space-causal-state.ts',
    find: 'this.logs.get(origin)?.fork === undefined ? this.vector.get(origin) : Infinity',
    replace: 'this.vector.get(origin)',
    tests: ['src/replica/forks/fork-recovery'],
  },
  {
    name: 'forks: writes that only the losing branch had are not rescued',
    file: 'src/replica/forks/fork-recovery.ts',
    find: '    rescue(replica, space, lost, losing, isLost, nowMs)\n',
    replace: '',
    tests: forks,
  },
  {
    name: 'forks: the local log is not replayed on top of the snapshot that replaced the cells',
    file: 'src/replica/forks/fork-recovery.ts',
    find: 'if (!onLosingBranch(delta) && space.history.ready(delta)) replica.receive(space, delta, body, nowMs)',
    replace: 'if (delta.seq < 0) replica.receive(space, delta, body, nowMs)',
    tests: ['src/replica/forks/fork-recovery'],
  },
  {
    name: 'forks: the shorter branch wins',
    file: 'src/replica/forks/fork-detection.ts',
    find: "if (order < 0) return { kind: 'wait' }",
    replace: "if (order > 0) return { kind: 'wait' }",
    tests: forks,
  },
  {
    name: 'forks: the fork record is lost at a restart',
    file: 'src/replica/log/origin-delta-log.ts',
    find: 'if (reader.at < bytes.length) this.fork = ',
    replace: 'if (reader.at < 0) this.fork = ',
    tests: forks,
  },
  {
    name: 'store: a value is not compared with its checksum',
    file: 'src/store/level-batch.ts',
    find: 'if (isIntact(key, stored)) return withoutBuffer',
    replace: 'if (stored.length >= CHECKSUM_BYTES) return withoutBuffer',
    tests: store,
  },
  {
    name: 'store: a gap in the chain of batches is not detected',
    file: 'src/store/batch-hash-chain.ts',
    find: 'if (row.number > expected) return',
    replace: 'if (row.number > expected + 1e9) return',
    tests: store,
  },
  {
    name: 'store: a missing tail is not detected by the high-water mark',
    file: 'src/store/level-opening.ts',
    find: 'if (number >= last.number) return warnings',
    replace: 'if (number >= last.number - 1e9) return warnings',
    tests: store,
  },
  {
    name: 'store: the checksums inside tables are not verified',
    file: 'src/store/level-files.ts',
    find: "if (maskCrc(crc32c(bytes, offset, stop + 1)) !== readUint32(bytes, stop + 1)) return 'checksum mismatch in a block'",
    replace: "if (bytes.length < 0) return 'checksum mismatch in a block'",
    tests: store,
  },
  ...conflictFaults,
  ...ruleFaults,
  ...resolutionFaults,
  ...meaningFaults,
  ...taskFaults,
  ...compensationFaults,
  ...undoFaults,
  ...replicaFaults,
  ...antiEntropyFaults,
  ...gossipFaults,
  ...nodeFaults,
  ...keyFaults,
  {
    name: 'sim: a delta is applied before its causal dependencies',
    file: 'src/replica/log/space-causal-state.ts',
    find: 'for (const dot of delta.context) if (!covers(this.vector, dot) && !covers(this.reach, dot)) return false',
    replace: '',
    tests: fleet,
  },
  {
    name: "sim: a delta's causal context is incomplete",
    file: 'src/replica/log/space-causal-state.ts',
    find: 'if (!own) this.#advancedSinceWrite.add(origin)\n    else if (this.#advancedSinceWrite.size > 0) this.#advancedSinceWrite.clear()',
    replace:
      'if (!own) {\n      if (seq % 3 !== 0) this.#advancedSinceWrite.add(origin)\n    } else if (this.#advancedSinceWrite.size > 0) this.#advancedSinceWrite.clear()',
    tests: fleet,
  },
  {
    name: 'replica: deltas in memory count as durable',
    file: 'src/replica/log/space-causal-state.ts',
    find: 'for (const { origin, storedSeq } of this.logs.values())',
    replace: 'for (const { origin, seq: storedSeq } of this.logs.values())',
    tests: ['src/replica/receive'],
  },
  {
    name: 'sim: a clear removes values that its writer had not seen, identically on all nodes',
    file: 'src/replica/space.ts',
    find: '(earlier !== undefined && covers(earlier, dot))',
    replace: '(earlier?.size ?? 0) >= 0',
    tests: fleet,
  },
  {
    name: 'sim: expiry also removes the value that replaced the expired one',
    file: 'src/crdt/change-set.ts',
    find: 'if (hasDot(this.#stage(entry).get(type, path), dot)) this.removeSibling(entry, type, path, dot)',
    replace:
      'for (const each of this.#stage(entry).get(type, path)) if (each.seq >= dot.seq) this.removeSibling(entry, type, path, each)',
    sim: { seeds: 300 },
  },
  {
    name: 'sim: a reacquired claim reuses the old fencing token',
    file: 'src/crdt/types/claim.ts',
    find: 'const fence = Math.max(lease?.fence ?? 0, replacedFence(change)) + 1',
    replace: 'const fence = lease?.fence ?? 1',
    tests: fleet,
  },
]
