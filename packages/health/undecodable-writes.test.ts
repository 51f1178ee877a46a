/** A space in which Skein 0.9 has committed a write that peers reject. */
import { expect, test, vi } from 'vitest'
import { chainHashWords, decodeDelta, encodeDelta } from '../../src/crdt/delta.ts'
import { originId } from '../../src/crdt/version-vector.ts'
import type { SkeinNode } from '../../src/index.ts'
import { trustedCaller, type Caller } from '../../src/service/auth/authorize.ts'
import { Sessions } from '../../src/service/dedup/sessions.ts'
import { Service } from '../../src/service/service.ts'
import { cluster } from '../testing/index.ts'
import { getHealthReport, type HealthProblem } from './health-report.ts'

/** Replays a write of an earlier run of the node, as from its redo log, whose expiry is beyond the safe integers. */
async function commitAsSkein09(node: SkeinNode, key: string, value: string): Promise<void> {
  const { replica } = node
  node.space('template').register(key).set(value)
  const template = replica.open('template').logs.get(replica.origin)
  const written = decodeDelta(
    replica.origin,
    template?.seq ?? 0,
    template?.entry(template.seq)?.body ?? new Uint8Array(),
  )
  const space = replica.open('s')
  const origin = originId(`${node.id}0909090909090909`)
  const seq = (space.vector.get(origin) ?? 0) + 1
  const writes = written.writes.map((write) => ({ ...write, expires: Number.MAX_SAFE_INTEGER + 1 }))
  const link = chainHashWords(space.history.chainOf(origin))
  const body = encodeDelta({ ...written, ...link, origin, seq, context: [], writes })
  expect(replica.receive(space, { origin, seq }, body, node.now())).toBe('applied')
  await node.flush()
}

async function problemsOf(node: SkeinNode, caller: Caller = trustedCaller('local')): Promise<HealthProblem[]> {
  const { problems } = await getHealthReport(new Service(node, await Sessions.open(node)), caller)
  return problems.filter(({ kind }) => kind === 'data_loss' || kind === 'disk')
}

test('[R65] health names the entries whose writes peers reject, and a purge of them keeps all others', async () => {
  await using fleet = await cluster(2)
  await fleet.nodes[0].space('s').as({ ttlMs: 3_600_000 }).record('before').set({ ok: true }).reached()
  await fleet.stop(1)
  await commitAsSkein09(fleet.nodes[0], 'deleted', 'x')
  await commitAsSkein09(fleet.nodes[0], 'large', 'x'.repeat(100_000))
  await commitAsSkein09(fleet.nodes[0], 'small', 'x')
  const node = await fleet.restart(0)
  const space = node.space('s')
  await space.delete('deleted')
  await space.record('after').set({ ok: true })
  const peer = await fleet.restart(1)

  expect(space.register('small').get().value).toBe('x')
  expect((await node.scrub()).corruptions).toEqual([])
  const problem = {
    summary: expect.stringContaining('s no longer replicates') as unknown,
    detail: expect.stringContaining('deleted, large and small') as unknown,
    remedy: expect.stringContaining('`skein purge s deleted`') as unknown,
    selfHealing: false,
  }
  await vi.waitFor(async () => expect(await problemsOf(node)).toMatchObject([problem]), 30_000)
  expect(await problemsOf(node, { ...trustedCaller('stranger'), grants: [] })).toEqual([])

  await space.purge({ keys: ['deleted', 'large', 'small'] })
  await fleet.converged()
  expect(['before', 'after', 'small'].map((key) => peer.space('s').has(key))).toEqual([true, true, false])
  expect(await problemsOf(node)).toEqual([])
})
