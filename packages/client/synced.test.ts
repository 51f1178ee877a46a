import { expect, test } from 'vitest'
import { createHttp } from '@skein/core/server'
import { cluster } from '../testing/cluster/index.ts'
import { connect } from './index.ts'

test('[FL15] `synced` covers earlier writes of the client, and names the members that do not confirm', async () => {
  await using fleet = await cluster(2)
  const [a, b] = fleet.nodes
  await using server = await createHttp({ node: a, auth: 'none', port: 0 })
  await using client = await connect({ node: server.url, agent: 'ada' })
  await fleet.delay(20)
  client.space('s').counter('n').incr(1)
  await client.synced()
  expect(b.space('s').counter('n').get().value).toBe(1)
  await expect(client.synced({ spaces: ['missing'] })).rejects.toMatchObject({ code: 'not_found' })

  await fleet.stop(1)
  await expect(client.synced({ timeoutMs: 100 })).rejects.toMatchObject({
    code: 'replication_timeout',
    details: { nodes: [b.id] },
  })
  const receipt = client.space('s').counter('n').incr(1)
  await receipt.durable
  await expect(receipt.reached({ timeoutMs: 100 })).rejects.toMatchObject({ details: { missing: [b.id] } })
  expect(await receipt.reached({ peers: 'alive' })).toEqual([])
  await client.synced({ peers: 'alive' })
})
