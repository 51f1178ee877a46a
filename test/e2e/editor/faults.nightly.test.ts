/** `examples/editor` under faults, with a separate Chromium for each person. */
import { expect, test } from 'vitest'
import { startDemo } from '../../../examples/editor/backend.ts'
import { browserPath, openBrowser, skipReason } from '../console/browser.ts'
import { click, openPage, Pane, template, timeout } from './pane.ts'

test('two browsers lose no acknowledged key through a partition and a kill -9 of each node', async ({ skip }) => {
  skip(browserPath === undefined, skipReason)
  const errors: Error[] = []
  await using demo = await startDemo(0)
  await using firstBrowser = await openBrowser()
  await using secondBrowser = await openBrowser()
  const ada = new Pane(await openPage(firstBrowser, `${demo.url}/?user=ada`, errors), 'ada')
  const bob = new Pane(await openPage(secondBrowser, `${demo.url}/?user=bob`, errors), 'bob')
  await Promise.all([ada.reaches('saved'), bob.reaches('saved')])
  expect([await ada.lines(), await bob.lines()]).toEqual([template, template])

  await ada.type(1, ' Linked.')
  await bob.shows('Linked.')
  await bob.page.locator('.collaboration-carets__label', { hasText: 'Ada' }).waitFor()
  // Keys that Bob's node has only shown would reach it from his browser after its crash, and count as his edit.
  await ada.reaches('saved')
  await demo.fleet.converged({ timeoutMs: timeout })

  await click(ada.page, 'Cut')
  await bob.page.getByText('partitioned').waitFor()
  await Promise.all([ada.type(1, ' Only on A.'), bob.type(3, ' Only on B.')])
  await Promise.all([ada.shows('Only on A.'), bob.shows('Only on B.')])
  await Promise.all([ada.reaches('saved'), bob.reaches('saved')])

  // Ada's node dies, and her page forgets the document. Her acknowledged keys now exist only on that node's disk.
  await click(ada.page, 'kill -9')
  await ada.reaches('offline')
  await ada.page.goto('about:blank')
  expect((await bob.lines()).join()).not.toContain('Only on A.')
  await fetch(`${demo.url}/restart?node=0`, { method: 'POST', headers: { origin: demo.url } })
  await ada.page.goto(`${demo.url}/?user=ada`)
  await ada.shows('Only on A.')

  // Bob keeps typing while his node is dead. His provider delivers those keys after the restart.
  await click(bob.page, 'kill -9')
  await bob.reaches('offline')
  await bob.type(3, ' Offline.')
  await click(bob.page, 'Restart')
  await bob.reaches('saved')

  await click(ada.page, 'Heal')
  const merged = [template[0], `${template[1]} Linked. Only on A.`, template[2], 'Notes: Only on B. Offline.']
  await expect.poll(() => Promise.all([ada.lines(), bob.lines()]), { timeout }).toEqual([merged, merged])
  await demo.fleet.converged({ timeoutMs: timeout })
  for (const node of demo.fleet.nodes) {
    expect((await node.space('docs').read('agreement'))?.roots).toEqual({ default: merged.join('\n') })
    expect(await Array.fromAsync(node.conflicts.list())).toEqual([])
  }
  expect(errors).toEqual([])
}, 400_000)
