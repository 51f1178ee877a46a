/** What a hostile member or a party on the path does is bounded, and leaves a trace. */
import { once } from 'node:events'
import { connect, createServer, type AddressInfo } from 'node:net'
import { expect, onTestFinished, test, vi } from 'vitest'
import { getHealthReport } from '../../../packages/health/health-report.ts'
import { cluster } from '../../../packages/testing/cluster/index.ts'
import { maxTime, ticksPerMs } from '../../../src/crdt/hybrid-clock.ts'
import type { OriginId } from '../../../src/crdt/version-vector.ts'
import { newJoinToken, openNode, type NodePlugin, type SkeinNode } from '../../../src/index.ts'
import { Purges } from '../../../src/node/fleet/purges/purges.ts'
import { trustedCaller } from '../../../src/service/auth/authorize.ts'
import { Sessions } from '../../../src/service/dedup/sessions.ts'
import { Service } from '../../../src/service/service.ts'

const until = (check: () => unknown): Promise<unknown> => vi.waitFor(check, { timeout: 60_000, interval: 20 })
const hourMs = 3_600_000

/** Writes a value with the given hybrid timestamp, as a node with a modified program could. */
async function writeDated(node: SkeinNode, space: string, time: number): Promise<void> {
  const peek = vi.spyOn(node.replica.clock, 'peek').mockReturnValue(time)
  const next = vi.spyOn(node.replica.clock, 'next').mockReturnValue(time)
  const { durable } = node.space(space).register('dated').set('x')
  peek.mockRestore()
  next.mockRestore()
  await durable
}

/** Returns how far ahead of the wall clock the node dates a new write. */
async function aheadMsOf(node: SkeinNode): Promise<number> {
  const register = node.space('fresh').register('k')
  await register.set(Number(register.get().value ?? 0) + 1).durable
  return (register.get().by?.at ?? NaN) - node.now()
}

test("[K20] a timestamp forged under a node's id does not date that node's writes", async () => {
  await using fleet = await cluster(2)
  const [victim, liar] = fleet.nodes
  liar.replica.writeAs(`${victim.id}00000000000000e1` as OriginId)
  await writeDated(liar, 'books', maxTime)
  await until(() => expect(victim.space('books').register('dated').get().value).toBe('x'))
  expect(await aheadMsOf(victim)).toBeLessThan(hourMs)
  await fleet.stop(0)
  expect(await aheadMsOf(await fleet.restart(0))).toBeLessThan(hourMs)
})

test('[K20] a node that has dated its own writes in 2109 recovers, and one whose clock was set back stays monotonic', async () => {
  await using fleet = await cluster(2)
  await fleet.partition([0], [1])
  await writeDated(fleet.nodes[0], 'books', maxTime - 1_000)
  await writeDated(fleet.nodes[1], 'books', (fleet.nodes[1].now() + 12 * hourMs) * ticksPerMs)
  for (const index of [0, 1]) await fleet.stop(index)
  const poisoned = await fleet.restart(0)
  expect(await aheadMsOf(poisoned)).toBeLessThan(hourMs)
  const register = poisoned.space('books').register('dated')
  register.set('corrected')
  expect(register.get().value).toBe('corrected')
  expect(await aheadMsOf(await fleet.restart(1))).toBeGreaterThan(11 * hourMs)
  await fleet.heal()
  await fleet.converged()
})

test('[K21] every replica audits the deletion of a space with its origin, also if it learns of it from a third node', async () => {
  await using fleet = await cluster(3)
  const [deleter, bystander] = fleet.nodes
  await deleter.space('orders').register('o1').set('paid').durable
  await fleet.converged()
  await fleet.stop(2)
  await deleter.deleteSpace('orders', { agent: 'mallory' })
  const audited = (node: SkeinNode, reportedBy: string | null): Promise<unknown> =>
    until(async () => {
      const line = { what: 'space-deleted', space: 'orders', agent: 'mallory' }
      const lines = await Array.fromAsync(node.conflicts.audit())
      expect(lines).toMatchObject([{ ...line, details: { node: deleter.id, reportedBy } }])
    })
  await audited(deleter, null)
  await audited(bystander, deleter.id)
  for (const index of [0, 1]) await fleet.stop(index)
  await fleet.restart(1)
  await audited(await fleet.restart(2), bystander.id)
})

test('a node opens although it learns of the deletion of a space while it is still scanning that space', async () => {
  let opening: Pick<SkeinNode, 'replica'> | undefined
  const plugin: NodePlugin = { name: 'capture', loadHooks: async () => (node) => ((opening = node), {}) }
  await using fleet = await cluster(1, { node: { plugins: [plugin] } })
  await fleet.nodes[0].space('orders').register('o1').set('paid').durable
  const start = vi.spyOn(Purges.prototype, 'start').mockImplementationOnce(function (this: Purges) {
    start.mockRestore()
    const started = this.start()
    opening?.replica.deleteSpace('orders', true)
    return started
  })
  expect((await fleet.restart(0)).isOpen).toBe(true)
})

test('repeated tampering on a link changes no data, and is a health problem', async () => {
  const joinToken = newJoinToken()
  await using a = await openNode({
    memory: true,
    joinToken,
    name: 'a',
    listen: 'ws://127.0.0.1:0',
    advertise: 'ws://127.0.0.1:9',
  })
  let isTampering = false
  const proxy = createServer((near) => {
    const far = connect(Number(new URL(a.status().listening[0] as string).port), '127.0.0.1')
    near.on('error', () => undefined).on('close', () => far.destroy())
    far.on('error', () => undefined).on('close', () => near.destroy())
    far.pipe(near)
    near.on('data', (bytes: Buffer) => {
      if (!isTampering || bytes.length <= 200) return void far.write(bytes)
      isTampering = false
      // Flip a bit in the tag of the first TLS record, and deliver it apart from earlier ones. If the node answered a
      // valid record of the same read, that write would fail first, and the link would count as merely lost.
      const lastOfRecord = 4 + bytes.readUInt16BE(3)
      bytes.writeUInt8(bytes.readUInt8(lastOfRecord) ^ 1, lastOfRecord)
      near.pause()
      setTimeout(() => far.write(bytes, () => near.resume()), 20)
    })
  }).listen(0, '127.0.0.1')
  onTestFinished(() => void proxy.close())
  await once(proxy, 'listening')
  const join = `ws://127.0.0.1:${(proxy.address() as AddressInfo).port}`
  await using b = await openNode({ memory: true, joinToken, name: 'b', join, joinTimeoutMs: 60_000 })
  const service = new Service(a, await Sessions.open(a))
  const problems = async (): Promise<string[]> =>
    (await getHealthReport(service, trustedCaller('local'))).problems.map(({ summary }) => summary)
  for (const round of ['1', '2', '3']) {
    expect((await problems()).join()).not.toContain('altered')
    const link = a.machine.links.peer(b.id as never)
    isTampering = true
    b.space('payroll').register('k').set(round.repeat(300))
    await until(() => expect([link, undefined]).not.toContain(a.machine.links.peer(b.id as never)))
    await until(() => expect(a.space('payroll').register('k').get().value).toBe(round.repeat(300)))
  }
  expect(await problems()).toContain('Traffic between a and b is being altered')
  expect(a.driver.tampering.report(a.now() + hourMs)).toBeUndefined()
})
