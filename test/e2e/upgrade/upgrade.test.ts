/** Data directories of earlier versions. `npm run test:suite -- upgrade` upgrades a whole fleet. */
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { served, temporary } from '../../support/service/http/server.test-kit.ts'
import type { Dot } from '../../../src/crdt/dot.ts'
import { openNode } from '../../../src/node/open/open.ts'
import { answersOf, restoreSaved, savedVersions, type Ask } from './saved.ts'

test('there are directories of versions 0.2 and 0.3', () => {
  expect(savedVersions()).toEqual(expect.arrayContaining(['0.2.0', '0.3.0']))
})

test.each(savedVersions())(
  'a data directory of version %s reads as its node did, and takes writes',
  async (version) => {
    await using place = await temporary()
    const dir = join(place.dir, 'data')
    const before = restoreSaved(version, dir)
    // Later, the changes would be older than logs are kept.
    const node = await openNode({ dir, log: { keepMs: Infinity, keepBytes: Infinity } })
    expect(node.status().opening).toMatchObject({ found: 'clean', warnings: [] })
    await using it = await served(node)
    const ask: Ask = async (method, path) => (await it.ask(method, path)).body
    expect(await answersOf(ask)).toMatchObject(before)
    expect(await node.scrub()).toMatchObject({ damages: [] })
    expect(await node.conflicts.verifyAudit()).toMatchObject({ isIntact: true })
    const saved = node.space('saved')
    await saved.budget('budget').spend(900).durable
    await saved.counter('counter').incr().durable
    expect(saved.counter('counter').get().value).toBe(8)
  },
)

// Besides what `fill` writes, the directory of 0.3 has three conflicts from a second node, in the space `lost`.
test('the decisions of version 0.3 are read, and its open conflicts can be decided', async () => {
  await using place = await temporary()
  const dir = join(place.dir, 'data')
  restoreSaved('0.3.0', dir)
  await using node = await openNode({ dir, log: { keepMs: Infinity, keepBytes: Infinity } })
  const list = (state: 'open' | 'settled') => Array.fromAsync(node.conflicts.list({ space: 'lost', state }))
  expect(await list('settled')).toMatchObject([
    { rule: 'field', decisions: [{ agent: 'pat', reason: 'asked the customer', choice: { kind: 'pick' } }] },
  ])
  const open = await list('open')
  expect(open.map(({ rule }) => rule).sort()).toEqual(['delete', 'field'])
  for (const { id, revision, branches } of open) {
    const branch = branches.find(({ agent }) => agent === 'ada')?.dot as Dot
    node.conflicts.resolve(id, { revision, choice: { kind: 'pick', branch }, agent: 'pat' })
  }
  const done = { status: 'done', amount: 10 }
  const values = ['decided', 'open', 'deleted'].map((key) => node.space('lost').record(key).get().value)
  expect(values).toEqual([done, done, undefined])
  expect(await list('open')).toEqual([])
})
