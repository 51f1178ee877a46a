/** Budgets as operations: rights, spenders beside their usual rate, and the tasks that wait. */
import { expect, onTestFinished, test } from 'vitest'
import { openNode } from '../../src/node/open/open.ts'
import { trustedCaller, type Caller } from '../../src/service/access-rights.ts'
import type { BudgetView, BudgetDetail } from './budgets.ts'
import { Idempotency } from '../../src/service/idempotency.ts'
import { operationsByName } from '../../src/service/operations/all-operations.ts'
import { Service } from '../../src/service/service.ts'

async function opened() {
  const node = await openNode({ memory: true, name: 'oslo' })
  onTestFinished(() => node.close())
  const service = new Service(node, await Idempotency.open(node), async () => '')
  const ask = async (what: string, args: object, caller: Caller = trustedCaller('local')): Promise<unknown> =>
    operationsByName.get(what)?.run(service, caller, args as never)
  return { node, ask }
}

test('a budget tells who spends it, what waits for it, and which nodes may spend the rest', async () => {
  const { node, ask } = await opened()
  const space = node.space('shop')
  space.budget('tokens').grant(100)
  space.as({ agent: 'ada' }).budget('tokens').spend(60)
  space.as({ agent: 'ben' }).budget('tokens').spend(10)
  space.as({ agent: 'ada' }).budget('tokens').spend(20)
  await space.tasks.add('ticket/1', { input: null, spend: { budget: 'tokens', amount: 50 } })
  const { id } = node
  expect(await space.tasks.next(['ticket'], { waitMs: 0 })).toBeUndefined()
  expect((await ask('budget', { space: 'shop', key: 'tokens' })) as BudgetDetail).toMatchObject({
    value: { granted: 100, available: 10 },
    spenders: [
      { agent: 'ada', amount: 80 },
      { agent: 'ben', amount: 10 },
    ],
    holders: [{ node: id, name: 'oslo', state: 'here', rights: 10 }],
    waiting: [{ id: 'ticket/1' }],
  })
  await expect(ask('budget', { space: 'shop', key: 'euros' })).rejects.toMatchObject({ code: 'not_found' })
})

test('the list has those first that are empty, and a token sees only its own', async () => {
  const { node, ask } = await opened()
  const space = node.space('shop')
  const name = 'eu/\u202e<b>"]'
  for (const key of ['eu/full', name, 'us/x']) space.budget(key).grant(5)
  space.budget(name).spend(5)
  space.register('eu/other').set(1)
  const keys = async (caller?: Caller): Promise<readonly string[]> =>
    ((await ask('budgets', {}, caller)) as { readonly budgets: readonly BudgetView[] }).budgets.map(({ key }) => key)
  expect(await keys()).toEqual([name, 'eu/full', 'us/x'])
  const grants = [{ space: 'shop', prefix: 'eu/', rights: ['read'] }] as const
  expect(await keys({ id: 'token:t', agent: 'ann', grants })).toEqual([name, 'eu/full'])
  expect(await keys({ id: 'token:t', agent: 'ann', grants: [{ ...grants[0], space: 'bank' }] })).toEqual([])
})
