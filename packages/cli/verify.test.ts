/** `verify` where it has something to say: replicas that have seen the same and differ all the same, as a bug would leave them. */
import { expect, test } from 'vitest'
import { encodeValue } from '../../src/base/encoding/encode-value.ts'
import { noSiblings } from '../../src/crdt/cell-model-and-merge.ts'
import { serveNode } from '../../test/support/service/http/server.test-kit.ts'
import { skein } from '../../test/support/cli/cli.test-kit.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'

test('verify names the peer that differs, and the keys', async () => {
  const listen = 'ws://127.0.0.1:0'
  const one = await openNodeWithPlugins({ memory: true, listen })
  await using it = await serveNode(one)
  await using two = await openNodeWithPlugins({ memory: true, listen, join: one.status().addresses })
  for (const key of ['k-1', 'k-2', 'k-3']) await one.space('s').register(key).set(key).reached({ peers: 1 })
  await one.synced({ peers: 1 })

  // The cells change, the tree follows them, and no delta says so.
  const space = two.replica.open('s')
  const name = [...space.entry('k-2').names()][0] ?? ''
  two.replica.merge(space, 0, [], () => {
    space.mergeEntry(space.entry('k-2'), new Map([[name, noSiblings]]), (mine, _, __, at) =>
      at === name ? mine.map((sibling) => ({ ...sibling, value: encodeValue('garbled') })) : mine,
    )
  })
  // The repair would be faster than the question.
  for (const node of [one, two]) node.replica.open('s').mergeCells = ({ key }) => key === 'k-2'
  const { fleet } = one
  const verify = fleet.verify.bind(fleet)
  // A busy machine may answer late.
  fleet.verify = async (spaces) => {
    for (;;) {
      const report = await verify(spaces, { timeoutMs: 1500 })
      if (report.spaces.some(({ members }) => members.some(({ keys }) => keys.length > 0))) return report
    }
  }

  const { code, out } = await skein(['verify', 's', '--json'], { environment: { SKEIN_NODE: it.server.url } })
  expect(JSON.parse(out)).toMatchObject({
    equal: false,
    spaces: [{ space: 's', peers: [{ node: two.id, verdict: 'different', keys: ['k-2'] }] }],
  })
  expect(code).toBe(1)
})
