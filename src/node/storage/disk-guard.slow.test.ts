/** What a node reports and accepts is tested with a pretended disk, and what it frees with small file systems. */
import { randomBytes } from 'node:crypto'
import { mkdirSync, rmSync, statfsSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, onTestFinished, test, vi, type TestContext } from 'vitest'
import { connect } from '../../../packages/client/index.ts'
import { getHealthReport } from '../../../packages/health/health-report.ts'
import { cluster, type SizedCluster } from '../../../packages/testing/cluster/index.ts'
import { daemon, skein } from '../../../test/support/cli/cli.test-kit.ts'
import { requestText } from '../../../test/support/cli/fleet.test-kit.ts'
import { serveNode, temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import { smallDisk } from '../../../test/support/store/small-disk.test-kit.ts'
import { SkeinError } from '../../base/errors.ts'
import { revocationSpace } from '../../base/reserved-keys.ts'
import { trustedCaller } from '../../service/auth/authorize.ts'
import { Sessions } from '../../service/dedup/sessions.ts'
import { Service } from '../../service/service.ts'
import type { LevelStore } from '../../store/level.ts'
import type { SkeinNode } from '../node.ts'

const mebibyte = 1024 * 1024
const storeFull = { code: 'store_full' }
const keysOf = (prefix: string, count: number): string[] => Array.from({ length: count }, (_, at) => `${prefix}/${at}`)

/** Writes an eighth of a mebibyte that does not compress to each key. The history takes as much again. */
async function load(node: SkeinNode, keys: readonly string[]): Promise<void> {
  for (const key of keys)
    await node
      .space('s')
      .register(key)
      .set(new Uint8Array(randomBytes(mebibyte / 8)))
  await node.flush()
}

async function remove(node: SkeinNode, keys: readonly string[]): Promise<void> {
  await node.space('s').transact((tx) => {
    for (const key of keys) tx.delete(key)
  })
}

async function awaitState(nodes: readonly SkeinNode[], state: string): Promise<void> {
  for (const node of nodes) await expect.poll(() => node.status().state, { timeout: 90_000 }).toBe(state)
}

describe('on a disk of 500,000 MiB', () => {
  async function pretendFree(node: SkeinNode, mebibytes: number): Promise<void> {
    const space = { freeBytes: mebibytes * mebibyte, totalBytes: 500_000 * mebibyte }
    vi.spyOn(node.store as LevelStore, 'diskSpace').mockReturnValue(space)
    node.diskGuard.measure()
    await expect.poll(() => node.status().disk?.freeBytes).toBe(space.freeBytes)
  }

  test('[N11] 96 % is no problem, and every host reports a disk that is nearly full', async () => {
    await using fleet = await cluster(2)
    const [a] = fleet.nodes
    const services = await Promise.all(
      fleet.nodes.map(async (node) => new Service(node, await Sessions.open(node), {})),
    )
    const expectSummary = async (summary: string): Promise<void> => {
      for (const service of services)
        await expect.poll(() => getHealthReport(service, trustedCaller('local'))).toMatchObject({ summary })
    }
    await pretendFree(a, 300)
    await expectSummary('The disk of node-0 is nearly full')
    await load(a, ['accepted'])
    await pretendFree(a, 20_000)
    await expectSummary('No problems')
    await load(a, ['accepted'])

    vi.spyOn(a.store, 'sizeBytes').mockResolvedValue(480_000 * mebibyte)
    await pretendFree(a, 200)
    await expectSummary('The disk of node-0 is full')
    await expect.poll(() => a.status().disk?.storeBytes).toBe(480_000 * mebibyte)
    await pretendFree(a, 20_000)
    await expectSummary('The disk of node-0 is nearly full')
  })

  test('[N12] a full fleet stays ready, and replicates deletions, purges and revocations', async () => {
    await using fleet = await cluster(2)
    const [a, b] = fleet.nodes
    await using served = await serveNode(a)
    await using client = await connect({ node: served.server.url, agent: 'app' })
    const readiness = async (): Promise<number> => (await served.request('GET', '/readyz')).status
    const space = a.space('s')
    for (const key of ['http', 'stream', 'read', 'secret', 'kept']) await space.record(key).set({ n: 1 })
    await space.text('text').insert(0, 'words')
    await space.claim('claim').acquire(600_000)
    await a.space('other').counter('n').incr()
    await fleet.converged()
    await pretendFree(a, 100)
    expect(await readiness()).toBe(503)
    await pretendFree(b, 100)
    await expect.poll(readiness).toBe(200)

    const remote = client.space('s')
    await expect(remote.record('kept').set({ n: 2 })).rejects.toMatchObject(storeFull)
    await expect(remote.text('text').insert(0, 'more')).rejects.toMatchObject(storeFull)
    const mixed = remote.transact((tx) => {
      tx.counter('new').incr()
      tx.delete('kept')
    })
    await expect(mixed).rejects.toMatchObject(storeFull)

    expect((await served.request('DELETE', '/v1/spaces/s/entries/http')).status).toBe(200)
    await remote.delete('claim')
    await remote.delete('stream')
    await remote.transact(async (tx) => {
      if ((await tx.record('read').get()).exists) tx.delete('read')
    })
    await space.delete('text')
    const purge = await served.request('POST', '/v1/spaces/s/entries/secret/purge', { body: {} })
    expect(purge.body).toEqual({ done: [a.id, b.id].sort(), waiting: [] })
    await a.deleteSpace('other')
    await a.space(revocationSpace).register('token').set(1)
    await fleet.converged()
    expect((await Array.fromAsync(b.space('s').entries())).map(({ key }) => key)).toEqual(['claim', 'kept'])
    expect(await b.spaceNames()).toEqual(['s', revocationSpace])
    // Giving up the history would not have freed enough.
    expect(await space.record('kept').history()).toHaveLength(1)
  })

  test('[N12] a disk that is full for a moment costs no history', async () => {
    await using fleet = await cluster(1)
    const [node] = fleet.nodes
    await load(node, keysOf('old', 24))
    const cleanUp = vi.spyOn(node.cleaner, 'run')
    // The reserve is 8 MiB, so the history would free enough.
    vi.spyOn(node.store as LevelStore, 'diskSpace').mockReturnValue({
      freeBytes: 7 * mebibyte,
      totalBytes: 16 * mebibyte,
    })
    await expect.poll(() => cleanUp.mock.calls.length).toBeGreaterThan(0)
    expect(await node.space('s').register('old/0').history()).toHaveLength(1)
  })

  test('[N12] a full peer takes the deletion of a held claim as a delta', async () => {
    await using fleet = await cluster(2)
    const [a, b] = fleet.nodes
    await a.space('s').claim('claim').acquire(600_000).reached()
    await pretendFree(b, 100)
    const admits = vi.spyOn(b.replica.room, 'admits')
    await a.space('s').delete('claim').reached()
    expect(admits).not.toHaveReturnedWith(false)
  })

  test('health reports a clean-up that fails, until one succeeds', async () => {
    await using fleet = await cluster(1)
    const [node] = fleet.nodes
    const service = new Service(node, await Sessions.open(node), {})
    const summary = async (): Promise<string> => (await getHealthReport(service, trustedCaller('local'))).summary
    await load(node, ['secret'])
    const compact = vi.spyOn(node.store, 'compact').mockRejectedValue(new SkeinError('store_failed', 'no new log'))
    expect(await node.space('s').purge('secret')).toMatchObject({ waiting: [node.id] })
    await expect.poll(summary).toBe('node-0 cannot remove deleted data from its files')
    compact.mockRestore()
    await expect.poll(summary).toBe('No problems')
  })

  test(
    '[N13] a snapshot whose merge would not fit is given up, and repeated once there is room',
    { tags: 'nightly' },
    async () => {
      await using fleet = await cluster(2)
      const [a, b] = fleet.nodes
      await load(a, keysOf('old', 10))
      await fleet.converged()
      await pretendFree(b, 0.5)
      await load(a, keysOf('new', 2))
      await remove(a, keysOf('old', 10))
      await a.prune({ retentionBytes: 0 })
      await expect.poll(() => b.replica.room.oversized.size).toBe(1)
      expect(b.space('s').has('new/0')).toBe(false)
      await pretendFree(b, 20_000)
      await fleet.converged({ timeoutMs: 120_000 })
      await expect.poll(() => b.status().disk?.level).toBe('ample')
    },
  )
})

describe('on a disk of 160 MiB, with a reserve of 64', () => {
  async function mount({ skip }: TestContext): Promise<string> {
    return (await smallDisk(160)) ?? skip('a small tmpfs cannot be mounted here')
  }

  function freeMebibytes(disk: string): number {
    const { bavail, bsize } = statfsSync(disk)
    return (bavail * bsize) / mebibyte
  }

  /** Fills the disk as another program would. */
  function leaveFree(disk: string, mebibytes: number): void {
    writeFileSync(join(disk, 'other'), new Uint8Array((freeMebibytes(disk) - mebibytes) * mebibyte), { flag: 'a' })
  }

  /** Starts two nodes with 8 MiB of values under `old/`. The first nodes get the disks. */
  async function startOn(disks: readonly string[]): Promise<SizedCluster<SkeinNode, 2>> {
    const folder = await temporaryDir()
    onTestFinished(async () => folder[Symbol.asyncDispose]())
    for (const [index, disk] of disks.entries()) {
      mkdirSync(join(disk, 'data'))
      symlinkSync(join(disk, 'data'), folder.path(`node-${index}`))
    }
    const fleet = await cluster(2, { dir: folder.dir })
    await load(fleet.nodes[0], keysOf('old', 64))
    await fleet.converged()
    for (const node of fleet.nodes) {
      await node.flush()
      await node.cleaner.run()
    }
    return fleet
  }

  test.for(['entries', 'a space'])(
    '[N12] deleting %s frees all replicas after a restart',
    { tags: 'nightly' },
    async (what, context) => {
      const disks = [await mount(context), await mount(context)]
      await using fleet = await startOn(disks)
      for (const [index, disk] of disks.entries()) {
        await fleet.kill(index)
        // Neither the values nor their history free enough alone.
        leaveFree(disk, 60)
        await fleet.restart(index)
      }
      const [a, b] = fleet.nodes
      for (const node of [a, b]) await expect(load(node, ['rejected'])).rejects.toMatchObject(storeFull)
      await (what === 'entries' ? remove(a, keysOf('old', 64)) : a.deleteSpace('s'))
      await awaitState([a, b], 'open')
      await load(b, ['accepted'])
      await fleet.converged()
      expect((await Array.fromAsync(a.space('s').entries())).map(({ key }) => key)).toEqual(['accepted'])
    },
  )

  test(
    '[N13] a peer that keeps writing leaves the reserve, and its deletions still arrive',
    { tags: 'nightly' },
    async (context) => {
      const disk = await mount(context)
      await using fleet = await startOn([disk])
      const [full, peer] = fleet.nodes
      leaveFree(disk, 60)
      await awaitState([full], 'full')
      await load(peer, keysOf('new', 200))
      await expect.poll(() => full.replica.room.defersPeers).toBe(true)
      await remove(full, ['old/0'])
      await expect.poll(() => peer.space('s').has('old/0')).toBe(false)
      expect(full.space('s').has('new/199')).toBe(false)

      await remove(peer, [...keysOf('old', 64), ...keysOf('new', 199)])
      await awaitState([full], 'open')
      await fleet.converged()
      expect(full.space('s').has('new/199')).toBe(true)
    },
  )

  test(
    '[N12] the commands and the metric follow a disk that another program fills',
    { tags: 'nightly' },
    async (context) => {
      const disk = await mount(context)
      const dir = join(disk, 'data')
      const target = ['--node', `unix:${join(dir, 'node.sock')}`]
      await using node = await daemon(['--dir', dir, '--http', '127.0.0.1:0'])
      const room = async (): Promise<number> =>
        Number(/^skein_store_room_bytes (\d+)/m.exec(await requestText(node, '/metrics'))?.[1])
      await requestText(node, '/v1/spaces/s/entries/k/ops', { type: 'register', op: 'set', value: 1 })
      leaveFree(disk, 4)
      await expect.poll(room).toBe(0)
      expect((await skein(['health', ...target])).out).toContain('Reserve for deletions')
      expect(await skein(['del', 's', 'k', ...target])).toMatchObject({ code: 0 })
      rmSync(join(disk, 'other'))
      await expect.poll(room).toBeGreaterThan(64 * mebibyte)
    },
  )
})
