/** Fleet, the page of an agent, and Work. */
import { expect, test } from 'vitest'
import { openTab, type Tab } from './browser.ts'
import { describeWithFleet } from './stage.ts'

describeWithFleet('agents and their tasks', (stage) => {
  /** With a name, which the page would ask for. */
  const open = async (path: string): Promise<Tab> => {
    const tab = await openTab(stage.browser, `${stage.fleet.urls[0]}${path}`)
    await tab.page.evaluate(() => localStorage.setItem('skein-name', 'ann'))
    await tab.page.reload()
    await tab.page.locator('.row-link').first().waitFor()
    return tab
  }

  test('Fleet names the stuck agent, and compares the nodes once that is confirmed', async () => {
    await using tab = await open('#/fleet')
    const { page } = tab
    await page.getByRole('heading', { name: '4 agents on ' }).waitFor()
    expect(await page.locator('tbody tr').first().textContent()).toMatch(/billing-7.*Stuck.*mail\/o-4417/)
    await page.keyboard.press('f')
    await page.getByRole('row').nth(2).waitFor({ state: 'detached' })
    expect(page.url()).toContain('state=stuck')
    await page.getByText('not yet').waitFor()
    await page.keyboard.press('v')
    await page.getByRole('dialog', { name: 'Compare all nodes' }).waitFor()
    expect(stage.fleet.one.status()).not.toHaveProperty('verified')
    await page.keyboard.press('Control+Enter')
    await page.getByText('All nodes have the same content.').waitFor()
    expect(tab.faults).toEqual([])
  })

  test('the page of an agent says why it is stuck, and pauses its tasks once that is confirmed', async () => {
    await using tab = await open('#/fleet')
    const { page } = tab
    await page.keyboard.press('j')
    await page.keyboard.press('Enter')
    await page.getByRole('heading', { name: 'billing-7 is stuck' }).waitFor()
    expect(await page.locator('.head').textContent()).toContain('Host has seen no sign of life')
    await page.getByRole('link', { name: 'mail/o-4417' }).waitFor()
    await page.getByText('Pause mail tasks').waitFor()
    await page.keyboard.press('1')
    await page.getByLabel('Reason').fill('the provider is down')
    const flag = stage.fleet.one.space('fleet').flag('pause/mail')
    expect(flag.get().value).toBe(false)
    await page.keyboard.press('Control+Enter')
    await page.getByText('Resume mail tasks', { exact: true }).waitFor()
    expect(flag.get().value).toBe(true)
    expect(tab.faults).toEqual([])
  })

  test('Work shows tasks that need a person first, and drops one once that is confirmed', async () => {
    await using tab = await open('#/work')
    const { page } = tab
    await page.getByRole('heading', { name: '2 tasks need a person' }).waitFor()
    await page.getByRole('link', { name: 'refund/881' }).click()
    await page.getByRole('heading', { name: 'refund/881: outcome unknown' }).waitFor()
    await page.getByText('300 of refunds, reserved').waitFor()
    await page.getByRole('link', { name: 'Look at the options' }).waitFor()
    await page.keyboard.press('Enter')
    await page.getByRole('heading', { name: 'What is the answer?' }).waitFor()
    await page.goBack()
    await page.getByRole('heading', { name: 'refund/881: outcome unknown' }).waitFor()
    await page.keyboard.press('Escape')
    await page.getByRole('link', { name: 'deliver/6', exact: true }).click()
    await page.getByRole('row', { name: /label\/6 Done/ }).waitFor()
    await page.keyboard.press('2')
    await page.getByLabel('Reason').fill('the customer moved')
    const { tasks } = stage.fleet.one.space('shop')
    expect((await tasks.get('deliver/6'))?.state).toBe('blocked')
    await page.keyboard.press('Control+Enter')
    await page.getByRole('heading', { name: 'deliver/6: dropped' }).waitFor()
    expect((await tasks.get('deliver/6'))?.says).toContain('the customer moved')
    expect(tab.faults).toEqual([])
  })
})
