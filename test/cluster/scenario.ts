/**
 * The life cycle of a fleet: the operations and failures that an operator encounters, one step after another, while
 * clients keep writing. At the end, every acknowledged write must be on every node, and the command line must report
 * that all replicas are equal.
 */
import { execFileSync, spawnSync } from 'node:child_process'
import { copyFileSync, cpSync, mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { prng, type Prng } from '../../src/base/prng.ts'
import { stackOf } from './campaign.ts'
import { TestCluster, type TransportKind } from './cluster.ts'
import { healthyTimeoutMs, type RequestOutcome } from './http.ts'
import { Writers } from './writers.ts'

export interface ScenarioSettings {
  readonly seed: number
  readonly nodes: number
  readonly home: string
  readonly alteration?: string | undefined
  readonly transport?: TransportKind
  readonly log: (line: string) => void
}

export interface ScenarioResult {
  readonly problems: readonly string[]
  readonly skipped: readonly string[]
  readonly stats: Readonly<Record<string, number>>
}

const convergenceTimeoutMs = 60_000
/** A write reaches the disks of all nodes within this time, once they are connected again. Nodes dial each other every 7 s, and the machine may be busy. */
const propagationTimeoutMs = 40_000
const smallDiskMiB = 160
const mebibyte = 1_048_576

interface StepContext {
  readonly cluster: TestCluster
  readonly random: Prng
  readonly writers: Writers
  readonly home: string
  readonly problems: string[]
  readonly skipped: string[]
  readonly stats: Record<string, number>
  /** A node whose directory is on a small disk of its own. */
  readonly smallDiskNode: number | undefined
}

interface Step {
  readonly title: string
  readonly run: (context: StepContext) => Promise<void>
}

const steps: readonly Step[] = [
  {
    title: 'all nodes connect, and every write reaches every disk',
    async run(context) {
      // A new fleet accepts writes only once all its seeds have answered.
      const untilMs = performance.now() + propagationTimeoutMs
      for (const member of context.cluster.members) {
        while (performance.now() < untilMs) {
          const ready = await member.request('GET', '/readyz', { timeoutMs: healthyTimeoutMs })
          if (ready.kind === 'response' && ready.status === 200) break
          await sleep(100)
        }
      }
      await checkPropagation(context)
    },
  },
  {
    title: 'nodes are killed at random moments, and restart',
    async run({ cluster, random, stats }) {
      for (let kill = 0; kill < 3; kill++) {
        const node = random.below(cluster.members.length)
        await cluster.kill(node)
        increment(stats, 'kills')
        await sleep(random.below(600))
        await cluster.restart(node)
        await sleep(random.below(600))
      }
    },
  },
  {
    title: 'the fleet is partitioned into halves, by a blackhole and by resets, while both halves write',
    async run({ cluster, stats }) {
      const all = cluster.members.map(({ index }) => index)
      const half = Math.floor(all.length / 2)
      for (const mode of ['blackhole', 'reset'] as const) {
        await cluster.partition(all.slice(0, half), all.slice(half), { mode })
        increment(stats, 'partitions')
        await sleep(3_000)
        await cluster.heal()
        await sleep(1_000)
      }
    },
  },
  {
    title: 'an upgrade to a later minor version, node by node, while all write',
    async run(context) {
      for (const { index } of context.cluster.members) {
        context.cluster.member(index).alteration = 'later-version'
        await restartGracefully(context, index)
        await awaitHealthy(context, index)
        // Old and new versions run side by side here.
        if (index === 0) await checkPropagation(context)
      }
      await checkPropagation(context)
    },
  },
  {
    title: 'the join token is replaced while the fleet runs',
    async run(context) {
      const { cluster, problems } = context
      const { code, error } = await cluster.skein(
        'join-token',
        'rotate',
        '--timeout',
        '60s',
        '--node',
        cluster.member(0).url ?? '',
      )
      if (code !== 0) return void problems.push(`join-token rotate exited with ${code}: ${error}`)
      await checkPropagation(context)
      // This node restarts with the old token in its configuration.
      await restartGracefully(context, 1)
      await checkPropagation(context)
      // Later steps start nodes on new directories, and those need the new token.
      const socket = `unix:${join(cluster.member(0).dataDir, 'node.sock')}`
      const file = join(context.home, 'join.token')
      const exported = await cluster.skein('join-token', 'export', file, '--node', socket)
      if (exported.code !== 0)
        return void problems.push(`join-token export exited with ${exported.code}: ${exported.error}`)
      for (const member of cluster.members) copyFileSync(file, member.keyFile)
    },
  },
  {
    title: 'a backup is taken, and a node is restored from it',
    async run(context) {
      const { cluster, home, problems, stats } = context
      const member = cluster.member(1)
      const file = join(home, 'early.skein')
      const saved = await cluster.skein('backup', file, '--node', member.url ?? '')
      if (saved.code !== 0) return void problems.push(`backup exited with ${saved.code}: ${saved.error}`)
      // The backup does not have the writes from here on.
      await checkPropagation(context)
      await killOnceReplicated(context, 1)
      const identity = join(home, 'identity.key')
      execFileSync('cp', [join(member.dataDir, 'identity.key'), identity])
      member.loseDisk()
      const restored = await cluster.skein('restore', file, '--dir', member.dataDir, '--identity', identity)
      if (restored.code !== 0) return void problems.push(`restore exited with ${restored.code}: ${restored.error}`)
      const before = member.id
      await cluster.restart(1)
      if (member.id !== before) problems.push(`node 1 was ${before} and is ${member.id} after its restore`)
      increment(stats, 'backups restored')
      await checkPropagation(context)
    },
  },
  {
    title: 'a disk is lost: a new empty node takes its place, and the old one is forgotten',
    async run(context) {
      const { cluster, problems, stats } = context
      const lost =
        cluster.members.length - 1 === context.smallDiskNode ? cluster.members.length - 2 : cluster.members.length - 1
      const member = cluster.member(lost)
      await killOnceReplicated(context, lost)
      const before = member.id
      member.loseDisk()
      await cluster.restart(lost)
      increment(stats, 'disks lost')
      if (member.id === before) problems.push(`node ${lost} is ${before} again, with another disk`)
      await checkPropagation(context)
      for (const other of cluster.members) {
        if (other === member) continue
        const forgotten = await cluster.skein('peers', 'forget', before, '--node', other.url ?? '')
        if (forgotten.code !== 0) problems.push(`peers forget exited with ${forgotten.code}: ${forgotten.error}`)
        const { out } = await cluster.skein('peers', 'roster', '--json', '--node', other.url ?? '')
        if (!out.includes(member.id) || out.includes(before)) {
          problems.push(`after node ${before} was forgotten, node ${other.index} waits for ${out}`)
        }
      }
    },
  },
  {
    title: 'a disk fills up while its node runs, the node is killed, and then there is space again',
    run: runOnFullDisk,
  },
]

export async function runOperationsScenario({
  seed,
  nodes,
  home,
  alteration,
  transport = 'ws',
  log,
}: ScenarioSettings): Promise<ScenarioResult> {
  mkdirSync(home, { recursive: true })
  const random = prng(seed)
  const problems: string[] = []
  const skipped: string[] = []
  const stats: Record<string, number> = {}
  const cluster = await TestCluster.open({ count: nodes, home, random: random.fork(1), alteration, transport })
  const smallDiskNode = mountSmallDisk(cluster, nodes - 1, skipped)
  const writers = new Writers(cluster, random.fork(2))
  const context: StepContext = {
    cluster,
    random: random.fork(3),
    writers,
    home,
    problems,
    skipped,
    stats,
    smallDiskNode,
  }
  try {
    await cluster.startAll()
    writers.start(Math.min(6, nodes + 1))
    for (const { title, run } of steps) {
      const startMs = performance.now()
      const before = problems.length
      await run(context)
      const seconds = ((performance.now() - startMs) / 1000).toFixed(1)
      log(`  ${problems.length === before ? 'ok    ' : 'FAILED'} ${seconds.padStart(6)} s  ${title}`)
    }
    await writers.stop()
    const healedMs = performance.now()
    problems.push(...(await cluster.convergenceProblems(convergenceTimeoutMs)))
    stats['ms to converge'] = Math.round(performance.now() - healedMs)
    for (const { url, index } of cluster.members) {
      const { code, out } = await cluster.skein('verify', '--json', '--node', url ?? '')
      const report = JSON.parse(out === '' ? '{}' : out) as { readonly equal?: boolean }
      if (code !== 0 || report.equal !== true)
        problems.push(`skein verify on node ${index} exited with ${code}: ${out}`)
    }
    problems.push(...(await writers.missing()))
    problems.push(...cluster.crashes)
  } catch (error) {
    problems.push(`the scenario ended early: ${stackOf(error)}`)
  } finally {
    await writers.stop()
    await cluster.close()
    if (smallDiskNode !== undefined) {
      const { dataDir: dir, home: own } = cluster.member(smallDiskNode)
      // Files for the analysis of a failure must not disappear with the small disk.
      if (problems.length > 0) cpSync(dir, join(own, 'data'), { recursive: true })
      execFileSync('umount', ['--lazy', dirname(dir)])
    }
  }
  return { problems, skipped, stats: { ...writers.stats, ...stats } }
}

function increment(stats: Record<string, number>, name: string): void {
  stats[name] = (stats[name] ?? 0) + 1
}

/** Shuts the node down cleanly and restarts it, as an upgrade does. */
async function restartGracefully({ cluster, stats }: StepContext, node: number): Promise<void> {
  await cluster.restart(node)
  increment(stats, 'graceful restarts')
}

/** Kills a node whose disk is about to be erased. Writes that only that disk had would be lost with it, which is correct. */
async function killOnceReplicated(context: StepContext, node: number): Promise<void> {
  await context.writers.without(node, async () => {
    await checkPropagation(context, [node])
    await context.cluster.kill(node)
  })
}

/** Waits as docs/guide/maintenance.md says, before the next node: until the command line reports that it works. */
async function awaitHealthy({ cluster, problems }: StepContext, node: number): Promise<void> {
  const untilMs = performance.now() + propagationTimeoutMs
  for (;;) {
    const { code, out, error } = await cluster.skein('status', '--node', cluster.member(node).url ?? '')
    if (code === 0) return
    if (performance.now() > untilMs) {
      return void problems.push(`skein status on node ${node} keeps exiting with ${code}:\n${out}${error}`)
    }
    await sleep(300)
  }
}

/** A write on each node reaches the disks of all others, as the node itself reports. */
async function checkPropagation({ cluster, problems, stats }: StepContext, only?: readonly number[]): Promise<void> {
  for (const member of cluster.members) {
    if (only !== undefined && !only.includes(member.index)) continue
    const startMs = performance.now()
    // After a restart it takes a while to reach all members. `all` are those that are known to be alive.
    const path = `/v1/spaces/shop/entries/spread-${member.index}/ops?wait=peers:${cluster.members.length - 1}&timeout=${propagationTimeoutMs}`
    const body = { type: 'counter', op: 'incr', by: 1 }
    const response = await member.request('POST', path, { body, timeoutMs: propagationTimeoutMs + 10_000 })
    const reached = response.kind === 'response' ? response.body['reached'] : undefined
    const isPresent = (reached as { readonly met?: boolean } | undefined)?.met === true
    stats['slowest ms to all disks'] = Math.max(
      stats['slowest ms to all disks'] ?? 0,
      Math.round(performance.now() - startMs),
    )
    if (!isPresent)
      problems.push(`a write on node ${member.index} did not reach all disks: ${JSON.stringify(response)}`)
  }
}

/** A directory of its own for one node, where root may mount one. */
function mountSmallDisk(cluster: TestCluster, node: number, skipped: string[]): number | undefined {
  if (process.platform !== 'linux' || process.getuid?.() !== 0) {
    skipped.push('a full disk: mounting a small file system requires root on Linux')
    return undefined
  }
  const member = cluster.member(node)
  const disk = join(member.home, 'disk')
  mkdirSync(disk, { recursive: true })
  try {
    execFileSync('mount', ['-t', 'tmpfs', '-o', `size=${smallDiskMiB}m`, 'tmpfs', disk], { stdio: 'pipe' })
  } catch (error) {
    skipped.push(`a full disk: a tmpfs cannot be mounted here: ${(error as Error).message.split('\n')[1] ?? ''}`)
    return undefined
  }
  member.dataDir = join(disk, 'data')
  // If the run is interrupted, this must be cleaned up.
  process.once('exit', () => spawnSync('umount', ['--lazy', disk], { stdio: 'ignore' }))
  return node
}

function fill(ballast: string): void {
  for (let sizeBytes = mebibyte; sizeBytes >= 1_024;) {
    try {
      writeFileSync(ballast, Buffer.alloc(sizeBytes), { flag: 'a' })
    } catch {
      sizeBytes /= 2
    }
  }
}

async function runOnFullDisk({ cluster, smallDiskNode, problems, stats, writers }: StepContext): Promise<void> {
  if (smallDiskNode === undefined) return
  const member = cluster.member(smallDiskNode)
  const ballast = join(dirname(member.dataDir), 'ballast')
  const large = 'x'.repeat(60_000)
  let rejections = 0
  fill(ballast)
  const untilMs = performance.now() + 60_000
  for (let at = 0; rejections < 3 && performance.now() < untilMs; at++) {
    const path = `/v1/spaces/shop/entries/full-${at % 50}/ops?timeout=300`
    const response = await member.request('POST', path, {
      body: { type: 'register', op: 'set', value: large + String(at) },
    })
    if (response.kind === 'response' && response.body['code'] === 'store_full') rejections++
  }
  if (rejections < 3) problems.push(`node ${smallDiskNode} kept accepting writes with a full disk`)
  const listEntries = (): Promise<RequestOutcome> =>
    member.request('GET', '/v1/spaces/shop/entries?limit=5', { timeoutMs: healthyTimeoutMs })
  const read = await listEntries()
  if (read.kind !== 'response' || read.status !== 200)
    problems.push(`node ${smallDiskNode} does not serve reads: ${JSON.stringify(read)}`)
  await cluster.kill(smallDiskNode)
  await cluster.restart(smallDiskNode)
  const ready = await member.request('GET', '/readyz', { timeoutMs: healthyTimeoutMs })
  const reread = await listEntries()
  if (
    ready.kind !== 'response' ||
    ready.body['state'] !== 'full' ||
    reread.kind !== 'response' ||
    reread.status !== 200
  )
    problems.push(
      `node ${smallDiskNode}, killed on a full disk, no longer serves reads: ${JSON.stringify({ ready, reread })}`,
    )
  stats['writes rejected by a full disk'] = writers.stats['rejected: store_full'] ?? 0
  rmSync(ballast)
  const freedAtMs = performance.now()
  for (;;) {
    const response = await member.request('POST', '/v1/spaces/shop/entries/full-0/ops', {
      body: { type: 'register', op: 'set', value: 'room again' },
    })
    if (response.kind === 'response' && response.status === 200) break
    if (performance.now() - freedAtMs > 60_000)
      return void problems.push(
        `node ${smallDiskNode} rejects writes although its disk has space again: ${JSON.stringify(response)}`,
      )
    await sleep(200)
  }
  stats['ms from free space to writes'] = Math.round(performance.now() - freedAtMs)
}
