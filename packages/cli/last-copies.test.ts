// @module-tag nightly
/** What an operator is told when the holders of a space are lost. The asked node does not hold that space. */
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import type { SkeinNode } from '../../src/node/node.ts'
import { runCommand } from '../../test/support/cli/run-command.ts'
import { createHttp } from '../../src/service/http/create-http-api.ts'
import { getHealthReport } from '../health/health-report.ts'
import { cluster, type Cluster } from '../testing/cluster/index.ts'
import { defaultPlugins } from './daemon/plugins.ts'
import { Client } from './http-client.ts'

const slowPoll = { timeout: 90_000, interval: 250 }
const slow = { timeout: 240_000 }

/** Starts one host for each list of spaces, and writes to every space. */
async function place(placement: readonly (readonly string[])[], uniqueName = false): Promise<Cluster> {
  const fleet = await cluster(placement.length, {
    transport: 'ws',
    node: (index) => ({ spaces: placement[index] ?? [], uniqueName, plugins: defaultPlugins({}) }),
  })
  for (const [index, node] of fleet.nodes.entries()) {
    for (const space of placement[index] ?? []) await node.space(space).counter('c').incr().durable
  }
  for (const node of fleet.nodes) await node.synced({ timeoutMs: slowPoll.timeout })
  return fleet
}

async function operate(node: SkeinNode) {
  const server = await createHttp({ node, auth: 'none', port: 0 })
  const client = new Client({ node: server.url, token: undefined, agent: undefined })
  const skein = (line: string) => runCommand(line.split(' '), { client: () => client })
  const textOf = async (line: string): Promise<string> => (await skein(line))?.text as string
  return { server, skein, textOf, [Symbol.asyncDispose]: () => server.close() }
}

const lastCopy = (names: string) => ({ code: 'last_copy', message: expect.stringMatching(`: ${names}$`) as string })

test('[S14] lost copies are reported, and the last holder is forgotten only with --yes', slow, async () => {
  await using fleet = await place([['shared'], ['shared', 'eu', 'us'], ['shared', 'eu', 'us'], ['shared']])
  {
    await using operator = await operate(fleet.nodes[0]!)
    await expect.poll(() => operator.textOf('status'), slowPoll).toMatch(/^No problems\./)
    await fleet.kill(1)
    await expect.poll(() => operator.skein('peers forget node-1'), slowPoll).toBeDefined()
    await expect.poll(() => operator.textOf('status'), slowPoll).toMatch(/^2 spaces have only one live holder\./)
    expect(await operator.skein('health')).toMatchObject({
      ok: false,
      text: expect.stringContaining('eu and us are live only on node-2.') as string,
    })
    await expect(operator.skein('peers evict node-2')).rejects.toMatchObject(lastCopy('eu and us'))
  }
  await fleet.kill(2)
  await fleet.kill(0)
  // Until it has noticed both deaths, the last host would tell the restarted one that those members are alive.
  const statesAtLast = (): string[] => fleet.nodes[3]!.peers.list().map(({ state }) => state)
  await expect.poll(() => statesAtLast().filter((state) => ['alive', 'suspect'].includes(state)), slowPoll).toEqual([])
  await using operator = await operate(await fleet.restart(0))
  await expect.poll(() => operator.textOf('status'), slowPoll).toMatch(/^2 spaces have no live holder\./)
  const report = await operator.textOf('health')
  expect(report).toContain('eu and us are only on the unreachable node-2.')
  expect(report).not.toContain('peers forget')
  const grants = [{ space: 'eu', prefix: '', permissions: ['read'] }] as const
  const { problems } = await getHealthReport(operator.server.service, { id: 'token:t', agent: 'ann', grants })
  expect(problems[0]).toMatchObject({ kind: 'data_loss', detail: 'eu is only on the unreachable node-2.' })

  await expect(operator.skein('peers forget node-2')).rejects.toMatchObject(lastCopy('eu and us'))
  expect(await operator.textOf('status')).toMatch(/^2 spaces have no live holder\./)
  expect(await operator.textOf('peers forget node-2 --yes')).toMatch(/^Forgot node-2/)
  expect(await operator.textOf('peers forget node-2')).toMatch(/^Forgot node-2/)
  await expect.poll(() => operator.textOf('status'), slowPoll).toMatch(/^No problems\./)
})

test('a dead host that is forgotten is not said to be reachable again', slow, async () => {
  await using fleet = await place([['s'], ['s']])
  await using operator = await operate(fleet.nodes[0]!)
  await fleet.kill(1)
  await expect.poll(() => operator.textOf('health'), slowPoll).toContain('node-1 became unreachable')
  await operator.skein('peers forget node-1')
  await expect.poll(() => operator.textOf('health'), slowPoll).toMatch(/ left or was forgotten\.$/)
})

test('[S14] a space that was dropped here is tracked, and one that was deleted is not missed', slow, async () => {
  await using fleet = await cluster(3, { node: (index) => ({ spaces: [['moved*'], ['*'], ['old']][index] ?? [] }) })
  const [asked, lost, other] = fleet.nodes
  for (const space of ['moved', 'old']) await lost.space(space).counter('c').incr().reached()
  await asked.dropSpace('moved')
  await fleet.stop(1)
  await other.deleteSpace('old')
  await fleet.stop(2)
  await expect
    .poll(() => asked.peers.forget(lost.id).catch((error: unknown) => error), slowPoll)
    .toMatchObject({ code: 'last_copy', details: { spaces: ['moved'] } })
})

test('[S14] a host that returns with an empty disk does not hide the loss of a last copy', slow, async () => {
  await using fleet = await place([['shared'], ['shared', 'eu']], true)
  const [asked, lost] = fleet.nodes
  await fleet.kill(1)
  await rm(join(fleet.dir, 'node-1'), { recursive: true })
  await (await fleet.restart(1)).synced({ peers: 'alive', timeoutMs: slowPoll.timeout })
  await using operator = await operate(asked!)
  await expect.poll(() => operator.textOf('status'), slowPoll).toMatch(/^1 space has no live holder\./)
  await expect(operator.skein(`peers forget ${lost!.id}`)).rejects.toMatchObject(lastCopy('eu'))
})
