/** Benchmarks LangGraph.js checkpoints: time and bytes on disk, Skein against LangGraph's own SQLite checkpointer. */
import { join } from 'node:path'
import { Annotation, END, START, StateGraph } from '@langchain/langgraph'
import { SkeinSaver } from '../../../packages/frameworks/langgraph-checkpointer.ts'
import { prng } from '../../../src/base/prng.ts'
import { connect } from '../../../packages/client/index.ts'
import { installPackages, versionsIn } from '../../convergence/competitors/packages.ts'
import { inFolder } from '../../harness/temp-dir.ts'
import { spread } from '../../harness/measure.ts'
import type { Figure, Goal, Outcome, Plan, Scenario, Suite } from '../../harness/scenario.ts'
import type { OpenSaver } from './open-saver.ts'
import { bytesIn, inPython, processorTime, startNode } from './python.ts'

interface Contender {
  readonly name: string
  readonly open: (dir: string) => Promise<OpenSaver>
}

/** The graph and the node are two processes, as on a host with agents. */
async function openSkein(dir: string, durability: 'disk' | 'os'): Promise<OpenSaver> {
  const node = await startNode(dir)
  const client = await connect({ node: node.url, agent: 'bench' })
  return {
    saver: new SkeinSaver(client.space('graphs').as({ durability })),
    async close() {
      await client.close()
      await node.close()
    },
  }
}

const peers = new URL('competitors/', import.meta.url)

async function openSqlite(dir: string, waitsForDisk: boolean): Promise<OpenSaver> {
  // The package may not be installed, so the path is computed, and the compiler does not follow it.
  const { open } = (await import(new URL('sqlite.ts', peers).href)) as {
    readonly open: (file: string, waitsForDisk: boolean) => OpenSaver
  }
  return open(join(dir, 'graphs.sqlite'), waitsForDisk)
}

/** Both contenders of a pair have the same durability: with or without fsync. */
const pairs: readonly { readonly ours: Contender; readonly theirs: Contender; readonly maxTime: number }[] = [
  {
    maxTime: 1,
    ours: { name: 'Skein, disk', open: (dir) => openSkein(dir, 'disk') },
    theirs: { name: 'SQLite, synchronous=FULL', open: (dir) => openSqlite(dir, true) },
  },
  {
    maxTime: 1.5,
    ours: { name: 'Skein, os', open: (dir) => openSkein(dir, 'os') },
    theirs: { name: 'SQLite, synchronous=NORMAL', open: (dir) => openSqlite(dir, false) },
  },
]

interface Run {
  readonly steps: number
  /** Characters that each step adds to the state. They are random, so they cannot be compressed well. */
  readonly noteCharacters: number
}

interface Cost {
  readonly seconds: number
  readonly megabytes: number
}

async function costOf({ open }: Contender, { steps, noteCharacters }: Run): Promise<Cost> {
  return inFolder(async (dir) => {
    const { saver, close } = await open(dir)
    const random = prng(steps)
    const note = (): string =>
      Array.from({ length: noteCharacters }, () => String.fromCharCode(97 + random.below(26))).join('')
    const State = Annotation.Root({
      n: Annotation<number>(),
      notes: Annotation<string[]>({ reducer: (before, more) => [...before, ...more], default: () => [] }),
    })
    const graph = new StateGraph(State)
      .addNode('step', ({ n }) => ({ n: n + 1, notes: [note()] }))
      .addEdge(START, 'step')
      .addConditionalEdges('step', ({ n }) => (n < steps ? 'step' : END))
      .compile({ checkpointer: saver })
    const thread = { configurable: { thread_id: 'bench' }, recursionLimit: steps + 2 }
    const startMs = performance.now()
    await graph.invoke({ n: 0, notes: [] }, thread)
    const seconds = (performance.now() - startMs) / 1000
    await close()
    return { seconds, megabytes: (await bytesIn(dir)) / 1e6 }
  })
}

const scenario = (name: string, full: Run, quick: Run): Scenario => ({
  name,
  measures: `A graph without a model. Each step adds ${full.noteCharacters} random letters to the state, and is a checkpoint.`,
  async run(plan: Plan): Promise<Outcome> {
    const missing = await installPackages((text) => void process.stderr.write(text), peers)
    const contenders = pairs.flatMap(({ ours, theirs }) => (missing === undefined ? [ours, theirs] : [ours]))
    const costs = new Map(contenders.map((contender) => [contender, [] as Cost[]]))
    const rounds = plan.quick ? 1 : 3
    // The first round of each warms up the compiler.
    for (let round = 0; round <= rounds; round++) {
      for (let turn = 0; turn < contenders.length; turn++) {
        const contender = contenders[(round + turn) % contenders.length] as Contender
        plan.progress(`${name}, round ${round} of ${rounds}: ${contender.name}`)
        const cost = await costOf(contender, plan.quick ? quick : full)
        if (round > 0) costs.get(contender)?.push(cost)
      }
    }
    const ratio = (name: string, of: keyof Cost, goalOf: (maxTime: number) => Goal): Figure[] =>
      (missing === undefined ? pairs : []).map(({ ours, theirs, maxTime }) => {
        const others = costs.get(theirs) ?? []
        const ratios = (costs.get(ours) ?? []).map((cost, at) => cost[of] / (others[at]?.[of] ?? NaN))
        return {
          name: `${name}, ${ours.name} / ${theirs.name}`,
          unit: 'x',
          value: spread(ratios),
          goal: goalOf(maxTime),
        }
      })
    const each = contenders.flatMap((contender): Figure[] => {
      const own = costs.get(contender) ?? []
      return [
        { name: `${contender.name}: time`, unit: 's', value: spread(own.map(({ seconds }) => seconds)) },
        { name: `${contender.name}: on disk`, unit: 'MB', value: spread(own.map(({ megabytes }) => megabytes)) },
      ]
    })
    const notes = [
      `${(plan.quick ? quick : full).steps} steps`,
      missing === undefined
        ? versionsIn(peers, ['@langchain/langgraph-checkpoint-sqlite'])
        : `SQLite is left out: ${missing}`,
    ]
    const time = ratio('time', 'seconds', (atMost) => ({ atMost }))
    return { figures: [...time, ...ratio('on disk', 'megabytes', () => ({ atMost: 0.5 })), ...each], notes }
  },
})

export const checkpoints: Suite = {
  name: 'checkpoints',
  description: 'checkpoints of LangGraph in both languages, beside its own checkpointers for SQLite and Postgres',
  scenarios: [
    inPython,
    processorTime,
    scenario('short notes', { steps: 500, noteCharacters: 64 }, { steps: 100, noteCharacters: 64 }),
    scenario('long notes', { steps: 200, noteCharacters: 1_500 }, { steps: 50, noteCharacters: 1_500 }),
  ],
}
