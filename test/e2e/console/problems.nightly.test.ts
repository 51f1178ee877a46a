/** Problems on the first page and on the page of an agent: keyboard use, accessibility, and an unresponsive node. */
import { join } from 'node:path'
import { beforeAll, expect, test } from 'vitest'
import { openTab } from './browser.ts'
import { fleetNames, openTaskFleet, type FleetName } from './task-fleets.ts'
import { violations } from './accessibility.ts'
import { writeManagedAgents } from './managed-agents.ts'
import { describeInBrowser, describeWithFleet } from './suite.ts'

describeWithFleet('an unhealthy fleet', (stage) => {
  beforeAll(() => writeManagedAgents(stage.fleet.one))

  test('an operator navigates to a failing agent and stops it, by keyboard', async () => {
    await using tab = await openTab(stage.browser, stage.fleet.urls[0])
    const { page } = tab
    await page.evaluate(() => localStorage.setItem('skein-name', 'ann'))
    await page.reload()
    await page.getByRole('heading', { name: /^2 nodes, .*; 2 problems$/ }).waitFor()
    expect(await page.locator('.row-list li').first().textContent()).toMatch(
      /^\s*No usable model key.*fay-inc and gus-inc.*Add a key/s,
    )
    const isAt = (text: string): Promise<boolean> => page.evaluate(`document.activeElement.textContent === '${text}'`)
    for (let row = 0; row < 10 && !(await isAt('ada is not running')); row++) await page.keyboard.press('j')
    await page.keyboard.press('Enter')
    await page.getByRole('heading', { name: 'ada is not running' }).waitFor()
    await page.getByText('ada-inc has had no replies for 4 min.').waitFor()
    await page.getByText('models.temperature = 0.2').waitFor()
    await page.getByText('Roll back the plan').waitFor()
    await page.keyboard.press('2')
    await page.getByLabel('Reason').fill('incident 12')
    await page.keyboard.press('Control+Enter')
    await page.getByText('Start it', { exact: true }).waitFor()
    const held = stage.fleet.one.space('cloud').record('hold/agent/ada')
    expect(held.get().value).toMatchObject({ stop: { by: 'ann', reason: 'incident 12' } })
    await page.keyboard.press('2')
    await page.getByLabel('Reason').waitFor()
    await page.keyboard.press('Control+Enter')
    await page.getByText('Stop it', { exact: true }).waitFor()
    expect(tab.errors).toEqual([])
  })

  test.each([
    ['light', 1280],
    ['dark', 390],
  ] as const)('axe-core finds no violation on the agent page (%s, %i pixels)', async (colorScheme, width) => {
    await using tab = await openTab(stage.browser, `${stage.fleet.urls[0]}#/agent/ada?space=cloud`, {
      colorScheme,
      viewport: { width, height: 844 },
    })
    await tab.page.locator('.panel input').first().waitFor({ state: 'attached' })
    expect(await violations(tab.page)).toEqual([])
  })

  test('a revisited screen shows its cached content while the node is unresponsive', async () => {
    const context = await stage.browser.newContext()
    const page = await context.newPage()
    let isUnresponsive = false
    await page.routeWebSocket(/stream/, (socket) => {
      const server = socket.connectToServer()
      server.onMessage((message) => isUnresponsive || socket.send(message))
    })
    await page.goto(stage.fleet.urls[0])
    await page.locator('.row-list li').first().waitFor()
    await page.evaluate("location.hash = '#/agents'")
    await page.getByRole('row').first().waitFor()
    isUnresponsive = true
    await page.evaluate("location.hash = '#/fleet'")
    await page.getByText('No usable model key').waitFor()
    await context.close()
  })
})

/** The heading, the lists with their first rows, and the optional navigation items. */
const pages: Readonly<
  Record<FleetName, readonly [heading: string, lists: readonly string[], optionalItems: readonly string[]]>
> = {
  busy: ['1 node, no peers', [], ['Tasks', 'Budgets', 'Audit']],
  unhealthy: [
    '1 node, no peers; 2 problems',
    ['Needs action: No usable model key', 'Recovering automatically: ada is not running'],
    ['Tasks', 'Budgets', 'Drift', 'Audit'],
  ],
  idle: ['1 node, no peers', [], ['Tasks', 'Audit']],
  fresh: ['1 node, no peers', [], []],
}

const firstLines = `Array.from(document.querySelectorAll('.row-list:has(li)'), (list) =>
  (list.querySelector('h2')?.firstChild.textContent ?? '') + ': ' + list.querySelector('.title').textContent)`

describeInBrowser('four fleets', (stage) => {
  test.each(fleetNames)(
    '%s: the first page is correct and accessible in light mode, in dark mode and on a phone',
    async (name) => {
      await using fleet = await openTaskFleet(name)
      await using tab = await openTab(stage.browser, fleet.url)
      const { page } = tab
      const [heading, lists, optionalItems] = pages[name]
      await page.getByRole('heading', { name: heading, exact: true }).waitFor()
      await expect.poll(() => page.evaluate<readonly string[]>(firstLines)).toEqual(lists)
      await expect
        .poll(() => page.locator('.side .nav-items a').allTextContents())
        .toEqual(['Fleet', expect.stringMatching('Conflicts'), 'Data', ...optionalItems])
      if (name === 'unhealthy') await page.getByRole('link', { name: 'No worker handles refnud tasks' }).waitFor()
      for (const [colorScheme, width] of [
        ['light', 1280],
        ['dark', 1280],
        ['light', 390],
      ] as const) {
        await page.emulateMedia({ colorScheme })
        await page.setViewportSize({ width, height: 800 })
        expect(await violations(page)).toEqual([])
        const folder = process.env['SKEIN_PICTURES']
        await page.screenshot({
          fullPage: true,
          ...(folder !== undefined && { path: join(folder, `${name}-${colorScheme}-${width}.png`) }),
        })
      }
      expect(tab.errors).toEqual([])
    },
  )
})
