/** Two machines that have nothing in common but a git remote. Each has a home directory and a clone of its own. */
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { test, type TestContext } from 'vitest'
import { skein } from '../../test/support/cli/cli.test-kit.ts'

const door = join(import.meta.dirname, '..', '..', 'bin', 'skein.js')

/** Nodes write to it until they notice that it is gone. */
const gone = { recursive: true, force: true, maxRetries: 30, retryDelay: 100 }

/** Several nodes and programs start, and four tests run at once. */
const late = { timeout: 120_000 }

class Machine {
  readonly clone: string
  readonly environment: Readonly<Record<string, string>>

  readonly #onTestFinished: TestContext['onTestFinished']

  constructor(lab: string, name: string, onTestFinished: TestContext['onTestFinished'], remote = 'remote.git') {
    this.#onTestFinished = onTestFinished
    const home = join(lab, name)
    this.clone = join(home, 'shop')
    mkdirSync(home)
    execFileSync('git', ['-C', home, 'clone', '-q', join(lab, remote), 'shop'], { stdio: 'ignore' })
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

  /** The tasks that the node of this machine knows. An agent asks for an issue without them if they are late, and gets it a second time. */
  async tasks(): Promise<string> {
    const spaces = JSON.parse((await this.skein('spaces', '--json')) || '[]') as readonly { name: string }[]
    return (await Promise.all(spaces.map(({ name }) => this.skein('tasks', name)))).join('')
  }

  /** One call of an agent, which stays until `end`, or until the test has ended. */
  async agent(): Promise<{ call: (name: string, given: object) => Promise<string>; end: () => Promise<unknown> }> {
    const env = { ...process.env, ...this.environment, SKEIN_NODE: '' }
    const child = spawn(process.execPath, [door, 'mcp', '--repository'], { cwd: this.clone, env, stdio: 'pipe' })
    const ended = once(child, 'close')
    const end = (): Promise<unknown> => {
      child.stdin.end()
      return ended
    }
    this.#onTestFinished(() => void end())
    const answers = createInterface({ input: child.stdout })[Symbol.asyncIterator]()
    const call = async (name: string, given: object): Promise<string> => {
      const message = { jsonrpc: '2.0', id: 1, method: 'tools/call', params: { name, arguments: given } }
      child.stdin.write(`${JSON.stringify(message)}\n`)
      const { value } = (await answers.next()) as { value: string }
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
  const lab = mkdtempSync(join(tmpdir(), 'skein-two-'))
  onTestFinished(() => rmSync(lab, gone))
  execFileSync('git', ['init', '-q', '--bare', join(lab, 'remote.git')])
  // The second machine has another address for the remote.
  symlinkSync(join(lab, 'remote.git'), join(lab, 'alias.git'))
  const first = new Machine(lab, 'first', onTestFinished)
  const second = new Machine(lab, 'second', onTestFinished, 'alias.git')
  expect(await first.init()).toContain('You are the first.')
  const ann = await first.agent()
  expect(await ann.call('take_work', { issue: '1' })).toContain('You have issue 1.')
  expect(await second.init()).toContain('A member has let this machine in.')
  await expect.poll(() => second.tasks(), late).toContain('issue/1\trunning')
  const bob = await second.agent()
  await expect.poll(() => bob.call('take_work', { issue: '1' }), late).toContain('issue 1 is taken')
  // The second machine hears nothing of the first one from now on.
  await ann.end()
  expect(await first.skein('down')).toContain('has ended')
  const again = async (): Promise<string> => {
    const said = await bob.call('take_work', { issue: '2' })
    await bob.call('end_work', { isDone: false, note: '' })
    return said
  }
  await expect
    .poll(again, { timeout: 180_000, interval: 2_000 })
    .toContain('cannot be reached now, and may have done it')
  // The remote shows nothing in clear, and the clone has no traces.
  const git = (...args: readonly string[]): string =>
    execFileSync('git', ['-C', second.clone, ...args], { encoding: 'utf8', stdio: ['ignore', 'pipe', 'ignore'] })
  git('fetch', '-q', 'origin', 'refs/skein/fleet:refs/test/fleet')
  const names = git('ls-tree', '--name-only', 'refs/test/fleet').trim().split('\n')
  const all = names.map((name) => git('cat-file', 'blob', `refs/test/fleet:${name}`)).join('')
  expect(names).toContain('fleet')
  expect(all).not.toMatch(/127\.0\.0\.1|skf1_|issue|agent/)
  expect(git('for-each-ref', 'refs/skein')).toBe('')
  // Without the remote, this machine knows even less of the others.
  git('remote', 'set-url', 'origin', join(lab, 'nowhere.git'))
  await expect.poll(again, { timeout: 180_000, interval: 2_000 }).toContain('Some machines cannot be reached now')
}, 600_000)

test.concurrent('a machine without the right to push joins by an invitation, and is out after a change of the key', async ({
  skip,
  expect,
  onTestFinished,
}) => {
  skip(process.platform === 'win32', 'HOME names no home directory there')
  const lab = mkdtempSync(join(tmpdir(), 'skein-invited-'))
  onTestFinished(() => rmSync(lab, gone))
  execFileSync('git', ['init', '-q', '--bare', join(lab, 'remote.git')])
  const [first, second, third] = [
    new Machine(lab, 'first', onTestFinished),
    new Machine(lab, 'second', onTestFinished),
    new Machine(lab, 'third', onTestFinished),
  ]
  await first.init()
  const ann = await first.agent()
  expect(await ann.call('take_work', { issue: '1' })).toContain('You have issue 1.')
  await second.init()
  await (await second.agent()).call('take_work', { issue: '2' })
  // People who may not push have a fork, which is no meeting place of this fleet.
  const fork = join(lab, 'fork.git')
  execFileSync('git', ['init', '-q', '--bare', fork])
  execFileSync('git', ['-C', third.clone, 'remote', 'set-url', 'origin', fork])

  const inviting = spawn(process.execPath, [door, 'invite'], {
    cwd: first.clone,
    env: { ...process.env, ...first.environment, SKEIN_NODE: '' },
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  onTestFinished(() => void inviting.kill())
  let said = ''
  inviting.stdout.on('data', (text) => (said += String(text)))
  await expect.poll(() => said, late).toContain('skein join')
  const line = /skein join (\S+)/.exec(said)?.[1] ?? ''
  expect(await third.skein('join', line)).toContain('This machine takes part')
  await expect.poll(() => inviting.exitCode, late).toBe(0)
  await expect.poll(() => third.tasks(), late).toContain('issue/1\trunning')
  const eve = await third.agent()
  await expect.poll(() => eve.call('take_work', { issue: '1' }), late).toContain('issue 1 is taken')
  await expect.poll(() => first.peers(), late).toEqual(['alive', 'alive'])

  expect(execFileSync('git', ['-C', fork, 'for-each-ref'], { encoding: 'utf8' })).toBe('')
  expect(await first.skein('init', '--new-key')).toContain('The fleet has a new key.')
  await expect.poll(() => first.peers(), late).not.toContain('alive')
  await expect.poll(() => first.peers(), { timeout: 180_000, interval: 2_000 }).toEqual(['alive', 'unknown'])
}, 600_000)

test.concurrent('where the remote takes no such refs, the agents of one machine share work', async ({
  skip,
  expect,
  onTestFinished,
}) => {
  skip(process.platform === 'win32', 'the hook is a shell script')
  const lab = mkdtempSync(join(tmpdir(), 'skein-one-'))
  onTestFinished(() => rmSync(lab, gone))
  execFileSync('git', ['init', '-q', '--bare', join(lab, 'remote.git')])
  writeFileSync(join(lab, 'remote.git', 'hooks', 'update'), '#!/bin/sh\necho only branches; exit 1\n', { mode: 0o755 })
  const machine = new Machine(lab, 'first', onTestFinished)
  expect(await machine.init()).toMatch(/Only the agents of this machine share work: git push: /)
  // An agent goes on while the machine joins, and starts the node of the fleet again.
  await (await machine.agent()).call('take_work', { issue: '1' })
  rmSync(join(lab, 'remote.git', 'hooks', 'update'))
  expect(await machine.init()).toContain('You are the first.')
  await expect.poll(() => machine.skein('peers', '--json'), late).toContain('git:origin')
})

test.concurrent('a node that is ended while it looks at the remote for the first time stops in order', async ({
  skip,
  expect,
  onTestFinished,
}) => {
  skip(process.platform === 'win32', 'HOME names no home directory there')
  const lab = mkdtempSync(join(tmpdir(), 'skein-early-'))
  onTestFinished(() => rmSync(lab, gone))
  execFileSync('git', ['init', '-q', '--bare', join(lab, 'remote.git')])
  const machine = new Machine(lab, 'first', onTestFinished)
  await machine.init()
  expect(await machine.skein('down')).toContain('has ended')
  const dir = readFileSync(join(machine.clone, '.git', 'skein'), 'utf8').trim()
  await expect.poll(() => readFileSync(join(dir, 'node.log'), 'utf8')).toMatch(/stopped\n$/)
})
