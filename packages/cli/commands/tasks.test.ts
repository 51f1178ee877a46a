import { expect, test } from 'vitest'
import { skein } from '../../../test/support/cli/cli.test-kit.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import { serveNode } from '../../../test/support/service/http/server.test-kit.ts'

test('`tasks cancel` and `tasks retry` say what they did to a task that is not escalated', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  await it.node.space('fleet').tasks.add('review/1', { input: null })
  const environment = { SKEIN_NODE: it.server.url }
  expect((await skein(['tasks', 'cancel', 'fleet', 'review/1'], { environment })).out).toBe('cancelled review/1\n')
  expect((await skein(['tasks', 'retry', 'fleet', 'review/1'], { environment })).out).toBe('retrying review/1\n')
})
