/**
 * Every screen at four widths, in light and dark: nothing overflows, nothing violates the Content Security Policy, and
 * every control has an accessible name. The same checks are repeated with hostile values.
 */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { Page } from 'playwright-core'
import { beforeAll, expect, test } from 'vitest'
import { openTab } from './browser.ts'
import { writeIncidentJournal } from './incident-journal.ts'
import { writeManagedAgents } from './managed-agents.ts'
import { describeWithFleet } from './suite.ts'

const widths = [1440, 768, 390, 320]

/** Finds overflowing elements and unnamed controls. A string, because only the console package has the DOM's types. */
const findDefects = `(() => {
  const width = document.documentElement.clientWidth
  const scrolls = (item) => item !== null && (['auto', 'scroll', 'hidden', 'clip'].includes(getComputedStyle(item).overflowX) || scrolls(item.parentElement))
  const found = []
  if (document.documentElement.scrollWidth > width) found.push('the page scrolls sideways')
  for (const item of document.querySelectorAll('main *')) {
    const { right, width: own } = item.getBoundingClientRect()
    if (own > 0 && right > width + 1 && !scrolls(item.parentElement)) found.push('cut off: ' + item.outerHTML.slice(0, 120))
  }
  for (const cell of document.querySelectorAll('main td')) {
    const { width: own, height } = cell.getBoundingClientRect()
    if (height > 0 && own < 20 && cell.textContent.trim().length > 3) found.push('squeezed: ' + cell.outerHTML.slice(0, 120))
  }
  for (const item of document.querySelectorAll('a, button, input, select, textarea')) {
    const name = item.getAttribute('aria-label') ?? item.title ?? ''
    const labels = Array.from(item.labels ?? [], (label) => label.textContent).join('')
    if ((name + item.textContent + labels).trim() === '') found.push('without a name: ' + item.outerHTML.slice(0, 120))
  }
  return found
})()`

describeWithFleet('every screen', (stage) => {
  let routes: readonly string[]
  beforeAll(async () => {
    const [conflict] = await Array.fromAsync(stage.fleet.one.conflicts.list({ space: 'shop', rule: 'one receipt' }))
    await writeIncidentJournal(stage.fleet.one)
    writeManagedAgents(stage.fleet.one)
    routes = [
      'fleet',
      'timeline',
      'conflicts',
      `conflict/${conflict?.id}`,
      'replication',
      'agents',
      'agent/support-3',
      'agent/ada?space=cloud',
      'tasks',
      'tasks/shop/refund%2F881',
      'drift',
      'data',
      'data/shop',
      'data/shop/order-311',
      'changes/shop?by=support-3',
      'undo/shop?by=ada&since=0',
      'audit',
      'budgets',
      'budgets/shop/refunds',
      `node/${stage.fleet.two.id}`,
      `similar/${encodeURIComponent(conflict?.group ?? '')}?space=shop`,
    ]
  })
  /** Opens each route in one tab, as a user does. */
  async function visit(
    colorScheme: 'light' | 'dark',
    check: (page: Page, route: string) => Promise<void>,
  ): Promise<void> {
    await using tab = await openTab(stage.browser, stage.fleet.urls[0], { colorScheme })
    for (const route of routes) {
      await tab.page.evaluate(`location.hash = '#/${route}'`)
      await tab.page.locator('main h1').first().waitFor()
      await check(tab.page, route)
    }
    expect(tab.errors).toEqual([])
  }

  test.each(['light', 'dark'] as const)('fits at every width (%s)', { tags: 'nightly' }, async (colorScheme) => {
    const found: string[] = []
    await visit(colorScheme, async (page, route) => {
      for (const width of widths) {
        await page.setViewportSize({ width, height: 900 })
        const here = await page.evaluate<readonly string[]>(findDefects)
        found.push(...here.map((defect) => `${route} at ${width}: ${defect}`))
      }
    })
    expect(found).toEqual([])
  })

  test('the screenshot of a conflict for the guide can be generated', { tags: 'nightly' }, async () => {
    const folder = join(import.meta.dirname, '../../../docs/guide')
    await visit('light', async (page, route) => {
      if (!route.startsWith('conflict/')) return
      await page.getByText('Surrounding history').waitFor()
      await page.setViewportSize({ width: 1280, height: 800 })
      const picture = await page.screenshot({ type: 'png' })
      expect(picture.length).toBeGreaterThan(10_000)
      if (process.env['UPDATE_DOCS'] === '1') await writeFile(join(folder, 'console-conflict.png'), picture)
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
    const before = routes
    routes = [...before, `data/shop/${encodeURIComponent(`order-${markup}`)}`, `agent/${encodeURIComponent(markup)}`]
    const found: string[] = []
    await visit('light', async (page, route) => {
      page.once('dialog', () => found.push(`${route}: a script has run`))
      await page.setViewportSize({ width: 390, height: 900 })
      found.push(...(await page.evaluate<readonly string[]>(findDefects)).map((defect) => `${route}: ${defect}`))
      const text = (await page.locator('body').textContent()) ?? ''
      if (['\u202E', '\u0007'].some((item) => text.includes(item)))
        found.push(`${route}: a hidden character is not made visible`)
    })
    routes = before
    expect(found).toEqual([])
  })
})
