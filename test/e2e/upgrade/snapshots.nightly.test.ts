/** Snapshots between this version and a real node of the previous release. */
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { prng } from '../../../src/base/prng.ts'
import { TestCluster } from '../../cluster/cluster.ts'
import { temporaryDir } from '../../support/service/http/server.test-kit.ts'
import { hangTimeoutMs, requesterOf, type Requester } from './api.ts'
import { fill, readState } from './sample-data.ts'
import { current, previousReleaseCommit, versionAt } from './versions.ts'

const bulk = '/v1/spaces/saved'

/**
 * Writes enough cells for several chunks. The log exceeds `bootstrapLogBytes`, or else the sender's deltas would race
 * with the empty node's request for a snapshot.
 */
async function fillBulk(request: Requester, agent: string): Promise<void> {
  for (let round = 0; round < 8; round++) {
    const operations = Array.from({ length: 100 }, (_, at) => {
      const fields = { round, at, text: 'é'.repeat(16 * at), nested: { agent } }
      return { key: `${agent}/😀/${round}/${at}`, type: 'record', op: 'set', fields }
    })
    await request('POST', `${bulk}/transact`, { operations }, agent)
  }
  const values = Array.from({ length: 2_000 }, (_, at) => `element ${at} of ${agent}`)
  await request('POST', `${bulk}/entries/large/ops`, { type: 'set', op: 'add', values }, agent)
  await request('POST', `${bulk}/entries/expiring/ops?ttlMs=86400000`, { type: 'register', op: 'set', value: 1 }, agent)
}

test('[AE5] an empty node of either version catches up from a snapshot of the other', async ({ skip }) => {
  const folder = await temporaryDir()
  onTestFinished(() => folder[Symbol.asyncDispose]())
  const commit = previousReleaseCommit()
  skip(commit === undefined, 'this checkout does not have the whole history')
  const versions = [versionAt(commit as string, join(folder.dir, 'previous')), current]
  await using cluster = await TestCluster.open({ count: 2, home: folder.dir, random: prng(1) })
  const requesters = versions.map((version, index) => {
    cluster.member(index).program = version.program
    return requesterOf(cluster.member(index))
  })
  await cluster.startAll()
  await cluster.awaitFullMesh()
  await fill(requesters[0] as Requester)
  for (const [from, to] of [
    [0, 1],
    [1, 0],
  ] as const) {
    const [sender, receiver] = [requesters[from], requesters[to]] as [Requester, Requester]
    await cluster.stop(to)
    cluster.member(to).loseDisk()
    await fillBulk(sender, `agent-${from}`)
    await cluster.restart(to)
    expect(await cluster.convergenceProblems(hangTimeoutMs)).toEqual([])
    const [sent, received] = [await readState(sender), await readState(receiver)]
    expect([received.entries, received.tasks]).toEqual([sent.entries, sent.tasks])
    // A snapshot, unlike deltas, brings no history.
    expect(received.changes).toBe(0)
  }
  expect(cluster.crashes).toEqual([])
})
