// @module-tag nightly
/** The console's first page. With `UPDATE_DOCS=1`, the first test writes docs/guide/console.png. */
import { join } from 'node:path'
import type { Locator, Page } from 'playwright-core'
import { expect, test } from 'vitest'
import { daemon, skein } from '../../support/cli/cli.test-kit.ts'
import { temporaryDir } from '../../support/service/http/server.test-kit.ts'
import { violations } from './accessibility.ts'
import { openBoardFleet } from './board-fleet.ts'
import { openTab } from './browser.ts'
import { describeInBrowser } from './suite.ts'

const region = (page: Page, name: string): Locator => page.getByRole('region', { name })

/** Returns the arguments of each command that a section shows. */
async function commandsIn(section: Locator): Promise<string[][]> {
  await section.waitFor()
  return (await section.locator('.command code').allTextContents()).map((text) => text.split(' ').slice(1))
}

describeInBrowser('the first page', (stage) => {
  test('shows the nodes, spaces and open conflicts, and offers a feature once it is in use', async () => {
    await using fleet = await openBoardFleet()
    await using tab = await openTab(stage.browser, fleet.url, { viewport: { width: 1180, height: 660 } })
    const { page } = tab
    const conflict = region(page, 'Open conflicts').getByRole('listitem')
    expect(await conflict.innerText()).toMatch(/card\/2.*in board.*ada.*bob/s)
    await page.getByRole('heading', { name: '3 nodes, converged', exact: true }).waitFor()
    await page.getByRole('img', { name: 'oslo has links to 2 of 2 peers' }).waitFor()
    expect(await region(page, 'Spaces').getByRole('link').allTextContents()).toEqual(['board', 'docs', 'usage'])
    expect(await page.locator('body').innerText()).not.toMatch(/Tasks|Agents|Budgets|Drift|Memory|second node/)
    if (process.env['UPDATE_DOCS'] === '1') {
      // The first round trips include the time that this process took to bundle the console.
      await page.waitForTimeout(10_000)
      await page.screenshot({ path: join(import.meta.dirname, '../../../docs/guide/console.png') })
    }
    expect(await violations(page)).toEqual([])

    const board = fleet.network.nodes[0]?.space('board')
    await board?.tasks.add('review/2', { input: {} })
    board?.presence.set({ doing: 'planning' })
    await page.getByRole('link', { name: 'Tasks' }).waitFor()
    await page.getByRole('link', { name: 'Agents' }).waitFor()
    await conflict.getByRole('link').click()
    await page.getByRole('heading', { name: /card\/2/, level: 1 }).waitFor()
    expect(tab.errors).toEqual([])
  })

  test('reports an isolation before the failure detector has given up on every peer', async () => {
    await using fleet = await openBoardFleet()
    await using tab = await openTab(stage.browser, fleet.url)
    await fleet.network.partition([0], { mode: 'reset' })
    await tab.page.getByText('links to 0 of its 2 peers').waitFor()
    expect(await tab.page.locator('h1').innerText()).toMatch(/^(oslo has no link to any peer|2 of 3 nodes unreachable)/)
  })

  test.each([
    ['without a join token', []],
    ['with a join token', ['--join-token-file', 'join.token']],
  ])('the commands of an empty node %s write an entry and add a node', async (_name, flags) => {
    await using folder = await temporaryDir()
    const options = { cwd: folder.path('.') }
    await skein(['join-token', 'new', 'join.token'], options)
    await using first = await daemon(['--dir', 'first', '--http-auth', 'token', ...flags], options)
    await using tab = await openTab(stage.browser, (await skein(['ui', '--dir', first.ready.dir], options)).out.trim())
    const { page } = tab
    const commands = [
      ...(await commandsIn(region(page, 'Write an entry'))),
      ...(await commandsIn(region(page, 'Add a second node'))),
    ]
    const [up, ...upFlags] = commands.pop() ?? []
    expect(up).toBe('up')
    for (const words of commands) expect(await skein(words, options)).toMatchObject({ code: 0 })
    await region(page, 'Spaces').getByRole('link', { name: 'tasks' }).waitFor()
    await using second = await daemon(upFlags, options)
    await page.getByRole('heading', { name: '2 nodes, converged' }).waitFor()
    expect((await skein(['get', 'tasks', 't-1', '--node', second.ready.http])).out).toContain('todo')
    expect(await page.locator('.first-step').count()).toBe(0)
    expect(tab.errors).toEqual([])
  })

  test('a node that does not listen for peers says so, and tells a reader nothing of its socket', async () => {
    await using folder = await temporaryDir()
    const dir = ['--dir', folder.path('data')]
    await using node = await daemon([...dir, '--listen', 'none', '--http-auth', 'token'])
    await using tab = await openTab(stage.browser, (await skein(['ui', ...dir])).out.trim())
    await region(tab.page, 'Add a second node').getByText('does not listen for peers').waitFor()
    const { out } = await skein(['key', 'agent', 'new', 'ann', '--grant', 'read', '--json', ...dir])
    const headers = { authorization: `Bearer ${(JSON.parse(out) as { token: string }).token}` }
    const status: unknown = await (await fetch(`${node.ready.http}/v1/status`, { headers })).json()
    expect(status).toHaveProperty('node', node.ready.node)
    expect(status).not.toHaveProperty('socket')
  })
})
