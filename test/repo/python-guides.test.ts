// @module-tag issue
/** Runs the Python blocks of each page as one program, and compares its output with the comments of its `print` calls. */
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { describe, expect, test } from 'vitest'
import { cluster } from '../../packages/testing/cluster/index.ts'
import { defineSpace } from '../../src/open/define-space.ts'
import type { SkeinNode } from '../../src/node/node.ts'
import { openNodeWithPlugins } from '../support/node-with-plugins.ts'
import { hasPython, pythonCommand, pythonEnvironment } from '../support/python.test-kit.ts'
import { serveNode } from '../support/service/http/server.test-kit.ts'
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
  test.each(['docs/guide/task-board.md', 'docs/reference/python.md', 'clients/python/README.md'])('%s', async (page) =>
    expectOutputOf(page, await openNodeWithPlugins({ memory: true })),
  )

  test('docs/guide/start.md, after its terminal sessions', async () => {
    const node = await openNodeWithPlugins({ memory: true })
    await node.space('board').record('card/1').set({ title: 'Design', status: 'done', priority: 1 })
    await node.space('board').record('card/2').set({ title: 'Build', status: 'todo', priority: 2 })
    await expectOutputOf('docs/guide/start.md', node)
  })

  test('docs/guide/conflicts.md, after its partition', async () => {
    const shop = defineSpace({
      version: 1,
      rules: [{ rule: 'exclusive', prefix: 'order/', field: 'status', values: [['shipped', 'cancelled']] }],
      lastWriteWins: ['updatedAt', { key: 'leader' }, { prefix: 'cache/' }],
    })
    await using fleet = await cluster(2)
    const [a, b] = fleet.nodes
    const [ada, cyd] = [a.space('shop', shop).as({ agent: 'ada' }), b.space('shop', shop).as({ agent: 'cyd' })]
    await fleet.partition([0], [1])
    await ada.record('order/7').set({ status: 'shipped', parcel: 'P-1', updatedAt: 1 })
    await cyd.record('order/7').set({ status: 'cancelled', note: 'by phone', updatedAt: 2 })
    await fleet.heal()
    await fleet.converged()
    await expectOutputOf('docs/guide/conflicts.md', b)
  })
})
