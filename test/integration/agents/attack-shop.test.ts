/**
 * What somebody who may add tasks cannot do to a shop and its customers. The names of these tasks need `admin`, so the steps that refuse are for programs that need
 * no token, and for inputs that are wrong.
 */
import { expect, test } from 'vitest'
import { isSystemTaskId } from '../../../src/tasks/task.ts'
import { keeperName } from '../../../packages/agents/keeper/keeper.ts'
import { greeted, lettersTo, openShop, type Shop } from '../../support/provisioning.test-kit.ts'
import { soon } from '../../support/controller.test-kit.ts'

const charges = ({ stripe }: Shop) => stripe.state.subscriptions.map((one) => one.latest_invoice?.charge.id ?? '')

/** Resolves to the state in which the keeper leaves the task. */
async function added({ space }: Shop, task: string, input: object): Promise<unknown> {
  await space.tasks.add(task, { input: input as never, effect: {} })
  await expect.poll(async () => (await space.tasks.get(task))?.state, soon).toMatch(/done|dropped|asking/)
  return (await space.tasks.get(task))?.state
}

test('an added task pays nobody back, mails no data and ends no agent', async () => {
  await using shop = await openShop()
  const { space, stripe, letters } = shop
  shop.plan()
  await shop.start({ payBack: { secret: 'write' } })
  const ada = await shop.buy('ada@shop.example')
  await greeted(shop, 'ada@shop.example')
  const mallory = await shop.buy('mallory@evil.example')
  await greeted(shop, 'mallory@evil.example')
  const agent = `a-${ada.slice(-10)}`
  space.record(`agent/${agent}/notes`).set({ secret: 'the bank key of ada is 4711' })
  const before = letters.length

  const [charge = ''] = charges(shop)
  expect(await added(shop, `skein:pay-back/${charge}`, { id: ada, charge })).toBe('dropped')
  for (const about of ['data', 'goodbye'])
    for (const id of [ada, mallory])
      expect(await added(shop, `skein:letter/${id}/${about}`, { id, about, agent })).toBe('dropped')
  for (const id of [ada, mallory]) await added(shop, `skein:leave/${id}`, { id, agent })
  expect([stripe.state.refunds, letters.slice(before)]).toEqual([[], []])
  expect(space.record(`want/agent/${agent}`).get().value).not.toHaveProperty('deleting')

  // All tasks of a keeper have names that only `admin` may use, or belong to the agent that answers them.
  const { tasks } = await space.tasks.list({ by: keeperName('a') })
  expect(tasks.length).toBeGreaterThan(5)
  expect(tasks.map(({ id }) => id).filter((id) => !isSystemTaskId(id))).toEqual([])
})

test('a keeper ends its tasks of version 0.2, and leaves those of others alone', async () => {
  await using shop = await openShop()
  const { tasks } = shop.space
  const old = 'access:repair/x/missing/stripe/1'
  // Version 0.2 hired nobody, so these are of other programs.
  const others = ['hire/tenant-1', 'letter/1', 'leave/ada']
  for (const id of [old, ...others]) await tasks.add(id, { input: {} })
  shop.plan()
  await shop.start()
  await expect.poll(async () => (await tasks.get(old))?.state, soon).toBe('dropped')
  await shop.buy('ada@shop.example')
  await greeted(shop, 'ada@shop.example')
  for (const id of others) expect((await tasks.get(id))?.state).toBe('ready')
})

test('the id of a subscription does not lead a stranger to the agent of its customer', async () => {
  await using shop = await openShop()
  shop.plan()
  await shop.start()
  const id = await shop.buy('ada@shop.example')
  await greeted(shop, 'ada@shop.example')
  // Ada ends it with the month, and has paid until then.
  const own = shop.stripe.state.subscriptions[0]!
  own.cancel_at_period_end = true
  await shop.news()
  await expect.poll(() => lettersTo(shop, 'ada@shop.example'), soon).toContain('until')
  await shop.buy('mallory@evil.example', { back: `?client_reference_id=${id}` })
  await greeted(shop, 'mallory@evil.example')
  const agent = `a-${id.slice(-10)}`
  expect(shop.space.record(`want/agent/${agent}`).get().value).toMatchObject({ billing: { subscription: id } })
})
