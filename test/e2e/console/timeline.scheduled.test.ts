/** The timeline screen, and point-in-time views of the other screens. */
import { expect, test } from 'vitest'
import { openTab } from './browser.ts'
import { writeIncidentJournal } from './incident-journal.ts'
import { describeWithFleet } from './suite.ts'

const phone = { viewport: { width: 390, height: 844 }, hasTouch: true, isMobile: true }

describeWithFleet('the timeline', (stage) => {
  test('stepping through events by keyboard shows which agents were on a node before it became unreachable', async () => {
    await writeIncidentJournal(stage.fleet.one)
    await using tab = await openTab(stage.browser, `${stage.fleet.urls[0]}#/timeline`)
    const { page } = tab
    await page.locator('.timeline-view input').waitFor()
    await page.keyboard.press('t')
    for (const event of ['cairo became unreachable', 'Budget tokens was exhausted', 'lima became reachable again']) {
      await page.keyboard.press('ArrowLeft')
      await page.locator('.timeline-view > p').getByText(event).waitFor()
    }
    await page.getByRole('button', { name: 'Back to now' }).waitFor()
    await page.keyboard.press('Tab')
    await page.keyboard.press('g')
    await page.keyboard.press('f')
    await page.getByRole('row', { name: /billing-7.*Idle.*cairo/ }).waitFor()
    await page.keyboard.press('Escape')
    await page.getByRole('button', { name: 'Back to now' }).waitFor({ state: 'detached' })
    await page.getByRole('navigation', { name: 'Fleet' }).getByRole('link', { name: 'Agents' }).click()
    await page.getByRole('row', { name: /writer-4.*Offline.*was on cairo, which is unreachable/ }).waitFor()
    expect(tab.errors).toEqual([])
  })

  test('a point-in-time view is read-only', async () => {
    await using tab = await openTab(stage.browser, `${stage.fleet.urls[0]}#/inbox?at=${Date.now() - 1}`)
    const { page } = tab
    const open = async () =>
      (await Array.fromAsync(stage.fleet.one.conflicts.list())).map(({ id, owner }) => [id, owner])
    const before = await open()
    await page.locator('.inbox > li').first().waitFor()
    await page.keyboard.press('a')
    await page.keyboard.press('s')
    expect(await page.locator('dialog').count()).toBe(0)
    await page.locator('.inbox a').first().click()
    await page.locator('.panel, .split').first().waitFor()
    for (const key of ['1', '2', 'Control+Enter']) await page.keyboard.press(key)
    expect(await open()).toEqual(before)
    expect(tab.errors).toEqual([])
  })

  test('on a phone, a tap selects a past time, and another returns to the present', async () => {
    await using tab = await openTab(stage.browser, `${stage.fleet.urls[0]}#/timeline`, phone)
    const { page } = tab
    await page.locator('.timeline-view input').tap()
    await page.getByRole('button', { name: 'Back to now' }).tap()
    await page.getByRole('button', { name: 'Back to now' }).waitFor({ state: 'detached' })
    const overflow = 'document.documentElement.scrollWidth - innerWidth'
    expect([page.url().includes('at='), await page.evaluate(overflow)]).toEqual([false, 0])
    expect(tab.errors).toEqual([])
  })

  test('the page stays blank until a slow node has responded', async () => {
    const context = await stage.browser.newContext()
    const page = await context.newPage()
    let respond = (): void => undefined
    const isDue = new Promise<void>((resolve) => (respond = resolve))
    await page.routeWebSocket(/stream/, (socket) => {
      const server = socket.connectToServer()
      server.onMessage(async (message) => {
        await isDue
        socket.send(message)
      })
    })
    await page.goto(stage.fleet.urls[0])
    await page.locator('main').waitFor()
    expect((await page.locator('main').textContent())?.trim()).toBe('')
    respond()
    await page.locator('h1').waitFor()
    await context.close()
  })
})
