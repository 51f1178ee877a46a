/**
 * npm run test:suite -- models: the real models of docs/guide/memory.md, on two real processes. They search by meaning,
 * find a contradiction across a partition, and are stopped and killed while they work.
 */
import { deepStrictEqual, ok, rejects, strictEqual } from 'node:assert'
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import type { SkeinClient } from '../../../packages/client/index.ts'
import { memoryOf, type MemoryView } from '../../../packages/memory/client.ts'
import { cluster } from '../../../packages/testing/cluster/index.ts'
import { readOwner } from '../../../src/entry-points/data-dir.ts'
import { defineSpace } from '../../../src/index.ts'
import { usageOf } from '../../../bench/convergence/usage.ts'
import { NotInstalled } from '../../conformance/upstream/installed.ts'
import { skipPart, skipSuite } from '../../support/exit-codes.ts'
import { isProcessRunning, modelProcessOf } from '../../support/memory/processes.ts'
import { temporaryDir } from '../../support/service/http/server.test-kit.ts'
import { embeddingsModel, prepareConflictModel, prepareEmbeddings } from './real-models.ts'

const help = `npm run test:suite -- models [--only embeddings]

  --only embeddings  leaves out the model for contradictions, which takes 740 MB of disk and 1.4 GB of memory per node

It installs Transformers.js and the models in ~/.cache/skein, as the guide does. Exit code 77: a part could not run.`

const { values } = parseArgs({ options: { only: { type: 'string' }, help: { type: 'boolean' } } })
if (values.help === true || (values.only ?? 'embeddings') !== 'embeddings') {
  console.log(help)
  process.exit(values.help === true ? 0 : 2)
}

/** This only ends a hang. It allows for the first download. */
const hangTimeoutMs = 900_000
const bulkMemories = 600
const about = 'customers/bob'

async function until(what: string, isDone: () => boolean | Promise<boolean>): Promise<void> {
  for (const endMs = performance.now() + hangTimeoutMs; !(await isDone()); await sleep(200))
    ok(performance.now() < endMs, `timed out while waiting until ${what}`)
  console.log(`ok: ${what}`)
}

function reasonOf(error: unknown): string {
  if (error instanceof NotInstalled) return error.message
  throw error
}

const textOf = ({ value }: MemoryView): string => value['text'] as string

/** The question shares no word with its answer. */
async function findsByMeaning(client: SkeinClient): Promise<boolean> {
  const [first] = await memoryOf(client).search('How should I send mail?')
  return first !== undefined && textOf(first) === 'prefers letters'
}

async function disputedTexts(client: SkeinClient): Promise<readonly string[]> {
  const memories = await Array.fromAsync(memoryOf(client).list({ about }))
  return memories
    .filter(({ disputedBy = [] }) => disputedBy.length > 0)
    .map(textOf)
    .toSorted()
}

if (process.platform !== 'linux') skipSuite('it finds the processes of the models in /proc')
await prepareEmbeddings().catch((error: unknown) => skipSuite(reasonOf(error)))
const conflictModel =
  values.only === undefined
    ? await prepareConflictModel().catch((error: unknown): undefined => {
        skipPart(reasonOf(error))
      })
    : undefined
const tasks = conflictModel === undefined ? (['embed'] as const) : (['embed', 'contradiction'] as const)
const args = ['--embeddings-model', embeddingsModel, ...(conflictModel ? ['--conflict-model', conflictModel] : [])]
console.log(`skein up ${args.join(' ')}`)

await using folder = await temporaryDir()
await using fleet = await cluster(2, { processes: true, dir: folder.dir, node: { args } })
const logOf = (index: number): string => readFileSync(join(folder.dir, `node-${index}`, 'log'), 'utf8')
const pidOf = (index: number): number => readOwner(join(folder.dir, `node-${index}`, 'data'))!.pid
const onBoth = async (check: (client: SkeinClient) => Promise<boolean>): Promise<boolean> =>
  (await Promise.all(fleet.nodes.map(check))).every(Boolean)

function modelProcesses(index: number): readonly number[] {
  return tasks.map((task) => modelProcessOf(pidOf(index), task))
}

async function searchByMeaning(): Promise<void> {
  const texts = ['prefers letters', 'has a dog called Rex', 'is allergic to peanuts', 'likes bicycling']
  await memoryOf(fleet.nodes[0]).addAll(texts.map((text) => ({ about, text })))
  await fleet.converged()
  await until('both nodes search by meaning', () => onBoth(findsByMeaning))
  process.kill(modelProcesses(1)[0]!, 'SIGKILL')
  await until('a killed model is noticed', () => logOf(1).includes('its process ended with SIGKILL'))
  await until('it is replaced', () => findsByMeaning(fleet.nodes[1]))
}

async function contradictAcrossPartition(): Promise<void> {
  const [first, second] = fleet.nodes
  const isExamined = async (client: SkeinClient): Promise<boolean> =>
    (await client.conflicts.stats()).every(({ pending }) => pending === 0)
  await fleet.partition([0], [1])
  await memoryOf(first).add('Bob lives in Lima', { about })
  const oslo = await memoryOf(second).add('lives in Oslo', { about })
  await memoryOf(second).add('likes reading', { about })
  await until('each side has examined its own memories', () => onBoth(isExamined))
  for (const client of fleet.nodes) deepStrictEqual(await disputedTexts(client), [])

  await fleet.heal()
  await until('both nodes mark a contradiction', () =>
    onBoth(async (client) => (await disputedTexts(client)).length > 0),
  )
  await until('both have examined all memories', () => onBoth(isExamined))
  await fleet.converged()
  for (const client of fleet.nodes) deepStrictEqual(await disputedTexts(client), ['Bob lives in Lima', 'lives in Oslo'])

  const [conflict, ...others] = await Array.fromAsync(first.conflicts.list())
  ok(conflict !== undefined && others.length === 0, 'the contradiction must be the only conflict')
  const side = conflict.sides.find(({ values }) => values.some(({ key }) => key === oslo.id))!
  const choice = { kind: 'pick', side: side.name } as const
  await first.conflicts.resolve(conflict.id, { revision: conflict.revision, choice, reason: 'he has moved' })
  await fleet.converged()
  for (const client of fleet.nodes) {
    const texts = (await Array.fromAsync(memoryOf(client).list({ about }))).map(textOf)
    deepStrictEqual([texts.includes('Bob lives in Lima'), texts.includes('lives in Oslo')], [false, true])
    deepStrictEqual(await Array.fromAsync(client.conflicts.list()), [])
  }
  console.log('ok: a pick deletes the other memory on both nodes')
}

/** The opening example of docs/reference/meaning.md. */
async function contradictInLog(): Promise<void> {
  const [client] = fleet.nodes
  const plans = client.space('plans', defineSpace({ rules: [{ rule: 'meaning', detector: 'nli' }] }))
  await plans.as({ agent: 'ada' }).log('decisions').append('Deploy on Friday')
  await plans.as({ agent: 'bob' }).log('decisions').append('Never deploy on Friday')
  await until('a rule finds the example of the reference', async () => {
    const conflicts = await Array.fromAsync(client.conflicts.list({ space: 'plans' }))
    return conflicts.length === 1
  })
}

/** Loads more memories than the models can finish, and ends the node once each of them is at work. */
async function endUnderLoad(index: number, signal: 'SIGTERM' | 'SIGKILL'): Promise<void> {
  const pids = modelProcesses(index)
  const memory = memoryOf(fleet.nodes[index]!.space(`bulk-${index}`))
  const filler = 'the team reviewed the pipeline and decided on the database, '.repeat(10)
  const before = pids.map((pid) => usageOf([pid]).cpuSeconds)
  await memory.addAll(
    Array.from({ length: bulkMemories }, (_, at) => ({ about: `notes/${at >> 2}`, text: `${at} ${filler}` })),
  )
  await until(`the models of node ${index} are busy`, () =>
    pids.every((pid, at) => usageOf([pid]).cpuSeconds > before[at]! + 0.5),
  )
  const node = pidOf(index)
  process.kill(node, signal)
  await until(`${signal} under load ends the node`, () => !existsSync(`/proc/${node}`))
  await until('no process of a model is left', () => !pids.some(isProcessRunning))
  // The cluster tells how a node ended only if it has not ended the node itself.
  await rejects(fleet.converged(), new RegExp(`node ${index} exited with ${signal === 'SIGTERM' ? 0 : signal} `))
  const restarted = await fleet.restart(index)
  strictEqual((await Array.fromAsync(memoryOf(restarted.space(`bulk-${index}`)).list())).length, bulkMemories)
  await until('the node has all its memories after a restart, and searches by meaning', () => findsByMeaning(restarted))
}

await searchByMeaning()
if (conflictModel !== undefined) {
  await contradictAcrossPartition()
  await contradictInLog()
}
await endUnderLoad(0, 'SIGTERM')
await endUnderLoad(1, 'SIGKILL')
