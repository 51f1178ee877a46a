import { execFileSync, spawn } from 'node:child_process'
import { mkdir, mkdtemp, readdir, rm, stat, utimes, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { afterAll, describe, expect, test, vi } from 'vitest'
import type { Found } from '../../../src/tasks/drift/difference.ts'
import { openNode } from '../../../src/node/open/open.ts'
import { openWorld } from '../index.ts'
import { systemSuite, type SystemUnderTest } from '../../testing/system-suite.ts'
import type { RepairAttempt, System } from '../system.ts'
import { commandOutput } from './command.ts'
import { idle, standIn } from '../../../test/support/systems/keeper.test-kit.ts'
import { processes, type ProcessOptions } from './processes.ts'
import { pm2 as realPm2, userSystemd } from '../../../test/support/systems/real.test-kit.ts'

const folder = await mkdtemp(join(tmpdir(), 'skein-processes-'))
/** Every process of these tests has it in its command line. */
const mark = folder.slice(-6)
const tmux = ['tmux', '-f', join(folder, 'tmux.conf'), '-S', join(folder, 'tmux')]
await writeFile(join(folder, 'tmux.conf'), 'set-option -g remain-on-exit on')
const attempt: RepairAttempt = { idempotencyKey: 'k', fence: 1, signal: new AbortController().signal }

afterAll(async () => rm(folder, { recursive: true, force: true, maxRetries: 10 }))

async function all(system: System): Promise<readonly Found[]> {
  const found: Found[] = []
  for await (const { activity: _changing, ...one } of system.list({ signal: attempt.signal })) found.push(one)
  return found
}

function hasTmux(): boolean {
  try {
    return execFileSync('tmux', ['-V']).length > 0
  } catch {
    return false
  }
}

/** Its processes end with the case. */
function open(options: ProcessOptions): SystemUnderTest {
  const system = processes(options)
  const end = async (): Promise<void> => {
    for (const one of await all(system)) await system.remove?.(one, attempt)
  }
  return { system, varying: ['pid', 'since'], [Symbol.asyncDispose]: end }
}

const start = (id: string): readonly string[] => idle(`${mark}-${id}`)
const scripts = { folder: join(folder, 'scripts') }
const byCommand: ProcessOptions = { by: 'command', name: `--agent=${mark}-*`, start, ...scripts }
const units = { 'agent@.service': '[Service]\nExecStart=/bin/sleep 1000' }
const systemd = await userSystemd(join(folder, 'systemd'), units)
const pm2 = await realPm2(join(folder, 'pm2-home'))
afterAll(async () => {
  for (const one of [systemd, pm2]) if (typeof one !== 'string') await one[Symbol.asyncDispose]()
})

/** A text says why something cannot be tested here. */
const cases: readonly (readonly [by: string, options: ProcessOptions | string])[] = [
  ['command', byCommand],
  ['pidfile', { by: 'pidfile', name: join(folder, 'agents/*/pid'), start }],
  ['tmux', hasTmux() ? { by: 'tmux', name: 'agent-*', start, call: tmux, ...scripts } : 'tmux is not installed'],
  ['systemd', typeof systemd === 'string' ? systemd : { by: 'systemd', name: 'agent@*.service', call: systemd.call }],
  ['pm2', typeof pm2 === 'string' ? pm2 : { by: 'pm2', name: `${mark}-*`, start, call: pm2.call, ...scripts }],
  ['a stand-in for systemd', { by: 'systemd', name: 'agent@*.service', call: await standIn('systemctl', folder) }],
  ['a stand-in for pm2', { by: 'pm2', name: `${mark}-*`, start, call: await standIn('pm2', folder), ...scripts }],
]

describe('the contract', () => {
  // The next test covers the differences between the keepers.
  const fields = { command: start('suite'), env: { LANGUAGE: 'de' } }
  const own = () => ({
    ...open({ by: 'pidfile', folder: join(folder, 'suite') }),
    fields,
    changes: { env: { LANGUAGE: 'fr' } },
  })
  for (const { name, run } of systemSuite(own)) test(name, run)
})

const lifecycle = 'by %s, a process is started once, shown with its time, restarted and stopped'
test.for(cases)(lifecycle, async ([, options], { skip }) => {
  if (typeof options === 'string') return skip(options)
  const system = processes(options)
  expect(await all(system)).toEqual([])
  const beforeMs = Date.now()
  const made = await system.create?.('t-12', {}, attempt)
  try {
    expect((await system.create?.('t-12', {}, attempt))?.fields).toEqual(made?.fields)
    expect(await all(system)).toMatchObject([{ id: made?.id, fields: made?.fields }])
    expect(made?.of).toBe('t-12')
    // The system derives start times from a coarse boot time, hence the tolerance.
    const sinceMs = Date.parse(made?.fields['since'] as string)
    expect(sinceMs).toBeGreaterThan(beforeMs - 20_000)
    expect(sinceMs).toBeLessThan(Date.now() + 20_000)
    await system.restart?.(made as Found, attempt)
    const [again] = await all(system)
    expect(again?.fields['pid']).not.toBe(made?.fields['pid'])
    // Another program was faster: this would restart the new process.
    await system.restart?.(made as Found, attempt)
    expect(await all(system)).toEqual([again])
    process.kill(again?.fields['pid'] as number, 'SIGKILL')
    // PM2 itself starts another one.
    await expect.poll(() => all(system)).not.toContainEqual(again)
    expect((await system.create?.('t-12', {}, attempt))?.id).toBe(made?.id)
  } finally {
    await system.remove?.(made as Found, attempt)
  }
  expect(await all(system)).toEqual([])
  await system.remove?.(made as Found, attempt)
})

test('any id is one unit of systemd, also one that would name all of them', async ({ skip }) => {
  if (typeof systemd === 'string') return skip(systemd)
  const system = processes({ by: 'systemd', name: 'agent@*.service', call: systemd.call })
  const ids = ['*', 't 12', 't-12', 't/12', 'ü']
  for (const id of ids) expect((await system.create?.(id, {}, attempt))?.of).toBe(id)
  const made = await all(system)
  expect(new Set(made.map(({ of }) => of))).toEqual(new Set(ids))
  await system.remove?.(made.find(({ of }) => of === '*') as Found, attempt)
  expect(await all(system)).toHaveLength(ids.length - 1)
  for (const one of made) await system.remove?.(one, attempt)
  expect(await all(system)).toEqual([])
})

test('an id that leads to another folder names no file', async () => {
  const system = processes({ by: 'pidfile', name: join(folder, 'inside/*/pid'), start })
  for (const id of ['..', '../../x']) await expect(system.create?.(id, {}, attempt)).rejects.toThrow('another folder')
})

test('a keeper that cannot be asked does not look like one without processes', async () => {
  for (const by of ['systemd', 'pm2', 'tmux'] as const) {
    await expect(all(processes({ by, name: 'agent-*', call: ['false'] }))).rejects.toThrow('Command failed')
  }
})

test('another process with the number in an old file is not the agent', async () => {
  const name = join(folder, 'old-*.pid')
  const file = name.replace('*', 't-12')
  await writeFile(file, `${process.pid}\n`)
  const [found] = await all(processes({ by: 'pidfile', name }))
  expect(found).toMatchObject({ id: file, fields: { pid: process.pid } })
  const longAgo = new Date(Date.now() - 86_400_000 * 400)
  await utimes(file, longAgo, longAgo)
  expect(await all(processes({ by: 'pidfile', name }))).toEqual([])
})

test('without a command nothing is started, and a name needs its star', async () => {
  const system = processes({ by: 'tmux', name: 'agent-*', call: tmux })
  await expect(system.create('t-1', {}, attempt)).rejects.toThrow('agent-t-1 has no command')
  expect(() => processes({ by: 'tmux', name: 'agent' })).toThrow('one star')
})

/** Prints what it was given, and goes on. */
const talkative = [
  'sh',
  '-c',
  'echo "I speak $LANGUAGE, with $KEY, $SKEIN_AGENT, and not $STRIPE_KEY."; exec sleep 600',
]

const rollOut = 'by %s, a changed command or variable is rolled out, and no secret is readable by others'
test.for(cases.filter(([by]) => !by.includes('stand-in') && by !== 'command'))(
  rollOut,
  async ([by, options], { skip }) => {
    if (typeof options === 'string') return skip(options)
    const place = join(folder, `rolled-${by}`)
    const { start: _none, name: _template, ...rest } = options
    vi.stubEnv('STRIPE_KEY', 'sk_live_1')
    const system = processes({
      ...rest,
      folder: place,
      secret: (name) => `the value's ${name}`,
      env: { SKEIN_AGENT: '{agent}' },
    })
    const fields = {
      command: talkative,
      env: { LANGUAGE: 'German', KEY: { secret: 'key' } },
      memory: '64MiB',
      cpus: 0.5,
    }
    try {
      const made = await system.create('ada', fields, attempt)
      const [found] = await all(system)
      expect(found?.fields).toMatchObject({ command: talkative, env: fields.env })
      const said = (): Promise<string> => system.logs(made, { lines: 5, signal: attempt.signal })
      if (by !== 'systemd') {
        await expect.poll(said).toContain("I speak German, with the value's key, ada, and not .")
      }
      await system.update(found as Found, { env: { LANGUAGE: 'French' } }, attempt)
      const [next] = await all(system)
      expect(next?.fields).toMatchObject({ command: talkative, env: { LANGUAGE: 'French' } })
      expect(next?.fields['pid']).not.toBe(found?.fields['pid'])
      if (by !== 'systemd') await expect.poll(said).toContain('I speak French, with , ada, and not .')
      for (const name of await readdir(place))
        expect((await stat(join(place, name))).mode & 0o077, name).toBe(name.endsWith('.pid') ? 0o044 : 0)
    } finally {
      for (const one of await all(system)) await system.remove(one, attempt)
      vi.unstubAllEnvs()
    }
    expect((await readdir(place)).filter((name) => !name.endsWith('.pid'))).toEqual([])
  },
)

test('a program that ends at once says why', async () => {
  const system = processes({ folder: join(folder, 'broken') })
  const made = system.create('t-1', { command: ['/no/such/program'] }, attempt)
  await expect(made).rejects.toThrow(/t-1.pid was started, and does not run. It wrote: .*not found/)
  await expect(system.create('t-1', { command: 'node agent.js' }, attempt)).rejects.toThrow(
    'command must be a list of words, and is "node',
  )
  const secret = { command: talkative, env: { KEY: { secret: 'key' } } }
  await expect(system.create('t-1', secret, attempt)).rejects.toThrow(
    'KEY is the secret key, and nothing here gives secrets',
  )
})

test('a person has the name by now: their process is not stopped', async () => {
  const place = join(folder, 'taken')
  const system = processes({ folder: place })
  const made = await system.create('t-1', { command: talkative }, attempt)
  await system.remove(made, attempt)
  const child = spawn('sleep', ['600'], { detached: true, stdio: 'ignore' })
  await writeFile(made.id, `${child.pid}\n`)
  await system.remove(made, attempt)
  expect(await all(system)).toMatchObject([{ fields: { pid: child.pid } }])
  child.kill()
})

test('the daemon of PM2 is started before two looks meet, of which one would never end', async ({ skip }) => {
  if (typeof pm2 === 'string') return skip(pm2)
  await commandOutput([...pm2.call, 'kill'], attempt.signal)
  const system = processes({ by: 'pm2', call: pm2.call, ...scripts })
  expect(await Promise.all([all(system), all(system)])).toEqual([[], []])
})

test('a command that does not end is given up', async () => {
  const { signal } = new AbortController()
  await expect(commandOutput(['sleep', '60'], signal, 50)).rejects.toThrow('sleep 60 did not end within 0.05 s')
})

test('a reconciler starts a process that is wanted, again when it is killed, and stops it', async () => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const host = processes({
    by: 'command',
    name: `--agent=${mark}-own-*`,
    start: (id) => start(`own-${id}`),
    ...scripts,
  })
  const world = openWorld(node.space('fleet'))
  const agents = world.reconciler('agent', {
    systems: { host },
    repair: ['missing', 'extra'],
    everyMs: 100,
    graceMs: 0,
  })
  const stop = new AbortController()
  const working = world.work({ signal: stop.signal })
  const pid = async (): Promise<unknown> => (await all(host))[0]?.fields['pid']
  await agents.want('t-12')
  await expect.poll(pid).toBeDefined()
  const first = (await pid()) as number
  process.kill(-first, 'SIGKILL')
  await expect.poll(pid).not.toBeOneOf([first, undefined])
  await agents.unwant('t-12')
  await expect.poll(pid).toBeUndefined()
  stop.abort()
  await working
})

test.for(cases)(
  '[DR2] N-06, P-02: by %s, a process that a person started is not stopped because of its name',
  async ([, options], { skip }) => {
    if (typeof options === 'string') return skip(options)
    const system = processes(options)
    const byHand = await startByHand(options)
    expect(byHand).toBeDefined()
    await using node = await openNode({ memory: true, agent: 'ann' })
    const space = node.space('fleet')
    const world = openWorld(space)
    const rules = { repair: ['extra', 'stuck'], everyMs: 50, graceMs: 0, leastAgeMs: 0 } as const
    const agents = world.reconciler('agent', { systems: { host: system }, ...rules })
    const stop = new AbortController()
    const working = world.work({ signal: stop.signal })
    try {
      const asking = async () => (await space.tasks.list({ name: 'agent:choice', state: 'asking' })).tasks
      await expect.poll(asking).toHaveLength(1)
      expect((await agents.plan()).differences).toMatchObject([{ class: 'unowned' }])
      expect(await all(system)).toMatchObject([{ fields: { pid: byHand } }])
    } finally {
      stop.abort()
      await working
      for (const one of await all(system)) await system.remove?.(one, attempt)
    }
  },
)

/** As a person would. Returns the id of the process. */
async function startByHand({ by = 'pidfile', name = '', call = [] }: ProcessOptions): Promise<number | undefined> {
  const full = name.replace('*', 'by-hand')
  const run = (...args: readonly string[]): string =>
    execFileSync(call[0] ?? '', [...call.slice(1), ...args]).toString()
  if (by === 'tmux') run('new-session', '-d', '-s', full, 'sleep 600')
  else if (by === 'systemd') run('start', full)
  else if (by === 'pm2') run('start', '/bin/sleep', '--interpreter', 'none', '--name', full, '--', '600')
  else {
    const [file = '', ...args] = start('by-hand')
    const child = spawn(file, args, { detached: true, stdio: 'ignore' })
    if (by === 'pidfile') {
      await mkdir(dirname(full), { recursive: true })
      await writeFile(full, `${child.pid}\n`)
    }
  }
  const found = await all(processes({ by, name, call }))
  return found[0]?.fields['pid'] as number | undefined
}
