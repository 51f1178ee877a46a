/** `basedOn` through the client and over HTTP. src/node/conflicts/based-on.test.ts has its semantics. */
import { expect, test } from 'vitest'
import { defineSpace } from '../../src/index.ts'
import { errorCode } from '../../test/support/client/client.test-kit.ts'
import { serveNode } from '../../test/support/service/http/server.test-kit.ts'
import { connect } from './index.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'

test('[M35] single writes, batched writes and transactions of a client are based on their reads', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  await using client = await connect({ node: it.server.url, agent: 'ada' })
  const bob = it.node.space('s', defineSpace({ rules: [{ rule: 'field' }] })).as({ agent: 'bob' })
  const space = client.space('s')
  const keys = ['single', 'missing', 'mapped', 'plain', 'tx-1', 'tx-2', 'tx-3', 'deleted']
  const read: Record<string, string> = {}
  for (const key of keys) {
    if (key !== 'missing') bob.register(key).set('old')
    if (key !== 'plain') read[key] = (await space.register(key).get()).version
    bob.register(key).set('unseen')
  }
  const basedOn = (key: string): typeof space => space.as({ basedOn: read[key] as string })
  const mapped = space.as({ basedOn: read })
  const receipts = [
    basedOn('single').register('single').set('new'),
    basedOn('missing').register('missing').set('new'),
    mapped.register('mapped').set('new'),
    mapped.register('plain').set('new'),
    mapped.transact((tx) => ['tx-1', 'tx-2'].map((key) => tx.register(key).set('new'))),
    basedOn('tx-3').transact((tx) => tx.register('tx-3').set('new')),
    basedOn('deleted').delete('deleted'),
  ]
  await Promise.all(receipts.map(({ durable }) => durable))
  const contested = keys.filter((key) => bob.register(key).get().concurrent[0]?.value === 'unseen')
  expect(contested).toEqual(['single', 'missing', 'mapped', 'tx-1', 'tx-2', 'tx-3'])
  expect(bob.register('deleted').get().value).toBe('unseen')
  await expect.poll(() => Array.fromAsync(it.node.conflicts.list())).toHaveLength(6)

  expect(() => space.as({ basedOn: 'yesterday' })).toThrow('basedOn must be the version of a read, not "yesterday"')
  expect(() => basedOn('single').transact((tx) => ['a', 'b'].map((key) => tx.register(key).set(1)))).toThrow(
    'basedOn must map keys to versions',
  )
  const ahead = space.as({ basedOn: `${'a'.repeat(32)}-1~${'b'.repeat(14)}` })
  expect(await errorCode(ahead.register('single').set(1).durable)).toBe('replica_behind')
})

test('[M35] over HTTP, basedOn accepts an ETag, and is part of the idempotency fingerprint', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const bob = it.node.space('s').as({ agent: 'bob' })
  bob.register('k').set('old')
  const etag = (await it.request('GET', '/v1/spaces/s/entries/k')).headers.get('etag') ?? ''
  bob.register('k').set('unseen')
  const body = { type: 'register', op: 'set', value: 'new' }
  const post = (basedOn: string, key: string): ReturnType<typeof it.request> =>
    it.request('POST', `/v1/spaces/s/entries/k/ops?basedOn=${encodeURIComponent(basedOn)}`, {
      body,
      headers: { 'idempotency-key': key },
    })
  expect((await post(etag, 'first')).status).toBe(200)
  expect(bob.register('k').get()).toMatchObject({ value: 'new', concurrent: [{ value: 'unseen' }] })
  expect((await post(etag, 'first')).body).toMatchObject({ replayed: true })
  expect((await post('', 'first')).body).toMatchObject({ code: 'idempotency_conflict' })
  const shortened = await post(`"${etag.slice(etag.indexOf('~'))}`, 'second')
  expect(shortened).toMatchObject({ status: 400, body: { code: 'invalid_token' } })
  expect(JSON.stringify(shortened.body)).toContain('shortened ETag')
  const operations = [{ ...body, key: 'k', basedOn: etag }]
  const misplaced = await it.request('POST', '/v1/spaces/s/transact', { body: { operations } })
  expect(misplaced.body).toMatchObject({ code: 'invalid_argument' })
})
