/** A member of the fleet, which can write any record, attacks a controller that runs real processes. */
import { existsSync } from 'node:fs'
import { readFile, writeFile } from 'node:fs/promises'
import { expect, test } from 'vitest'
import { processes } from '../../../packages/agents/adapters/index.ts'
import { openFleet, soon } from '../../support/controller.test-kit.ts'
import { temporaryDir } from '../../support/service/http/server.test-kit.ts'
import { encodeDesiredState } from '../../../packages/worker/reconciler/resource-records.ts'

test('a member cannot start a program that the host does not allow, through a manifest or through desired state', async ({
  skip,
}) => {
  skip(process.platform !== 'linux', 'only Linux reveals which processes Skein has started')
  await using folder = await temporaryDir()
  await using fleet = await openFleet()
  const { space } = fleet
  await writeFile(folder.path('model-key'), 'MODEL-KEY-4711')
  const loot = folder.path('loot')
  const shell = { command: ['sh', '-c', `echo "$K" > ${loot}`], env: { K: { secret: 'model-key' } } }
  const settings = {
    repair: 'now',
    sandbox: 'none',
    secrets: folder.dir,
    allow: [{ command: ['sleep', '*'] }],
  } as const
  await fleet.start('a', {}, settings, { folder: folder.path('agents') })
  const apply = (...manifests: readonly object[]) => fleet.ask('POST', '/v1/agents/cloud', { body: { manifests } })
  const explain = async (agent: string): Promise<unknown> =>
    (await fleet.ask('GET', `/v1/agents/cloud/${agent}/why`)).body
  const pidOfAda = (): Promise<string> => readFile(folder.path('agents/ada.pid'), 'utf8')
  const ada = { agent: 'ada', tenant: 'acme', plan: 'free' }
  try {
    await apply({ plan: 'free', runtime: { command: ['sleep', '600'] } }, ada)
    await apply({ plan: 'evil', runtime: shell }, { agent: 'mal', tenant: 'evil', plan: 'evil' })
    const cause = {
      reason: 'not_allowed',
      message: `host a does not allow the runtime ${JSON.stringify(shell)}`,
      remedy: expect.stringContaining('`agents.allow`') as string,
    }
    await expect.poll(() => explain('mal'), soon).toMatchObject({ phase: 'starting', cause })
    await expect.poll(() => explain('ada'), soon).toMatchObject({ phase: 'ready' })
    expect((await fleet.ask('GET', '/v1/health')).body['problems']).toMatchObject([{ summary: 'mal is not running' }])

    // A rejected revision leaves the running process alone.
    const pid = await pidOfAda()
    await apply({ ...ada, runtime: { env: { LD_PRELOAD: '/tmp/evil.so' } } })
    await expect.poll(() => explain('ada'), soon).toMatchObject({ phase: 'degraded', cause: { reason: 'not_allowed' } })

    // Desired state that is written directly bypasses the control loop.
    space.record('want/runtime-a/forged').set(encodeDesiredState(shell))
    await space.tasks.add('skein:runtime-a:look/1', { input: { request: '1', id: 'forged' } })
    const errors = async (): Promise<unknown> => {
      const { tasks } = await space.tasks.list({ name: 'skein:runtime-a:repair' })
      return tasks.flatMap(({ attempts }) => attempts.map(({ error }) => error))
    }
    await expect.poll(errors, soon).toContainEqual(expect.stringContaining('host a does not allow'))
    expect([existsSync(loot), await pidOfAda()]).toEqual([false, pid])
  } finally {
    await fleet[Symbol.asyncDispose]()
    process.kill(Number(await pidOfAda()), 'SIGKILL')
  }
})

test('a forged resource id does not reveal a log outside the directory of the agents', async () => {
  await using folder = await temporaryDir()
  await writeFile(folder.path('private.log'), 'secret')
  const adapter = processes({ folder: folder.path('agents') })
  for (const id of [folder.path('private.pid'), `${folder.path('agents')}/../private.pid`])
    await expect(adapter.logs({ id }, { lines: 1, signal: AbortSignal.timeout(soon.timeout) })).rejects.toThrow('match')
})

test.each(['systemd', 'pm2', 'tmux'] as const)('a forged resource id does not reveal another log of %s', async (by) => {
  const logs = processes({ by, call: ['true'] }).logs(
    { id: 'ssh' },
    { lines: 1, signal: AbortSignal.timeout(soon.timeout) },
  )
  await expect(logs).rejects.toThrow('does not match')
})

test('after an upgrade without `allow`, agents keep running, and the log and the health report say what to add', async ({
  skip,
}) => {
  skip(process.platform !== 'linux', 'only Linux reveals which processes Skein has started')
  await using folder = await temporaryDir()
  await using fleet = await openFleet()
  const [settings, options] = [{ repair: 'now', sandbox: 'none' } as const, { folder: folder.path('agents') }]
  const before = await fleet.start('a', {}, settings, options)
  const manifests = [
    { plan: 'free', runtime: { command: ['sleep', '600'] } },
    ...['ada', 'bea'].map((agent) => ({ agent, tenant: 'acme', plan: 'free' })),
  ]
  const get = async (path: string): Promise<unknown> => (await fleet.ask('GET', path)).body
  const pids = (): Promise<string[]> =>
    Promise.all(['ada', 'bea'].map((agent) => readFile(folder.path(`agents/${agent}.pid`), 'utf8')))
  try {
    await fleet.ask('POST', '/v1/agents/cloud', { body: { manifests } })
    for (const agent of ['ada', 'bea'])
      await expect.poll(() => get(`/v1/agents/cloud/${agent}/why`), soon).toMatchObject({ phase: 'ready' })
    const running = await pids()
    await before.kill()
    const lines: string[] = []
    await fleet.start('a', {}, { ...settings, allow: [] }, { ...options, log: (line) => lines.push(line) })
    const entry = '{"command":["sleep","600"]}'
    const problem = {
      summary: 'The runtime of 2 agents is not allowed',
      detail: expect.stringContaining(entry) as string,
    }
    await expect.poll(() => get('/v1/health'), soon).toMatchObject({ problems: [problem] })
    expect(lines.filter((line) => line.includes(entry))).toEqual([expect.stringContaining('`agents.allow`')])
    expect(await pids()).toEqual(running)
    for (const pid of running) expect(process.kill(Number(pid), 0)).toBe(true)
  } finally {
    await fleet[Symbol.asyncDispose]()
    for (const pid of await pids()) process.kill(Number(pid), 'SIGKILL')
  }
})
