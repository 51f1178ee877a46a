/** Search, budget grants, restores and bulk decisions. */
import { afterAll, beforeAll, expect, test } from 'vitest'
import { createHttp, type HttpServer } from '../../../src/service/http/create-http-api.ts'
import type { SkeinNode } from '../../../src/node/node.ts'
import { openTab, type Tab } from './browser.ts'
import { describeInBrowser } from './suite.ts'
import { openNodeWithPlugins } from '../../support/node-with-plugins.ts'

describeInBrowser('one node', (stage) => {
  let node: SkeinNode
  let server: HttpServer
  beforeAll(async () => {
    node = await openNodeWithPlugins({ memory: true, agent: 'ada', name: 'oslo' })
    server = await createHttp({ node, auth: 'none', port: 0 })
  })
  afterAll(async () => {
    await server.close()
    await node.close()
  })

  const openScreen = async (path: string, width = 1440): Promise<Tab> => {
    const tab = await openTab(stage.browser, `${server.url}/#/${path}`, { viewport: { width, height: 844 } })
    await tab.page.evaluate("localStorage.setItem('skein-name', 'eve')")
    await tab.page.reload()
    await tab.page.locator('h1').first().waitFor()
    return tab
  }

  test('a screen takes the focus as soon as it renders, so that no later keystroke is lost', async () => {
    await using tab = await openScreen('conflicts')
    const hasFocus = await tab.page.evaluate(`new Promise((resolve) => {
      const before = document.querySelector('h1')
      new MutationObserver(() => {
        const heading = document.querySelector('h1')
        if (heading !== null && heading !== before) resolve(document.activeElement === heading)
      }).observe(document.body, { childList: true, subtree: true })
      location.hash = '#/tasks'
    })`)
    expect(hasFocus).toBe(true)
  })

  test('a grant replenishes an exhausted budget, and the page updates', async () => {
    const budget = node.space('shop').budget('tokens')
    budget.grant(100)
    await budget.spend(100).durable
    await using tab = await openScreen('budgets')
    const { page } = tab
    await page.getByRole('heading', { name: '1 of 1 budget is exhausted' }).waitFor()
    await page.keyboard.press('j')
    await page.keyboard.press('Enter')
    await page.getByRole('heading', { name: /^Budget tokens/ }).waitFor()
    await page.getByLabel('Amount').fill('100')
    await page.getByRole('button', { name: 'Grant 100' }).waitFor()
    await page.keyboard.press('Control+Enter')
    await page.getByRole('heading', { name: 'Budget tokens has 100 left' }).waitFor()
    expect(budget.get().value).toMatchObject({ granted: 200, available: 100 })
    expect(tab.errors).toEqual([])
  })

  test('on a phone, search finds an order by part of its number', async () => {
    await node.space('shop').record('order-04417').set({ address: 'Rua 5', status: 'paid' }).durable
    await using tab = await openScreen('conflicts', 390)
    const { page } = tab
    await page.getByRole('button', { name: 'Search' }).last().click()
    await page.keyboard.type('4417')
    await page.getByRole('option', { name: 'order-04417' }).waitFor()
    await page.keyboard.press('Enter')
    await page.getByRole('heading', { name: 'order-04417' }).waitFor()
    expect(tab.errors).toEqual([])
  })

  test('a task that ran twice says so in the list, and on its page', async () => {
    const { tasks } = node.space('repo')
    await tasks.add('fix/1', { input: null })
    await tasks.next(['fix'], { leaseMs: 1_000 })
    const second = await tasks.next(['fix'], { waitMs: 30_000 })
    await tasks.finish('fix/1', second?.attempt ?? '', { result: 'branch-b' })
    await using tab = await openScreen('tasks?state=finished')
    const { page } = tab
    await page.getByText('Done, repeated').waitFor()
    await page.getByRole('link', { name: 'fix/1' }).click()
    for (const text of ['branch-b', 'It ran 2 times']) await page.getByText(text).first().waitFor()
    expect(tab.errors).toEqual([])
  })

  test('similar escalations are decided together, except one that was decided meanwhile', async () => {
    const { tasks } = node.space('desk')
    for (let at = 0; at < 7; at++)
      await tasks.add(`ticket/${at}`, { input: null, ask: { question: `Close ${at}?`, options: ['yes', 'no'] } })
    await using tab = await openScreen('conflicts')
    const { page } = tab
    await page.getByRole('link', { name: /^7 similar/ }).click()
    await page.getByRole('heading', { name: '7 similar conflicts' }).waitFor()
    await tasks.decide('ticket/3', 'no')
    await page.getByText('no longer open').waitFor()
    await page.keyboard.press('1')
    // The focus goes to the reason, which is missing.
    await page.keyboard.press('Control+Enter')
    await page.keyboard.type('all are old')
    await page.keyboard.press('Control+Enter')
    await expect.poll(() => page.getByText('decided', { exact: true }).count()).toBe(6)
    expect((await tasks.get('ticket/3'))?.decision).toMatchObject({ choice: 'no', by: 'ada' })
    expect((await tasks.get('ticket/4'))?.decision).toMatchObject({ choice: 'yes', by: 'eve', reason: 'all are old' })
    expect(tab.errors).toEqual([])
  })
})
