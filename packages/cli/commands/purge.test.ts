import { expect, test } from 'vitest'
import { skein } from '../../../test/support/cli/cli.test-kit.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import { serveNode } from '../../../test/support/service/http/server.test-kit.ts'

test('[PU8] a purge that leaves a budget under its prefix fails, and only the budget counts as an entry', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const space = it.node.space('shop')
  await space.record('ada/card').set({ name: 'Ada' })
  await space.budget('ada/tokens').grant(5)
  const purge = (...words: readonly string[]) =>
    skein(['purge', 'shop', '--prefix', 'ada/', ...words], { environment: { SKEIN_NODE: it.server.url } })
  expect((await purge('--dry-run')).err).toContain('not purged: 1 budget')
  const { code, err } = await purge()
  expect(code).toBe(1)
  expect(err).toContain('not purged: 1 budget')
  expect(it.node.status().spaces).toMatchObject([{ name: 'shop', entries: 1 }])
})

test('[PU14] a purge says why it refuses a running effect, and what it keeps if it is forced', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const { tasks } = it.node.space('shop')
  await tasks.begin('refund/11', { input: 'secret', effect: {} })
  const purge = (...words: readonly string[]) =>
    skein(['purge', 'shop', '.skein/task/refund/11', ...words], { environment: { SKEIN_NODE: it.server.url } })
  expect(await purge()).toMatchObject({ code: 1, err: expect.stringContaining('has not finished') as string })
  expect(await purge('--force')).toMatchObject({ code: 0, err: expect.stringContaining('state of 1 task') as string })
  expect(await tasks.get('refund/11')).toMatchObject({ state: 'escalated', input: null })

  await tasks.decide('refund/11', 'done')
  const added = await skein(['tasks', 'add', 'shop', 'refund/11', '--wait', '1s'], {
    environment: { SKEIN_NODE: it.server.url },
  })
  expect([added.code, added.out + added.err]).toEqual([1, expect.stringContaining('its result was purged')])
})

test('[PU11] a purge of desired state says that the audit log keeps it, and no other purge does', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  for (const key of ['want/role/x', 'wants']) await it.node.space('shop').record(key).set({ env: 'secret' })
  const purge = (...words: readonly string[]) =>
    skein(['purge', 'shop', ...words], { environment: { SKEIN_NODE: it.server.url } })
  const note = 'the audit log of each node keeps desired state'
  expect((await purge('wants')).err).not.toContain(note)
  expect((await purge('--prefix', 'wa', '--dry-run')).err).toContain(note)
  expect(await purge('want/role/x')).toMatchObject({ code: 0, err: expect.stringContaining(note) as string })
})
