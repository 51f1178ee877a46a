/** The budget operations: permissions, spenders, rights holders and blocked tasks. */
import { expect, onTestFinished, test, vi } from 'vitest'
import { trustedCaller, type Caller } from '../../src/service/auth/authorize.ts'
import type { BudgetView, BudgetDetail } from './budget-reports.ts'
import { Sessions } from '../../src/service/dedup/sessions.ts'
import { loadRegistry } from '../../src/service/operations/all-operations.ts'
import { Service } from '../../src/service/service.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'

async function openService() {
  const node = await openNodeWithPlugins({ memory: true, name: 'oslo' })
  onTestFinished(() => node.close())
  const service = new Service(node, await Sessions.open(node))
  const { operationsByName } = await loadRegistry(node.plugins)
  const call = async (name: string, args: object, caller: Caller = trustedCaller('local')): Promise<unknown> =>
    operationsByName.get(name)?.run(service, caller, args as never, undefined, async () => undefined)
  return { node, call }
}

test('a budget report lists its spenders, blocked tasks and rights holders', async () => {
  const { node, call } = await openService()
  const space = node.space('shop')
  space.budget('tokens').grant(100)
  space.as({ agent: 'ada' }).budget('tokens').spend(60)
  space.as({ agent: 'ben' }).budget('tokens').spend(10)
  space.as({ agent: 'ada' }).budget('tokens').spend(20)
  await space.tasks.add('ticket/1', { input: null, spend: { budget: 'tokens', amount: 50 } })
  const { id } = node
  expect(await space.tasks.next(['ticket'], { waitMs: 0 })).toBeUndefined()
  expect((await call('budget', { space: 'shop', key: 'tokens' })) as BudgetDetail).toMatchObject({
    value: { granted: 100, available: 10 },
    spenders: [
      { agent: 'ada', amount: 80 },
      { agent: 'ben', amount: 10 },
    ],
    holders: [{ node: id, name: 'oslo', state: 'local', rights: 10 }],
    waiting: [{ id: 'ticket/1' }],
  })
  await expect(call('budget', { space: 'shop', key: 'euros' })).rejects.toMatchObject({ code: 'not_found' })
})

test("the last hour's spenders are found, also if the earlier totals were pruned", async () => {
  const { node, call } = await openService()
  const budget = (agent: string) => node.space('shop').as({ agent }).budget('tokens')
  const spenders = async (): Promise<unknown> =>
    ((await call('budget', { space: 'shop', key: 'tokens' })) as BudgetDetail).spenders
  budget('ada').grant(100)
  budget('ada').spend(1)
  vi.spyOn(node, 'now').mockReturnValue(node.now() + 7_200_000)
  budget('ben').spend(5)
  expect(await spenders()).toEqual([{ agent: 'ben', amount: 5 }])
  await node.prune({ retentionMs: 0, retentionBytes: 0 })
  budget('cy').spend(7)
  expect(await spenders()).toEqual([{ agent: 'cy', amount: 7 }])
})

test('exhausted budgets are listed first, and a token sees only those that it may read', async () => {
  const { node, call } = await openService()
  const space = node.space('shop')
  const name = 'eu/\u202e<b>"]'
  for (const key of ['eu/full', name, 'us/x']) space.budget(key).grant(5)
  space.budget(name).spend(5)
  space.register('eu/other').set(1)
  const keys = async (caller?: Caller): Promise<readonly string[]> =>
    ((await call('budgets', {}, caller)) as { readonly budgets: readonly BudgetView[] }).budgets.map(({ key }) => key)
  expect(await keys()).toEqual([name, 'eu/full', 'us/x'])
  const grants = [{ space: 'shop', prefix: 'eu/', permissions: ['read'] }] as const
  expect(await keys({ id: 'token:t', agent: 'ann', grants })).toEqual([name, 'eu/full'])
  expect(await keys({ id: 'token:t', agent: 'ann', grants: [{ ...grants[0], space: 'bank' }] })).toEqual([])
})
