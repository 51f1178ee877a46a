/** Untrusted names and routes, such as `constructor`, break no screen. */
import { afterAll, beforeAll, expect, test } from 'vitest'
import { defineSpace } from '../../../src/open/define-space.ts'
import { createHttp, type HttpServer } from '../../../src/service/http/create-http-api.ts'
import type { SkeinNode } from '../../../src/node/node.ts'
import { openTab } from './browser.ts'
import { describeInBrowser } from './suite.ts'
import { openNodeWithPlugins } from '../../support/node-with-plugins.ts'

const shop = defineSpace({ rules: [{ rule: 'effect', prefix: 'refund-', receipt: 'receipt' }] })

describeInBrowser('one node', (stage) => {
  let node: SkeinNode
  let server: HttpServer
  beforeAll(async () => {
    node = await openNodeWithPlugins({ memory: true, agent: 'ada' })
    server = await createHttp({ node, auth: 'none', port: 0 })
    const space = node.space('shop', shop)
    await space.record('refund-9').set({ receipt: 're_51' }).durable
    await space.as({ agent: 'cyd' }).record('refund-9').set({ receipt: 're_77' }).durable
    await space.tasks.add('colour/1', {
      input: null,
      ask: { question: 'Which one?', options: ['constructor', '__proto__'] },
    })
  })
  afterAll(async () => {
    await server.close()
    await node.close()
  })

  test('the options of a question may have names like `constructor`', async () => {
    await using tab = await openTab(stage.browser, `${server.url}/#/conflicts`)
    const { page } = tab
    await page.getByText('Which one?').first().click()
    // The options appear once the current state has been fetched.
    await page.getByRole('radio').first().waitFor({ state: 'attached' })
    for (const key of ['1', '2']) {
      await page.keyboard.press(key)
      const answer = page.getByRole('radio').nth(Number(key) - 1)
      await expect.poll(() => answer.isChecked()).toBe(true)
    }
    expect(tab.errors).toEqual([])
  })

  test.each(['constructor', '__proto__', '%E0%A4%A'])('the route #/%s opens a screen', async (address) => {
    await using tab = await openTab(stage.browser, `${server.url}/#/${address}`)
    expect(tab.errors).toEqual([])
  })

  test('a side of a conflict that had seen all others is shown as such', async () => {
    await using tab = await openTab(stage.browser, `${server.url}/#/conflicts`)
    await tab.page.getByText('must have one receipt').click()
    const row = tab.page.getByRole('row', { name: 'had seen' })
    await row.getByText('side 1', { exact: true }).waitFor()
    expect(await row.getByRole('cell').allTextContents()).toEqual(['–', 'side 1'])
  })
})
