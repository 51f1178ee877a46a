import { expect, test, vi } from 'vitest'
import { trustedCaller } from '../../src/service/auth/authorize.ts'
import { Sessions } from '../../src/service/dedup/sessions.ts'
import { Service } from '../../src/service/service.ts'
import type { NodeId } from '../../src/wire/frame-types.ts'
import { cluster } from '../testing/index.ts'
import { getHealthReport } from './health-report.ts'

test('[FL17] health reports two spaces with one name, to callers who may see that name', async () => {
  await using fleet = await cluster(2)
  const [node, peer] = fleet.nodes
  await node.space('orders').flag('open').enable().reached()
  vi.spyOn(node.machine.announcements, 'nameCollisions').mockReturnValue([peer.id as NodeId])
  const service = new Service(node, await Sessions.open(node))
  expect((await getHealthReport(service, trustedCaller('local'))).problems).toContainEqual(
    expect.objectContaining({
      kind: 'data_loss',
      detail: expect.stringContaining('under one name: orders.') as unknown,
    }),
  )
  const { problems } = await getHealthReport(service, { ...trustedCaller('stranger'), grants: [] })
  expect(problems.map(({ kind }) => kind)).not.toContain('data_loss')
})
