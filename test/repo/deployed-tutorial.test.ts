// @module-tag nightly
/** Runs the programs of the first guides in both languages, with the commands and tokens of the fleet guide. */
import { execFile } from 'node:child_process'
import { copyFile, mkdir } from 'node:fs/promises'
import { promisify } from 'node:util'
import { expect, test, vi } from 'vitest'
import { connect } from '../../packages/client/index.ts'
import { parseGrant } from '../../src/service/auth/permissions.ts'
import { TokenStore } from '../../src/service/auth/tokens.ts'
import { freePort } from '../cluster/ports.ts'
import { daemon, skein, type Daemon } from '../support/cli/cli.test-kit.ts'
import { openNodeWithPlugins } from '../support/node-with-plugins.ts'
import { hasPython, pythonCommand, pythonEnvironment } from '../support/python.test-kit.ts'
import { serveNode, temporaryDir } from '../support/service/http/server.test-kit.ts'
import { guideAgent as agent, guideGrants } from '../support/fleet-guide-token.ts'
import { wordsOf } from './docs-session.ts'
import { read } from './files.ts'

// The last program of the page starts nodes of its own.
const [taskBoard = ''] = read('docs/guide/task-board.md').split('## Test a partition')
const fleetGuide = read('docs/guide/fleet.md').replaceAll(' \\\n', ' ')

function run(
  language: string,
  node: string,
  token: string | undefined,
  page = taskBoard,
): Promise<{ stdout: string; stderr: string }> {
  const blocks = [...page.matchAll(/^```(\w+)\n([^]*?)^```$/gm)].filter(([, kind]) => kind === language)
  const program = blocks.map(([, , block]) => block).join('\n')
  const env = { ...pythonEnvironment, SKEIN_NODE: node, SKEIN_TOKEN: token }
  return language === 'ts'
    ? promisify(execFile)(process.execPath, ['--input-type=module-typescript', '-e', program], { env })
    : promisify(execFile)(pythonCommand, ['-c', program], { env })
}

test.runIf(hasPython).each([
  ['ts', 'python'],
  ['python', 'ts'],
])('the %s program runs before and after an administrator has declared the definition in %s', async (own, other) => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  const { token } = tokens.create({ agent, grants: guideGrants.map((text) => parseGrant(text)!) })
  const admin = tokens.create({ agent, grants: [parseGrant('read,write,work,admin:board')!] })
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }), { tokens })

  await expect(run(own, it.server.url, token)).rejects.toThrow('admin permission for budget tokens')
  await it.node.space('board').budget('tokens').grantOnce(1_000)
  const before = await run(own, it.server.url, token)
  expect(before.stdout).toMatch(/card\/2 looks good\n.*card\/1.*done/)
  expect(before.stderr).toContain('admin permission')
  expect([it.node.conflicts.rules('board').version, await it.node.space('board').indexes()]).toEqual([0, []])

  expect((await run(other, it.server.url, admin.token)).stderr).toBe('')
  // Any difference between the two definitions would cause the warning again.
  expect((await run(own, it.server.url, token)).stderr).toBe('')
})

/** Returns the fleet guide's command of this name. */
function guideCommand(name: string): string {
  return new RegExp(`^skein ${name}\\b.*`, 'm').exec(fleetGuide)?.[0] ?? expect.unreachable(`no skein ${name}`)
}

const patience = { timeout: 60_000, interval: 250 }

test.runIf(hasPython)('the guides work on three hosts, in both languages', { timeout: 600_000 }, async () => {
  await using folder = await temporaryDir()
  await using running = new AsyncDisposableStack()
  // A host is a home directory and a port.
  const [a, b, c] = ['10.0.0.5', '10.0.0.6', '10.0.0.7'] as const
  const ports = new Map<string, number>()
  for (const host of [a, b, c]) {
    ports.set(host, await freePort())
    await mkdir(folder.path(host))
  }
  const type = async (host: string, command: string): Promise<string> => {
    const { code, out, err } = await skein(wordsOf(command).slice(1), { cwd: folder.path(host) })
    expect(code, `${command}: ${out}${err}`).toBe(0)
    return out.trim()
  }
  const start = async (host: string): Promise<Daemon> => {
    const command = guideCommand('up')
      .replace(`--listen ${a}`, `--listen ${host}`)
      .replaceAll(/([\d.]+):7400/g, (_, address: string) => `127.0.0.1:${ports.get(address)}`)
    // The test kit would otherwise turn the default authentication off.
    return running.use(await daemon([...wordsOf(command).slice(2), '--http-auth', 'token'], { cwd: folder.path(host) }))
  }

  await type(a, guideCommand('join-token'))
  for (const host of [b, c]) await copyFile(folder.path(`${a}/join.token`), folder.path(`${host}/join.token`))
  const nodes = await Promise.all([start(a), start(b), start(c)])
  const [first, second] = nodes
  await using operator = await connect({ node: `unix:${second.ready.socket}` })
  const synced = (): Promise<void> => vi.waitFor(() => operator.synced({ peers: 2 }), patience)
  const [ada, bob] = [
    await type(b, guideCommand('key agent new')),
    await type(b, guideCommand('key agent new').replace(` ${agent} `, ' bob ').replaceAll('/review', '/build')),
  ]
  // A node takes a moment to notice a new token.
  await vi.waitFor(async () => (await connect({ node: second.ready.http, token: bob })).close(), patience)
  await synced()
  expect((await run('python', `unix:${first.ready.socket}`, undefined)).stderr).toBe('')

  const conflicts = read('docs/guide/conflicts.md')
  const [byBob = '', byCyd = ''] = conflicts.match(/skein set .*? --agent \w+/g) ?? []
  for (const language of ['ts', 'python']) {
    const output = async (token: string, page: string): Promise<string> => {
      const { stdout, stderr } = await run(language, second.ready.http, token, page)
      expect(stderr).toBe('')
      return stdout
    }
    await synced()
    // A task is done only once, so each language builds a card of its own.
    const key = `card/${language}`
    await operator.space('board').record(key).set({ title: language, status: 'todo', priority: 2 })
    // The guide's wait is too short for a loaded machine.
    const getStarted = read('docs/guide/start.md').replaceAll('card/2', key).replaceAll('2_000', '20_000')
    expect(await output(bob, getStarted)).toBe(`bob has built ${key}\n`)
    expect(await output(ada, taskBoard)).toMatch(/^card\/2 looks good\n.*card\/1.*done.*\n/)
    await synced()

    // Each of two nodes writes while the other is away, as in "Cause one".
    await nodes[2].stop()
    await type(a, byBob)
    for (const { child } of [first, second]) child.kill('SIGSTOP')
    nodes[2] = await start(c)
    await type(c, byCyd)
    for (const { child } of [first, second]) child.kill('SIGCONT')
    await synced()
    await expect.poll(() => Array.fromAsync(operator.conflicts.list()), patience).toHaveLength(1)
    expect(await output(ada, conflicts)).toMatch(/^\[ ?'bob', 'cyd' ?\]\nbob\n$/)
  }
  await vi.waitFor(() => type(a, guideCommand('verify')), patience)
})
