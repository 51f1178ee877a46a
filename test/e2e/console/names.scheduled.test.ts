/** Names and addresses that agents or links choose, such as `constructor`, break no screen. */
import { afterAll, beforeAll, expect, test } from 'vitest'
import { defineSpace } from '../../../src/node/api/define-space.ts'
import { createHttp, type HttpServer } from '../../../src/service/http/http.ts'
import type { SkeinNode } from '../../../src/node/node.ts'
import { openNode } from '../../../src/node/open/open.ts'
import { openTab } from './browser.ts'
import { describeInBrowser } from './stage.ts'

const shop = defineSpace({ rules: [{ rule: 'effect', prefix: 'refund-', receipt: 'receipt', overwritten: true }] })

describeInBrowser('one node', (stage) => {
  let node: SkeinNode
  let server: HttpServer
  beforeAll(async () => {
    node = await openNode({ memory: true, agent: 'ada' })
    server = await createHttp({ node, port: 0 })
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
    await using tab = await openTab(stage.browser, `${server.url}/#/inbox`)
    const { page } = tab
    await page.getByText('Which one?').first().click()
    // The answers come after a look at what is there.
    await page.getByRole('radio').first().waitFor({ state: 'attached' })
    for (const key of ['1', '2']) {
      await page.keyboard.press(key)
      const answer = page.getByRole('radio').nth(Number(key) - 1)
      await expect.poll(() => answer.isChecked()).toBe(true)
    }
    expect(tab.faults).toEqual([])
  })

  test.each(['constructor', '__proto__', '%E0%A4%A', 'data/shop/refund-9?at=99999999999999999'])(
    'the address #/%s opens a screen',
    async (address) => {
      await using tab = await openTab(stage.browser, `${server.url}/#/${address}`)
      if (address.startsWith('data')) await tab.page.getByText('A record, written by cyd').waitFor()
      expect(tab.faults).toEqual([])
    },
  )

  test('a side of a conflict that had seen all others is shown as such', async () => {
    await using tab = await openTab(stage.browser, `${server.url}/#/inbox`)
    await tab.page.getByText('refund-9: two receipts').click()
    const row = tab.page.getByRole('row', { name: 'had seen' })
    await row.getByText('side 1', { exact: true }).waitFor()
    expect(await row.getByRole('cell').allTextContents()).toEqual(['nothing of the others', 'side 1'])
  })
})
