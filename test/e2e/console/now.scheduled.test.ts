/** The first page and the page of an agent: by keyboard alone, for screen readers, and with a node that does not answer any more. */
import { join } from 'node:path'
import axe from 'axe-core'
import type { Page } from 'playwright-core'
import { beforeAll, expect, test } from 'vitest'
import { openTab } from './browser.ts'
import { fleetNames, openOneOfFour, type FleetName } from './four-fleets.ts'
import { writePaidAgents } from './paid-agents.ts'
import { describeInBrowser, describeWithFleet } from './stage.ts'

interface Violation {
  readonly id: string
  readonly nodes: readonly { readonly html: string }[]
}

/** As text, because the page has other types. */
async function violations(page: Page): Promise<readonly string[]> {
  await page.evaluate(axe.source)
  const { violations: found } = await page.evaluate<{ readonly violations: readonly Violation[] }>('axe.run()')
  return found.map(({ id, nodes }) => `${id}: ${nodes[0]?.html}`)
}

describeWithFleet('a bad night', (stage) => {
  beforeAll(() => writePaidAgents(stage.fleet.one))

  test('by keyboard: from the heading to the agent, and it is stopped', async () => {
    await using tab = await openTab(stage.browser, stage.fleet.urls[0])
    const { page } = tab
    await page.evaluate(() => localStorage.setItem('skein-name', 'ann'))
    await page.reload()
    await page.getByRole('heading', { name: '3 customers have no agent' }).waitFor()
    expect(await page.locator('.hurt li').first().textContent()).toMatch(
      /^\s*No model key works.*fay-inc and gus-inc.*adds a key/s,
    )
    const isAt = (text: string): Promise<boolean> => page.evaluate(`document.activeElement.textContent === '${text}'`)
    for (let row = 0; row < 10 && !(await isAt('ada does not run')); row++) await page.keyboard.press('j')
    await page.keyboard.press('Enter')
    await page.getByRole('heading', { name: 'ada does not run' }).waitFor()
    await page.getByText('ada-inc has had no answer for 4 min.').waitFor()
    await page.getByText('models.temperature = 0.2').waitFor()
    await page.getByText('Back to the plan before').waitFor()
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
    expect(tab.faults).toEqual([])
  })

  test.each([
    ['light', 1280],
    ['dark', 390],
  ] as const)('axe-core finds no fault on the page of an agent (%s, %i pixels)', async (colorScheme, width) => {
    await using tab = await openTab(stage.browser, `${stage.fleet.urls[0]}#/agent/ada?space=cloud`, {
      colorScheme,
      viewport: { width, height: 844 },
    })
    await tab.page.locator('.panel input').first().waitFor({ state: 'attached' })
    expect(await violations(tab.page)).toEqual([])
  })

  test('a screen that was seen shows its content again, although the node does not answer', async () => {
    const context = await stage.browser.newContext()
    const page = await context.newPage()
    let isSilent = false
    await page.routeWebSocket(/stream/, (socket) => {
      const server = socket.connectToServer()
      server.onMessage((message) => isSilent || socket.send(message))
    })
    await page.goto(stage.fleet.urls[0])
    await page.locator('.hurt li').first().waitFor()
    await page.evaluate("location.hash = '#/fleet'")
    await page.getByRole('row').first().waitFor()
    isSilent = true
    await page.evaluate("location.hash = '#/now'")
    await page.getByText('No model key works').waitFor()
    await context.close()
  })
})

/** The heading, the lists with their first lines, and the places of the menu that are not always there. */
const pages: Readonly<
  Record<FleetName, readonly [heading: string, lists: readonly string[], places: readonly string[]]>
> = {
  busy: [
    '3 agents work',
    ['At work: Refund fails', 'Next: 2 tasks in shop', 'Last done: Refund 4711, amount 40'],
    ['Budgets', 'Audit'],
  ],
  troubled: [
    '3 customers have no agent',
    [
      'Needs you: No model key works',
      'Mends itself: ada does not run',
      'At work: Refund fails',
      'Next: 3 tasks in shop',
      'Last done: Refund 4711, amount 40',
    ],
    ['Budgets', 'World', 'Audit'],
  ],
  quiet: ['All work is done', ['Last done: Refund 4711, amount 40'], ['Audit']],
  fresh: ['This node runs, and no agent has worked yet', [': Coding agents in a repository'], []],
}

const firstLines = `Array.from(document.querySelectorAll('.hurt'), (one) =>
  (one.querySelector('h2')?.firstChild.textContent ?? '') + ': ' + one.querySelector('.what').textContent)`

describeInBrowser('four fleets', (stage) => {
  test.each(fleetNames)('%s: the page says it in light, in the dark and on a phone', async (name) => {
    await using fleet = await openOneOfFour(name)
    await using tab = await openTab(stage.browser, fleet.url)
    const { page } = tab
    const [heading, lists, places] = pages[name]
    await page.getByRole('heading', { name: heading }).waitFor()
    await expect.poll(() => page.evaluate<readonly string[]>(firstLines)).toEqual(lists)
    await expect
      .poll(() => page.locator('.side .places a').allTextContents())
      .toEqual(['Now', expect.stringMatching('Decisions'), 'Fleet', 'Work', 'Data', ...places])
    if (name === 'troubled') await page.getByRole('link', { name: 'No program does the task refnud' }).waitFor()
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
    expect(tab.faults).toEqual([])
  })
})
