/**
 * A person on call clears an outage in the console, and the data is right afterwards. With `UPDATE_DOCS=1`, this takes
 * the pictures of the README and of docs/guide/conflicts.md.
 */
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { defaultPlugins } from '../../../packages/cli/daemon/plugins.ts'
import { cluster } from '../../../packages/testing/cluster/index.ts'
import { defineSpace } from '../../../src/index.ts'
import type { SkeinNode } from '../../../src/node/node.ts'
import { createHttp } from '../../../src/service/http/create-http-api.ts'
import { violations } from './accessibility.ts'
import { openTab } from './browser.ts'
import { describeInBrowser } from './suite.ts'

const names = ['ann', 'ben', 'cal', 'dee', 'eli', 'fay', 'gus']
const startMs = 1_800_000_000_000
const picture = join(import.meta.dirname, '../../../docs/guide/console-group.png')
const bookingPicture = join(import.meta.dirname, '../../../docs/guide/console-booking.png')

function addPoints(node: SkeinNode, name: string, points: number, seenAt: number): PromiseLike<unknown> {
  const customer = node.space('shop').record(`customer/${name}`)
  return customer.update((old) => ({ points: Number(old?.['points']) + points, seenAt }))
}

/** What the agent of one side does during the outage. */
async function work(node: SkeinNode, amount: number, seenAt: number): Promise<void> {
  const shop = node.space('shop')
  for (const [index, name] of names.entries()) {
    await addPoints(node, name, amount + index, seenAt)
    await shop.transact((tx) => {
      for (const [key, by] of [
        ['till', -amount],
        [`account/${name}`, amount],
      ] as const)
        tx.record(key).set({ balance: Number(tx.record(key).get().value?.['balance']) + by })
    })
    const claim = shop.claim(`file/${name}`)
    const { fence } = await claim.acquire(60_000)
    await claim.release(fence)
  }
  await shop.text('plan').replace('[ ] ship', '[x] ship')
}

describeInBrowser('an outage', (stage) => {
  test('in which two agents booked one room ends with one of them in another room', async () => {
    await using fleet = await cluster(2, {
      node: (index) => ({ name: `h${index + 1}`, agent: index === 0 ? 'ada' : 'bob', plugins: defaultPlugins() }),
    })
    const hotel = defineSpace({ rules: [{ rule: 'unique', field: 'room', prefix: 'booking/' }] })
    const spaces = fleet.nodes.map((node) => node.space('hotel', hotel))
    await fleet.converged()
    await fleet.partition([0], [1], { mode: 'reset' })
    for (const [guest, space] of spaces.entries()) await space.record(`booking/12/${guest}`).create({ room: 12 })
    await fleet.heal()
    await fleet.converged()

    const server = await createHttp({ node: fleet.nodes[0], auth: 'none', port: 0 })
    onTestFinished(() => server.close())
    await using tab = await openTab(stage.browser, `${server.url}/#/conflicts`, {
      viewport: { width: 1280, height: 680 },
    })
    const { page } = tab
    await page.evaluate("localStorage.setItem('skein-name', 'eve')")
    await page.reload()
    await page.getByRole('link', { name: /booking/ }).click()
    await page.locator('.option').getByText('Correct it').click()
    await page.getByRole('textbox', { name: 'booking/12/1 (' }).fill('{ "room": 14 }')
    await page.getByRole('button', { name: /^Write the correction/ }).click()
    await page
      .getByText(/^Decided/)
      .first()
      .waitFor()
    await fleet.converged()
    for (const space of spaces)
      expect([0, 1].map((guest) => space.record(`booking/12/${guest}`).get().value)).toEqual([
        { room: 12 },
        { room: 14 },
      ])
  })

  test('[M127] in which two stays overlap, as in the README, is decided with two clicks', async () => {
    await using fleet = await cluster(2, {
      node: (index) => ({ name: `h${index + 1}`, agent: index === 0 ? 'ada' : 'bob', plugins: defaultPlugins() }),
    })
    const losing = { where: { status: { ne: 'waitlisted' } }, loser: { status: 'waitlisted' } }
    const hotel = defineSpace({
      rules: [{ rule: 'overlap', by: ['room'], start: 'arrives', end: 'leaves', ...losing }],
    })
    const [ada, bob] = [fleet.nodes[0].space('hotel', hotel), fleet.nodes[1].space('hotel', hotel)]
    await fleet.converged()
    await fleet.partition([0], [1], { mode: 'reset' })
    const booked = { room: 12, status: 'booked' }
    await ada.record('stay/12a').create({ ...booked, guest: 'Ms Okafor', arrives: '2027-03-01', leaves: '2027-03-05' })
    await bob
      .record('stay/12b')
      .create({ ...booked, guest: 'Mr Lindqvist', arrives: '2027-03-03', leaves: '2027-03-08' })
    await fleet.heal()
    await fleet.converged()

    const server = await createHttp({ node: fleet.nodes[0], auth: 'none', port: 0 })
    onTestFinished(() => server.close())
    await using tab = await openTab(stage.browser, `${server.url}/#/conflicts`, {
      viewport: { width: 1280, height: 680 },
    })
    const { page } = tab
    await page.evaluate("localStorage.setItem('skein-name', 'eve')")
    await page.reload()
    await page.getByRole('link', { name: /stay\/12a/ }).click()
    await page.getByRole('img', { name: /line of time/ }).waitFor()
    await page.getByRole('row', { name: 'guest Ms Okafor Mr Lindqvist' }).waitFor()
    expect((await page.locator('.option b').allInnerTexts()).slice(0, 2)).toEqual(['Keep ada’s', 'Keep bob’s'])
    await page.locator('.option').getByText('Keep ada’s').click()
    await page.getByText('stay/12a stays as it is, and stay/12b gets status = "waitlisted"').waitFor()
    expect(await violations(page)).toEqual([])
    if (process.env['UPDATE_DOCS'] === '1') await page.screenshot({ path: bookingPicture })
    await page.getByRole('button', { name: /^Keep ada’s/ }).click()
    const statuses = () => ['stay/12a', 'stay/12b'].map((key) => bob.record(key).get().value?.['status'])
    await expect.poll(statuses).toEqual(['booked', 'waitlisted'])
    expect(tab.errors).toEqual([])
  })

  test('in which two agents took one order ends with the chosen owner', async () => {
    await using fleet = await cluster(2, {
      node: (index) => ({ name: `h${index + 1}`, agent: index === 0 ? 'ada' : 'bob', plugins: defaultPlugins() }),
    })
    const order = (node: SkeinNode) => node.space('work').record('order-2').get()
    await fleet.partition([0], [1], { mode: 'reset' })
    for (const node of fleet.nodes) await order(node).update({ owner: node.settings.agent })
    await fleet.heal()
    await fleet.converged()
    expect(fleet.nodes.map((node) => order(node).value)).toEqual([{ owner: 'bob' }, { owner: 'bob' }])

    const server = await createHttp({ node: fleet.nodes[0], auth: 'none', port: 0 })
    onTestFinished(() => server.close())
    await using tab = await openTab(stage.browser, `${server.url}/#/conflicts`, {
      viewport: { width: 1280, height: 680 },
    })
    const { page } = tab
    await page.evaluate("localStorage.setItem('skein-name', 'eve')")
    await page.reload()
    await page.getByRole('link', { name: /order-2/ }).click()
    await page
      .locator('.option')
      .getByText(/\bada\b/)
      .first()
      .click()
    await page.getByText('Consequences').waitFor()
    await page.locator('.panel .btn.main').click()
    await expect.poll(() => fleet.nodes.map((node) => order(node).value)).toEqual([{ owner: 'ada' }, { owner: 'ada' }])
  })

  test('of counters, transfers, claims and a plan takes six decisions, and the data is right', async () => {
    await using fleet = await cluster(2, {
      node: (index) => ({ name: `h${index + 1}`, agent: index === 0 ? 'ada' : 'bob', plugins: defaultPlugins() }),
    })
    const [ada, bob] = fleet.nodes
    const shop = ada.space('shop')
    for (const name of names) {
      shop.record(`customer/${name}`).set({ points: 10, seenAt: startMs })
      shop.record(`account/${name}`).set({ balance: 100 })
    }
    shop.record('till').set({ balance: 1000 })
    await shop.text('plan').insert(0, '- [ ] ship\n- [ ] bill\n')
    await fleet.converged()
    await fleet.partition([0], [1], { mode: 'reset' })
    await work(ada, 3, startMs + 4000)
    await work(bob, 2, startMs + 9000)
    await fleet.heal()
    await fleet.converged()

    const server = await createHttp({ node: ada, auth: 'none', port: 0 })
    onTestFinished(() => server.close())
    await using tab = await openTab(stage.browser, `${server.url}/#/conflicts`, {
      viewport: { width: 1280, height: 800 },
    })
    const { page } = tab
    await page.evaluate("localStorage.setItem('skein-name', 'eve')")
    await page.reload()
    const open = (name: RegExp): Promise<void> => page.getByRole('link', { name }).click()
    const choose = (label: string | RegExp): Promise<void> => page.locator('.option').getByText(label).click()
    const confirm = async (heading?: string): Promise<void> => {
      expect(await page.evaluate('document.documentElement.scrollWidth')).toBeLessThanOrEqual(1280)
      await page.locator('.panel .btn.main').click()
      await page
        .getByText(/^Decided/)
        .first()
        .waitFor()
      if (heading !== undefined) await page.getByRole('heading', { name: heading }).waitFor()
      await page.locator('.crumb').getByRole('link', { name: 'Conflicts', exact: true }).click()
    }
    const pointsOfAnn = (): Promise<string[]> =>
      page
        .getByRole('row', { name: /^points from 10: ada \+3,/ })
        .getByRole('cell')
        .allInnerTexts()

    await open(/similar conflicts under customer/)
    await choose('Keep the newest side')
    await expect.poll(pointsOfAnn).toEqual(['points', 'from 10: ada +3, bob +2', '12', '12 loses +3'])
    await choose('Combine the numbers')
    await expect.poll(() => page.getByRole('button', { name: /^Decide/ }).isDisabled()).toBe(true)
    await page.getByRole('checkbox', { name: 'points' }).check()
    await expect.poll(pointsOfAnn).toEqual(['points', 'from 10: ada +3, bob +2', '12', '15'])
    if (process.env['UPDATE_DOCS'] === '1') await page.screenshot({ path: picture })
    // The agents do not wait for the decision.
    for (const name of names) await addPoints(bob, name, 100, startMs + 20_000)
    await confirm('The rest needs another decision')

    await open(/similar conflicts under customer/)
    await choose('Keep the newest side')
    await confirm()

    await open(/similar conflicts under account/)
    await choose('Combine the numbers')
    await page.getByRole('checkbox', { name: 'balance' }).check()
    await confirm()

    await open(/balance of till/)
    await page.getByRole('row', { name: 'balance 1000 ada -21, bob -14 986 965' }).waitFor()
    await choose('Combine the numbers')
    await page.getByRole('checkbox', { name: 'balance' }).check()
    await page.getByText('balance goes from 986 to 965.').waitFor()
    await confirm()

    await open(/similar conflicts under file/)
    await page.getByText('no agent needs to stop').waitFor()
    expect(await page.locator('.option b').allInnerTexts()).toEqual(['Accept them as they are', 'Not conflicts'])
    await choose('Accept them as they are')
    await confirm()

    await open(/\bplan\b/)
    await choose(/once/)
    await confirm()

    await page.getByText('No entry is in dispute').waitFor()
    await fleet.converged()
    for (const node of fleet.nodes) {
      const read = (key: string): unknown => node.space('shop').record(key).get().value
      for (const [index, name] of names.entries()) {
        expect(read(`customer/${name}`)).toEqual({ points: 115 + 2 * index, seenAt: startMs + 20_000 })
        expect(read(`account/${name}`)).toEqual({ balance: 105 })
      }
      expect(read('till')).toEqual({ balance: 965 })
      expect(node.space('shop').text('plan').get().value).toBe('- [x] ship\n- [ ] bill\n')
    }
    expect(tab.errors).toEqual([])
  })
})
