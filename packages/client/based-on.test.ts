/** `basedOn` has the same outcome in every interface. src/node/api/based-on.test.ts has its semantics. */
import { expect, test } from 'vitest'
import type { AnySpace, SkeinError } from '../../src/index.ts'
import { errorCode } from '../../test/support/client/client.test-kit.ts'
import { serveNode } from '../../test/support/service/http/server.test-kit.ts'
import { connect } from './index.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'

async function rejectionOf(write: () => unknown): Promise<unknown> {
  try {
    await write()
    return 'written'
  } catch (error) {
    const { code, message, details } = error as SkeinError
    return { code, message, details }
  }
}

test('[M35] a stale write gets the same rejection from a node, a client, HTTP and MCP', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  await using client = await connect({ node: it.server.url, agent: 'ada' })
  const bob = it.node.space('docs').as({ agent: 'bob' })
  bob.text('k').insert(0, 'Deploy on Friday.')
  const read = bob.version('k')
  bob.text('k').replace('Friday', 'Monday')
  const details = { key: 'k', exists: true, value: 'Deploy on Monday.', version: bob.version('k') }
  const [code, message] = ['version_mismatch', 'k has changed since it was read']

  const basedOn = { k: read }
  for (const space of [it.node.space('docs'), client.space('docs')] as AnySpace[]) {
    for (const write of [
      () => space.as({ basedOn: read }).text('k').replace('Deploy', 'Ship'),
      () => space.as({ basedOn: read }).delete('k'),
      () => space.as({ basedOn }).register('other').set(1),
      () => space.as({ basedOn }).delete('other'),
      () => space.transact((tx) => tx.register('other').set(1), { basedOn }),
      () => space.transact(() => undefined, { basedOn }),
    ])
      expect(await rejectionOf(write)).toEqual({ code, message, details })
    expect(() => space.transact(() => undefined, { basedOn: read })).toThrow('basedOn must map keys to versions')
    const ahead = space.as({ basedOn: `${'a'.repeat(32)}-1~${'b'.repeat(14)}` })
    expect(await rejectionOf(() => ahead.register('k').set(1))).toMatchObject({ code: 'replica_behind' })
  }

  const body = { type: 'text', op: 'replace', find: 'Deploy', text: 'Ship' }
  const path = '/v1/spaces/docs/entries'
  for (const response of [
    await it.request('POST', `${path}/k/ops`, { body, headers: { 'if-match': `"${read}"` } }),
    await it.request('POST', `${path}/k/ops?basedOn=${read}`, { body }),
    await it.request('DELETE', `${path}/other?basedOn=${encodeURIComponent(JSON.stringify(basedOn))}`),
    await it.request('POST', '/v1/spaces/docs/transact', { body: { operations: [{ ...body, key: 'k' }], basedOn } }),
  ])
    expect(response).toMatchObject({ status: 412, body: { code, detail: message, details } })
  const creation = await it.request('POST', `${path}/k/ops`, { body, headers: { 'if-none-match': '*' } })
  expect(creation).toMatchObject({ status: 412, body: { code, detail: 'k already exists', details } })

  const params = { name: 'edit_document', arguments: { key: 'k', find: 'Deploy', replace: 'Ship', basedOn: read } }
  const mcp = await fetch(`${it.server.url}/mcp?tools=docs`, {
    method: 'POST',
    headers: { 'content-type': 'application/json', accept: 'application/json, text/event-stream' },
    body: JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'tools/call', params }),
  })
  const { result } = JSON.parse(/\{.*\}/.exec(await mcp.text())?.[0] ?? '') as {
    result: { content: [{ text: string }] }
  }
  expect(JSON.parse(result.content[0].text)).toMatchObject({ error: code, details: { value: details.value } })
  expect([bob.version('k'), bob.has('other')]).toEqual([details.version, false])
})

test("[M35] the version in a write's response is the next basedOn", async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  await using client = await connect({ node: it.server.url })
  const space = client.space('s')
  const [grouped] = [space.record('k').set({ a: 1, b: 1 }), space.record('other').set({ a: 1 })]
  const unset = space
    .as({ basedOn: await grouped.version })
    .record('k')
    .unset('b')
  const unchanged = space
    .as({ basedOn: await unset.version })
    .record('k')
    .set({ a: 1 })
  const transaction = space.transact((tx) => tx.record('k').set({ a: 2 }), { basedOn: { k: await unchanged.version } })
  const [{ version } = { version: '' }] = await transaction.entries
  const deletion = space.as({ basedOn: version }).delete('k')
  await space
    .as({ basedOn: await deletion.version })
    .record('k')
    .set({ a: 3 })
  expect(
    await errorCode(
      space
        .as({ basedOn: await deletion.version })
        .record('k')
        .set({ a: 4 }).durable,
    ),
  ).toBe('version_mismatch')
  expect((await space.record('k').get()).value).toEqual({ a: 3 })
})

test.each(['node', 'client'])(
  '[M35] basedOn guards the writes of an attempt, but not their retries: %s',
  async (kind) => {
    await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
    await using client = await connect({ node: it.server.url })
    const space = it.node.space('s')
    const { tasks } = kind === 'node' ? space : client.space('s')
    const { attempt = '' } = (await tasks.begin('count/1', { input: null })) ?? {}
    const increment = (tx: { counter(key: string): { incr(): unknown } }): unknown => tx.counter('n').incr()
    const missing = { basedOn: { n: '' } }
    await tasks.write('count/1', attempt, increment, 'first', missing)
    await tasks.write('count/1', attempt, increment, 'first', missing)
    for (const write of [
      () => tasks.write('count/1', attempt, increment, 'second', missing),
      () => tasks.finish('count/1', attempt, { result: 1 }, increment, missing),
      () => tasks.finish('count/1', attempt, { result: 1 }, undefined, missing),
    ])
      expect(await rejectionOf(write)).toMatchObject({ code: 'version_mismatch', details: { value: 1 } })
    const current = { basedOn: { n: space.version('n') } }
    await tasks.finish('count/1', attempt, { result: 2 }, increment, current)
    await tasks.finish('count/1', attempt, { result: 2 }, increment, current)
    expect([space.counter('n').get().value, (await tasks.get('count/1'))?.result]).toEqual([2, 2])
  },
)

test.each(['node', 'client'])("the function of an attempt's write is that of a transaction: %s", async (kind) => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  await using client = await connect({ node: it.server.url })
  const other = it.node.space('s').as({ local: true })
  const remote = client.space('s')
  const space = kind === 'node' ? (it.node.space('s') as unknown as typeof remote) : remote
  const { tasks } = space
  const { id, attempt } = (await tasks.begin('count/1', { input: null }))!
  for (const outside of [() => space.counter('n').incr(), () => tasks.add('count/2', { input: null })])
    await expect(tasks.write(id, attempt, outside)).rejects.toThrow('must go through its argument tx')
  await tasks.write(id, attempt, (tx) => tx.counter('n').get())
  const declined = tasks.finish(id, attempt, { result: 1 }, async (tx) => {
    const { value } = await tx.counter('n').get()
    if (value === 0) await other.counter('n').incr()
    throw new Error(`declined at ${value}`)
  })
  await expect(declined).rejects.toThrow('declined at 1')
  await tasks.finish(id, attempt, { result: 2 }, async (tx) => {
    const { value } = await tx.counter('n').get()
    if (value === 1) await other.counter('n').incr()
    await tx.counter('copy').incr(value)
  })
  expect([other.counter('copy').get().value, (await tasks.get(id))?.result]).toEqual([2, 2])
})
