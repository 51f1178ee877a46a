/** Bytes in values, through every interface. */
import { expect, onTestFinished, test } from 'vitest'
import { exportLines, importLines } from '../../src/handles/jsonl-export-import.ts'
import { openNode } from '../../src/open/open.ts'
import { serveNode } from '../../test/support/service/http/server.test-kit.ts'
import { connect } from './index.ts'

const fields = {
  scan: Uint8Array.of(0, 255),
  pages: [new Uint8Array(0)],
  alike: { $base64: 'AP8=' },
  more: { $$base64: Uint8Array.of(1) },
  ordinary: { $base64: 1, base64: 'AP8=' },
}
const json = {
  scan: { $base64: 'AP8=' },
  pages: [{ $base64: '' }],
  alike: { $$base64: 'AP8=' },
  more: { $$$base64: { $base64: 'AQ==' } },
  ordinary: { $base64: 1, base64: 'AP8=' },
}

async function serve() {
  const served = await serveNode(await openNode({ memory: true }))
  onTestFinished(() => served[Symbol.asyncDispose]())
  served.node.space('s').record('original').set(fields)
  return { ...served, stored: (key: string) => served.node.space('s').read(key)?.value }
}

test('a client reads and writes bytes, and objects that look like their JSON form', async () => {
  const { server, stored } = await serve()
  await using client = await connect({ node: server.url })
  const space = client.space('s')
  const watch = space.watch({ values: true })
  const { value } = await space.record('original').get()
  expect(value).toEqual(fields)

  await space.record('grouped').set(fields)
  await space.as({ basedOn: '' }).record('alone').set(fields)
  await space.transact((tx) => tx.record('staged').set(fields))
  expect(['grouped', 'alone', 'staged'].map(stored)).toEqual([fields, fields, fields])

  expect((await watch.next()).value).toHaveProperty('value', fields)
  expect((await space.query({ limit: 1 })).rows[0]?.value).toEqual(fields)
  expect(await Array.fromAsync(space.entries({ limit: 1 }), (entry) => entry.value)).toEqual([fields])
  await expect(space.as({ basedOn: '' }).record('alone').set(fields)).rejects.toHaveProperty('details.value', fields)
  await space.presence.set(fields)
  expect((await space.presence.list())[0]?.value).toEqual(fields)
  await space.tasks.add('scan/1', { input: fields })
  expect((await space.tasks.get('scan/1'))?.input).toEqual(fields)
})

test('HTTP reads and writes one JSON form, and rejects bytes that are invalid or out of place', async () => {
  const { request, stored } = await serve()
  const set = (value: unknown) =>
    request('POST', '/v1/spaces/s/entries/copy/ops', { body: { type: 'record', op: 'set', fields: value } })
  expect((await request('GET', '/v1/spaces/s/entries/original')).body).toHaveProperty('value', json)
  await set(json)
  expect(stored('copy')).toEqual(fields)
  for (const wrong of [{ scan: { $base64: 'AP8' } }, { scan: { $base64: 1 } }, { $base64: 'AP8=' }])
    expect((await set(wrong)).body).toMatchObject({ code: 'invalid_argument' })
})

test('MCP tools read and write the same form', async () => {
  const { server, stored } = await serve()
  const call = async (name: string, args: object): Promise<string> => {
    const body = JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'tools/call', params: { name, arguments: args } })
    const headers = { 'content-type': 'application/json', accept: 'application/json, text/event-stream' }
    return (await fetch(`${server.url}/mcp?tools=records`, { method: 'POST', headers, body })).text()
  }
  expect(await call('get_record', { space: 's', key: 'original' })).toContain(
    String.raw`\"scan\":{\"$base64\":\"AP8=\"}`,
  )
  await call('set_record', { space: 's', key: 'copy', fields: json })
  expect(stored('copy')).toEqual(fields)
})

test('an export is imported with its bytes', async () => {
  const { node } = await serve()
  const lines = await Array.fromAsync(exportLines(node))
  expect(lines.map((line) => JSON.parse(line) as unknown)).toMatchObject([{ value: json }])
  await importLines(node, lines, { into: 'copy' })
  expect(node.space('copy').read('original')?.value).toEqual(fields)
})
