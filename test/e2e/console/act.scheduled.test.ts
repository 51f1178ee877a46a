/** Finding, granting, restoring and deciding together, by keyboard alone. */
import { afterAll, beforeAll, expect, test } from 'vitest'
import { createHttp, type HttpServer } from '../../../src/service/http/http.ts'
import type { SkeinNode } from '../../../src/node/node.ts'
import { openNode } from '../../../src/node/open/open.ts'
import { openTab, type Tab } from './browser.ts'
import { describeInBrowser } from './stage.ts'

describeInBrowser('one node', (stage) => {
  let node: SkeinNode
  let server: HttpServer
  beforeAll(async () => {
    node = await openNode({ memory: true, agent: 'ada', name: 'oslo' })
    server = await createHttp({ node, port: 0 })
  })
  afterAll(async () => {
    await server.close()
    await node.close()
  })

  const opened = async (place: string, width = 1440): Promise<Tab> => {
    const tab = await openTab(stage.browser, `${server.url}/#/${place}`, { viewport: { width, height: 844 } })
    await tab.page.evaluate("localStorage.setItem('skein-name', 'eve')")
    await tab.page.reload()
    await tab.page.locator('h1').first().waitFor()
    return tab
  }

  test('a screen has the focus as soon as it is drawn, so that no later key loses it', async () => {
    await using tab = await opened('inbox')
    const hasFocus = await tab.page.evaluate(`new Promise((resolve) => {
      const before = document.querySelector('h1')
      new MutationObserver(() => {
        const heading = document.querySelector('h1')
        if (heading !== null && heading !== before) resolve(document.activeElement === heading)
      }).observe(document.body, { childList: true, subtree: true })
      location.hash = '#/work'
    })`)
    expect(hasFocus).toBe(true)
  })

  test('an empty budget gets more, and the page says so', async () => {
    const budget = node.space('shop').budget('tokens')
    budget.grant(100)
    await budget.spend(100).durable
    await using tab = await opened('budgets')
    const { page } = tab
    await page.getByRole('heading', { name: '1 of 1 budget is empty' }).waitFor()
    await page.keyboard.press('j')
    await page.keyboard.press('Enter')
    await page.getByRole('heading', { name: /^The budget tokens/ }).waitFor()
    await page.keyboard.press('1')
    await page.getByRole('button', { name: 'Grant 100' }).waitFor()
    await page.keyboard.press('Control+Enter')
    await page.getByRole('heading', { name: 'The budget tokens has 100 left' }).waitFor()
    expect(budget.get().value).toMatchObject({ granted: 200, available: 100 })
    expect(tab.faults).toEqual([])
  })

  test('on a phone, an order is found by a part of its number, and one field gets its old value', async () => {
    const order = node.space('shop').record('order-04417')
    await order.set({ address: 'Rua 5', status: 'paid' }).durable
    const [first] = await node.space('shop').history('order-04417')
    await new Promise((resolve) => setTimeout(resolve, 5))
    await order.set({ address: 'Rua 7', status: 'sent' }).durable
    await using tab = await opened('inbox', 390)
    const { page } = tab
    await page.getByRole('button', { name: 'Find' }).last().click()
    await page.keyboard.type('4417')
    await page.getByRole('option', { name: 'order-04417' }).waitFor()
    await page.keyboard.press('Enter')
    await page.getByRole('heading', { name: 'order-04417' }).waitFor()
    await page.evaluate(`location.hash = '#/data/shop/order-04417?at=${first?.at}'`)
    await page.getByRole('link', { name: 'Restore this value…' }).click()
    await page.getByRole('checkbox', { name: 'address' }).check()
    await page.getByRole('button', { name: 'Restore 1 field' }).click()
    await expect.poll(() => order.get().value).toEqual({ address: 'Rua 5', status: 'sent' })
    expect(tab.faults).toEqual([])
  })

  test('alike questions get one answer, but not the one that has changed', async () => {
    const { tasks } = node.space('desk')
    for (let at = 0; at < 7; at++)
      await tasks.add(`ticket/${at}`, { input: null, ask: { question: `Close ${at}?`, options: ['yes', 'no'] } })
    await using tab = await opened('inbox')
    const { page } = tab
    await page.getByRole('link', { name: /^7 alike/ }).click()
    await page.getByRole('heading', { name: '7 decisions of one kind' }).waitFor()
    await tasks.answer('ticket/3', 'no')
    await page.getByText('has changed').waitFor()
    await page.keyboard.press('1')
    // The focus goes to the reason, which is missing.
    await page.keyboard.press('Control+Enter')
    await page.keyboard.type('all are old')
    await page.keyboard.press('Control+Enter')
    await expect.poll(() => page.getByText('decided', { exact: true }).count()).toBe(6)
    expect((await tasks.get('ticket/3'))?.decision).toMatchObject({ answer: 'no', by: 'ada' })
    expect((await tasks.get('ticket/4'))?.decision).toMatchObject({ answer: 'yes', by: 'eve', reason: 'all are old' })
    expect(tab.faults).toEqual([])
  })
})
