/** Clients that open an MCP session for each tool call, as CrewAI, LlamaIndex and langchain-mcp-adapters do. */
import { Client, StreamableHTTPClientTransport } from '@modelcontextprotocol/client'
import { beforeEach, expect, onTestFinished, test, vi } from 'vitest'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import { serveNode, type ServedNode } from '../../../test/support/service/http/server.test-kit.ts'

type Fields = Record<string, unknown>

let served: ServedNode
beforeEach(async () => {
  served = await serveNode(await openNodeWithPlugins({ memory: true }))
  return () => served[Symbol.asyncDispose]()
})

/** Makes one call in a session of its own. */
async function call(name: string, args: Fields, beforeEnd?: () => void): Promise<Fields> {
  const client = new Client({ name: 'crewai', version: '1' })
  const transport = new StreamableHTTPClientTransport(
    new URL(`${served.server.url}/mcp?tools=records,claims,work,docs`),
  )
  await client.connect(transport)
  const { content } = await client.callTool({ name, arguments: args })
  beforeEnd?.()
  await transport.terminateSession()
  await client.close()
  return JSON.parse((content[0] as { readonly text: string }).text) as Fields
}

const keys = ['src/pay.ts']

test('[M120] a claim outlasts the session of its call, and belongs to the agent that passes its `session`', async () => {
  const { session } = await call('claim_keys', { keys })
  expect(await call('claim_keys', { keys })).toMatchObject({ error: 'claim_held' })
  const hint = expect.stringContaining('`session`') as string
  expect(await call('renew_claims', { keys })).toMatchObject({ error: 'stale_fence', action: hint })
  expect(await call('release_claims', {})).toEqual({ released: [], note: hint })

  expect(await call('renew_claims', { keys, session })).toMatchObject({ renewed: keys })
  expect(await call('list_claims', { session })).toMatchObject({ claims: [{ isYours: true }] })
  expect(await call('release_claims', { session })).toEqual({ released: keys })
  expect(await call('claim_keys', { keys })).toMatchObject({ claimed: keys })
})

test('a task is taken in one session, and finished in another', async () => {
  await call('add_task', { task: 'review/1', input: 1 })
  const { attempt } = (await call('next_task', { names: ['review'] }))['task'] as Fields
  expect(await call('heartbeat_task', { task: 'review/1', attempt })).not.toHaveProperty('error')
  expect(await call('finish_task', { task: 'review/1', attempt, result: 2 })).toEqual({ finished: true })
})

test('[M120] an agent that exits long after its only call releases what it took', async () => {
  const now = performance.now.bind(performance)
  let skippedMs = 0
  const clock = vi.spyOn(performance, 'now').mockImplementation(() => now() + skippedMs)
  onTestFinished(() => clock.mockRestore())
  const work = (): void => void (skippedMs += 6_000)
  await call('claim_keys', { keys }, work)
  expect(await call('list_claims', {})).toEqual({ claims: [] })
  await call('add_task', { task: 'review/1', input: 1 })
  await call('next_task', { names: ['review'] }, work)
  expect(await call('list_tasks', { task: 'review/1' })).toMatchObject({
    attempts: [{ error: "the agent's client disconnected" }],
  })
})

test('[M75] a write is based on the versions that the agent passes', async () => {
  const { version: policy } = await call('set_record', { key: 'policy', fields: { limit: 100 } })
  await call('set_record', { key: 'order', fields: { count: 1 } })
  const { version } = await call('get_record', { key: 'order' })
  const update = { key: 'order', fields: { count: 2 } }
  expect((await call('set_record', update))['action']).toContain('`basedOn`')
  const updated = await call('set_record', { ...update, basedOn: version, dependsOn: { policy } })
  expect(updated).toMatchObject({ updated: true })
  expect(await call('delete_record', { key: 'order', basedOn: version })).toMatchObject({ error: 'version_mismatch' })
  expect(await call('delete_record', { key: 'order', basedOn: updated['version'] })).toMatchObject({ deleted: true })
})

/** Reads the pages of the document `contract`, from a cursor to the end. */
async function readPages(query: Fields): Promise<readonly Fields[]> {
  const page = await call('read_document', { key: 'contract', ...query })
  return page['cursor'] === undefined ? [page] : [page, ...(await readPages({ ...query, cursor: page['cursor'] }))]
}

test.each([
  ['lines', 'The parties agree.\n'.repeat(5_000), {}],
  ['Markdown', 'The parties agree.\n'.repeat(5_000), { format: 'markdown' }],
  ['characters that JSON escapes', '"\u0001'.repeat(20_000), {}],
  ['surrogate pairs', `a${'😀'.repeat(50_000)}`, {}],
])('a long document of %s is read in pages, of which the last has its version', async (_, text, query) => {
  served.node.space('docs').text('contract').insert(0, text)
  const pages = await readPages(query)
  const contents = pages.map(({ content }) => content as string)
  expect(contents.join('') === text).toBe(true)
  expect(contents.every((content) => content.isWellFormed())).toBe(true)
  expect(pages.filter((page) => 'version' in page)).toEqual([pages.at(-1)])
  const edit = { key: 'contract', replace: 'Signed.', ifUnchanged: true, basedOn: pages.at(-1)?.['version'] }
  expect(await call('edit_document', edit)).toMatchObject({ edited: true })
})

test('an agent is told if a page that it has read has changed, and its read does not count', async () => {
  const contract = served.node.space('docs').text('contract')
  contract.insert(0, `Draft\n${'The parties agree.\n'.repeat(8_000)}End`)
  const { cursor } = await call('read_document', { key: 'contract' })
  contract.replace('End', 'The end')
  expect((await readPages({ cursor })).at(-1)).toHaveProperty('version')
  contract.replace('Draft\n', '')
  expect((await readPages({ cursor })).map((page) => ['note' in page, 'version' in page])).toEqual([
    [true, false],
    [true, false],
  ])
  expect(await call('read_document', { key: 'contract', cursor: '-5' })).toMatchObject({ error: 'invalid_argument' })
})
