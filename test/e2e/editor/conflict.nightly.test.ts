/** The conflict that `examples/editor` plays. With `UPDATE_DOCS=1`, this test writes the guide's screenshot. */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { startDemo } from '../../../examples/editor/backend.ts'
import { browserPath, openBrowser, skipReason } from '../console/browser.ts'
import { click, openPage, Pane, template, timeout } from './pane.ts'

test("a person's and the agent's edits conflict, and the agent can be undone", async ({ skip }) => {
  skip(browserPath === undefined, skipReason)
  const errors: Error[] = []
  await using demo = await startDemo(0)
  await using browser = await openBrowser()
  const page = await openPage(browser, demo.url, errors)
  const [ada, bob] = [new Pane(page, 'ada'), new Pane(page, 'bob')]
  await Promise.all([ada.reaches('saved'), bob.reaches('saved')])
  await bob.type(3, ' ask about weekend support.')

  await click(page, 'Play a conflict')
  await page.locator('#conflict').waitFor()
  expect((await page.locator('.side p').allTextContents()).toSorted()).toEqual([
    'Acme pays within 30 days of each invoice.',
    'Acme pays within two weeks of each invoice.',
  ])
  // The order of the merged words depends on the editors' random client ids.
  await Promise.all([ada.shows('30 days'), bob.shows('two'), bob.shows('week')])
  await page.locator('#play:enabled').waitFor()
  await page.locator('#bob .collaboration-carets__label').waitFor()
  const screenshot = await page.screenshot()
  expect(screenshot.length).toBeLessThan(300_000)
  if (process.env['UPDATE_DOCS'] === '1') {
    await writeFile(join(import.meta.dirname, '../../../docs/guide/editors.png'), screenshot)
  }

  await page.locator('.side[data-agent=ada] button').click()
  await page.locator('#conflict').waitFor({ state: 'hidden' })
  await bob.shows('within two weeks of')

  await click(page, 'Write a clause')
  await ada.shows('one month of notice.')
  await click(page, 'Undo the agent')
  const kept = [
    template[0],
    template[1],
    'Acme pays within two weeks of each invoice.',
    'Notes: ask about weekend support.',
  ]
  await expect.poll(() => Promise.all([ada.lines(), bob.lines()]), { timeout }).toEqual([kept, kept])
  expect(errors).toEqual([])
}, 400_000)
