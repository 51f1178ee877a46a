import { expect, test } from 'vitest'
import { skeinAgents } from '../../../test/support/cli/cli.test-kit.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import { serveNode } from '../../../test/support/service/http/server.test-kit.ts'

test('`move --from` finds an agent beyond the first page of the listing', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const space = it.node.space('fleet')
  for (let at = 1000; at <= 2000; at++) {
    const host = at === 2000 ? 'lost' : 'other'
    space.record(`want/agent/a-${at}`).set({ agent: `a-${at}`, tenant: 'acme', plan: 'free', host })
  }
  const { out, err } = await skeinAgents(['move', '--from', 'lost', '--space', 'fleet'], {
    environment: { SKEIN_NODE: it.server.url },
  })
  expect(out + err).toBe('a-2000\tstays: no other host has a controller\n')
})
