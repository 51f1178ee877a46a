/** Counts the work of writes on one path, and prints the figures as JSON. Usage: count-child.ts embedded|client DIRECTORY */
import { advance, beforeNextSend, complete, counters } from './virtual-host.ts'
import { writeSync } from 'node:fs'
import { Session } from 'node:inspector'
import { join } from 'node:path'
import { resolveConfig } from '../../packages/cli/config.ts'
import { start } from '../../packages/cli/daemon/up.ts'
import { openLog } from '../../packages/cli/telemetry/log.ts'
import { connect } from '../../packages/client/index.ts'
import { openNode } from '../../src/index.ts'
import { newJoinToken } from '../../src/node/security/join-token.ts'
import { spread } from '../harness/measure.ts'

/** Each workload lasts several seconds of virtual time, so it includes its share of checkpoints and gossip rounds. */
const workloads = [
  { name: 'a lone write', writes: 1, times: 250, intervalMs: 20 },
  { name: 'a burst of 64', writes: 64, times: 40, intervalMs: 100 },
] as const
/** Long enough for nodes to find each other, and for the deferred work of a write. */
const quietMs = 3_000
const firstSendSamples = 5
const value = 'x'.repeat(128)

/** What both paths offer. */
interface Space {
  register(key: string): { set(value: string): { readonly durable: Promise<unknown> } }
  watch(options: { values: true; remote: true }): AsyncIterable<{ readonly kind: string }>
}

interface Host {
  readonly space: Space
  readonly addresses: readonly string[]
}

const joinToken = newJoinToken()

async function openEmbedded(dir: string, seeds: readonly string[]): Promise<Host> {
  const node = await openNode({
    dir,
    joinToken,
    agent: 'bench',
    listen: 'ws://127.0.0.1:0',
    join: seeds,
    joinTimeoutMs: 0,
  })
  return { space: node.space('bench'), addresses: node.status().addresses }
}

/** The node of `skein up`, and a client on its socket. */
async function openDaemonAndClient(dir: string, seeds: readonly string[]): Promise<Host> {
  const flags = { dir: [dir], listen: ['127.0.0.1:0'], http: ['127.0.0.1:0'], log: ['error'] }
  const { config } = resolveConfig({ flags, environment: { SKEIN_JOIN_TOKEN: joinToken, SKEIN_JOIN: seeds.join() } })
  const log = openLog({ levels: config.log, pretty: false, colour: false, sink: process.stderr })
  const { http, advertise } = await start(config, 'fail', log)
  const client = await connect({ node: `unix:${http?.socketPath}`, agent: 'bench' })
  return { space: client.space('bench'), addresses: advertise }
}

const session = new Session()
session.connect()
session.post('Profiler.enable')
session.post('Profiler.startPreciseCoverage', { callCount: true, detailed: false })
const ownCode = ['src', 'packages'].map((folder) => new URL(`../../${folder}/`, import.meta.url).href)

/** The calls of our functions since the last reading. */
function takeCalls(): number {
  let calls = 0
  // A session in the same thread responds synchronously.
  session.post('Profiler.takePreciseCoverage', (error, response) => {
    if (error !== null) throw error
    for (const { url, functions } of response.result) {
      if (!ownCode.some((folder) => url.startsWith(folder))) continue
      for (const { ranges } of functions) calls += ranges[0]?.count ?? 0
    }
  })
  return calls
}

const [, , path, dir = ''] = process.argv
const open = path === 'client' ? openDaemonAndClient : openEmbedded
const writer = await complete(open(join(dir, 'a'), []))
const reader = await complete(open(join(dir, 'b'), writer.addresses))
await advance(quietMs)

const progress = { written: 0, acknowledged: 0, seen: 0 }
void (async () => {
  for await (const { kind } of reader.space.watch({ values: true, remote: true }))
    if (kind === 'change') progress.seen++
})()

/** Writes in one turn of the event loop. */
function write(count: number): void {
  for (let left = count; left > 0; left--) {
    void writer.space
      .register(`key-${progress.written++}`)
      .set(value)
      .durable.then(() => progress.acknowledged++)
  }
}

async function finishWrites(): Promise<void> {
  await advance(quietMs)
  const { written, acknowledged, seen } = progress
  if (acknowledged === written && seen === written) return
  throw new Error(`of ${written} writes, ${acknowledged} were acknowledged and ${seen} were seen by the peer`)
}

// The first writes create the space and load code.
await advance(quietMs)
write(64)
await finishWrites()

const figures: Record<string, number> = {}
for (const { name, writes, times, intervalMs } of workloads) {
  const before = { ...counters }
  takeCalls()
  for (let left = times; left > 0; left--) {
    setImmediate(write, writes)
    await advance(intervalMs)
  }
  await finishWrites()
  figures[`${name} (calls)`] = takeCalls() / times
  figures[`${name} (rows)`] = (counters.rows - before.rows) / times
  figures[`${name} (store batches)`] = (counters.batches - before.batches) / times
  figures[`${name} (file system calls)`] = (counters.fileCalls - before.fileCalls) / times
  figures[`${name} (socket writes)`] = (counters.socketWrites - before.socketWrites) / times

  const untilSend: number[] = []
  for (let left = firstSendSamples; left > 0; left--) {
    takeCalls()
    beforeNextSend(() => untilSend.push(takeCalls()))
    setImmediate(write, writes)
    await advance(intervalMs)
  }
  await finishWrites()
  figures[`${name}, until its first send (calls)`] = spread(untilSend).median
}
writeSync(1, JSON.stringify(figures))
process.exit(0)
