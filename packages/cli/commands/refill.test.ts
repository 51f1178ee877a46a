/** What an operator is told about a refill that was changed, or has ended. */
import { expect, test } from 'vitest'
import { skein } from '../../../test/support/cli/cli.test-kit.ts'
import { cluster } from '../../testing/cluster/index.ts'

test('[TA29] a changed amount keeps the schedule, the command says when it applies, and health misses a lost granter', async () => {
  await using fleet = await cluster(2, { processes: true })
  const run = (at: number, ...words: string[]) =>
    skein(words, { environment: { SKEIN_NODE: fleet.url(at), SKEIN_TOKEN: fleet.token(at) } })
  const refill = (at: number, ...words: string[]) => run(at, 'budget', 'refill', 'shop', 'refunds', ...words)
  const refunds = fleet.nodes[0].space('shop').budget('refunds')
  await refill(1, '50000', '--every', '0 0 1 1 *', '--zone', 'Europe/Berlin')
  await refunds.spend(10, { waitMs: 20_000 })

  const typo = await run(1, 'budget', 'refill', 'shop', 'refund', '1000')
  expect([typo.code, typo.err]).toEqual([1, expect.stringContaining('Did you mean refunds?')])
  expect((await refill(1, '1000')).out).toContain('refills to 1000: refunds has 990 available')
  expect((await refunds.get()).value.refill).toEqual({ amount: 1_000, every: '0 0 1 1 *', timeZone: 'Europe/Berlin' })
  await expect.poll(async () => (await refunds.get()).value.changePendingUntil).toBeUndefined()

  const { node } = await fleet.nodes[1].status()
  await fleet.kill(1)
  await expect.poll(async () => (await run(0, 'peers', 'forget', node, '--yes')).code).toBe(0)
  const { out: health } = await run(0, 'health')
  expect(health).toContain('The refills of budget refunds have ended')
  expect(health).toContain('skein budget refill shop refunds 1000')

  const delay = 'the earlier amount can stay in force, at the latest until'
  const { out, err } = await refill(0, '1')
  expect(out + err).toContain(delay)
  expect((await run(0, 'budget', 'shop', 'refunds')).out).toContain(delay)
  expect((await run(0, 'health')).out).not.toContain('have ended')
})
