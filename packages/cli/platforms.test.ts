/** macOS and Windows behaviour, as far as it can be simulated on another platform. */
import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { daemon, skein } from '../../test/support/cli/cli.test-kit.ts'
import { socketPath } from '../../src/node/storage/data-dir-files.ts'
import { commandOnWindows } from './daemon/run-with-node.ts'

const pretend = `Object.defineProperty(process, 'platform', { value: 'win32' })`

test('commands reach a node by its named pipe', { tags: 'nightly' }, async () => {
  await using folder = await temporaryDir()
  const cwd = join(folder.dir, 'home')
  await mkdir(cwd)
  const environment = {
    NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(pretend)}`,
    // Load the native store binding of the real platform.
    npm_config_platform: process.platform,
  }
  await using node = await daemon(['--dir', './node', '--http', 'none'], { cwd, environment })
  // On other platforms, this names a file in the working directory.
  expect(node.ready.socket).toMatch(/^\\\\\.\\pipe\\skein-[0-9a-f]{32}$/)
  const { out, err } = await skein(['set', 'tasks', 't-1', 'a=1', '--node', './node'], { cwd, environment })
  expect({ out, err }).toEqual({ out: 'written\n', err: '' })
  expect(node.log()).not.toContain('too long')
})

test('a node has no socket if macOS could not open it', ({ skip }) => {
  skip(process.platform === 'win32', 'a named pipe serves every directory')
  const [longest, longer] = [92, 93].map((length) => `/${'a'.repeat(length)}`) as [string, string]
  expect(socketPath(longest)).toHaveLength(103)
  expect(socketPath(longer)).toBeUndefined()
})

test('arguments keep their spaces, quotes and backslashes in the Windows shell, and cannot inject a command', () => {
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
