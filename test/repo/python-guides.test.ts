// @module-tag nightly
/** Runs the Python blocks of each page as one program, and compares its output with the comments of its `print` calls. */
import { execFile } from 'node:child_process'
import { writeFile } from 'node:fs/promises'
import { promisify } from 'node:util'
import { describe, expect, test } from 'vitest'
import type { SkeinNode } from '../../src/node/node.ts'
import { binPath } from '../support/cli/cli.test-kit.ts'
import { openNodeWithPlugins } from '../support/node-with-plugins.ts'
import { hasPython, pythonCommand, pythonEnvironment } from '../support/python.test-kit.ts'
import { serveNode, temporaryDir } from '../support/service/http/server.test-kit.ts'
import { read } from './files.ts'

async function expectOutputOf(page: string, node: SkeinNode): Promise<void> {
  await using it = await serveNode(node)
  const program = [...read(page).matchAll(/^```python\n([^]*?)^```$/gm)].map(([, block = '']) => block).join('\n')
  const stdout = [...program.matchAll(/^ *print\(.*\) {2}# (.*)$/gm)].map(([, line]) => `${line}\n`).join('')
  expect(stdout).not.toBe('')
  const env = { ...pythonEnvironment, SKEIN_NODE: it.server.url }
  expect(await promisify(execFile)(pythonCommand, ['-W', 'error', '-c', program], { env })).toEqual({
    stdout,
    stderr: '',
  })
}

describe.runIf(hasPython)('the Python of a page prints what it shows', () => {
  test.each([
    'docs/guide/task-board.md',
    'docs/guide/memory.md',
    'docs/reference/python.md',
    'clients/python/README.md',
  ])('%s', async (page) => expectOutputOf(page, await openNodeWithPlugins({ memory: true })))

  test('docs/guide/start.md, after its terminal sessions', async () => {
    const node = await openNodeWithPlugins({ memory: true })
    await node.space('board').record('card/1').set({ title: 'Design', status: 'done', priority: 1 })
    await node.space('board').record('card/2').set({ title: 'Build', status: 'todo', priority: 2 })
    await expectOutputOf('docs/guide/start.md', node)
  })

  test('the partition test of docs/guide/task-board.md passes', async () => {
    await using folder = await temporaryDir()
    const [program = ''] = /^def test_[^]*?(?=^```$)/m.exec(read('docs/guide/task-board.md')) ?? []
    await writeFile(folder.path('test_board.py'), program)
    await writeFile(folder.path('skein'), `#!/bin/sh\nexec '${process.execPath}' '${binPath}' "$@"\n`, { mode: 0o700 })
    const env = { ...pythonEnvironment, HOME: folder.dir, PATH: `${folder.dir}:${pythonEnvironment['PATH']}` }
    const pytest = ['-m', 'pytest', '-p', 'skein_client.testing', 'test_board.py']
    const { stdout } = await promisify(execFile)(pythonCommand, pytest, { env, cwd: folder.dir })
    expect(stdout).toContain('1 passed')
  })
})
