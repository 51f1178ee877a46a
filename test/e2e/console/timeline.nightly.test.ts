/** The screen of recent events. */
import { expect, test } from 'vitest'
import { openTab } from './browser.ts'
import { writeIncidentJournal } from './incident-journal.ts'
import { describeWithFleet } from './suite.ts'

describeWithFleet('the timeline', (stage) => {
  test('events are listed newest first, and the agents of an unreachable node stay listed', async () => {
    await writeIncidentJournal(stage.fleet.one)
    await using tab = await openTab(stage.browser, `${stage.fleet.urls[0]}#/timeline`)
    const { page } = tab
    await page.getByRole('heading', { name: 'Events of the last 6 hours' }).waitFor()
    expect((await page.locator('.feed li > :last-child').allTextContents()).slice(0, 3)).toEqual([
      'cairo became unreachable, with 3 agents',
      'Budget tokens was exhausted',
      'lima became reachable again',
    ])
    await page.keyboard.press('g')
    await page.keyboard.press('f')
    await page.getByRole('navigation', { name: 'Fleet' }).getByRole('link', { name: 'Agents' }).click()
    await page.getByRole('row', { name: /writer-4.*Offline.*was on cairo, which is unreachable/ }).waitFor()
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
