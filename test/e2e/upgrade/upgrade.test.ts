/** Data directories of earlier versions. `npm run test:suite -- upgrade` upgrades a whole fleet. */
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { serveNode, temporaryDir } from '../../support/service/http/server.test-kit.ts'
import type { Dot } from '../../../src/crdt/version-vector.ts'
import type { Requester } from './api.ts'
import { readState, restoreSaved, savedVersions } from './saved.ts'
import { openNodeWithPlugins } from '../../support/node-with-plugins.ts'

test('saved directories exist for versions 0.2 and 0.3', () => {
  expect(savedVersions()).toEqual(expect.arrayContaining(['0.2.0', '0.3.0']))
})

test.each(savedVersions())(
  'a data directory of version %s returns the same state as its original node, and accepts writes',
  async (version) => {
    await using folder = await temporaryDir()
    const dir = join(folder.dir, 'data')
    const before = restoreSaved(version, dir)
    // With the default retention, the saved history would eventually be pruned.
    const node = await openNodeWithPlugins({ dir, log: { retentionMs: Infinity, retentionBytes: Infinity } })
    expect(node.status().opening).toMatchObject({ found: 'clean', warnings: [] })
    await using it = await serveNode(node)
    const request: Requester = async (method, path) => (await it.request(method, path)).body
    expect(await readState(request)).toMatchObject(before)
    expect(await node.scrub()).toMatchObject({ corruptions: [] })
    expect(await node.conflicts.verifyAudit()).toMatchObject({ isIntact: true })
    const saved = node.space('saved')
    await saved.budget('budget').spend(900).durable
    await saved.counter('counter').incr().durable
    expect(saved.counter('counter').get().value).toBe(8)
  },
)

// Besides what `fill` writes, the directory of 0.3 has three conflicts from a second node, in the space `lost`.
test('the decisions of version 0.3 are read, and its open conflicts can be decided', async () => {
  await using folder = await temporaryDir()
  const dir = join(folder.dir, 'data')
  restoreSaved('0.3.0', dir)
  await using node = await openNodeWithPlugins({ dir, log: { retentionMs: Infinity, retentionBytes: Infinity } })
  const list = (state: 'open' | 'closed') => Array.fromAsync(node.conflicts.list({ space: 'lost', state }))
  expect(await list('closed')).toMatchObject([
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
