/** Conflicts, authors and undo with unmodified y-websocket and Hocuspocus clients, real sockets and real disks. */
import { readFile, readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { connect } from '@skein/client'
import { cluster } from '@skein/testing/cluster'
import { describe, expect, test } from 'vitest'
import { serveNode, temporaryDir } from '../../../../../test/support/service/http/server.test-kit.ts'
import {
  connectEditor,
  protocols,
  until,
  type StockEditor,
} from '../../../../../test/support/service/yjs-clients.test-kit.ts'
import type { Conflict } from '../../../../conflicts/resolve/evidence.ts'
import { defineSpace } from '../../../../open/define-space.ts'
import { openNode } from '../../../../open/open.ts'
import { beginPurge } from '../../../../replica/erasure/purge.ts'
import type { Space } from '../../../../replica/space.ts'
import { TokenStore } from '../../../../service/auth/tokens.ts'
import { createHttp } from '../../../../service/http/create-http-api.ts'

async function serveTwo() {
  await using stack = new AsyncDisposableStack()
  const fleet = stack.use(await cluster(2))
  const serve = async (index: 0 | 1): Promise<string> =>
    stack.use(await createHttp({ node: fleet.nodes[index], port: 0, auth: 'none' })).url
  const urls = [await serve(0), await serve(1)] as const
  const conflictsAt = (index: 0 | 1): Promise<Conflict[]> =>
    Array.fromAsync(fleet.nodes[index].conflicts.list({ state: 'all' }))
  return Object.assign(stack.move(), { fleet, urls, conflictsAt })
}

/** Replaces "7 days" by "two weeks", one key at a time. */
function retype({ text }: StockEditor): void {
  for (let at = 16; at >= 11; at--) text.delete(at, 1)
  for (const [at, character] of Array.from('two weeks').entries()) text.insert(11 + at, character)
}

describe.each(protocols)('%s', (protocol) => {
  test.each([
    ["reconnects at the agent's node", 0],
    ['reconnects at another node', 1],
    ['is online at a partitioned node', undefined],
  ] as const)(
    '[M60] [M61] an editor that %s opens one conflict, which a client resolves',
    { tags: 'nightly' },
    async (_, returnsTo) => {
      await using it = await serveTwo()
      const docs = it.fleet.nodes[0].space('docs')
      docs.as({ agent: 'owner' }).text('notes').insert(0, 'Pay within 7 days.')
      await it.fleet.converged()
      using away = connectEditor(protocol, it.urls[1])
      await until(() => expect([away.text.toString(), away.isSaved]).toEqual(['Pay within 7 days.', true]))
      if (returnsTo === undefined) await it.fleet.partition([0], [1])
      else away.unplug()
      docs.as({ agent: 'bot' }).text('notes').replace('7 days', '30 days')
      retype(away)
      if (returnsTo === undefined) {
        await until(() => expect(away.isSaved).toBe(true))
        await it.fleet.heal()
      } else await it.fleet.converged()
      using back = returnsTo === undefined ? undefined : connectEditor(protocol, it.urls[returnsTo], { resume: away })
      const ada = back ?? away
      await until(() => expect(ada.text.length).toBe('Pay within 30 daystwo weeks.'.length))
      ada.type(' Thanks.')
      await until(() => expect(docs.text('notes').get().value).toContain('Thanks.'))
      await it.fleet.converged()

      const [{ id }] = (await it.conflictsAt(0)) as [Conflict]
      await using client = await connect({ node: it.urls[1] })
      const { revision, passages } = (await client.conflicts.get(id)) as Conflict
      const sides = passages?.flatMap((passage) => passage.sides) ?? []
      expect(sides.map(({ text }) => text).sort()).toEqual([
        'Pay within 30 days. Thanks.',
        'Pay within two weeks. Thanks.',
      ])
      await client.conflicts.resolve(id, { revision, choice: { kind: 'pick', side: 'bot' }, reason: 'agreed' }).durable
      await until(() => expect(ada.text.toString()).toBe('Pay within 30 days. Thanks.'))

      const notes = client.space('docs').text('notes')
      expect(await notes.authors()).toContainEqual({ root: 'text', paragraph: 0, agent: 'bot', text: '30 days' })
      expect(await notes.undo({ agent: 'bot' }).result).toEqual({ edits: 1 })
      await until(() => expect(ada.text.toString()).toBe('Pay within 7 days. Thanks.'))
      await it.fleet.converged()
      for (const index of [0, 1] as const) expect(await it.conflictsAt(index)).toMatchObject([{ id, state: 'closed' }])
    },
  )
})

test('[M62] two people who type at one place and drag one shape, at two nodes, open no conflict', async () => {
  await using it = await serveTwo()
  const rules = defineSpace({ rules: [{ rule: 'text' }, { rule: 'document' }] })
  it.fleet.nodes[0].space('docs', rules).text('notes').insert(0, 'ab')
  await it.fleet.converged()
  using ada = connectEditor('yjs', it.urls[0])
  using bob = connectEditor('hocuspocus', it.urls[1])
  for (let round = 0; round < 5; round++) {
    await until(() => expect([ada.text.length, bob.text.length]).toEqual([2 + 2 * round, 2 + 2 * round]))
    for (const { doc, text } of [ada, bob]) {
      doc.transact(() => {
        text.insert(1, 'x')
        doc.getMap('board').set('shape', { x: round, by: doc.clientID })
      })
    }
  }
  await until(() => expect([ada.text.length, bob.text.length]).toEqual([12, 12]))
  await it.fleet.converged()
  expect([await it.conflictsAt(0), await it.conflictsAt(1)]).toEqual([[], []])
})

test('authors needs the permission to read the text, and undo the permission to write it', async () => {
  await using dir = await temporaryDir()
  const node = await openNode({ memory: true })
  node.space('docs').as({ agent: 'bot' }).text('notes').insert(0, 'Draft')
  const tokens = new TokenStore(dir.path('tokens.json'))
  await using it = await serveNode(node, { tokens })
  await using stack = new AsyncDisposableStack()
  const textAs = async (agent: string, permission: 'read' | 'write', prefix: string) => {
    const { token } = tokens.create({ agent, grants: [{ space: 'docs', prefix, permissions: [permission] }] })
    const client = stack.use(await connect({ node: it.server.url, token }))
    return client.space('docs').text('notes')
  }
  const forbidden = { code: 'forbidden' }
  const [reader, writer] = [await textAs('reader', 'read', 'notes'), await textAs('writer', 'write', 'notes')]
  await expect((await textAs('other', 'read', 'other')).authors()).rejects.toMatchObject(forbidden)
  await expect(reader.undo({ agent: 'bot' }).result).rejects.toMatchObject(forbidden)
  expect(await reader.authors()).toMatchObject([{ agent: 'bot', text: 'Draft' }])
  expect(await writer.undo({ agent: 'bot' }).result).toEqual({ edits: 1 })
})

test('[M64] a purge erases the text that the journal saved', async () => {
  await using dir = await temporaryDir()
  await using node = await openNode({ dir: dir.dir })
  const secret = 'sk-Zq8xW3vKj7Lp2Rn5'
  const isInStore = async (): Promise<boolean> => {
    const files = (await readdir(dir.dir, { recursive: true, withFileTypes: true })).filter((file) => file.isFile())
    // A file that the store removes meanwhile may have been rewritten elsewhere, so it counts as a hit.
    const contents = files.map(({ parentPath, name }) => readFile(join(parentPath, name)).catch(() => secret))
    const pages = await Array.fromAsync(node.store.range({ gte: Uint8Array.of(0), lt: Uint8Array.of(0xff) }))
    const rows = pages.flat().map(([, value]) => Buffer.from(value))
    return [...rows, ...(await Promise.all(contents))].some((content) => content.includes(secret))
  }
  const notes = node.space('docs').text('notes')
  notes.insert(0, `The key is ${secret}.`)
  await notes.replace(secret, 'gone').durable
  expect(await isInStore()).toBe(true)
  const space = node.replica.find('docs') as Space
  const options = { nowMs: node.now(), agent: 'operator', reason: undefined }
  beginPurge(node.replica, space, 'notes', [], options)
  node.requestCommit('os')
  await until(async () => expect(await isInStore()).toBe(false))
})
