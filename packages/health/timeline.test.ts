/** The timeline as an operation: rights, names and sizes. */
import { expect, onTestFinished, test } from 'vitest'
import { openNode } from '../../src/node/open/open.ts'
import type { SkeinNode } from '../../src/node/node.ts'
import { trustedCaller, type Caller } from '../../src/service/access-rights.ts'
import { Idempotency } from '../../src/service/idempotency.ts'
import { operationsByName } from '../../src/service/operations/all-operations.ts'
import { Service } from '../../src/service/service.ts'
import type { Timeline } from './timeline.ts'

async function opened(): Promise<{ readonly node: SkeinNode; readonly ask: (caller: Caller) => Promise<Timeline> }> {
  const node = await openNode({ memory: true })
  onTestFinished(() => node.close())
  const service = new Service(node, await Idempotency.open(node), async () => '')
  const ask = (caller: Caller): unknown => operationsByName.get('timeline')?.run(service, caller, {} as never)
  return { node, ask: async (caller) => (await ask(caller)) as Timeline }
}

const reader = (space: string, prefix: string): Caller => ({
  id: 'token:t',
  agent: 'ann',
  grants: [{ space, prefix, rights: ['read'] }],
})

test('a token that may read one prefix sees only facts about it', async () => {
  const { node, ask } = await opened()
  const { journal } = node
  journal.set(['budget', 'shop', 'eu/refunds'], -Date.now())
  journal.set(['budget', 'shop', 'us/refunds'], -Date.now())
  journal.set(['budget', 'bank', 'eu/refunds'], -Date.now())
  journal.set(['drift', 'shop', 'machine'], [2, 'missing', 1])
  journal.set(['agent', 'shop', 'bob'], 'n1')
  journal.set(['stuck', 'shop', 'mail'], 2)
  journal.set(['node', 'n1'], -Date.now())
  const seen = await ask(reader('shop', 'eu/'))
  expect(seen.facts.map(({ kind, name }) => [kind, name])).toEqual([
    ['empty', 'eu/refunds'],
    ['away', 'n1'],
  ])
  expect(seen.budgets.length).toBe(1)
  const all = await ask(trustedCaller('local'))
  expect(all.facts.map(({ kind }) => kind)).toEqual(['empty', 'empty', 'empty', 'away', 'drift'])
})

test('100 nodes, 200 budgets and hostile names make an answer of a limited size', async () => {
  const { node, ask } = await opened()
  const name = '\u202e"],["node","x\u0000\n'
  node.journal.set(['agent', name, name], name)
  node.journal.set(['budget', name, name], -Date.now())
  for (let at = 0; at < 100; at++) node.journal.set(['node', `${at}`.padStart(16, '0')], at % 2 === 0 ? 0 : -Date.now())
  for (let at = 0; at < 200; at++) node.journal.set(['budget', 'shop', `budget-${at}`], at)
  const seen = await ask(trustedCaller('local'))
  expect([seen.nodes.length, seen.budgets.length]).toEqual([101, 50])
  expect(seen.facts.find(({ kind }) => kind === 'empty')).toMatchObject({ space: name, key: name, name })
  expect(JSON.stringify(seen).length).toBeLessThan(50_000)
})
