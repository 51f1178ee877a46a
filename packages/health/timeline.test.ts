/** The `timeline` operation: permissions, hostile names and response size. */
import { expect, onTestFinished, test } from 'vitest'
import type { SkeinNode } from '../../src/node/node.ts'
import { trustedCaller, type Caller } from '../../src/service/auth/authorize.ts'
import { Sessions } from '../../src/service/dedup/sessions.ts'
import { loadRegistry } from '../../src/service/operations/all-operations.ts'
import { Service } from '../../src/service/service.ts'
import type { Timeline } from './timeline.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'

async function openService(): Promise<{
  readonly node: SkeinNode
  readonly readTimeline: (caller: Caller) => Promise<Timeline>
}> {
  const node = await openNodeWithPlugins({ memory: true })
  onTestFinished(() => node.close())
  const service = new Service(node, await Sessions.open(node))
  const { operationsByName } = await loadRegistry(node.plugins)
  const readTimeline = (caller: Caller): unknown =>
    operationsByName.get('timeline')?.run(service, caller, {} as never, undefined, async () => undefined)
  return { node, readTimeline: async (caller) => (await readTimeline(caller)) as Timeline }
}

const reader = (space: string, prefix: string): Caller => ({
  id: 'token:t',
  agent: 'ann',
  grants: [{ space, prefix, permissions: ['read'] }],
})

test('a token that may read one prefix sees only incidents under that prefix', async () => {
  const { node, readTimeline } = await openService()
  const { journal } = node
  journal.set(['budget', 'shop', 'eu/refunds'], -Date.now())
  journal.set(['budget', 'shop', 'us/refunds'], -Date.now())
  journal.set(['budget', 'bank', 'eu/refunds'], -Date.now())
  journal.set(['drift', 'shop', 'machine'], [2, 'missing', 1])
  journal.set(['agent', 'shop', 'bob'], `n1@${Date.now()}`)
  journal.set(['stuck', 'shop', 'mail'], 2)
  journal.set(['node', 'n1'], -Date.now())
  const timeline = await readTimeline(reader('shop', 'eu/'))
  expect(timeline.incidents.map(({ kind, name }) => [kind, name])).toEqual([
    ['budget', 'eu/refunds'],
    ['node', 'n1'],
  ])
  const all = await readTimeline(trustedCaller('local'))
  expect(all.incidents.map(({ kind }) => kind)).toEqual(['drift', 'budget', 'budget', 'budget', 'node'])
  expect([timeline, all].map(({ incidents }) => incidents.at(-1)?.count)).toEqual([0, 1])
})

test('the response size is bounded with 100 nodes, 200 budgets and hostile names', async () => {
  const { node, readTimeline } = await openService()
  const name = '\u202e"],["node","x\u0000\n'
  node.journal.set(['agent', name, name], name)
  node.journal.set(['budget', name, name], -Date.now())
  for (let at = 0; at < 100; at++) node.journal.set(['node', `${at}`.padStart(16, '0')], at % 2 === 0 ? 0 : -Date.now())
  for (let at = 0; at < 200; at++) node.journal.set(['budget', 'shop', `budget-${at}`], at)
  const timeline = await readTimeline(trustedCaller('local'))
  expect(timeline.incidents.find(({ kind }) => kind === 'budget')).toMatchObject({ space: name, key: name, name })
  expect(JSON.stringify(timeline).length).toBeLessThan(50_000)
})
