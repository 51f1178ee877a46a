/**
 * Every screen at four widths, in light and dark: nothing is cut off, nothing breaks the content policy, and everything has
 * a name for people who do not see it. Then the same with values that attack the reader.
 */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { Page } from 'playwright-core'
import { beforeAll, expect, test } from 'vitest'
import { openTab } from './browser.ts'
import { writeNight } from './night.ts'
import { writePaidAgents } from './paid-agents.ts'
import { describeWithFleet } from './stage.ts'

const widths = [1440, 768, 390, 320]

/** What sticks out to the right of the page, and controls without a name. As text: see bench/service/console.ts. */
const mistakes = `(() => {
  const width = document.documentElement.clientWidth
  const scrolls = (one) => one !== null && (['auto', 'scroll', 'hidden', 'clip'].includes(getComputedStyle(one).overflowX) || scrolls(one.parentElement))
  const found = []
  if (document.documentElement.scrollWidth > width) found.push('the page scrolls sideways')
  for (const one of document.querySelectorAll('main *')) {
    const { right, width: own } = one.getBoundingClientRect()
    if (own > 0 && right > width + 1 && !scrolls(one.parentElement)) found.push('cut off: ' + one.outerHTML.slice(0, 120))
  }
  for (const one of document.querySelectorAll('a, button, input, select, textarea')) {
    const name = one.getAttribute('aria-label') ?? one.title ?? ''
    const labels = Array.from(one.labels ?? [], (label) => label.textContent).join('')
    if ((name + one.textContent + labels).trim() === '') found.push('without a name: ' + one.outerHTML.slice(0, 120))
  }
  return found
})()`

describeWithFleet('every screen', (stage) => {
  let places: readonly string[]
  beforeAll(async () => {
    const [conflict] = await Array.fromAsync(stage.fleet.one.conflicts.list({ space: 'shop', rule: 'one receipt' }))
    const awayMs = await writeNight(stage.fleet.one)
    writePaidAgents(stage.fleet.one)
    places = [
      'now',
      'night',
      'inbox',
      `night?at=${awayMs}`,
      `conflict/${conflict?.id}`,
      'fleet',
      'agent/support-3',
      'agent/ada?space=cloud',
      'work',
      'work/shop/refund%2F881',
      'world',
      'data',
      'data/shop',
      'data/shop/order-311',
      'audit',
      'budgets',
      'budgets/shop/refunds',
      `node/${stage.fleet.two.id}`,
      `alike/${conflict?.id}`,
    ]
  })
  /** Opens each place in one tab, as a user does. */
  async function visit(
    colorScheme: 'light' | 'dark',
    look: (page: Page, place: string) => Promise<void>,
  ): Promise<void> {
    await using tab = await openTab(stage.browser, stage.fleet.urls[0], { colorScheme })
    for (const place of places) {
      await tab.page.evaluate(`location.hash = '#/${place}'`)
      await tab.page.locator('main h1').first().waitFor()
      await look(tab.page, place)
    }
    expect(tab.faults).toEqual([])
  }

  test.each(['light', 'dark'] as const)('fits at every width (%s)', async (colorScheme) => {
    const found: string[] = []
    await visit(colorScheme, async (page, place) => {
      for (const width of widths) {
        await page.setViewportSize({ width, height: 900 })
        const here = await page.evaluate<readonly string[]>(mistakes)
        found.push(...here.map((mistake) => `${place} at ${width}: ${mistake}`))
      }
    })
    expect(found).toEqual([])
  })

  test('the pictures in the guide can be made', async () => {
    const folder = join(import.meta.dirname, '../../../docs/guide')
    await visit('light', async (page, place) => {
      const name = place.includes('?at=') ? 'past' : (place.split('/')[0] ?? '')
      if (!['now', 'past', 'conflict'].includes(name)) return
      await page.setViewportSize({ width: 1280, height: 800 })
      const picture = await page.screenshot({ type: 'png' })
      expect(picture.length).toBeGreaterThan(10_000)
      if (process.env['UPDATE_DOCS'] === '1') await writeFile(join(folder, `console-${name}.png`), picture)
    })
  })

  test('hostile values are shown as text, and no script in them runs', async () => {
    const markup = '<img src=x onerror="alert(1)"><script>alert(2)</script>'
    const reversed = 'paid\u202Edeifirev\u0007'
    const space = stage.fleet.one.space('shop')
    const evil = space.as({ agent: markup, reason: reversed })
    await evil.record(`order-${markup}`).set({ [markup]: reversed, long: 'x'.repeat(64_000) }).durable
    await evil.record(`order-${'n'.repeat(480)}`).set({ status: reversed }).durable
    await evil.tasks.add(`review/${markup}`, { input: { note: reversed } })
    const before = places
    places = [...before, `data/shop/${encodeURIComponent(`order-${markup}`)}`, `agent/${encodeURIComponent(markup)}`]
    const found: string[] = []
    await visit('light', async (page, place) => {
      page.once('dialog', () => found.push(`${place}: a script has run`))
      await page.setViewportSize({ width: 390, height: 900 })
      found.push(...(await page.evaluate<readonly string[]>(mistakes)).map((mistake) => `${place}: ${mistake}`))
      const text = (await page.locator('body').textContent()) ?? ''
      if (['\u202E', '\u0007'].some((one) => text.includes(one)))
        found.push(`${place}: a hidden character is not made visible`)
    })
    places = before
    expect(found).toEqual([])
  })
})
