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

test('the input and the result of a task are fields, as for `set`, or one value', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const { tasks } = it.node.space('fleet').as({ agent: 'ada' })
  const run = (...words: readonly string[]) =>
    skein(['tasks', ...words], { environment: { SKEIN_NODE: it.server.url } })
  const cases = [
    [['id=1'], { id: 1 }],
    [['id=1', 'by=ada'], { id: 1, by: 'ada' }],
    [['"id=1"'], 'id=1'],
    [['check that x=1'], 'check that x=1'],
    [['https://example.com/?id=1'], 'https://example.com/?id=1'],
    [[], null],
  ] as const
  for (const [at, [words, value]] of cases.entries()) {
    await run('add', 'fleet', `review/${at}`, ...words)
    expect(await tasks.get(`review/${at}`)).toMatchObject({ input: value })
  }
  const taken = await tasks.next(['review'], { id: 'review/0' })
  await run('finish', 'fleet', 'review/0', taken?.attempt ?? '', 'score=2', '--agent', 'ada')
  expect(await tasks.get('review/0')).toMatchObject({ result: { score: 2 } })
  expect((await run('add', 'fleet', 'review/x', 'id=1', 'urgent')).err).toContain('FIELD=VALUE pairs or one')
})
