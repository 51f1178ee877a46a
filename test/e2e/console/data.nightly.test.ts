/** Data: entries, their history, edits, and long lists. */
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { openTab } from './browser.ts'
import { describeWithFleet } from './suite.ts'

describeWithFleet('data', (stage) => {
  test('an entry shows its value, its conflict, concurrent values and its history', async () => {
    await using tab = await openTab(stage.browser, `${stage.fleet.urls[0]}#/data/shop?prefix=order-`)
    const { page } = tab
    await page.getByRole('heading', { name: 'shop holds 1 entry under order-' }).waitFor()
    await page.getByRole('link', { name: 'order-311' }).click()
    const entry = page.getByRole('region', { name: 'Entry' })
    await entry.getByRole('link', { name: /set due of order-311 to different values/ }).waitFor()
    const history = entry.getByRole('listitem')
    await history.first().waitFor()
    expect(await history.count()).toBe(3)
    expect(await history.last().textContent()).toContain('due = 7 March')
    expect(await entry.getByText('concurrently with the value above').count()).toBe(1)
    const folders = page.getByRole('navigation', { name: 'Spaces' })
    expect(await folders.getByRole('listitem').allTextContents()).toEqual(['fleet', 'shop'])
    expect(tab.errors).toEqual([])
  })

  test('an edit is shown as an operation, and sent only by Ctrl Enter', async () => {
    const record = stage.fleet.one.space('notes').record('n-1')
    record.set({ text: 'old', by: { name: 'ada', team: 'eu' }, draft: true })
    await using tab = await openTab(stage.browser, `${stage.fleet.urls[0]}#/data/notes/n-1`)
    const { page } = tab
    await page.getByRole('button', { name: 'Edit' }).waitFor()
    await page.keyboard.press('e')
    const dialog = page.getByRole('dialog')
    await dialog.getByLabel('Value (JSON)').fill('{"text": "new", "by": {"name": "ada"}}')
    await dialog.getByText('record set').waitFor()
    expect(record.get().value).toMatchObject({ text: 'old' })
    record.set({ state: 'read' })
    await dialog.getByRole('button', { name: 'Apply my changes' }).click()
    await dialog.getByLabel('Reason').fill('it was wrong')
    await page.keyboard.press('Control+Enter')
    await page.getByLabel('Your name').fill('ben')
    await page.keyboard.press('Enter')
    await dialog.waitFor({ state: 'detached' })
    expect(record.get().value).toEqual({ text: 'new', by: { name: 'ada' }, state: 'read' })
    await page.getByRole('listitem').filter({ hasText: 'ben' }).getByText('it was wrong').waitFor()
    expect(tab.errors).toEqual([])
  })

  test('the changes of a space are counted by agent, and listed with the values before and after', async () => {
    const space = stage.fleet.one.space('sales')
    for (const key of ['a-1', 'a-2']) space.as({ agent: 'ada' }).record(key).set({ stage: 'lead' })
    space.as({ agent: 'rogue' }).record('a-1').set({ stage: 'lost' })
    space.as({ agent: 'rogue' }).delete('a-2')
    await using tab = await openTab(stage.browser, `${stage.fleet.urls[0]}#/data/sales`)
    const { page } = tab
    await page.getByRole('link', { name: 'Who changed what' }).click()
    await page.getByRole('heading', { name: '2 agents made 4 changes in sales in the last hour' }).waitFor()
    await page.getByRole('link', { name: 'rogue' }).click()
    await page.getByRole('row', { name: /a-1 stage = lead stage = lost/ }).waitFor()
    await page.getByRole('row', { name: /a-2 stage = lead deleted/ }).waitFor()
    expect(tab.errors).toEqual([])
  })

  test("an agent's changes are previewed and undone", async () => {
    const space = stage.fleet.one.space('accounts')
    const [ada, rogue] = [space.as({ agent: 'ada' }), space.as({ agent: 'rogue' })]
    ada.record('a-1').set({ stage: 'lead', credits: 100 })
    rogue.record('a-1').set({ stage: 'lost', credits: 0 })
    await ada.record('a-1').update(() => ({ credits: 5 }))
    await ada.tasks.add('call/1', { input: 1 })
    await rogue.tasks.decide('call/1', 'drop')
    await using tab = await openTab(stage.browser, `${stage.fleet.urls[0]}#/changes/accounts?by=rogue`)
    const { page } = tab
    await page.getByRole('link', { name: 'Undo them' }).click()
    await page.getByRole('row', { name: 'a-1 credits 100 0 5 ada' }).waitFor()
    await page.getByRole('button', { name: 'skein tasks retry accounts call/1' }).waitFor()
    await page.getByLabel('Fields that agents only add to').fill('credits')
    await page.keyboard.press('Enter')
    await page.getByRole('row', { name: 'a-1 credits 5 105' }).waitFor()
    expect(space.record('a-1').get().value).toEqual({ stage: 'lost', credits: 5 })
    await page.getByRole('button', { name: /^Undo/ }).click()
    await page.getByLabel('Your name').fill('ben')
    await page.keyboard.press('Enter')
    await page.getByRole('heading', { name: 'The undo of rogue has restored 1 entry' }).waitFor()
    expect(space.record('a-1').get().value).toEqual({ stage: 'lead', credits: 105 })
    expect(tab.errors).toEqual([])
  })

  test('the agents of a pattern are undone from one change on, and the page leads to their other space', async () => {
    const write = (space: string, agent: string, value: string): unknown =>
      stage.fleet.one.space(space).as({ agent }).register('r').set(value)
    write('leads', 'sdr-7', 'honest')
    await sleep(5)
    write('leads', 'sdr-7', 'first damage')
    for (const space of ['leads', 'summaries']) write(space, 'sdr-8', 'second damage')
    await using tab = await openTab(stage.browser, `${stage.fleet.urls[0]}#/changes/leads`)
    const { page } = tab
    await page.getByLabel('Show the changes of agents').fill('sdr-*')
    await page.keyboard.press('Enter')
    await page.getByRole('link', { name: 'Undo from here' }).nth(1).click()
    await page.getByRole('heading', { name: 'An undo of sdr-7 and sdr-8 would restore 1 entry' }).waitFor()
    await page.getByRole('row', { name: 'r "second damage" "honest"' }).waitFor()
    await page.getByRole('link', { name: 'Preview the undo in summaries' }).click()
    await page.getByRole('heading', { name: 'An undo of sdr-8 would restore 1 entry' }).waitFor()
    expect(tab.errors).toEqual([])
  })

  test('an incident is ended before a change, in the list and in the undo', async () => {
    const worker = stage.fleet.one.space('deals').as({ agent: 'closer' })
    worker.register('bad').set(1)
    await sleep(5)
    worker.register('fixed').set(1)
    await using tab = await openTab(stage.browser, `${stage.fleet.urls[0]}#/changes/deals?by=closer`)
    const { page } = tab
    await page.getByRole('link', { name: 'End before this' }).nth(1).click()
    await page.getByRole('heading', { name: /1 agent made 1 change in/ }).waitFor()
    await page.getByRole('link', { name: 'Undo them' }).click()
    await page.getByRole('heading', { name: 'An undo of closer would restore 1 entry' }).waitFor()
    await page.getByRole('button', { name: /skein undo .* --until 2/ }).waitFor()
    await page.getByLabel('End of the incident').fill(new Date().toISOString())
    await page.keyboard.press('Enter')
    await page.getByRole('heading', { name: 'An undo of closer would restore 2 entries' }).waitFor()
    expect(tab.errors).toEqual([])
  })

  test('records are filtered, sorted and counted, and the page names the index', async () => {
    const space = stage.fleet.one.space('jobs')
    await space.createIndex({ fields: ['status', 'at'] })
    for (const at of [1, 2, 3, 4]) space.record(`j-${at}`).set({ status: at < 4 ? 'failed' : 'done', at })
    await using tab = await openTab(stage.browser, `${stage.fleet.urls[0]}#/data/jobs`)
    const { page } = tab
    const enter = async (label: RegExp, text: string): Promise<void> => {
      await page.getByLabel(label).fill(text)
      await page.keyboard.press('Enter')
    }
    await enter(/^Filter by/, 'status = failed and at > 1')
    await page.getByRole('heading', { name: 'jobs holds 2 records with status = failed and at > 1' }).waitFor()
    await page.getByText('Index (status,at) was used').waitFor()
    await enter(/^Sort by/, 'at desc')
    const keys = (): Promise<string[]> => page.locator('.row-link').allTextContents()
    await expect.poll(keys, { timeout: 60_000 }).toEqual(['j-3', 'j-2'])
    space.record('j-4').set({ status: 'failed' })
    await expect.poll(keys, { timeout: 60_000 }).toEqual(['j-4', 'j-3', 'j-2'])
    await enter(/^Filter by/, 'stauts = failed')
    await page.getByRole('alert').getByText('No examined record has the field stauts').waitFor()
    await enter(/^Filter by/, 'status == failed')
    await page.getByRole('alert').getByText('invalid condition').waitFor()
    expect(tab.errors).toEqual([])
  })

  test('a long list is paginated, and updates live', async () => {
    const space = stage.fleet.one.space('orders')
    space.transact((tx) => {
      for (let at = 0; at < 150; at++) tx.register(`o-${String(at).padStart(3, '0')}`).set(at)
    })
    await using tab = await openTab(stage.browser, `${stage.fleet.urls[0]}#/data/orders`)
    const { page } = tab
    await page.getByRole('link', { name: 'o-000' }).waitFor()
    await page.getByRole('button', { name: 'Next page' }).click()
    await page.getByRole('link', { name: 'o-149' }).waitFor()
    space.register('o-149').set('changed')
    await page.getByRole('cell', { name: 'changed', exact: true }).waitFor()
    expect(tab.errors).toEqual([])
  })
})
