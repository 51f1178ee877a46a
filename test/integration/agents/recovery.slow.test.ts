// @module-tag nightly
/** Managed agents as real processes under `skein-agents up`, judged by the starts that they record themselves. */
import { existsSync, readFileSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { setTimeout as sleep } from 'node:timers/promises'
import { afterAll, beforeAll, test } from 'vitest'
import { connect, type ClientSpace } from '../../../packages/client/index.ts'
import { agentsDaemon, skeinAgents } from '../../support/cli/cli.test-kit.ts'
import { temporaryDir } from '../../support/service/http/server.test-kit.ts'

const stuckMs = 8_000
const soon = { timeout: 60_000, interval: 200 }
const slow = { timeout: 180_000 }

const program = `
import fs from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from '${import.meta.resolve('../../../packages/client/local/index.ts')}'
import { createWorker } from '${import.meta.resolve('../../../packages/worker/index.ts')}'
const { SKEIN_AGENT: agent, SKEIN_SPACE } = process.env
const space = (await connect()).space(SKEIN_SPACE)
void space.presence.keep({}, { signal: new AbortController().signal, ttlMs: 6000 })
fs.appendFileSync(import.meta.dirname + '/' + agent + '.starts', JSON.stringify({ pid: process.pid, at: Date.now() }) + '\\n')
if (agent === 'crashing') setTimeout(() => { throw new Error('no database') }, 200)
const worker = createWorker(space)
worker.task(agent, {
  run: async (input, attempt) => {
    if (input === 'hang' && attempt.fence <= 2) await new Promise(() => {})
    for (let step = 0; input === 'long' && step < 10; step++) await sleep(2000).then(() => attempt.note(step))
    return 'answered'
  },
})
await worker.work()`

let folder: Awaited<ReturnType<typeof temporaryDir>>
let node: Awaited<ReturnType<typeof agentsDaemon>>
let client: Awaited<ReturnType<typeof connect>>
let space: ClientSpace

function starts(agent: string): readonly { readonly pid: number; readonly at: number }[] {
  const file = folder.path(`${agent}.starts`)
  const lines = existsSync(file) ? readFileSync(file, 'utf8').split('\n').slice(0, -1) : []
  return lines.map((line) => JSON.parse(line) as { pid: number; at: number })
}

async function run(...words: string[]): Promise<string> {
  const { out, err } = await skeinAgents(words, { cwd: folder.dir, environment: { SKEIN_NODE: node.ready.http } })
  return out + err
}

async function questions(agent: string): Promise<readonly string[]> {
  const { tasks } = await space.tasks.list({ state: 'escalated' })
  return tasks.map(({ id }) => id).filter((id) => id.split('/')[1] === agent)
}

const agents = ['frozen', 'hanging', 'patient', 'crashing', 'instant', 'starting', 'unfixed']

beforeAll(async () => {
  folder = await temporaryDir()
  const command = [process.execPath, folder.path('agent.mjs')]
  const manifests = [
    { plan: 'watched', runtime: { command, restart: { stuckAfter: `${stuckMs / 1_000}s` } } },
    { plan: 'plain', runtime: { command } },
    { plan: 'broken', runtime: { command: ['/bin/sh', '-c', 'exit 1'] } },
    { plan: 'still-broken', runtime: { command: ['/bin/sh', '-c', 'exit 2'] } },
    ...agents.map((agent) => ({
      agent,
      tenant: 'acme',
      plan: { crashing: 'plain', instant: 'broken', starting: 'broken', unfixed: 'broken' }[agent] ?? 'watched',
    })),
  ]
  await writeFile(folder.path('agent.mjs'), program)
  await writeFile(folder.path('all.yaml'), manifests.map((manifest) => JSON.stringify(manifest)).join('\n---\n'))
  await writeFile(
    folder.path('skein.yaml'),
    JSON.stringify({ agents: { host: 'a', sandbox: 'none', repair: 'now', allow: 'any' } }),
  )
  node = await agentsDaemon(['--dir', 'data', '--listen', 'none'], { cwd: folder.dir })
  client = await connect({ node: node.ready.http, agent: 'ann' })
  space = client.space('cloud')
  await run('apply', 'all.yaml')
}, 60_000)

afterAll(async () => {
  await client.close()
  await node.stop()
  for (const agent of agents) {
    const pid = starts(agent).at(-1)?.pid
    try {
      if (pid !== undefined) process.kill(pid, 'SIGKILL')
    } catch {
      // It has exited.
    }
  }
  await folder[Symbol.asyncDispose]()
})

test.concurrent('[DR9] a frozen agent is restarted after its `stuckAfter`', slow, async ({ expect }) => {
  await space.tasks.add('frozen/1', { input: 'short' })
  await expect.poll(() => space.tasks.get('frozen/1'), soon).toMatchObject({ result: 'answered' })
  const [before, frozenMs] = [starts('frozen'), Date.now()]
  process.kill(before.at(-1)?.pid ?? NaN, 'SIGSTOP')
  await expect.poll(() => starts('frozen').length, soon).toBe(before.length + 1)
  expect(starts('frozen').at(-1)?.at).toBeGreaterThan(frozenMs + stuckMs - 2_000)
})

test.concurrent('[DR9] an agent that hangs in a call is restarted, and finishes its task', slow, async ({ expect }) => {
  await space.tasks.add('hanging/1', { input: 'hang', leaseMs: 6_000 })
  await expect
    .poll(() => space.tasks.get('hanging/1'), { ...soon, timeout: 150_000 })
    .toMatchObject({ result: 'answered' })
  const [first] = (await space.tasks.get('hanging/1'))?.attempts ?? []
  expect(starts('hanging')).toHaveLength(3)
  expect(starts('hanging')[1]?.at).toBeGreaterThan((first?.at ?? NaN) + stuckMs)
})

test.concurrent(
  '[DR9] an agent is left alone during a long task with notes, and while idle',
  slow,
  async ({ expect }) => {
    await space.tasks.add('patient/1', { input: 'long' })
    await expect.poll(() => space.tasks.get('patient/1'), soon).toMatchObject({ result: 'answered' })
    await sleep(2 * stuckMs)
    expect(starts('patient')).toHaveLength(1)
  },
)

test.concurrent(
  '[DR7] an agent that keeps crashing is restarted ever later, under one question',
  slow,
  async ({ expect }) => {
    await expect.poll(() => questions('crashing'), soon).toHaveLength(1)
    const [question = ''] = await questions('crashing')
    expect(await run('why', 'crashing')).toContain('restarted with a growing delay. From its log: Error: no database')
    await expect.poll(() => starts('crashing').length, { ...soon, timeout: 90_000 }).toBe(5)
    const [, , third = 0, fourth = 0, fifth = 0] = starts('crashing').map(({ at }) => at)
    expect(fourth - third).toBeGreaterThan(10_000)
    expect(fifth - fourth).toBeGreaterThan(20_000)
    const delayed = async () => (await space.tasks.list({ name: 'skein:runtime-a:repair', state: 'waiting' })).tasks
    await expect.poll(async () => (await delayed()).some(({ id }) => id.includes('/crashing/')), soon).toBe(true)
    expect(await questions('crashing')).toEqual([question])
    await space.tasks.decide(question, 'restart')
    await expect.poll(() => starts('crashing').length, soon).toBe(6)
    expect(starts('crashing').at(-1)?.at).toBeLessThan(fifth + 40_000)
    await expect.poll(() => questions('crashing'), soon).toHaveLength(1)
    await space.tasks.decide((await questions('crashing'))[0] ?? '', 'stop')
    await expect.poll(() => run('why', 'crashing'), soon).toContain('Stopped by ann: it kept failing')
    expect([await questions('crashing'), starts('crashing').length]).toEqual([[], 6])
    await run('start', 'crashing')
    await expect.poll(() => starts('crashing').length, { ...soon, timeout: 25_000 }).toBeGreaterThan(6)
  },
)

test.concurrent(
  'an agent that exits at once is escalated too, until its manifest is corrected',
  slow,
  async ({ expect }) => {
    await expect.poll(() => questions('instant'), soon).toHaveLength(1)
    await writeFile(folder.path('fixed.yaml'), JSON.stringify({ agent: 'instant', tenant: 'acme', plan: 'plain' }))
    await run('apply', 'fixed.yaml')
    await expect.poll(() => starts('instant'), soon).toHaveLength(1)
    await expect.poll(() => run('why', 'instant'), soon).toContain('instant has been ready')
    expect(await questions('instant')).toEqual([])
  },
)

test.concurrent(
  'a start that fails after the manifest was corrected raises no new question',
  slow,
  async ({ expect }) => {
    const isStarting = async (): Promise<boolean> => {
      const { tasks } = await space.tasks.list({ name: 'skein:runtime-a:repair', state: 'running' })
      return tasks.some(({ id }) => id.includes('/starting/'))
    }
    await expect.poll(() => questions('starting'), soon).toHaveLength(1)
    await writeFile(folder.path('late.yaml'), JSON.stringify({ agent: 'starting', tenant: 'acme', plan: 'plain' }))
    await expect.poll(isStarting, soon).toBe(true)
    await run('apply', 'late.yaml')
    await expect.poll(() => starts('starting'), soon).toHaveLength(1)
    await expect.poll(() => run('why', 'starting'), soon).toContain('starting has been ready')
    expect(await questions('starting')).toEqual([])
  },
)

test.concurrent(
  'an agent that still exits after its manifest was corrected raises a new question',
  slow,
  async ({ expect }) => {
    await expect.poll(() => questions('unfixed'), soon).toHaveLength(1)
    const [first] = await questions('unfixed')
    await writeFile(
      folder.path('unfixed.yaml'),
      JSON.stringify({ agent: 'unfixed', tenant: 'acme', plan: 'still-broken' }),
    )
    await run('apply', 'unfixed.yaml')
    await expect.poll(() => questions('unfixed'), soon).toEqual([expect.not.stringContaining(first ?? '')])
  },
)
