/**
 * TypeScript, Python and MCP workers on every node share one queue, at several distances and without faults. Each worker
 * notes the tasks that it starts, and these ledgers must have every task once.
 */
import { Client } from '@modelcontextprotocol/client'
import { StdioClientTransport } from '@modelcontextprotocol/client/stdio'
import { mkdirSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from '../../packages/client/index.ts'
import { createWorker } from '../../packages/worker/index.ts'
import { prng } from '../../src/base/prng.ts'
import { hasPython, python } from '../support/python.test-kit.ts'
import { stackOf, type Campaign } from './campaign.ts'
import { TestCluster, type TestClusterSettings } from './cluster.ts'
import { Findings } from './findings.ts'
import { defaultSpace as space } from './history.ts'
import { currentProgram, type TestMember } from './member.ts'
import { countMissedTurns } from './races.ts'

const roundTripsMs = [0, 30, 80, 150, 300]
const name = 'fix'
const concurrency = 2
const workMs = 20
/** Tasks that are added at this interval find idle workers on all nodes. */
const trickleMs = 40
const timeoutMs = 120_000
/** How often a round runs until it has no repeat. */
const maxRuns = 3

interface LedgerWorker extends AsyncDisposable {
  readonly kind: 'TypeScript' | 'Python' | 'MCP'
  /** Returns the ids of all tasks that it has started. */
  ledger(): Promise<readonly string[]>
}

export async function checkTaskStarts(
  seed: number,
  tasks: number,
  settings: Omit<TestClusterSettings, 'random'>,
  log: (line: string) => void,
): Promise<Campaign> {
  mkdirSync(settings.home, { recursive: true })
  const findings = new Findings()
  const failed = (error: unknown): void => void findings.problems.push(`a worker failed: ${stackOf(error)}`)
  try {
    await using stack = new AsyncDisposableStack()
    const cluster = stack.use(await TestCluster.open({ ...settings, random: prng(seed) }))
    await cluster.startAll()
    await cluster.awaitFullMesh()
    await cluster.member(0).handle.space(space).counter('runs').incr()
    await cluster.converged()
    const workers: LedgerWorker[] = []
    for (const member of cluster.members) {
      workers.push(stack.use(await typescriptWorker(member, failed)), stack.use(await mcpWorker(member, failed)))
      if (hasPython) workers.push(stack.use(await pythonWorker(member)))
    }
    for (const roundTripMs of roundTripsMs) {
      await runRound(cluster, workers, roundTripMs, Math.ceil(tasks / roundTripsMs.length), findings)
      log(`  up to a round trip of ${roundTripMs} ms: ${JSON.stringify(findings.stats)}`)
    }
    for (const worker of workers) findings.count(`starts by ${worker.kind} workers`, (await worker.ledger()).length)
    for (const kind of new Set(workers.map((worker) => worker.kind)))
      if (findings.stats[`starts by ${kind} workers`] === 0) findings.problems.push(`no ${kind} worker got a task`)
    findings.problems.push(...cluster.crashes)
  } catch (error) {
    findings.problems.push(`the run ended early: ${stackOf(error)}`)
  }
  const { anomalies, problems, stats } = findings
  return { anomalies, problems, stats, faults: [] }
}

/** Adds half of the tasks one by one, and the rest as a backlog. */
async function runRound(
  cluster: TestCluster,
  workers: readonly LedgerWorker[],
  roundTripMs: number,
  count: number,
  findings: Findings,
  run = 1,
): Promise<void> {
  await cluster.delay(roundTripMs / 2)
  const missedBefore = await countMissedTurns(cluster)
  const queueAt = (at: number) => cluster.member(at % cluster.members.length).handle.space(space).tasks
  const ids = Array.from({ length: count }, (_, at) => `${name}/${roundTripMs}ms-${run}-${at}`)
  const add = (id: string, at: number): Promise<unknown> => queueAt(at).add(id, { input: id })
  const half = count >> 1
  for (const [at, id] of ids.slice(0, half).entries()) await Promise.all([add(id, at), sleep(trickleMs)])
  await Promise.all(ids.slice(half).map(add))
  const endMs = performance.now() + timeoutMs
  for (const id of ids) {
    while ((await queueAt(0).get(id))?.state !== 'done') {
      if (performance.now() > endMs)
        throw new Error(`${id} was not done within ${timeoutMs} ms: ${JSON.stringify(await queueAt(0).get(id))}`)
      await sleep(trickleMs)
    }
  }
  await cluster.converged({ timeoutMs })
  const starts = Map.groupBy((await Promise.all(workers.map((worker) => worker.ledger()))).flat(), (id) => id)
  for (const id of ids) if (!starts.has(id)) findings.report('one start', `${id} is done, but no worker started it`)
  const repeats = ids.flatMap((id) => starts.get(id)?.slice(1) ?? [])
  const missed = (await countMissedTurns(cluster)) - missedBefore
  findings.count('tasks', count)
  findings.count('repeated starts', repeats.length)
  findings.count('starts without a turn', missed)
  if (repeats.length === 0) return
  // The guarantee has an exception for a node that is slow to answer, which a busy machine can cause. But a fault can
  // cause missed turns too, or coincide with them. Such a round therefore proves nothing, and only a clean one passes.
  if (repeats.length <= missed && run < maxRuns) {
    findings.count('rounds that ran again', 1)
    return runRound(cluster, workers, roundTripMs, count, findings, run + 1)
  }
  const message = `in run ${run} of a round, ${repeats.length} starts were repeats, and ${missed} had no turn`
  findings.report('one start', `${message}: ${repeats.slice(0, 10).join(', ')}`)
}

async function typescriptWorker(
  { url = '', index }: TestMember,
  failed: (error: unknown) => void,
): Promise<LedgerWorker> {
  const client = await connect({ node: url, agent: `typescript-${index}` })
  const ledger: string[] = []
  const stop = new AbortController()
  const worker = createWorker(client.space(space))
  worker.task(name, {
    async run(id: string) {
      ledger.push(id)
      await sleep(workMs)
    },
  })
  const working = worker.work({ concurrency, signal: stop.signal }).catch(failed)
  return {
    kind: 'TypeScript',
    ledger: async () => ledger,
    async [Symbol.asyncDispose]() {
      stop.abort()
      await working
      await client.close()
    },
  }
}

async function pythonWorker({ url = '', index }: TestMember): Promise<LedgerWorker> {
  const run = python({ SKEIN_NODE: url })
  await run(`
ledger = []
tasks = connect(agent="python-${index}").space("${space}").tasks
def fix(task):
    ledger.append(task.input)
    time.sleep(${workMs / 1000})
for _ in range(${concurrency}):
    threading.Thread(target=tasks.work, args=("${name}", fix), daemon=True).start()`)
  return {
    kind: 'Python',
    ledger: async () => (await run('ledger')) as string[],
    [Symbol.asyncDispose]: async () => run[Symbol.dispose](),
  }
}

async function mcpWorker({ url = '', index }: TestMember, failed: (error: unknown) => void): Promise<LedgerWorker> {
  const ledger: string[] = []
  const client = new Client({ name: 'task-starts', version: '1' })
  const args = [currentProgram, 'mcp', '--agent', `mcp-${index}`, '--tools', 'work']
  const env = { SKEIN_NODE: url, SKEIN_SPACE: space }
  await client.connect(new StdioClientTransport({ command: process.execPath, args, env, stderr: 'ignore' }))
  let isClosed = false
  const work = async (): Promise<never> => {
    for (;;) {
      const answer = await client.callTool({ name: 'next_task', arguments: { names: [name], waitMs: 5_000 } })
      const { text } = answer.content[0] as { readonly text: string }
      if (answer.isError === true) throw new Error(text)
      const { task } = JSON.parse(text) as { readonly task?: { readonly id: string; readonly attempt: string } }
      if (task === undefined) continue
      ledger.push(task.id)
      await sleep(workMs)
      await client.callTool({ name: 'finish_task', arguments: { task: task.id, attempt: task.attempt, result: 'ok' } })
    }
  }
  for (let lane = 0; lane < concurrency; lane++) work().catch((error: unknown) => isClosed || failed(error))
  return {
    kind: 'MCP',
    ledger: async () => ledger,
    async [Symbol.asyncDispose]() {
      isClosed = true
      await client.close()
    },
  }
}
