/** A program learns that its definition is not in force, and does not write without it. */
import { expect, onTestFinished, test, vi } from 'vitest'
import { z } from 'zod'
import { defineSpace, openNode, type SpaceDefinition } from '../../src/index.ts'
import { TokenStore } from '../../src/service/auth/tokens.ts'
import { serveNode, temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { connect, type ClientSpace } from './index.ts'

const unique = { rule: 'unique', field: 'room' } as const
const hotel = defineSpace({ rules: [unique] })

function recordWarnings(): readonly unknown[] {
  const messages: unknown[] = []
  const spy = vi.spyOn(process, 'emitWarning').mockImplementation((message) => void messages.push(message))
  onTestFinished(() => spy.mockRestore())
  return messages
}

async function book(space: ClientSpace, key: string): Promise<unknown> {
  try {
    await space.record(key).set({ room: 12 })
    return 'booked'
  } catch (error) {
    return (error as { readonly code: string }).code
  }
}

test.each(['node', 'client'])('[M7] %s: an older definition warns of what differs, and only then', async (host) => {
  const warnings = recordWarnings()
  await using it = await serveNode(await openNode({ memory: true }))
  await using client = await connect({ node: it.server.url })
  const start = async (definition: SpaceDefinition): Promise<unknown> =>
    (host === 'node' ? it.node.space(host, definition) : client.space(host, definition)).counter('starts').incr()
  await start(defineSpace({ version: 3, rules: [unique], approvers: ['ada'] }))
  await start(hotel)
  expect(warnings).toEqual([])
  await start(defineSpace({ version: 2, rules: [unique, { rule: 'effect', receipt: 'receipt' }] }))
  expect(warnings).toEqual([
    `version 2 of the definition of ${host} is not in force: the space has version 3, which differs in rules (effect). To replace that, increase the version to 4`,
  ])
})

test('[M151] a definition whose rules are refused leaves the schemas as they are', async () => {
  await using it = await serveNode(await openNode({ memory: true }))
  await using client = await connect({ node: it.server.url })
  it.node.space('s', hotel)
  const edited = defineSpace({ schema: z.object({ room: z.number() }), rules: [{ ...unique, hold: true }] })
  expect(await book(client.space('s', edited), 'a')).toBe('rules_superseded')
  expect((await client.call('schemas', { space: 's' })).schemas).toEqual({})
})

test.each([
  ['rules', hotel, 'constraint_violation'],
  ['only a schema', defineSpace({ schemas: { b: z.object({ room: z.string() }) } }), 'schema_violation'],
])(
  '[M154] after its space was deleted, a handle with %s fails, and then has them again',
  async (_, definition, code) => {
    await using it = await serveNode(await openNode({ memory: true }))
    await using client = await connect({ node: it.server.url })
    const space = client.space('s', definition as SpaceDefinition)
    await book(space, 'a')
    await it.node.deleteSpace('s')
    // A writer without a definition creates the space again.
    it.node.space('s').flag('other').enable()
    expect(await Promise.all([book(space, 'a'), book(space, 'c')])).toEqual(['space_deleted', 'space_deleted'])
    expect([await book(space, 'a'), await book(client.space('s'), 'b')]).toEqual(['booked', code])
  },
)

test('[M154] a client that may not declare writes again once another program has', async () => {
  const warnings = recordWarnings()
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  const grants = [{ space: 'inn', prefix: '', permissions: ['read', 'write'] }] as const
  await using it = await serveNode(await openNode({ memory: true }), { tokens })
  await using client = await connect({ node: it.server.url, token: tokens.create({ agent: 'bob', grants }).token })
  it.node.space('inn', hotel)
  const space = client.space('inn', hotel)
  await book(space, 'a')
  await it.node.deleteSpace('inn')
  expect([await book(space, 'a'), await book(space, 'a')]).toEqual(['space_deleted', 'space_deleted'])
  expect([it.node.replica.find('inn'), warnings]).toEqual([undefined, [expect.stringContaining('admin permission')]])
  it.node.space('inn', hotel)
  await expect.poll(() => book(space, 'a')).toBe('booked')
  expect(await book(space, 'b')).toBe('constraint_violation')
})

test('[M154] the handles of a definition that was not declared again stay closed', async () => {
  await using it = await serveNode(await openNode({ memory: true }))
  await using client = await connect({ node: it.server.url })
  const [first, second] = [client.space('s', hotel), client.space('s', defineSpace({ version: 2, approvers: ['ada'] }))]
  await book(first, 'a')
  await it.node.deleteSpace('s')
  expect([await book(second, 'a'), await book(second, 'a')]).toEqual(['space_deleted', 'booked'])
  expect(await book(first, 'b')).toBe('space_deleted')
  await client.deleteSpace('s')
  expect([await book(second, 'a'), await book(client.space('s'), 'a')]).toEqual(['space_deleted', 'booked'])
})
