/** Each kind of conflict is corrected on its page, also while its entries are in use. */
import { afterAll, beforeAll, expect, test } from 'vitest'
import type { Conflict } from '../../../src/conflicts/resolve/evidence.ts'
import { openTab, type Tab } from './browser.ts'
import { openConflictKinds, type ConflictKinds } from './conflict-kinds.ts'
import { describeInBrowser } from './suite.ts'

describeInBrowser('corrections', (stage) => {
  let desk: ConflictKinds
  let tab: Tab
  beforeAll(async () => {
    desk = await openConflictKinds()
    tab = await openTab(stage.browser, `${desk.url}/#/conflicts`, { viewport: { width: 390, height: 800 } })
    await tab.page.evaluate("localStorage.setItem('skein-name', 'eve')")
    await tab.page.reload()
  }, 60_000)
  afterAll(async () => {
    await tab[Symbol.asyncDispose]()
    await desk[Symbol.asyncDispose]()
  })

  /** Opens the conflict on `key` by the short id that the command line prints, and selects an option. */
  async function open(key: string, option: string): Promise<Conflict> {
    const conflicts = await Array.fromAsync(desk.node.conflicts.list())
    const conflict = conflicts.find(({ keys }) => keys.includes(key)) as Conflict
    await tab.page.evaluate(`location.hash = '#/conflict/${conflict.id.slice(0, 8)}'`)
    await tab.page.getByText(`skein conflicts show ${conflict.id.slice(0, 8)}`).waitFor()
    await tab.page.getByText(option, { exact: true }).click()
    return conflict
  }

  async function submit({ id }: Conflict, button: RegExp): Promise<void> {
    await tab.page.getByRole('button', { name: button }).click()
    await tab.page.getByRole('status').getByText('Decided').waitFor()
    expect(desk.node.conflicts.get(id)?.state).toBe('closed')
    expect(await tab.page.evaluate('document.documentElement.scrollWidth')).toBe(390)
    expect(tab.errors).toEqual([])
  }

  const editor = (key: string) => tab.page.getByRole('textbox', { name: `${key} (` })
  const valueOf = (key: string): unknown => desk.ada.read(key)?.value

  /** The entries as they are to be. Undefined deletes one. */
  const corrections: Readonly<Record<string, Readonly<Record<string, unknown>>>> = {
    register: { motto: 'ask eve' },
    delete: { draft: { status: 'ready', seen: 0 } },
    stale: { refund: { state: 'denied', amount: 40 } },
    unique: { 'user/ada': { email: 'eve@example.com', name: 'eve' }, 'user/bob': undefined },
    bound: { points: 20 },
    reference: { 'team/1': { name: 'Support' } },
    schema: { offer: { gift: 'mug' } },
    exclusive: { order: { status: 'sent', seen: 0, recalled: true } },
    effect: { payment: { receipt: 're_bob', reversed: 're_ada' } },
    document: { plan: { launch: { day: 'Friday' } } },
    raised: { deploy: { day: 'Tuesday' }, freeze: { from: 'Wednesday' } },
  }

  test.each(Object.entries(corrections))('%s', async (_, entries) => {
    const conflict = await open(Object.keys(entries)[0] ?? '', 'Correct it')
    for (const [key, value] of Object.entries(entries)) {
      if (value === undefined) await tab.page.getByLabel(`Delete ${key}`).check()
      else await editor(key).fill(JSON.stringify(value))
    }
    await submit(conflict, /^Write the correction/)
    for (const [key, value] of Object.entries(entries)) expect(valueOf(key)).toEqual(value)
  })

  test('text', async () => {
    const conflict = await open('letter', 'Correct it')
    await editor('letter').fill('We ship on Friday.')
    await submit(conflict, /^Write the correction/)
    expect(valueOf('letter')).toBe('Dear Eve,\nWe ship on Friday.\nRegards')
  })

  test('claim', async () => {
    const conflict = await open('printer', 'Correct it')
    await tab.page.getByLabel('Release printer').check()
    await submit(conflict, /^Write the correction/)
    expect(valueOf('printer')).toMatchObject({ holder: null })
  })

  test('a selected pick survives other writes, and says which later writes it discards', async () => {
    const { page } = tab
    const conflict = await open('ticket', 'Keep the side of ada')
    desk.ada.as({ agent: 'cyd' }).record('ticket').set({ status: 'urgent' })
    await page.getByText('written later by cyd, after "void" had collided').waitFor()
    await page.getByRole('row', { name: /cyd status = urgent/ }).waitFor()
    await page.getByText('This discards 1 later write: ticket status = "urgent" by cyd').waitFor()
    await page.getByRole('button', { name: /^Keep the side of ada/ }).click()
    await page.getByRole('list', { name: 'Now' }).getByText('ticket status: urgent').waitFor()
    desk.ada.record('ticket').set({ seen: 1 })
    await page.getByText('seen: 1').first().waitFor()
    await submit(conflict, /^Confirm: Keep the side of ada/)
    expect(valueOf('ticket')).toEqual({ status: 'sent', seen: 1 })
  })

  test('a correction survives other writes, and one that is stale is confirmed after a look at the change', async () => {
    const { page } = tab
    const conflict = await open('customer', 'Correct it')
    const typed = JSON.stringify({ status: 'known', seen: 0, tags: ['ada', 'bob'], summary: 'called bob' })
    await editor('customer').fill(typed)
    desk.ada.record('customer').set({ status: 'blocked', seen: 1 })
    await page.getByText('status: blocked').first().waitFor()
    await page.getByRole('button', { name: /^Write the correction/ }).click()
    const changes = page.getByRole('alert')
    await changes.getByRole('list', { name: 'Now' }).getByText('customer status: blocked').waitFor()
    expect(await editor('customer').inputValue()).toBe(typed)
    // The confirmation covers only the change that is shown.
    desk.ada.record('customer').set({ status: 'closed' })
    await page.getByText('status: closed').first().waitFor()
    await page.getByRole('button', { name: /^Confirm: Write/ }).click()
    await changes.getByRole('list', { name: 'Now' }).getByText('customer status: closed').waitFor()
    await submit(conflict, /^Confirm: Write/)
    expect(valueOf('customer')).toEqual({ status: 'known', seen: 1, tags: ['ada', 'bob'], summary: 'called bob' })
  })
})
