/** Spends on a node that has no rights yet, and budgets that several nodes create. */
import { Client, StreamableHTTPClientTransport } from '@modelcontextprotocol/client'
import { expect, test } from 'vitest'
import { connect } from '../../../packages/client/index.ts'
import { cluster } from '../../../packages/testing/cluster/index.ts'
import { serveNode } from '../../../test/support/service/http/server.test-kit.ts'

test(
  '[FL45] a spend right after a grant on another node waits for the rights, by every route',
  { tags: 'nightly' },
  async () => {
    await using fleet = await cluster(2)
    const [a, b] = fleet.nodes
    await using served = await serveNode(b)
    await using client = await connect({ node: served.server.url })
    const mcp = new Client({ name: 'codex', version: '1' })
    await mcp.connect(new StreamableHTTPClientTransport(new URL(`${served.server.url}/mcp?tools=budget`)))
    const post = (space: string, amount: number) =>
      served.request('POST', `/v1/spaces/${space}/entries/money/ops`, { body: { type: 'budget', op: 'spend', amount } })
    const routes = {
      client: (space: string) => client.space(space).budget('money').spend(90),
      reserve: (space: string) => client.space(space).budget('money').reserve(90),
      transaction: (space: string) => client.space(space).transact((tx) => void tx.budget('money').spend(90)),
      mcp: (space: string) => mcp.callTool({ name: 'spend_budget', arguments: { space, budget: 'money', amount: 90 } }),
      // These compete for each transfer.
      http: (space: string) => Promise.all(Array.from({ length: 9 }, () => post(space, 10))),
    }
    for (const [space, spend] of Object.entries(routes)) {
      a.space(space).as({ local: true }).budget('money').grantOnce(100)
      await spend(space)
      expect({ space, ...b.space(space).budget('money').get().value }).toMatchObject({ space, available: 10 })
    }
    await mcp.close()

    expect((await post('http', 11)).body['detail']).toContain('10 in the whole fleet; ask an operator to grant more')
    await a.space('http').budget('money').grant(100).reached({ peers: 1 })
    await fleet.partition([0], [1])
    expect((await post('http', 100)).body['detail']).toMatch(/110 in the whole fleet; .* partitioned/)
  },
)

test('[FL44] three nodes that each create a budget in a partition end with the amount once', async () => {
  await using fleet = await cluster(3)
  const budgets = fleet.nodes.map((node) => node.space('shop').budget('money'))
  await fleet.partition([0], [1], [2])
  for (const budget of budgets) {
    await budget.grantOnce(1_000)
    await budget.spend(100)
  }
  await fleet.heal()
  await fleet.converged()
  for (const budget of budgets) {
    const again = budget.grantOnce(1_000)
    await again
    expect(again.changed).toBe(false)
    expect(budget.get().value).toMatchObject({ granted: 1_000, available: 700, overspent: 0 })
  }
  await budgets[2]?.spend(700, { waitMs: 20_000 })
})
