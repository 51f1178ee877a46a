import { expect, onTestFinished, test, vi } from 'vitest'
import { clash } from '../../../test/support/node/conflicts/clash.test-kit.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import { trustedCaller } from '../../service/auth/authorize.ts'
import { Decisions } from '../resolve/decisions.ts'
import { ConflictService } from './conflict-service.ts'

test('groups count what the caller may read, and only their examples are read', async () => {
  const pages = Array.from({ length: 12 }, (_, at) => `page/${at}/body`)
  const [node] = await clash(
    (agent, join) => openNodeWithPlugins({ memory: true, agent, listen: 'ws://127.0.0.1:0', join }),
    [...pages, 'work-item:a-b', '7f/a', 'plan', 't-1'],
  )
  await node.space('s').tasks.add('close/7', { input: 7, approve: true })
  const service = new ConflictService({ node, fleet: undefined as never })
  const operator = trustedCaller('local')
  const read = vi.spyOn(Decisions.prototype, 'evidence')
  onTestFinished(() => read.mockRestore())
  const { items } = await service.groups(operator, {}, {})
  expect(Object.fromEntries(items.map(({ group, count, choices }) => [group, [count, choices[0]]]))).toEqual({
    'task-approve:close/': [1, undefined],
    'field:t-': [1, 'keep-last'],
    'field:page/': [12, 'keep-last'],
    'field:work-item:': [1, 'keep-last'],
    'field:': [2, 'keep-last'],
  })
  expect(read.mock.calls.filter(([{ keys }]) => keys[0]?.startsWith('page/'))).toHaveLength(5)

  const first = await service.groups(operator, {}, { limit: 2 })
  const rest = await service.groups(operator, {}, { cursor: first.cursor })
  expect([...first.items, ...rest.items].map(({ group }) => group)).toEqual(items.map(({ group }) => group))

  const reader = { ...trustedCaller('eve'), grants: [{ space: 's', prefix: 'page/1', permissions: ['read'] as const }] }
  expect((await service.groups(reader, {}, {})).items).toMatchObject([{ count: 3, examples: { length: 3 } }])
  const decision = { group: 'field:page/', choice: { kind: 'keep-both' } } as const
  expect((await service.previewDecisions(reader, {}, decision.choice, {})).items).toHaveLength(3)
  expect(await service.resolveAll(reader, decision)).toMatchObject({ resolved: 0, remaining: 3 })
  expect(await service.resolveAll(operator, { ...decision, group: 'field:' })).toMatchObject({ resolved: 2 })
})
