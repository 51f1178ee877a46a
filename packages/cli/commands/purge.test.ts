import { expect, test } from 'vitest'
import { defineSpace } from '../../../src/index.ts'
import { skein } from '../../../test/support/cli/cli.test-kit.ts'
import { runCommand } from '../../../test/support/cli/run-command.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import { serveNode } from '../../../test/support/service/http/server.test-kit.ts'
import { Client } from '../http-client.ts'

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

test('[PU16] a purge names the conflicts that it reopens, and its dry run those that it may', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const { conflicts } = it.node
  const space = it.node.space('shop')
  for (const [show, seats] of Object.entries({ full: 4, tight: 3 }))
    for (let seat = 1; seat <= seats; seat++) space.record(`seat/${show}-${seat}`).set({ show })
  for (const key of ['pair-1', 'pair-2', 'trio-1', 'trio-2', 'trio-3'])
    space.record(`user/${key}`).set({ name: key.slice(0, 4) })
  space.record('order/orphan').set({ customer: 'gone' })
  const rules = [
    { rule: 'reference', prefix: 'order/', field: 'customer', to: 'customer/' },
    { rule: 'bound', prefix: 'seat/', by: ['show'], count: true, max: 2 },
    { rule: 'unique', prefix: 'user/', field: 'name' },
  ] as const
  it.node.space('shop', defineSpace({ rules }))
  const open = () => Array.fromAsync(conflicts.list())
  await expect.poll(open).toHaveLength(5)
  const ids = new Map<string | undefined, string>()
  for (const { id, revision, keys } of await open()) {
    ids.set(/\/(\w+)/.exec(keys.toSorted().at(-1) ?? '')?.[1], id)
    await conflicts.resolve(id, { revision, choice: { kind: 'keep-both' } })
  }
  const client = new Client({ node: it.server.url, token: undefined, agent: undefined })
  const named = async (key: string, ...words: readonly string[]): Promise<string[]> => {
    const { note = '' } = (await runCommand(['purge', 'shop', key, ...words], { client: () => client })) ?? {}
    return [...ids].flatMap(([name = '', id]) => (note.includes(id) ? name : []))
  }
  const keys = ['seat/full-1', 'seat/tight-1', 'user/pair-1', 'user/trio-1', 'customer/gone']
  const inTurn = (...words: readonly string[]) => Array.fromAsync(keys, (key) => named(key, ...words))
  expect(await inTurn('--dry-run')).toEqual([['full'], ['tight'], [], ['trio'], ['orphan']])
  expect(await open()).toEqual([])
  expect(await inTurn()).toEqual([['full'], [], [], ['trio'], ['orphan']])
  expect(new Set((await open()).map(({ id }) => id))).toEqual(
    new Set([ids.get('full'), ids.get('trio'), ids.get('orphan')]),
  )
})
