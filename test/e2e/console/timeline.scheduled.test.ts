/** The page of the timeline, and every screen as it was. */
import { expect, test } from 'vitest'
import { openTab } from './browser.ts'
import { writeNight } from './night.ts'
import { describeWithFleet } from './stage.ts'

const phone = { viewport: { width: 390, height: 844 }, hasTouch: true, isMobile: true }

describeWithFleet('the timeline', (stage) => {
  test('by keyboard: what happened, and which agents were on the node that went away', async () => {
    await writeNight(stage.fleet.one)
    await using tab = await openTab(stage.browser, `${stage.fleet.urls[0]}#/night`)
    const { page } = tab
    await page.locator('.night input').waitFor()
    await page.keyboard.press('t')
    for (const event of ['cairo went away', 'The budget tokens ran out', 'lima was back']) {
      await page.keyboard.press('ArrowLeft')
      await page.locator('.night > p').getByText(event).waitFor()
    }
    await page.getByRole('button', { name: 'Back to now' }).waitFor()
    await page.keyboard.press('Tab')
    await page.keyboard.press('g')
    await page.keyboard.press('f')
    await page.getByRole('row', { name: /billing-7.*Idle.*cairo/ }).waitFor()
    await page.keyboard.press('Escape')
    await page.getByRole('button', { name: 'Back to now' }).waitFor({ state: 'detached' })
    await page.getByRole('row', { name: /writer-4.*Away.*was on cairo, which is away/ }).waitFor()
    expect(tab.faults).toEqual([])
  })

  test('nothing can be sent from an earlier moment', async () => {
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
    expect(tab.faults).toEqual([])
  })

  test('on a phone, a touch leads to an earlier moment and back', async () => {
    await using tab = await openTab(stage.browser, `${stage.fleet.urls[0]}#/night`, phone)
    const { page } = tab
    await page.locator('.night input').tap()
    await page.getByRole('button', { name: 'Back to now' }).tap()
    await page.getByRole('button', { name: 'Back to now' }).waitFor({ state: 'detached' })
    const overflow = 'document.documentElement.scrollWidth - innerWidth'
    expect([page.url().includes('at='), await page.evaluate(overflow)]).toEqual([false, 0])
    expect(tab.faults).toEqual([])
  })

  test('a slow node: the page says nothing before the answer is there', async () => {
    const context = await stage.browser.newContext()
    const page = await context.newPage()
    let answer = (): void => undefined
    const isDue = new Promise<void>((resolve) => (answer = resolve))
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
    answer()
    await page.locator('h1').waitFor()
    await context.close()
  })
})
