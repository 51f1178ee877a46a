/** The Fleet, agent and Tasks screens. */
import { expect, test } from 'vitest'
import { openTab, type Tab } from './browser.ts'
import { describeWithFleet } from './suite.ts'

describeWithFleet('agents and their tasks', (stage) => {
  /** Opens a tab with a stored user name, so that the page does not prompt for one. */
  const open = async (path: string): Promise<Tab> => {
    const tab = await openTab(stage.browser, `${stage.fleet.urls[0]}${path}`)
    await tab.page.evaluate(() => localStorage.setItem('skein-name', 'ann'))
    await tab.page.reload()
    await tab.page.locator('.row-link').first().waitFor()
    return tab
  }

  test('Fleet lists the stuck agent, and verifies the nodes only after confirmation', async () => {
    await using tab = await open('#/agents')
    const { page } = tab
    await page.getByRole('heading', { name: '4 agents on ' }).waitFor()
    expect(await page.locator('tbody tr').first().textContent()).toMatch(/billing-7.*Stuck.*mail\/o-4417/)
    await page.keyboard.press('f')
    await page.getByRole('row').nth(2).waitFor({ state: 'detached' })
    expect(page.url()).toContain('state=stuck')
    await page.getByRole('link', { name: 'Replication' }).click()
    await page.getByRole('button', { name: 'Compare all nodes' }).waitFor()
    await page.keyboard.press('v')
    await page.getByRole('dialog', { name: 'Compare all nodes' }).waitFor()
    expect(stage.fleet.one.status()).not.toHaveProperty('verified')
    await page.keyboard.press('Control+Enter')
    await page.getByText('All nodes have the same content.').waitFor()
    expect(tab.errors).toEqual([])
  })

  test('the agent page shows why it is stuck, and pauses its tasks only after confirmation', async () => {
    await using tab = await open('#/agents')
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
    expect(tab.errors).toEqual([])
  })

  test('Tasks lists escalated tasks first, and cancels a task only after confirmation', async () => {
    await using tab = await open('#/tasks')
    const { page } = tab
    await page.getByRole('heading', { name: '2 tasks are escalated' }).waitFor()
    await page.getByRole('link', { name: 'refund/881' }).click()
    await page.getByRole('heading', { name: 'refund/881: outcome unknown' }).waitFor()
    await page.getByText('300 of refunds, reserved').waitFor()
    await page.getByRole('link', { name: 'Review the options' }).waitFor()
    await page.keyboard.press('Enter')
    await page.getByRole('heading', { name: 'What is the decision?' }).waitFor()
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
    await page.getByRole('heading', { name: 'deliver/6: cancelled' }).waitFor()
    expect((await tasks.get('deliver/6'))?.summary).toContain('the customer moved')
    expect(tab.errors).toEqual([])
  })
})
