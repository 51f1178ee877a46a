import { execFileSync, spawn } from 'node:child_process'
import { mkdir, mkdtemp, readdir, rm, stat, utimes, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { afterAll, beforeEach, describe, expect, test, vi, type TestContext } from 'vitest'
import { openNode } from '../../../src/open/open.ts'
import { createWorker } from '../../worker/index.ts'
import { adapterSuite, type AdapterUnderTest } from '../../testing/adapter-suite.ts'
import type { RepairAttempt, ResourceAdapter } from '../../worker/reconciler/adapter-interface.ts'
import { commandOutput } from './run-command.ts'
import { idle, fakeProcessManager } from '../../../test/support/adapters/process-manager.test-kit.ts'
import { processes, type ProcessOptions } from './processes.ts'
import { pm2 as realPm2, userSystemd } from '../../../test/support/adapters/real-services.test-kit.ts'
import type { ObservedResource } from '../../worker/reconciler/resource-types.ts'

const folder = await mkdtemp(join(tmpdir(), 'skein-processes-'))
/** Every process of these tests has it in its command line. */
const mark = folder.slice(-6)
const tmux = ['tmux', '-f', join(folder, 'tmux.conf'), '-S', join(folder, 'tmux')]
await writeFile(join(folder, 'tmux.conf'), 'set-option -g remain-on-exit on')
const attempt: RepairAttempt = { idempotencyKey: 'k', fence: 1, signal: new AbortController().signal }

afterAll(async () => rm(folder, { recursive: true, force: true, maxRetries: 10 }))

async function all(adapter: ResourceAdapter): Promise<readonly ObservedResource[]> {
  const found: ObservedResource[] = []
  for await (const { activity: _changing, ...resource } of adapter.list({ signal: attempt.signal }))
    found.push(resource)
  return found
}

function hasTmux(): boolean {
  try {
    return execFileSync('tmux', ['-V']).length > 0
  } catch {
    return false
  }
}

/** Opens an adapter whose processes are stopped after the test case. */
function open(options: ProcessOptions): AdapterUnderTest {
  const adapter = processes(options)
  const end = async (): Promise<void> => {
    for (const resource of await all(adapter)) await adapter.remove?.(resource, attempt)
  }
  return { adapter, varying: ['pid', 'since'], [Symbol.asyncDispose]: end }
}

const start = (id: string): readonly string[] => idle(`${mark}-${id}`)
const scripts = { folder: join(folder, 'scripts') }
const byCommand: ProcessOptions = { by: 'command', name: `--agent=${mark}-*`, start, ...scripts }
const units = { 'agent@.service': '[Service]\nExecStart=/bin/sleep 1000' }
const systemd = await userSystemd(join(folder, 'systemd'), units)
const pm2 = await realPm2(join(folder, 'pm2-home'))
afterAll(async () => {
  for (const resource of [systemd, pm2]) if (typeof resource !== 'string') await resource[Symbol.asyncDispose]()
})

/** A string is the reason why the case is skipped on this host. */
const cases: readonly (readonly [by: string, options: ProcessOptions | string])[] = [
  ['command', byCommand],
  ['pidfile', { by: 'pidfile', name: join(folder, 'agents/*/pid'), start }],
  ['tmux', hasTmux() ? { by: 'tmux', name: 'agent-*', start, call: tmux, ...scripts } : 'tmux is not installed'],
  ['systemd', typeof systemd === 'string' ? systemd : { by: 'systemd', name: 'agent@*.service', call: systemd.call }],
  ['pm2', typeof pm2 === 'string' ? pm2 : { by: 'pm2', name: `${mark}-*`, start, call: pm2.call, ...scripts }],
  ['fake systemd', { by: 'systemd', name: 'agent@*.service', call: await fakeProcessManager('systemctl', folder) }],
  ['fake pm2', { by: 'pm2', name: `${mark}-*`, start, call: await fakeProcessManager('pm2', folder), ...scripts }],
]

describe('the contract', () => {
  beforeEach(({ skip }) => skip(process.platform !== 'linux', 'only Linux reveals which processes Skein has started'))
  // The next test covers the differences between process managers.
  const fields = { command: start('suite'), env: { LANGUAGE: 'de' } }
  const own = () => ({
    ...open({ by: 'pidfile', folder: join(folder, 'suite') }),
    fields,
    changes: { env: { LANGUAGE: 'fr' } },
  })
  for (const { name, run } of adapterSuite(own)) test(name, run)
})

const lifecycle = 'with %s, a process is started once, listed with its start time, restarted and stopped'
// Each command of the real PM2 starts a Node.js process.
const slowCases = cases.filter(([by]) => by === 'pm2')
test.for(cases.filter((each) => !slowCases.includes(each)))(lifecycle, checkLifecycle)
test.for(slowCases)(lifecycle, { tags: 'nightly' }, checkLifecycle)

async function checkLifecycle([by, options]: (typeof cases)[number], { skip }: TestContext): Promise<void> {
  if (typeof options === 'string') return skip(options)
  skip(process.platform === 'win32', 'Windows has no POSIX ps')
  skip(
    process.platform !== 'linux' && ['command', 'pidfile'].includes(by),
    'only Linux reveals which processes Skein has started',
  )
  const adapter = processes(options)
  expect(await all(adapter)).toEqual([])
  const beforeMs = Date.now()
  const created = await adapter.create?.('t-12', {}, attempt)
  try {
    expect((await adapter.create?.('t-12', {}, attempt))?.fields).toEqual(created?.fields)
    expect(await all(adapter)).toMatchObject([{ id: created?.id, fields: created?.fields }])
    expect(created?.desiredId).toBe('t-12')
    // The system derives start times from a coarse boot time, hence the tolerance.
    const sinceMs = Date.parse(created?.fields['since'] as string)
    expect(sinceMs).toBeGreaterThan(beforeMs - 20_000)
    expect(sinceMs).toBeLessThan(Date.now() + 20_000)
    await adapter.restart?.(created as ObservedResource, attempt)
    const [again] = await all(adapter)
    expect(again?.fields['pid']).not.toBe(created?.fields['pid'])
    // A stale observation must not restart the new process.
    await adapter.restart?.(created as ObservedResource, attempt)
    expect(await all(adapter)).toEqual([again])
    process.kill(again?.fields['pid'] as number, 'SIGKILL')
    // PM2 itself starts another one.
    await expect.poll(() => all(adapter)).not.toContainEqual(again)
    expect((await adapter.create?.('t-12', {}, attempt))?.id).toBe(created?.id)
  } finally {
    await adapter.remove?.(created as ObservedResource, attempt)
  }
  expect(await all(adapter)).toEqual([])
  await adapter.remove?.(created as ObservedResource, attempt)
}

test('every id maps to one systemd unit, even a wildcard', { tags: 'nightly' }, async ({ skip }) => {
  if (typeof systemd === 'string') return skip(systemd)
  const adapter = processes({ by: 'systemd', name: 'agent@*.service', call: systemd.call })
  const ids = ['*', 't 12', 't-12', 't/12', 'ü']
  for (const id of ids) expect((await adapter.create?.(id, {}, attempt))?.desiredId).toBe(id)
  const created = await all(adapter)
  expect(new Set(created.map(({ desiredId }) => desiredId))).toEqual(new Set(ids))
  await adapter.remove?.(created.find(({ desiredId }) => desiredId === '*') as ObservedResource, attempt)
  expect(await all(adapter)).toHaveLength(ids.length - 1)
  for (const resource of created) await adapter.remove?.(resource, attempt)
  expect(await all(adapter)).toEqual([])
})

test('an id that would escape the directory is rejected', async () => {
  const adapter = processes({ by: 'pidfile', name: join(folder, 'inside/*/pid'), start })
  for (const id of ['..', '../../x'])
    await expect(adapter.create?.(id, {}, attempt)).rejects.toThrow('another directory')
})

test('a failing process manager is not mistaken for one without processes', async () => {
  for (const by of ['systemd', 'pm2', 'tmux'] as const) {
    await expect(all(processes({ by, name: 'agent-*', call: ['false'] }))).rejects.toThrow('Command failed')
  }
})

test('a process that reuses the PID in a stale file is not the agent', async ({ skip }) => {
  skip(process.platform === 'win32', 'Windows has no POSIX ps')
  const name = join(folder, 'old-*.pid')
  const file = name.replace('*', 't-12')
  await writeFile(file, `${process.pid}\n`)
  const [found] = await all(processes({ by: 'pidfile', name }))
  expect(found).toMatchObject({ id: file, fields: { pid: process.pid } })
  const longAgo = new Date(Date.now() - 86_400_000 * 400)
  await utimes(file, longAgo, longAgo)
  expect(await all(processes({ by: 'pidfile', name }))).toEqual([])
})

test('a command is required, and the name must contain a star', async ({ skip }) => {
  skip(process.platform === 'win32', 'Windows has no POSIX ps')
  const adapter = processes({ by: 'tmux', name: 'agent-*', call: tmux })
  await expect(adapter.create('t-1', {}, attempt)).rejects.toThrow('agent-t-1 has no command')
  expect(() => processes({ by: 'tmux', name: 'agent' })).toThrow('exactly one *')
})

/** Prints its environment, and keeps running. */
const talkative = [
  'sh',
  '-c',
  'echo "I speak $LANGUAGE, with $KEY, $SKEIN_AGENT, and not $STRIPE_KEY."; exec sleep 600',
]

const rollOut = 'with %s, a changed command or variable is rolled out, and no secret is readable by others'
test.for(cases.filter(([by]) => !by.startsWith('fake') && by !== 'command'))(
  rollOut,
  { tags: 'nightly' },
  async ([by, options], { skip }) => {
    if (typeof options === 'string') return skip(options)
    const directory = join(folder, `rolled-${by}`)
    const { start: _none, name: _template, ...rest } = options
    vi.stubEnv('STRIPE_KEY', 'sk_live_1')
    const adapter = processes({
      ...rest,
      folder: directory,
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
      const created = await adapter.create('ada', fields, attempt)
      const [found] = await all(adapter)
      expect(found?.fields).toMatchObject({ command: talkative, env: fields.env })
      const output = (): Promise<string> => adapter.logs(created, { lines: 5, signal: attempt.signal })
      if (by !== 'systemd') {
        await expect.poll(output).toContain("I speak German, with the value's key, ada, and not .")
      }
      await adapter.update(found as ObservedResource, { env: { LANGUAGE: 'French' } }, attempt)
      const [next] = await all(adapter)
      expect(next?.fields).toMatchObject({ command: talkative, env: { LANGUAGE: 'French' } })
      expect(next?.fields['pid']).not.toBe(found?.fields['pid'])
      if (by !== 'systemd') await expect.poll(output).toContain('I speak French, with , ada, and not .')
      for (const name of await readdir(directory))
        expect((await stat(join(directory, name))).mode & 0o077, name).toBe(name.endsWith('.pid') ? 0o044 : 0)
    } finally {
      for (const resource of await all(adapter)) await adapter.remove(resource, attempt)
      vi.unstubAllEnvs()
    }
    expect((await readdir(directory)).filter((name) => !name.endsWith('.pid'))).toEqual([])
  },
)

test('a failed start reports its cause', { tags: 'nightly' }, async () => {
  const adapter = processes({ folder: join(folder, 'broken') })
  const created = adapter.create('t-1', { command: ['/no/such/program'] }, attempt)
  await expect(created).rejects.toThrow(/t-1.pid exited right after it was started. Last output: .*not found/)
  await expect(adapter.create('t-1', { command: 'node agent.js' }, attempt)).rejects.toThrow(
    'command must be a non-empty list of strings, but is "node',
  )
  const secret = { command: talkative, env: { KEY: { secret: 'key' } } }
  await expect(adapter.create('t-1', secret, attempt)).rejects.toThrow(
    'KEY refers to the secret key, but no source of secrets is configured',
  )
})

test('a process that an operator has since started under the same name is not stopped', async ({ skip }) => {
  skip(process.platform !== 'linux', 'only Linux reveals which processes Skein has started')
  const directory = join(folder, 'taken')
  const adapter = processes({ folder: directory })
  const created = await adapter.create('t-1', { command: talkative }, attempt)
  await adapter.remove(created, attempt)
  const child = spawn('sleep', ['600'], { detached: true, stdio: 'ignore' })
  await writeFile(created.id, `${child.pid}\n`)
  await adapter.remove(created, attempt)
  expect(await all(adapter)).toMatchObject([{ fields: { pid: child.pid } }])
  child.kill()
})

test('the PM2 daemon is started before concurrent listings, one of which would hang', async ({ skip }) => {
  if (typeof pm2 === 'string') return skip(pm2)
  await commandOutput([...pm2.call, 'kill'], attempt.signal)
  const adapter = processes({ by: 'pm2', call: pm2.call, ...scripts })
  expect(await Promise.all([all(adapter), all(adapter)])).toEqual([[], []])
})

test('a command that hangs times out', async () => {
  const { signal } = new AbortController()
  await expect(commandOutput(['sleep', '60'], signal, 50)).rejects.toThrow('sleep 60 timed out after 0.05 s')
})

test('a reconciler starts a desired process, restarts it after a kill, and stops it', async ({ skip }) => {
  skip(process.platform !== 'linux', 'only Linux reveals which processes Skein has started')
  await using node = await openNode({ memory: true, agent: 'ann' })
  const host = processes({
    by: 'command',
    name: `--agent=${mark}-own-*`,
    start: (id) => start(`own-${id}`),
    ...scripts,
  })
  const worker = createWorker(node.space('fleet'))
  const agents = worker.reconciler('agent', {
    adapters: { host },
    repair: ['missing', 'extra'],
    everyMs: 100,
    graceMs: 0,
  })
  const stop = new AbortController()
  const working = worker.work({ signal: stop.signal })
  const pid = async (): Promise<unknown> => (await all(host))[0]?.fields['pid']
  await agents.setDesired('t-12')
  await expect.poll(pid).toBeDefined()
  const first = (await pid()) as number
  process.kill(-first, 'SIGKILL')
  await expect.poll(pid).not.toBeOneOf([first, undefined])
  await agents.deleteDesired('t-12')
  await expect.poll(pid).toBeUndefined()
  stop.abort()
  await working
})

test.for(cases)(
  '[DR2] with %s, a manually started process is not stopped because of its name',
  { tags: 'nightly' },
  async ([, options], { skip }) => {
    if (typeof options === 'string') return skip(options)
    const adapter = processes(options)
    const byHand = await startByHand(options)
    expect(byHand).toBeDefined()
    await using node = await openNode({ memory: true, agent: 'ann' })
    const space = node.space('fleet')
    const worker = createWorker(space)
    const rules = { repair: ['extra', 'stuck'], everyMs: 50, graceMs: 0, minAgeMs: 0 } as const
    const agents = worker.reconciler('agent', { adapters: { host: adapter }, ...rules })
    const stop = new AbortController()
    const working = worker.work({ signal: stop.signal })
    try {
      const asking = async () => (await space.tasks.list({ name: 'agent:choice', state: 'escalated' })).tasks
      await expect.poll(asking).toHaveLength(1)
      expect((await agents.plan()).differences).toMatchObject([{ class: 'unowned' }])
      expect(await all(adapter)).toMatchObject([{ fields: { pid: byHand } }])
    } finally {
      stop.abort()
      await working
      for (const resource of await all(adapter)) await adapter.remove?.(resource, attempt)
    }
  },
)

/** Starts a process as an operator would, and returns its PID. */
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
