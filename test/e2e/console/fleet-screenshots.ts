/**
 * Takes the screenshots of docs/guide/replication.md: the Replication page before, during and after a partition of four
 * nodes. It needs Chromium, and takes two minutes. `replication.nightly.test.ts` takes the one of 100 nodes.
 *
 *     node test/e2e/console/fleet-screenshots.ts [--out DIR]
 */
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import type { Page } from 'playwright-core'
import { defaultPlugins } from '../../../packages/cli/daemon/plugins.ts'
import { cluster } from '../../../packages/testing/cluster/index.ts'
import { createHttp } from '../../../src/service/http/create-http-api.ts'
import type { SkeinNode } from '../../../src/node/node.ts'
import { skein } from '../../support/cli/cli.test-kit.ts'
import { captureWholePage, openBrowser, openTab } from './browser.ts'

const { values } = parseArgs({ options: { out: { type: 'string' } } })
const folder = values.out ?? join(import.meta.dirname, '../../../docs/guide')
await using browser = await openBrowser()

async function capture(page: Page, name: string, heading: RegExp): Promise<void> {
  await page.getByRole('heading', { name: heading }).waitFor({ timeout: 180_000 })
  const path = join(folder, `fleet-${name}.png`)
  await captureWholePage(page, path)
  console.log(path)
}

/** Makes one write every `everyMs`, on each node in turn. */
async function write(nodes: readonly SkeinNode[], durationMs: number, everyMs: number): Promise<void> {
  for (let turn = 0; turn < durationMs / everyMs; turn++) {
    const node = nodes[turn % nodes.length] as SkeinNode
    if (turn % 7 === 6) node.space('metrics').counter('requests').incr()
    else
      node
        .space('orders')
        .record(`order-${node.settings.name}-${turn % 25}`)
        .set({ step: turn, at: Date.now() })
    await sleep(everyMs)
  }
}

await using fleet = await cluster(4, {
  transport: 'ws',
  node: (index) => ({ name: `h${index + 1}`, plugins: defaultPlugins({}) }),
})
const [h1, , h3] = fleet.nodes
await fleet.delay(4, { jitterMs: 2 })
await h1.space('config').register('region').set('eu').durable
const server = await createHttp({ node: h1, auth: 'none', port: 0 })
await using tab = await openTab(browser, `${server.url}/#/replication?space=config`)
await write(fleet.nodes, 1_000, 25)
await tab.page.getByLabel('Space', { exact: true }).selectOption('orders')
await write(fleet.nodes, 40_000, 25)
await capture(tab.page, 'before', /converged/)

await fleet.partition([0, 1], [2, 3], { mode: 'reset' })
for (const id of ['order-17', 'order-23']) {
  h1.space('orders').record(id).set({ status: 'shipped' })
  h3.space('orders').record(id).set({ status: 'cancelled' })
}
await write(fleet.nodes, 30_000, 25)
await capture(tab.page, 'during', /2 of 4 nodes unreachable/)
const { out, err } = await skein(['peers', '--clocks', '--space', 'orders', '--node', server.url])
console.log(out + err)

await fleet.heal()
await write(fleet.nodes, 25_000, 25)
await capture(tab.page, 'after', /converged/)
await server.close()
