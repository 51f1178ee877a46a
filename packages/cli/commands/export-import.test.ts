import { expect, test } from 'vitest'
import { skein } from '../../../test/support/cli/cli.test-kit.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import { serveNode } from '../../../test/support/service/http/server.test-kit.ts'

test('an import reports every loss, keeps the other entries, and exits with 1', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const lost = [
    { key: 'budget', type: 'budget', value: { granted: 5 } },
    { key: 'claim', type: 'claim', value: { fence: 1 } },
    { key: '.skein/notes', type: 'register', value: 1 },
    { key: 'editor', type: 'text', value: '' },
  ]
  const kept = { key: 'seen/page', type: 'register', value: { base64: 'AP8=' } }
  const input = [...lost, kept].map((line) => `${JSON.stringify({ space: 'shop', ...line })}\n`).join('')

  const { code, err } = await skein(['import', '--node', it.server.url], { input })
  expect(err.trimEnd().split('\n')).toEqual([
    'not imported: 1 entry of type budget, 1 entry of type claim',
    'keys that begin with .skein/ are reserved, and were not imported (1 entry, first .skein/notes on line 3)',
    'empty texts were not created: an export lacks what an editor stores outside the plain text (1 entry, first editor on line 4)',
  ])
  expect(code).toBe(1)
  const shop = it.node.space('shop')
  for (const { key } of lost) expect(shop.read(key), key).toBeUndefined()
  expect(shop.read(kept.key)?.value).toEqual(kept.value)
})
