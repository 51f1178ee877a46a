/** Decisions in the console, by keyboard: each is applied once, despite concurrent changes and crashes. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Page } from 'playwright-core'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { daemon, skein } from '../../support/cli/cli.test-kit.ts'
import { freePort } from '../../cluster/ports.ts'
import { openTab } from './browser.ts'
import { describeWithFleet } from './suite.ts'

const heading = async (page: Page, text: RegExp | string): Promise<void> => {
  await page.locator('h1').filter({ hasText: text }).waitFor()
}

async function enterName(page: Page): Promise<void> {
  await page.getByRole('dialog').getByRole('textbox').waitFor()
  await page.keyboard.type('ada')
  await page.keyboard.press('Enter')
}

describeWithFleet('decisions', (stage) => {
  let dir: string
  beforeAll(async () => {
    dir = await mkdtemp(join(tmpdir(), 'skein-decide-'))
  })
  afterAll(async () => {
    await rm(dir, { recursive: true, force: true })
  })

  test('a double refund is decided with the keyboard, and the next conflict opens', async () => {
    await using tab = await openTab(stage.browser, `${stage.fleet.urls[0]}#/conflicts`)
    const { page } = tab
    await page.getByText(/refund-4417.* must have one receipt/).waitFor()
    await page.keyboard.press('Enter')
    await heading(page, 'refund-4417')
    // Nothing is selected, so nothing is sent.
    await page.keyboard.press('Control+Enter')
    await page.keyboard.press('2')
    await page.getByText('Only its rival values are removed').waitFor()
    // Escape leaves the field, and not the page.
    await page.getByRole('textbox', { name: 'Reason' }).fill('the first one was a mistake')
    await page.keyboard.press('Escape')
    await page.keyboard.press('Control+Enter')
    await enterName(page)
    await heading(page, /^(Approve|Did) refund/)
    await page.getByRole('status').getByText('Decided: Rule one receipt: refund-4417').waitFor()
    const [decided] = await Array.fromAsync(stage.fleet.one.conflicts.list({ space: 'shop', state: 'closed' }))
    expect(decided?.decisions).toMatchObject([
      { agent: 'ada', choice: { kind: 'pick' }, reason: 'the first one was a mistake' },
    ])
    expect(tab.errors).toEqual([])
  })

  test('a concurrent decision by another operator is shown, and a stale one is rejected', async () => {
    const [conflict] = await Array.fromAsync(stage.fleet.one.conflicts.list({ space: 'shop', rule: 'fields' }))
    if (conflict === undefined) throw new Error('there is no conflict')
    await using tab = await openTab(stage.browser, `${stage.fleet.urls[0]}#/conflict/${conflict.id}`)
    const { page } = tab
    await page.keyboard.press('1')
    await page.getByText('Only its rival values are removed').waitFor()
    // A second disputed field makes the selection stale.
    await stage.fleet.network.partition([1], { mode: 'reset' })
    while (stage.fleet.one.peers.list().some(({ linked }) => linked)) await new Promise((next) => setTimeout(next, 20))
    await stage.fleet.one.space('shop').record('order-311').set({ delivery: '1 May' }).durable
    await stage.fleet.two.space('shop').record('order-311').set({ delivery: '2 May' }).durable
    await stage.fleet.network.heal()
    await page.getByRole('row', { name: /^delivery/ }).waitFor()
    await page.getByRole('button', { name: /^Keep the side/ }).click()
    await enterName(page)
    await page.getByText('The conflict has changed, so nothing was decided.').waitFor()
    const conflictOnPeer = (): string => JSON.stringify(stage.fleet.two.conflicts.get(conflict.id))
    await expect.poll(conflictOnPeer).toMatch(/1 May.*2 May|2 May.*1 May/)
    const { revision } = stage.fleet.two.conflicts.get(conflict.id) ?? { revision: '' }
    await stage.fleet.two.conflicts.resolve(conflict.id, { revision, choice: { kind: 'keep-both' }, agent: 'ben' })
      .durable
    await page.getByText('Already decided').waitFor()
    await page.getByText('ben: keep it as it is').waitFor()
    expect(tab.errors).toEqual([])
  })

  test('a decision is applied once, even if the node is killed before it responds', async () => {
    const up = ['--dir', join(dir, 'killed'), '--http', `127.0.0.1:${await freePort()}`]
    await using first = await daemon(up)
    const { http } = first.ready
    const post = (path: string, body: object): Promise<Response> => {
      const headers = { 'content-type': 'application/json' }
      return fetch(`${http}/v1/tasks/shop${path}`, { method: 'POST', headers, body: JSON.stringify(body) })
    }
    await post('', { task: 'refund/10', input: 1, approve: true, effect: { visibilityDelayMs: 0 } })
    await using tab = await openTab(stage.browser, `${http}/#/conflicts`)
    const { page } = tab
    await page.getByText('Approve refund/10?').click()
    await heading(page, 'Approve refund/10')
    // The options appear only after the provider lookup, since their order depends on it.
    const lookup = (await (await post('/next', { names: ['refund:find'], waitMs: 10_000 })).json()) as {
      readonly task: { readonly id: string; readonly attempt: string }
    }
    expect(await page.getByRole('radio').count()).toBe(0)
    const { id: task, attempt } = lookup.task
    await post('/finish', { task, attempt, result: { at: Date.now(), error: 'it is down' } })
    await page.getByText('Querying the provider failed: it is down').waitFor()
    await page.getByRole('radio').first().waitFor()
    first.child.kill('SIGSTOP')
    await page.keyboard.press('1')
    await page.keyboard.press('Control+Enter')
    await enterName(page)
    await first.stop('SIGKILL')
    await using second = await daemon(up)
    await page.getByText('ada: write “yes”').waitFor()
    const audit = await skein(['log', '--audit', '--json', '--node', second.ready.http])
    expect(audit.out.match(/"what": ?"closed"/g)).toHaveLength(1)
  })
})
