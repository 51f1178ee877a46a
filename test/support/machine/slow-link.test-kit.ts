/** Workloads on a slow link between state machines, in simulated time. Tests and the benchmark share them. */
import { register } from '../../../src/crdt/types/register.ts'
import type { MachineConfig } from '../../../src/node/machine/input-output.ts'
import { TestCluster, write, type SlowLink } from './machine.test-kit.ts'

/** 2 Mbit/s, and 120 ms for a round trip. */
export const slowLink: SlowLink = { bytesPerSecond: 250_000, delayMs: 60 }
const stepMs = 5
const maxWaitMs = 600_000

export function put(cluster: TestCluster, at: number, space: string, key: string, sizeBytes: number): void {
  write(cluster, at, key, register, 'set', { value: 'x'.repeat(sizeBytes) }, { space })
  cluster.feed(at, { kind: 'local' })
}

export function has(cluster: TestCluster, at: number, space: string, key: string): boolean {
  const cells = cluster.machines[at]?.replica.find(space)?.entry(key).cells(register.id)
  return cells !== undefined && register.read(cells).value !== undefined
}

/** Advances the time until the condition holds, and returns how long that took. */
export function timeUntil(cluster: TestCluster, condition: () => boolean): number {
  const startMs = cluster.nowMs
  while (!condition()) {
    if (cluster.nowMs - startMs > maxWaitMs) throw new Error('the condition never held')
    cluster.advanceMs(stepMs, stepMs)
  }
  return cluster.nowMs - startMs
}

/** The bytes that all nodes have sent. */
function sentBytes(cluster: TestCluster): number {
  return cluster.outputs.reduce((sum, { output }) => sum + (output.kind === 'send' ? output.bytes.length : 0), 0)
}

/** Returns linked nodes that all have the spaces `files` and `chat`. */
export function clusterOf(nodes: number, config: Partial<MachineConfig> = {}): TestCluster {
  const cluster = new TestCluster()
  for (let node = 0; node < nodes; node++) cluster.add(config)
  for (const space of ['files', 'chat']) put(cluster, 0, space, 'first', 1)
  cluster.advanceMs(2000)
  return cluster
}

export function writeFile(cluster: TestCluster, pieces: number, pieceBytes: number): () => boolean {
  for (let piece = 0; piece < pieces; piece++) put(cluster, 0, 'files', `piece/${piece}`, pieceBytes)
  return () => has(cluster, 1, 'files', `piece/${pieces - 1}`)
}

export function chatLagMs(cluster: TestCluster): number {
  const key = `message/${cluster.nowMs}`
  put(cluster, 0, 'chat', key, 100)
  return timeUntil(cluster, () => has(cluster, 1, 'chat', key))
}

interface BulkResult {
  readonly medianLagMs: number
  readonly tookMs: number
  readonly sentBytes: number
}

/** Writes one small value after another until the bulk has arrived. */
export function chatDuring(cluster: TestCluster, hasArrived: () => boolean): BulkResult {
  const startMs = cluster.nowMs
  const lagsMs: number[] = []
  while (!hasArrived() && cluster.nowMs - startMs < maxWaitMs) lagsMs.push(chatLagMs(cluster))
  const medianLagMs = lagsMs.toSorted((a, b) => a - b)[lagsMs.length >> 1] ?? 0
  return { medianLagMs, tookMs: cluster.nowMs - startMs, sentBytes: sentBytes(cluster) }
}

interface CatchUpResult {
  /** The bytes of the values that the node missed, and of those written while it caught up. */
  readonly writtenBytes: number
  readonly receivedBytes: number
  readonly duplicates: number
}

/** Node 1 returns, and fetches what node 0 wrote meanwhile. The last of `nodes` nodes keeps writing. */
export function catchUpUnderLiveWrites(missed: number, nodes: 2 | 3): CatchUpResult {
  let duplicates = 0
  const cluster = clusterOf(nodes, { metrics: { duplicateReceived: () => duplicates++ } })
  const writer = nodes === 2 ? 0 : 2
  cluster.partition(1)
  for (let index = 0; index < missed; index++) put(cluster, 0, 'files', `missed/${index}`, 1000)
  cluster.slowLink = slowLink
  cluster.heal(1)
  timeUntil(cluster, () => cluster.machines[1]?.links.count === nodes - 1)
  cluster.receivedBytes.clear()
  let live = 0
  while (!has(cluster, 1, 'files', `missed/${missed - 1}`) && live < maxWaitMs / 50) {
    put(cluster, writer, 'files', `live/${live++}`, 300)
    cluster.advanceMs(50, stepMs)
  }
  timeUntil(cluster, () => has(cluster, 1, 'files', `live/${live - 1}`))
  cluster.advanceMs(2000, stepMs)
  return { writtenBytes: 1000 * missed + 300 * live, receivedBytes: cluster.receivedBytes.get(1) ?? 0, duplicates }
}
