/** The Drift and Audit screens: drifted resources, pausing repairs, and verifying the audit log. */
import { expect, test } from 'vitest'
import { openTab } from './browser.ts'
import { describeWithFleet } from './suite.ts'

describeWithFleet('drift and audit', (stage) => {
  test('a drifted resource expands to show its desired and observed state', async () => {
    await using tab = await openTab(stage.browser, `${stage.fleet.urls[0]}#/drift`)
    const { page } = tab
    await page.getByRole('heading', { name: /resources have drifted/ }).waitFor()
    await page.getByRole('button', { name: 'machine m-2' }).click()
    const size = page.getByRole('row', { name: /^size/ })
    await size.waitFor()
    expect(await size.getByRole('cell').allInnerTexts()).toEqual(['size', 'large', '–', 'small'])
    expect(page.url()).toContain('resource=')
    expect(tab.errors).toEqual([])
  })

  test('repairs are paused and resumed, each with a reason and Ctrl Enter', async () => {
    await using tab = await openTab(stage.browser, `${stage.fleet.urls[0]}#/drift`)
    const { page } = tab
    const pause = stage.fleet.one.space('fleet').flag('pause/machine')
    await page.locator('.rail li', { hasText: 'machine in fleet' }).getByRole('button').click()
    await page.getByRole('dialog', { name: 'machine in fleet' }).waitFor()
    await page.keyboard.press('2')
    await page.getByRole('dialog').getByLabel('Reason').fill('incident 12')
    expect(pause.get().value).toBe(false)
    await page.keyboard.press('Control+Enter')
    await page.getByLabel('Your name').fill('ben')
    await page.keyboard.press('Enter')
    await page.getByText('Repairs are paused').first().waitFor()
    expect(pause.get().value).toBe(true)
    await page.getByRole('button', { name: 'resume repairs' }).click()
    await page.getByRole('dialog', { name: 'machine in fleet' }).waitFor()
    await page.keyboard.press('2')
    await page.getByRole('dialog').getByLabel('Reason').waitFor()
    await page.keyboard.press('Control+Enter')
    await page.getByText('Repairs are paused').first().waitFor({ state: 'detached' })
    expect(pause.get().value).toBe(false)
    expect(tab.errors).toEqual([])
  })

  test('the audit screen lists the newest lines first, and verifies the hash chain', async () => {
    await using tab = await openTab(stage.browser, `${stage.fleet.urls[0]}#/audit`)
    const { page } = tab
    await page.getByRole('heading', { name: /entr(y|ies), unaltered/ }).waitFor()
    const [conflict] = await Array.fromAsync(stage.fleet.one.conflicts.list({ space: 'shop', rule: 'fields' }))
    stage.fleet.one.conflicts.assign(conflict?.id ?? '', { to: 'ada', agent: 'ben', reason: 'she knows them' })
    const first = page.getByRole('row').nth(1)
    await first.getByText('ben assigned order-311 to ada').waitFor()
    expect(await first.innerText()).not.toContain('she knows them')
    await page.getByRole('link', { name: 'By policies' }).click()
    await page.getByRole('heading', { name: 'No matching lines' }).waitFor()
    const { last } = await stage.fleet.one.conflicts.verifyAudit()
    await page.keyboard.press('v')
    await page.getByText(last).waitFor()
    expect(tab.errors).toEqual([])
  })
})
