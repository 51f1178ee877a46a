import { connect } from '@skein/client'
import { expect, test } from 'vitest'
import { daemon, skein } from '../../test/support/cli/cli.test-kit.ts'
import { temporaryDir } from '../../test/support/service/http/server.test-kit.ts'

test('[EF14] `tasks cancel` says that the amount of an effect in doubt stays reserved, and never frees it', async () => {
  await using dir = await temporaryDir()
  await using node = await daemon(['--dir', dir.path('data')])
  await using client = await connect({ node: `unix:${node.ready.socket}` })
  const shop = client.space('shop')
  await shop.budget('cents').grant(100)
  const task = { input: 1, effect: { idempotencyWindowMs: 86_400_000 }, spend: { budget: 'cents', amount: 100 } }
  const taken = await shop.tasks.begin('refund/1', task)
  await shop.tasks.finish('refund/1', taken?.attempt ?? '', { error: 'timeout' })
  for (const code of [0, 1]) {
    const result = await skein(['tasks', 'cancel', 'shop', 'refund/1'], { environment: { SKEIN_DIR: node.ready.dir } })
    expect([result.code, result.out + result.err]).toEqual([code, expect.stringContaining('its amount stays reserved')])
  }
  expect(await shop.tasks.get('refund/1')).toMatchObject({ state: 'escalated', spend: { isReserved: true } })
})

test('[EF14] `tasks cancel` does not answer the escalation of an effect with an undo that may have happened', async () => {
  await using dir = await temporaryDir()
  await using node = await daemon(['--dir', dir.path('data')])
  await using client = await connect({ node: `unix:${node.ready.socket}` })
  const { tasks } = client.space('shop')
  const taken = await tasks.begin('machine/1', { input: 1, effect: {}, undo: true })
  await tasks.finish('machine/1', taken?.attempt ?? '', { error: 'timeout' })
  const result = await skein(['tasks', 'cancel', 'shop', 'machine/1'], { environment: { SKEIN_DIR: node.ready.dir } })
  expect([result.code, result.out + result.err]).toEqual([1, expect.stringContaining('it stays escalated')])
  expect(await tasks.get('machine/1')).toMatchObject({ state: 'escalated' })
})
