// @module-tag issue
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
import { wordsOf } from './docs-session.ts'
import { read } from './files.ts'

// The last program of the page starts nodes of its own.
const [taskBoard = ''] = read('docs/guide/task-board.md').split('## Test a partition')
const fleetGuide = read('docs/guide/fleet.md').replaceAll(' \\\n', ' ')
const [, agent = '', grants = ''] = /^skein key agent new (\S+) --grant (.*)$/m.exec(fleetGuide) ?? []

function run(
  language: string,
  node: string,
  token: string,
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
  const { token } = tokens.create({ agent, grants: grants.split(' --grant ').map((text) => parseGrant(text)!) })
  const admin = tokens.create({ agent, grants: [parseGrant('read,write,work,admin:board')!] })
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }), { tokens })

  const before = await run(own, it.server.url, token)
  expect(before.stdout).toMatch(/card\/1 looks good\n.*card\/1.*done/)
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

test.runIf(hasPython).for(['ts', 'python'])(
  'the guides work on three hosts in %s',
  { timeout: 300_000 },
  async (language) => {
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
    const passes = (host: string, name: string): Promise<string> =>
      vi.waitFor(() => type(host, guideCommand(name)), { timeout: 60_000, interval: 500 })
    const start = async (host: string): Promise<Daemon> => {
      const command = guideCommand('up')
        .replace(`--listen ${a}`, `--listen ${host}`)
        .replaceAll(/([\d.]+):7400/g, (_, address: string) => `127.0.0.1:${ports.get(address)}`)
      // The test kit would otherwise turn the default authentication off.
      return running.use(
        await daemon([...wordsOf(command).slice(2), '--http-auth', 'token'], { cwd: folder.path(host) }),
      )
    }
    const runAs = async (name: string, host: string, { ready }: Daemon, page: string): Promise<string> => {
      const token = await type(host, guideCommand('key agent new').replace(` ${agent} `, ` ${name} `))
      // A node reads new tokens once a second.
      await vi.waitFor(async () => (await connect({ node: ready.http, token })).close(), {
        timeout: 60_000,
        interval: 500,
      })
      const { stdout, stderr } = await run(language, ready.http, token, page)
      expect(stderr).toBe('')
      return stdout
    }

    await type(a, guideCommand('join-token'))
    for (const host of [b, c]) await copyFile(folder.path(`${a}/join.token`), folder.path(`${host}/join.token`))
    const [first, second, third] = await Promise.all([start(a), start(b), start(c)])
    for (const host of [a, b, c]) await passes(host, 'status')

    await type(a, 'skein set board card/2 title=Build status=todo priority=2')
    expect((await run(language, `unix:${first.ready.socket}`, '')).stderr).toBe('')
    await passes(a, 'verify')
    expect(await runAs('bob', c, third, read('docs/guide/start.md'))).toBe('bob has built card/2\n')
    expect(await runAs(agent, b, second, taskBoard)).toMatch(/^card\/1 looks good\n.*card\/1.*done.*\nDesign\n800\n/)
    await passes(b, 'verify')

    // Each of two nodes writes while the other is away, as in "Cause one".
    const conflicts = read('docs/guide/conflicts.md')
    const [byBob = '', byCyd = ''] = conflicts.match(/skein set .*? --agent \w+/g) ?? []
    await third.stop()
    await type(a, byBob)
    for (const { child } of [first, second]) child.kill('SIGSTOP')
    await start(c)
    await type(c, byCyd)
    for (const { child } of [first, second]) child.kill('SIGCONT')
    await passes(b, 'verify')
    await expect.poll(() => type(b, 'skein conflicts ls'), { timeout: 60_000, interval: 500 }).toContain('card/1')
    expect(await runAs(agent, b, second, conflicts)).toMatch(/^\[ ?'bob', 'cyd' ?\]\nbob\n$/)
  },
)
