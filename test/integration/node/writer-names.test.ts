import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import { openNode, type SkeinNode } from '../../../src/index.ts'
import { nameTaken } from '../../../src/crdt/writer-names.ts'
import { Sessions } from '../../../src/service/dedup/sessions.ts'
import { localNodeProblems } from '../../../src/service/health.ts'
import { Service } from '../../../src/service/service.ts'
import type { NameBorrower } from '../../../src/node/machine/name-borrower.ts'
import type { NodeId } from '../../../src/wire/frame-types.ts'

async function openHost(): Promise<SkeinNode> {
  const dir = await mkdtemp(join(tmpdir(), 'skein-names-'))
  const host = await openNode({ dir, listen: 'ws://127.0.0.1:0' })
  onTestFinished(async () => {
    await host.close()
    await rm(dir, { recursive: true })
  })
  return host
}

const openJob = (host: SkeinNode): Promise<SkeinNode> =>
  openNode({ memory: true, join: host.status().addresses, listen: [], joinTimeoutMs: 30_000 })

test('[R23] diskless nodes that join a host one after another continue one origin', async () => {
  const host = await openHost()
  for (let count = 0; count < 4; count++) {
    await using job = await openJob(host)
    await job.space('shop').counter('jobs').incr().reached({ peers: 1 })
    await job.close()
    await vi.waitUntil(() => host.machine.links.count === 0, 30_000)
  }
  expect(host.space('shop').counter('jobs').get().value).toBe(4)
  expect(host.replica.find('shop')?.vector.size).toBe(1)
})

test('a host can request the budget rights that a diskless node holds under its name', async () => {
  const host = await openHost()
  await using job = await openJob(host)
  expect(job.replica.origin).not.toBe(job.replica.ownOrigin)
  await job.space('shop').budget('tokens').grant(10).reached({ peers: 1 })
  await vi.waitFor(() => host.space('shop').budget('tokens').spend(1), 30_000)
})

test('[R28] the health of a job says that its writes cannot leave, and does not blame a disk', async () => {
  const host = await openHost()
  const job = await openJob(host)
  onTestFinished(() => job.close().catch(() => undefined))
  const service = new Service(job, await Sessions.open(job))
  const problems = () => localNodeProblems(service).filter(({ selfHealing }) => !selfHealing)
  expect(problems()).toEqual([])
  vi.spyOn(job.machine.names.borrower as NameBorrower, 'blockedBy', 'get').mockReturnValue([host.id as NodeId])
  expect(problems()).toMatchObject([{ kind: 'data_loss', summary: `${service.nameOf(job.id)} cannot send its writes` }])
  job.replica.fail(nameTaken())
  job.halt(nameTaken())
  expect(problems()).toMatchObject([{ kind: 'data_loss', remedy: 'Restart it.' }])
})

test('[R28] a job that loses its name in the step in which a host is retired halts, and its process goes on', async () => {
  const host = await openHost()
  const job = await openJob(host)
  onTestFinished(() => job.close().catch(() => undefined))
  const halt = vi.spyOn(job, 'halt')
  job.replica.fail(nameTaken())
  job.event({ kind: 'retired', node: host.id as NodeId })
  expect(halt).toHaveBeenCalledWith(job.replica.broken)
})
