/** Benchmarks MCP agents: concurrent writes to a shared memory, and the overhead of a call. */
import { execFileSync } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { Client } from '@modelcontextprotocol/client'
import { StdioClientTransport } from '@modelcontextprotocol/client/stdio'
import { connect } from '../../../packages/client/index.ts'
import { createHttp } from '../../../src/service/http/create-http-api.ts'
import { installPackages, versionsIn } from '../../convergence/competitors/packages.ts'
import { inFolder } from '../../harness/temp-dir.ts'
import { exactly, percentile, spread } from '../../harness/measure.ts'
import type { Figure, Plan, Scenario, Suite } from '../../harness/scenario.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'

const peers = new URL('competitors/', import.meta.url)
const official = '@modelcontextprotocol/server-memory'
const cliPath = fileURLToPath(new URL('../../../bin/skein.js', import.meta.url))
const callsAtOnce = 20

export async function agent(words: readonly string[], env: Readonly<Record<string, string>> = {}): Promise<Client> {
  const client = new Client({ name: 'bench', version: '1' })
  const transport = new StdioClientTransport({
    command: process.execPath,
    args: [...words],
    env: { ...env },
    stderr: 'ignore',
  })
  await client.connect(transport)
  return client
}

/** The number of entities that survive after this many processes have each created 20 concurrently. */
async function kept(processes: number, open: () => Promise<Client>): Promise<number> {
  const agents = await Promise.all(Array.from({ length: processes }, open))
  // The first call may open the memory, which is not measured here.
  for (const one of agents) await one.callTool({ name: 'read_graph', arguments: {} })
  await Promise.all(
    agents.flatMap((one, at) =>
      Array.from({ length: callsAtOnce }, (_, call) => {
        const entity = { name: `${at}-${call}`, entityType: 'thing', observations: ['seen'] }
        return one.callTool({ name: 'create_entities', arguments: { entities: [entity] } }).catch(() => undefined)
      }),
    ),
  )
  const answer = await agents[0]?.callTool({ name: 'read_graph', arguments: {} })
  await Promise.all(agents.map((one) => one.close()))
  const [{ text } = { text: '{}' }] = (answer?.content ?? []) as unknown as readonly { readonly text: string }[]
  return (JSON.parse(text) as { readonly entities?: readonly unknown[] }).entities?.length ?? 0
}

const lostWrites: Scenario = {
  name: 'create_entities at once',
  measures: `Entities that are there after 1, 2 and 8 agents have each created ${callsAtOnce} at once, each in a process of its own.`,
  async run({ progress }: Plan) {
    const missing = await installPackages(progress, peers)
    const figures: Figure[] = []
    for (const processes of [1, 2, 8]) {
      const all = processes * callsAtOnce
      const of = `of ${all} from ${processes} process${processes === 1 ? '' : 'es'}`
      progress(of)
      const ours = await inFolder((dir) =>
        kept(processes, () => agent([cliPath, 'mcp', '--tools', 'memory', '--dir', dir])),
      )
      figures.push({ name: `Skein: ${of}`, unit: 'entries', value: exactly(ours), goal: { atLeast: all } })
      if (missing !== undefined) continue
      const script = fileURLToPath(new URL(`node_modules/${official}/dist/index.js`, peers))
      const theirs = await inFolder((dir) =>
        kept(processes, () => agent([script], { MEMORY_FILE_PATH: `${dir}/memory.jsonl` })),
      )
      figures.push({ name: `official memory server: ${of}`, unit: 'entries', value: exactly(theirs) })
    }
    return { figures, notes: [missing ?? versionsIn(peers, [official])] }
  },
}

const price: Scenario = {
  name: 'the price of MCP',
  measures:
    'Adding a task with a tool call over stdio, compared with the same call through skein/client. The two alternate.',
  async run({ quick }: Plan) {
    await using node = await openNodeWithPlugins({ memory: true, agent: 'bench' })
    await using http = await createHttp({ node, auth: 'none', port: 0 })
    await using client = await connect({ node: http.url, agent: 'bench' })
    const tools = await agent([cliPath, 'mcp'], { SKEIN_NODE: http.url })
    const timed = async (work: () => Promise<unknown>): Promise<number> => {
      const startMs = performance.now()
      await work()
      return performance.now() - startMs
    }
    const more: number[] = []
    const own: number[] = []
    for (let round = 0; round < 6; round++) {
      const isWarmUp = round === 0
      const [direct, byTool]: [number[], number[]] = [[], []]
      for (let at = 0; at < (isWarmUp ? 1_000 : quick ? 100 : 500); at++) {
        const key = `${round}-${at}`
        direct.push(await timed(() => client.space('fleet').tasks.add(`direct/${key}`, { input: at })))
        const call = { name: 'add_task', arguments: { task: `tool/${key}`, input: at } }
        byTool.push(await timed(() => tools.callTool(call)))
      }
      if (isWarmUp) continue
      own.push(percentile(direct, 0.5))
      more.push(percentile(byTool, 0.5) - percentile(direct, 0.5))
    }
    await tools.close()
    return {
      figures: [
        { name: 'a call by the client', unit: 'ms', value: spread(own) },
        { name: 'MCP adds', unit: 'ms', value: spread(more), goal: { atMost: 2 } },
      ],
    }
  },
}

/** Each agent has a process of its own, for as long as it runs. */
const size: Scenario = {
  name: 'the size of skein mcp',
  measures:
    'Resident memory of a `skein mcp` beside a running node, after 100 calls. The first process compiles the sources, and is left out.',
  async run() {
    await using node = await openNodeWithPlugins({ memory: true, agent: 'bench' })
    await using http = await createHttp({ node, auth: 'none', port: 0 })
    const sizes: number[] = []
    for (let round = 0; round <= 3; round++) {
      const tools = await agent([cliPath, 'mcp'], { SKEIN_NODE: http.url })
      for (let at = 0; at < 100; at++) {
        await tools.callTool({ name: 'add_task', arguments: { task: `size/${round}-${at}`, input: at } })
      }
      const { pid } = tools.transport as StdioClientTransport
      const kilobytes = execFileSync('ps', ['-o', 'rss=', '-p', String(pid)], { encoding: 'utf8' })
      if (round > 0) sizes.push((Number(kilobytes) * 1024) / 1e6)
      await tools.close()
    }
    return { figures: [{ name: 'memory of each process', unit: 'MB', value: spread(sizes), goal: { atMost: 60 } }] }
  },
}

export const memoryServer: Suite = {
  name: 'memory-server',
  description:
    'MCP agents: a shared memory compared with the official server, the overhead of a call, and the size of a process',
  scenarios: [lostWrites, price, size],
}
