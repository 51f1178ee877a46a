/** Pruning while a host is partitioned, with the checkpointers of JavaScript and Python. */
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { Annotation, DeltaChannel, START, StateGraph } from '@langchain/langgraph'
import { emptyCheckpoint, uuid6 } from '@langchain/langgraph-checkpoint'
import { expect, onTestFinished, test } from 'vitest'
import { hasPython, pythonCommand, pythonEnvironment } from '../../test/support/python.test-kit.ts'
import { partitionedFleet } from '../../test/support/transport/partition.test-kit.ts'
import type { SkeinNode } from '../../src/node/node.ts'
import { createHttp } from '../../src/service/http/create-http-api.ts'
import { connect } from '../client/index.ts'
import { SkeinSaver, type Config } from './langgraph-checkpointer.ts'

/** A worker of one thread. Each step has the long value `draft`, and is followed by a pruning that keeps two checkpoints if `prunes`. */
interface Worker {
  /** Takes the draft over from the parent unless `isChanged`. */
  put(step: number, parent: number | undefined, draft: number, isChanged: boolean, prunes: boolean): Promise<void>
  draftOf(step: number): Promise<unknown>
}

const draft = (version: number): string => `draft ${version} `.repeat(1000)
const ids = Array.from({ length: 30 }, (_, step) => uuid6(step)).sort()

async function javascriptWorker(url: string): Promise<Worker> {
  const client = await connect({ node: url, agent: 'worker' })
  onTestFinished(() => client.close())
  const savers = [new SkeinSaver(client.space('s')), new SkeinSaver(client.space('s'), { keep: 2 })] as const
  const configOf = (step?: number): Config => ({
    configurable: { thread_id: 't', checkpoint_ns: '', ...(step !== undefined && { checkpoint_id: ids[step] }) },
  })
  return {
    async put(step, parent, version, isChanged, prunes) {
      const checkpoint = { ...emptyCheckpoint(), id: ids[step] as string, channel_values: { draft: draft(version) } }
      const metadata = { source: 'loop', step: 0, parents: {} } as const
      await savers[prunes ? 1 : 0].put(configOf(parent), checkpoint, metadata, isChanged ? { draft: step } : {})
    },
    draftOf: async (step) => (await savers[0].getTuple(configOf(step)))?.checkpoint.channel_values['draft'],
  }
}

/** Each call is a new process, which has no pieces in its cache. */
async function pythonWorker(url: string): Promise<Worker> {
  const run = async (lines: string): Promise<string> => {
    const program = `from skein_client import connect
from skein_client.snapshots import CheckpointRef, Snapshots
snapshots = Snapshots(connect(agent="worker").space("s"))
${lines}`
    const env = { ...pythonEnvironment, SKEIN_NODE: url }
    return (await promisify(execFile)(pythonCommand, ['-c', program], { env })).stdout
  }
  return {
    async put(step, parent, version, isChanged, prunes) {
      const values = `{"draft": lambda: ("text", "${draft(version)}")}, ${isChanged ? '["draft"]' : '[]'}`
      const place = `CheckpointRef("t", "", "${ids[step]}"), ${parent === undefined ? 'None' : `"${ids[parent]}"`}`
      await run(`snapshots.put(${place}, {}, ${values})\n${prunes ? 'snapshots.prune("t", 2)' : ''}`)
    },
    draftOf: (step) => run(`print(snapshots.load(snapshots.get("t", "", "${ids[step]}"))["draft"][1], end="")`),
  }
}

const languages = Object.entries({ JavaScript: javascriptWorker, Python: pythonWorker })

async function twoHosts(workerAt: (url: string) => Promise<Worker>, { memory = true } = {}) {
  const fleet = await partitionedFleet(2, { memory })
  const workers = fleet.nodes.map(async (node) => {
    const server = await createHttp({ node, auth: 'none', port: 0 })
    onTestFinished(() => server.close())
    return workerAt(server.url)
  })
  const [here, there] = (await Promise.all(workers)) as [Worker, Worker]
  /** The drafts of which the first node stores pieces. */
  const storedDrafts = async (): Promise<number[]> => {
    const parts = JSON.stringify(await Array.fromAsync((fleet.nodes[0] as SkeinNode).space('s').entries('parts/')))
    return [...ids.keys()].filter((version) => parts.includes(`draft ${version} `))
  }
  return { ...fleet, here, there, storedDrafts }
}

test.for(languages)(
  '[M47] a checkpoint of a partitioned host is whole after many prunings, and unused pieces go after the heal: %s',
  { tags: 'nightly' },
  async ([language, workerAt], { skip }) => {
    skip(language === 'Python' && !hasPython, 'the Python of the tests is not installed')
    const { here, there, partition, heal, storedDrafts } = await twoHosts(workerAt)
    await here.put(0, undefined, 0, true, false)
    await heal()
    partition([0])
    for (let step = 1; step <= 6; step++) await here.put(step, step - 1, step, true, true)
    await there.put(29, 0, 0, false, false)
    await heal()
    for (const worker of [here, there]) expect(await worker.draftOf(29)).toBe(draft(0))
    let step = 6
    const pruned = async (): Promise<number[]> => {
      await here.put(++step, step - 1, 6, false, true)
      return storedDrafts()
    }
    await expect.poll(pruned, { timeout: 60_000 }).toEqual([0, 6])
    await heal()
    expect(await there.draftOf(29)).toBe(draft(0))
  },
)

test.for(languages)(
  '[M47] a value that returns while its marked pieces are deleted elsewhere is whole: %s',
  { tags: 'nightly' },
  async ([language, workerAt], { skip }) => {
    skip(language === 'Python' && !hasPython, 'the Python of the tests is not installed')
    const { nodes, here, there, partition, heal } = await twoHosts(workerAt)
    for (let step = 0; step <= 2; step++) await here.put(step, step === 0 ? undefined : step - 1, step, true, true)
    await heal()
    partition([0])
    // The partition began just after the barrier of a pruning, which now deletes the marked pieces.
    const space = (nodes[0] as SkeinNode).space('s')
    const marks = await Array.fromAsync(space.entries('parts/t/~unused-'))
    expect(marks).not.toEqual([])
    for (const { key } of marks) for (const doomed of [key, key.replace('~unused-', '')]) space.delete(doomed)
    await there.put(3, 2, 0, true, false)
    await heal()
    expect(await here.draftOf(3)).toBe(draft(0))
  },
)

test('[M47] a member that is gone keeps pieces from being deleted until an operator forgets it', async () => {
  const { nodes, here, heal, storedDrafts } = await twoHosts(javascriptWorker, { memory: false })
  const [node, gone] = nodes as [SkeinNode, SkeinNode]
  await here.put(0, undefined, 0, true, true)
  await heal()
  await gone.close()
  for (let step = 1; step <= 4; step++) await here.put(step, step - 1, step, true, true)
  expect(await storedDrafts()).toEqual([0, 1, 2, 3, 4])
  await node.peers.forget(gone.id)
  await here.put(5, 4, 4, false, true)
  expect(await storedDrafts()).toEqual([3, 4])
}, 120_000)

test(
  '[M47] a DeltaChannel is not pruned during a partition, and fails to load if its ancestors are deleted',
  { tags: 'nightly', timeout: 120_000 },
  async () => {
    const { nodes, partition, heal } = await partitionedFleet(2)
    const State = Annotation.Root({
      notes: () =>
        new DeltaChannel<string[], string[]>((before, more) => [...before, ...more.flat()], { snapshotFrequency: 10 }),
    })
    const graphAt = async (node: SkeinNode) => {
      const server = await createHttp({ node, auth: 'none', port: 0 })
      const client = await connect({ node: server.url, agent: 'worker' })
      onTestFinished(() => client.close().then(() => server.close()))
      return new StateGraph(State)
        .addNode('step', () => ({}))
        .addEdge(START, 'step')
        .compile({ checkpointer: new SkeinSaver(client.space('s'), { keep: 2 }) })
    }
    const [here, there] = [await graphAt(nodes[0] as SkeinNode), await graphAt(nodes[1] as SkeinNode)]
    const thread = { configurable: { thread_id: 't' } }
    await here.invoke({ notes: ['first'] }, thread)
    await heal()
    partition([0])
    for (let run = 0; run < 15; run++) await here.invoke({ notes: ['here'] }, thread)
    await there.invoke({ notes: ['there'] }, thread)
    const [trunk, branch] = [await here.getState(thread), await there.getState(thread)]
    expect(branch.values).toEqual({ notes: ['first', 'there'] })
    await heal()
    expect((await there.getState(trunk.config)).values).toHaveProperty('notes.length', 16)
    expect((await there.getState(branch.config)).values).toEqual(branch.values)
    const space = (nodes[1] as SkeinNode).space('s')
    const parent = (branch.parentConfig?.configurable ?? {})['checkpoint_id'] as string
    for await (const { key, value } of space.entries('checkpoints/'))
      if ((value as { id: string }).id === parent) space.delete(key)
    const failure = { code: 'checkpoint_incomplete', details: { thread: 't', channel: 'notes' } }
    await expect(there.getState(branch.config)).rejects.toMatchObject(failure)
  },
)
