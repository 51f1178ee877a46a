// @module-tag issue
/** Runs both programs of the tutorial on one node, with the token that the fleet guide issues. */
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { parseGrant } from '../../src/service/auth/permissions.ts'
import { TokenStore } from '../../src/service/auth/tokens.ts'
import { openNodeWithPlugins } from '../support/node-with-plugins.ts'
import { hasPython, pythonCommand, pythonEnvironment } from '../support/python.test-kit.ts'
import { serveNode, temporaryDir } from '../support/service/http/server.test-kit.ts'
import { read } from './files.ts'

// The last program of the page starts nodes of its own.
const [page = ''] = read('docs/guide/task-board.md').split('## Conflicts, and')
const [, agent = '', grants = ''] = /^skein key agent new (\S+) --grant (.*)$/m.exec(read('docs/guide/fleet.md')) ?? []

function run(language: string, node: string, token: string): Promise<{ stdout: string; stderr: string }> {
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
