import { expect, test, vi } from 'vitest'
import { KeyWriter, table } from '../../src/replica/rows/row-keys.ts'
import { trustedCaller, type Caller } from '../../src/service/auth/authorize.ts'
import { Sessions } from '../../src/service/dedup/sessions.ts'
import { Service } from '../../src/service/service.ts'
import { cluster } from '../testing/index.ts'
import { getHealthReport } from './health-report.ts'

test('[AE40] health reports damage until a peer has repaired it, to callers who may see the space', async () => {
  await using fleet = await cluster(2)
  const [node] = fleet.nodes
  await node.space('orders').record('o-1').set({ status: 'paid' }).reached()
  await node.flush()
  await fleet.partition([0], [1])
  node.replica.remove(new KeyWriter().start(table.entry).short(node.replica.open('orders').number).text('o-1').bytes)
  await node.flush()
  await node.scrub()
  const service = new Service(node, await Sessions.open(node))
  const damage = async (caller: Caller = trustedCaller('local')): Promise<unknown[]> =>
    (await getHealthReport(service, caller)).problems.filter(({ summary }) => summary.includes('damaged rows'))
  expect(await damage()).toMatchObject([{ kind: 'data_loss', space: 'orders', selfHealing: true }])
  expect(await damage({ ...trustedCaller('stranger'), grants: [] })).toEqual([])
  expect(() => node.space('orders').record('o-1').get()).toThrow(expect.objectContaining({ code: 'catching_up' }))
  await fleet.heal()
  await vi.waitFor(async () => expect(await damage()).toEqual([]), 30_000)
  expect(node.space('orders').record('o-1').get().value).toEqual({ status: 'paid' })
})
