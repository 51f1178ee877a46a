/** The Memory screen: searching and editing the agents' shared memory. */
import { expect, test } from 'vitest'
import { serveNode } from '../../support/service/http/server.test-kit.ts'
import { openTab } from './browser.ts'
import { describeInBrowser } from './suite.ts'
import { openNodeWithPlugins } from '../../support/node-with-plugins.ts'

describeInBrowser('the memory', (stage) => {
  test('an operator adds, finds, corrects and removes a memory', async () => {
    await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
    const memories = [
      { about: 'customers/eve', text: 'pays in euros' },
      { about: 'customers/bob', key: 'profile', value: { language: 'en' } },
    ]
    await it.request('POST', '/v1/memory/memory', { body: { memories, agent: 'ada' } })
    const texts = async (): Promise<unknown> => {
      const { body } = await it.request('GET', '/v1/memory/memory?about=customers/bob')
      return (body['memories'] as readonly { value: unknown; by: string }[]).map(({ value, by }) => [value, by])
    }
    await using tab = await openTab(stage.browser, `${it.server.url}#/memory`)
    const { page } = tab
    await page.evaluate(() => localStorage.setItem('skein-name', 'ann'))
    await page.reload()
    await page.getByRole('row', { name: 'customers/eve pays in euros ada' }).waitFor()

    await page.keyboard.press('n')
    await page.getByLabel('About').fill('customers/bob')
    await page.getByLabel('Fact').fill('prefers e-mail')
    await page.keyboard.press('Control+Enter')
    await page.getByRole('row', { name: 'customers/bob prefers e-mail ann' }).waitFor()

    // An update that arrives during typing must not clear the search field.
    await page.getByLabel('Keywords or a question').fill('how do we')
    await it.request('POST', '/v1/memory/memory', {
      body: { memories: [{ about: 'customers/eve', text: 'has moved' }] },
    })
    await page.getByRole('row', { name: 'has moved' }).waitFor()
    expect(await page.getByLabel('Keywords or a question').inputValue()).toBe('how do we')

    await page.getByLabel('Keywords or a question').fill('how do we mail to bob?')
    await page.keyboard.press('Enter')
    await page.getByRole('row', { name: 'pays in euros' }).waitFor({ state: 'detached' })
    const row = page.getByRole('row', { name: 'e-mail' })
    await row.getByRole('button', { name: 'Correct' }).click()
    await page.getByLabel('Fact').fill('prefers letters')
    await page.getByLabel('Reason').fill('he called')
    await page.keyboard.press('Control+Enter')
    await row.waitFor({ state: 'detached' })
    expect(await texts()).toEqual([
      [{ text: 'prefers letters' }, 'ann'],
      [{ language: 'en' }, 'ada'],
    ])

    await page.getByRole('row', { name: 'language' }).getByRole('button', { name: 'Remove' }).click()
    await page.keyboard.press('Control+Enter')
    await page.getByRole('row', { name: 'language' }).waitFor({ state: 'detached' })
    expect(await texts()).toEqual([[{ text: 'prefers letters' }, 'ann']])
    expect(tab.errors).toEqual([])
  })
})
