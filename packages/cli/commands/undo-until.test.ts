/** `--until` of `skein undo` and `skein log`. */
import { setTimeout as sleep } from 'node:timers/promises'
import { cluster } from '@skein/testing/cluster'
import { expect, test } from 'vitest'
import { revocationKey, revocationSpace } from '../../../src/base/reserved-keys.ts'
import { openNode } from '../../../src/index.ts'
import { runCommand } from '../../../test/support/cli/run-command.ts'
import { serveNode } from '../../../test/support/service/http/server.test-kit.ts'
import { Client } from '../http-client.ts'

test('[UN7][UN8] the printed commands undo what an absent host took, and succeed beside a fixed release', async () => {
  await using fleet = await cluster(2, { node: { durability: 'memory' } })
  await using it = await serveNode(fleet.nodes[0])
  const client = new Client({ node: it.server.url, token: undefined, agent: undefined })
  const run = (line: string): ReturnType<typeof runCommand> => runCommand(line.split(' '), { client: () => client })
  const printed = (result: Awaited<ReturnType<typeof run>>, label: string): string =>
    new RegExp(`${label}.*?: skein (.*)`).exec(result?.note ?? '')?.[1] ?? 'nothing was printed'
  const write = async (host: 0 | 1, key: string): Promise<void> => {
    await sleep(3)
    await fleet.nodes[host].space('s').as({ agent: 'w' }).register(key).set(1)
  }
  await write(0, 'bad')
  await fleet.converged()
  await fleet.partition([0], [1], { mode: 'reset' })
  const repeat = printed(await run('undo s --by w --since 10m --timeout 100ms --yes'), 'To undo').replace(
    ' --timeout 100ms',
    '',
  )
  await write(1, 'late')
  await fleet.heal()
  await fleet.awaitFullMesh()
  await fleet.converged()
  // The undo was incomplete, so its command has no end that would hide the late write.
  const { hint } = (await run(repeat).catch((error: unknown) => error)) as { hint: string }
  const preview = await run(/: skein (.*)/.exec(hint)?.[1] ?? '')
  const last = printed(await run(printed(preview, 'preview their undo')), 'To undo')
  await write(0, 'fixed')
  await sleep(3)
  await fleet.nodes[0].space('other').as({ agent: 'w' }).register('fixed').set(1)
  await fleet.converged()
  for (const restored of [1, 0])
    expect(await run(last)).toMatchObject({
      ok: true,
      text: expect.stringContaining('after the end stays: 1 change') as string,
      data: { counts: { restored, review: 0 } },
    })
  expect(['bad', 'late', 'fixed'].map((key) => fleet.nodes[0].space('s').has(key))).toEqual([false, false, true])

  const [until] = /--until \S+/.exec(hint) ?? []
  expect(await run(`log s --by w ${until}`)).toMatchObject({ data: { items: [{ key: 'bad' }] } })
  expect(await run(`log ${until} --by w`)).toMatchObject({
    data: { spaces: [{ agents: [] }, { agents: [{ created: 1 }] }] },
  })
  expect(await run(`log s fixed ${until}`)).toMatchObject({ data: [] })
  await expect(run('log s --until 2h')).rejects.toThrow(/must not precede --since/)
})

test('[UN7] a refusal leads to the command that undoes a write which was in flight at the revocation', async () => {
  await using it = await serveNode(await openNode({ memory: true }))
  const client = new Client({ node: it.server.url, token: undefined, agent: undefined })
  const run = (line = ''): ReturnType<typeof runCommand> => runCommand(line.split(' '), { client: () => client })
  const space = it.node.space('s').as({ agent: 'w' })
  await space.register('bad').set(1)
  await it.node
    .servedSpace(revocationSpace)
    .set(revocationKey({ agent: 'w' }))
    .add(Date.now())
  await sleep(3)
  await space.register('in-flight').set(1)
  await sleep(3)
  const { hint } = (await run('undo s --by w --since 10m').catch((error: unknown) => error)) as { hint: string }
  const kept = await run(/: skein (.*)/.exec(hint)?.[1])
  expect(kept).toMatchObject({ data: { changes: [{ key: 'bad' }] } })
  const [, include] = /preview their undo: skein (.*)/.exec(kept?.note ?? '') ?? []
  expect(await run(`${include} --yes`)).toMatchObject({ ok: true, data: { counts: { restored: 2 } } })
})
