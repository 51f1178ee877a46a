/**
 * The way over from release 0.4. `export.jsonl` is the output of its `skein export`, and `reads.json` is what its HTTP
 * API returned for the same data. The node also had rules, an index and an open conflict on `disputed`.
 */
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { skein } from '../../../test/support/cli/cli.test-kit.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import { serveNode } from '../../../test/support/service/http/server.test-kit.ts'
import { types } from '../../../src/crdt/types/all-types.ts'

interface Reads {
  readonly entries: readonly { space: string; key: string; type: string; value: unknown }[]
  readonly memories: readonly object[]
}

const fixtures = join(import.meta.dirname, '../../../test/support/cli/export-0.4')

test('an export of release 0.4 is imported with the values that 0.4 returned, and every loss is reported', async () => {
  const { entries, memories } = JSON.parse(await readFile(join(fixtures, 'reads.json'), 'utf8')) as Reads
  expect(new Set(entries.map(({ type }) => type))).toEqual(new Set(types.map(({ name }) => name)))
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))

  const { code, err } = await skein(['import', join(fixtures, 'export.jsonl'), '--node', it.server.url])
  expect(err.trimEnd().split('\n')).toEqual([
    'not imported: 1 entry of type budget, 1 entry of type claim',
    'keys that begin with .skein/ are reserved, and were not imported (1 entry, first .skein/notes on line 3)',
    'bytes were imported as {"base64": …} objects (1 entry, first register/bytes on line 21)',
    'tasks were imported as ordinary records: they will not run, and their receipts will not stop an effect from running again (3 entries, first task/refund/o-9 on line 28)',
    'empty texts were not created: an export lacks what an editor stores outside the plain text (1 entry, first text/editor on line 31)',
  ])
  expect(code).toBe(1)

  const shop = it.node.space('shop')
  const reported = ['budget', 'claim', '.skein/notes', 'text/editor']
  for (const { space, key, type, value } of entries) {
    const read = it.node.space(space).read(key)
    if (reported.includes(key)) expect(read, key).toBeUndefined()
    // These read as a counter or a flag that was never written does.
    else if (key === 'counter/zero') expect(shop.counter(key).get().value).toBe(value)
    else if (key === 'flag/off') expect(shop.flag(key).get().value).toBe(value)
    else expect({ key, type: read?.type, value: read?.value }).toEqual({ key, type, value })
  }
  expect((await it.request('GET', '/v1/memory/memory')).body).toMatchObject({ memories })
  expect((await shop.tasks.list()).tasks).toEqual([])
})

test('the import says that reconcilers do not read the state that release 0.4 recorded', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const line = { space: 'cloud', key: 'seen/machine/1', type: 'record', value: { links: {} } }
  const { code, err } = await skein(['import', '--node', it.server.url], { input: `${JSON.stringify(line)}\n` })
  expect({ code, err }).toEqual({ code: 1, err: expect.stringContaining('which they do not read') as string })
})
