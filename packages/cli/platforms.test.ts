/** The differences of macOS and Windows, as far as another system can show them. */
import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { temporary } from '../../test/support/service/http/server.test-kit.ts'
import { daemon, skein } from '../../test/support/cli/cli.test-kit.ts'
import { socketPath } from '../../src/node/storage/data-dir.ts'
import { commandOnWindows } from './serve/run.ts'

const pretend = `Object.defineProperty(process, 'platform', { value: 'win32' })`

test('commands reach a node by its named pipe', async () => {
  await using folder = await temporary()
  const cwd = join(folder.dir, 'home')
  await mkdir(cwd)
  const environment = {
    NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(pretend)}`,
    // The store of this system.
    npm_config_platform: process.platform,
  }
  await using node = await daemon(['--dir', './node', '--http', 'none'], { cwd, environment })
  // Elsewhere this is the name of a file in the present directory.
  expect(node.ready.socket).toMatch(/^\\\\\.\\pipe\\skein-[0-9a-f]{32}$/)
  const { out, err } = await skein(['set', 'tasks', 't-1', 'a=1', '--node', './node'], { cwd, environment })
  expect({ out, err }).toEqual({ out: 'written\n', err: '' })
  expect(node.log()).not.toContain('too long')
})

test('a node has no socket if macOS could not open it', () => {
  const [longest, longer] = [92, 93].map((length) => `/${'a'.repeat(length)}`) as [string, string]
  expect(socketPath(longest)).toHaveLength(103)
  expect(socketPath(longer)).toBeUndefined()
})

test('the words of a command keep their spaces, quotes and backslashes in its shell, and start no other', () => {
  const command = ['C:\\Program Files\\node', 'a b', 'say "hi" & exit', 'C:\\x y\\', '\\"', '%PATH%', '']
  expect(commandOnWindows(command).split(/ (?=\^")/)).toEqual([
    '"C:\\Program Files\\node"',
    '^"a b^"',
    '^"say \\^"hi\\^" ^& exit^"',
    '^"C:\\x y\\\\^"',
    '^"\\\\\\^"^"',
    '^"^%PATH^%^"',
    '^"^"',
  ])
})
