/** Machines that share nothing but a git remote. Each has its own home directory and clone. */
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { test, type TestContext } from 'vitest'
import { skein } from '../../test/support/cli/cli.test-kit.ts'

const cliPath = join(import.meta.dirname, '../../bin/skein.js')

/** Retry the removal, because nodes keep writing to the directory until they notice that it is gone. */
const rmOptions = { recursive: true, force: true, maxRetries: 30, retryDelay: 100 }

/** Several nodes and processes start, and four tests run concurrently. */
const eventually = { timeout: 120_000 }

class Machine {
  readonly clone: string
  readonly environment: Readonly<Record<string, string>>

  readonly #onTestFinished: TestContext['onTestFinished']

  constructor(tempDir: string, name: string, onTestFinished: TestContext['onTestFinished'], remote = 'remote.git') {
    this.#onTestFinished = onTestFinished
    const home = join(tempDir, name)
    this.clone = join(home, 'shop')
    mkdirSync(home)
    execFileSync('git', ['-C', home, 'clone', '-q', join(tempDir, remote), 'shop'], { stdio: 'ignore' })
    this.environment = { HOME: home, SKEIN_LISTEN: '127.0.0.1:0' }
  }

  async skein(...args: readonly string[]): Promise<string> {
    return (await skein(args, { cwd: this.clone, environment: this.environment })).out
  }

  init(): Promise<string> {
    return this.skein('init')
  }

  /** The states of the other machines' nodes, while an agent runs here. */
  async peers(): Promise<readonly string[]> {
    const found = JSON.parse(await this.skein('peers', '--json')) as readonly { state: string; address: string }[]
    const nodes = found.filter(({ address }) => address !== 'git:origin')
    return nodes.map(({ state }) => state).toSorted()
  }

  /**
   * The tasks that this machine's node knows. An agent that asks before they have synced would be assigned a duplicate.
   */
  async tasks(): Promise<string> {
    const spaces = JSON.parse((await this.skein('spaces', '--json')) || '[]') as readonly { name: string }[]
    return (await Promise.all(spaces.map(({ name }) => this.skein('tasks', name)))).join('')
  }

  /** Starts an agent session, which lasts until `end` or the end of the test. */
  async agent(): Promise<{ call: (name: string, given: object) => Promise<string>; end: () => Promise<unknown> }> {
    const env = { ...process.env, ...this.environment, SKEIN_NODE: '' }
    const child = spawn(process.execPath, [cliPath, 'mcp', '--repository'], { cwd: this.clone, env, stdio: 'pipe' })
    const ended = once(child, 'close')
    const end = (): Promise<unknown> => {
      child.stdin.end()
      return ended
    }
    this.#onTestFinished(() => void end())
    const responses = createInterface({ input: child.stdout })[Symbol.asyncIterator]()
    const call = async (name: string, input: object): Promise<string> => {
      const message = { jsonrpc: '2.0', id: 1, method: 'tools/call', params: { name, arguments: input } }
      child.stdin.write(`${JSON.stringify(message)}\n`)
      const { value } = (await responses.next()) as { value: string }
      return (JSON.parse(value) as { result: { content: [{ text: string }] } }).result.content[0].text
    }
    return { call, end }
  }
}

test.concurrent('a second machine joins through the git remote, and sees which issues are taken', async ({
  skip,
  expect,
  onTestFinished,
}) => {
  skip(process.platform === 'win32', 'HOME names no home directory there')
  const tempDir = mkdtempSync(join(tmpdir(), 'skein-two-'))
  onTestFinished(() => rmSync(tempDir, rmOptions))
  execFileSync('git', ['init', '-q', '--bare', join(tempDir, 'remote.git')])
  // The second machine has another address for the remote.
  symlinkSync(join(tempDir, 'remote.git'), join(tempDir, 'alias.git'))
  const first = new Machine(tempDir, 'first', onTestFinished)
  const second = new Machine(tempDir, 'second', onTestFinished, 'alias.git')
  expect(await first.init()).toContain('Created a new fleet.')
  const ann = await first.agent()
  expect(await ann.call('take_work', { issue: '1' })).toContain('You have issue 1.')
  expect(await second.init()).toContain('Joined the fleet.')
  await expect.poll(() => second.tasks(), eventually).toContain('issue/1\trunning')
  const bob = await second.agent()
  await expect.poll(() => bob.call('take_work', { issue: '1' }), eventually).toContain('issue 1 is taken')
  // From here on, the first machine is unreachable.
  await ann.end()
  expect(await first.skein('down')).toContain('stopped the node of')
  const again = async (): Promise<string> => {
    const response = await bob.call('take_work', { issue: '2' })
    await bob.call('end_work', { isDone: false, note: '' })
    return response
  }
  await expect.poll(again, { timeout: 180_000, interval: 2_000 }).toContain('cannot be reached and may have done it')
  // The remote holds no plaintext, and the clone has no leftover refs.
  const git = (...args: readonly string[]): string =>
    execFileSync('git', ['-C', second.clone, ...args], { encoding: 'utf8', stdio: ['ignore', 'pipe', 'ignore'] })
  git('fetch', '-q', 'origin', 'refs/skein/fleet:refs/test/fleet')
  const names = git('ls-tree', '--name-only', 'refs/test/fleet').trim().split('\n')
  const all = names.map((name) => git('cat-file', 'blob', `refs/test/fleet:${name}`)).join('')
  expect(names).toContain('fleet')
  expect(all).not.toMatch(/127\.0\.0\.1|skf1_|issue|agent/)
  expect(git('for-each-ref', 'refs/skein')).toBe('')
  // Without the remote, this machine cannot even name the others.
  git('remote', 'set-url', 'origin', join(tempDir, 'nowhere.git'))
  await expect.poll(again, { timeout: 180_000, interval: 2_000 }).toContain('Some machines cannot be reached and')
}, 600_000)

test.concurrent('a machine without push access joins by invitation, and is evicted by a key rotation', async ({
  skip,
  expect,
  onTestFinished,
}) => {
  skip(process.platform === 'win32', 'HOME names no home directory there')
  const tempDir = mkdtempSync(join(tmpdir(), 'skein-invited-'))
  onTestFinished(() => rmSync(tempDir, rmOptions))
  execFileSync('git', ['init', '-q', '--bare', join(tempDir, 'remote.git')])
  const [first, second, third] = [
    new Machine(tempDir, 'first', onTestFinished),
    new Machine(tempDir, 'second', onTestFinished),
    new Machine(tempDir, 'third', onTestFinished),
  ]
  await first.init()
  const ann = await first.agent()
  expect(await ann.call('take_work', { issue: '1' })).toContain('You have issue 1.')
  await second.init()
  await (await second.agent()).call('take_work', { issue: '2' })
  // Users without push access have a fork, which is not this fleet's rendezvous point.
  const fork = join(tempDir, 'fork.git')
  execFileSync('git', ['init', '-q', '--bare', fork])
  execFileSync('git', ['-C', third.clone, 'remote', 'set-url', 'origin', fork])

  const inviting = spawn(process.execPath, [cliPath, 'invite'], {
    cwd: first.clone,
    env: { ...process.env, ...first.environment, SKEIN_NODE: '' },
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  onTestFinished(() => void inviting.kill())
  let output = ''
  inviting.stdout.on('data', (text) => (output += String(text)))
  await expect.poll(() => output, eventually).toContain('skein join')
  const line = /skein join (\S+)/.exec(output)?.[1] ?? ''
  expect(await third.skein('join', line)).toContain('Joined')
  await expect.poll(() => inviting.exitCode, eventually).toBe(0)
  await expect.poll(() => third.tasks(), eventually).toContain('issue/1\trunning')
  const eve = await third.agent()
  await expect.poll(() => eve.call('take_work', { issue: '1' }), eventually).toContain('issue 1 is taken')
  await expect.poll(() => first.peers(), eventually).toEqual(['alive', 'alive'])

  expect(execFileSync('git', ['-C', fork, 'for-each-ref'], { encoding: 'utf8' })).toBe('')
  expect(await first.skein('init', '--new-key')).toContain('Rotated the fleet key.')
  await expect.poll(() => first.peers(), eventually).not.toContain('alive')
  await expect.poll(() => first.peers(), { timeout: 180_000, interval: 2_000 }).toEqual(['alive', 'unknown'])
}, 600_000)

test.concurrent("if the remote rejects the fleet's refs, the agents of one machine are still coordinated", async ({
  skip,
  expect,
  onTestFinished,
}) => {
  skip(process.platform === 'win32', 'the hook is a shell script')
  const tempDir = mkdtempSync(join(tmpdir(), 'skein-one-'))
  onTestFinished(() => rmSync(tempDir, rmOptions))
  execFileSync('git', ['init', '-q', '--bare', join(tempDir, 'remote.git')])
  writeFileSync(join(tempDir, 'remote.git', 'hooks', 'update'), '#!/bin/sh\necho only branches; exit 1\n', {
    mode: 0o755,
  })
  const machine = new Machine(tempDir, 'first', onTestFinished)
  expect(await machine.init()).toMatch(/Only agents on this machine are coordinated: git push: /)
  // An agent keeps running while the machine joins, and restarts the fleet's node.
  await (await machine.agent()).call('take_work', { issue: '1' })
  rmSync(join(tempDir, 'remote.git', 'hooks', 'update'))
  expect(await machine.init()).toContain('Created a new fleet.')
  await expect.poll(() => machine.skein('peers', '--json'), eventually).toContain('git:origin')
})

test.concurrent('a node that is stopped during its first poll of the remote shuts down cleanly', async ({
  skip,
  expect,
  onTestFinished,
}) => {
  skip(process.platform === 'win32', 'HOME names no home directory there')
  const tempDir = mkdtempSync(join(tmpdir(), 'skein-early-'))
  onTestFinished(() => rmSync(tempDir, rmOptions))
  execFileSync('git', ['init', '-q', '--bare', join(tempDir, 'remote.git')])
  const machine = new Machine(tempDir, 'first', onTestFinished)
  await machine.init()
  expect(await machine.skein('down')).toContain('stopped the node of')
  const dir = readFileSync(join(machine.clone, '.git', 'skein'), 'utf8').trim()
  await expect.poll(() => readFileSync(join(dir, 'node.log'), 'utf8')).toMatch(/stopped\n$/)
})
