/** The Replication page through a partition of three nodes, and with 100 nodes. */
import { join } from 'node:path'
import type { Page } from 'playwright-core'
import { expect, test } from 'vitest'
import { defaultPlugins } from '../../../packages/cli/daemon/plugins.ts'
import { cluster } from '../../../packages/testing/cluster/index.ts'
import { openNodeWithPlugins } from '../../support/node-with-plugins.ts'
import { serveNode } from '../../support/service/http/server.test-kit.ts'
import { violations } from './accessibility.ts'
import { captureWholePage, openTab } from './browser.ts'
import { statusOfPartitionedFleet } from './large-fleet.ts'
import { describeInBrowser } from './suite.ts'

async function expectAccessible(page: Page): Promise<void> {
  for (const colorScheme of ['light', 'dark'] as const) {
    await page.emulateMedia({ colorScheme })
    expect(await violations(page)).toEqual([])
  }
  await page.setViewportSize({ width: 320, height: 900 })
  expect(await page.evaluate('document.documentElement.scrollWidth')).toBe(320)
  await page.setViewportSize({ width: 1360, height: 900 })
}

const rowsOf = (page: Page, table: string) => page.getByRole('region', { name: table }).locator('tbody tr')

describeInBrowser('the Replication page', (stage) => {
  test('follows a partition and its repair without a reload', async () => {
    await using fleet = await cluster(3, { node: () => ({ plugins: defaultPlugins({}) }) })
    const [near, , far] = fleet.nodes
    await using served = await serveNode(near)
    await near.space('shop').record('order-1').set({ status: 'new' }).reached()
    await near.space('other').flag('on').enable().reached()
    await using tab = await openTab(stage.browser, `${served.server.url}/#/replication?space=other`)
    const { page } = tab
    await page.getByLabel('Space', { exact: true }).selectOption('shop')
    await page.getByText('skein peers --clocks --space shop').waitFor()
    await page.getByRole('heading', { name: '3 nodes, converged' }).waitFor()
    await page.getByRole('img', { name: 'node-0 has links to 2 of 2 peers' }).waitFor()

    await fleet.partition([0, 1], [2], { mode: 'reset' })
    near.space('shop').record('order-1').set({ status: 'shipped' })
    near.space('shop').counter('sales').incr()
    far.space('shop').record('order-1').set({ status: 'cancelled' })
    await page.getByRole('heading', { name: /^1 of 3 nodes unreachable since .* \(down, or a partition\)$/ }).waitFor()
    const [own, , lost] = await rowsOf(page, 'Version vectors').allInnerTexts()
    expect(own).toMatch(/node-0.*0 known/s)
    expect(lost).toMatch(/node-2.*unreachable.*ago, stale.*up to 2.*−2/s)
    expect(await page.locator('main').innerText()).not.toMatch(/caught up|converged/)
    await expectAccessible(page)

    await fleet.heal()
    await page.getByRole('heading', { name: '3 nodes, converged' }).waitFor()
    await page.getByRole('img', { name: /^1 conflict in \d+ changes/ }).waitFor()
    await rowsOf(page, 'Anti-entropy sessions')
      .filter({ hasText: /(Fetched|Sent) \d+ change/ })
      .first()
      .waitFor()
    await page.getByRole('img', { name: /^Lag from this node to linked peers: median .* samples?$/ }).waitFor()
    await expectAccessible(page)
    await page.getByRole('region', { name: 'Version vectors' }).getByRole('link', { name: 'node-2' }).click()
    await page.getByText('memory:2').waitFor()
    expect(tab.errors).toEqual([])
  })

  test('stays readable with 100 nodes', { timeout: 600_000 }, async () => {
    const status = await statusOfPartitionedFleet(100, 12)
    expect(status.clocks?.replicas).toHaveLength(100)
    const reporters = status.clocks?.replicas.filter(({ stale }) => !stale).map(({ node }) => node)
    const linked = status.nodes.filter((node) => node.linked).map(({ node }) => node)
    expect(linked.length).toBeGreaterThan(5)
    expect(reporters).toEqual(expect.arrayContaining(linked))
    expect(JSON.stringify(status).length).toBeLessThan(100_000)
    await using served = await serveNode(await openNodeWithPlugins({ memory: true, name: 'h1' }))
    served.node.replication.statusFor = () => Promise.resolve(status)
    await using tab = await openTab(stage.browser, `${served.server.url}/#/replication`)
    const { page } = tab
    await page.getByRole('heading', { name: '12 of 100 nodes unreachable' }).waitFor()
    if (process.env['UPDATE_DOCS'] === '1') {
      // Reduce the picture to 256 colours before committing it, or it exceeds the size limit for tracked files.
      await page.emulateMedia({ colorScheme: 'dark' })
      await captureWholePage(page, join(import.meta.dirname, '../../../docs/guide/fleet-100-nodes.png'))
    }
    expect(await page.locator('.graph .node').count()).toBe(100)
    const rows = rowsOf(page, 'Version vectors')
    expect((await rows.allInnerTexts()).map((text) => text.includes('unreachable'))).toEqual([
      false,
      ...Array.from({ length: 7 }, () => true),
    ])
    await expectAccessible(page)
    // The first row is that of the node itself.
    await page.getByRole('img', { name: /of 100 replicas have not confirmed/ }).hover({ position: { x: 300, y: 19 } })
    await page.getByText(/^h\d+ lacks \d+ changes? of h\d+\./).waitFor()
    await page.getByRole('button', { name: 'Show the whole matrix' }).click()
    await expect.poll(() => rows.count()).toBe(100)
    expect(tab.errors).toEqual([])
  })
})
