import files, { mkdir, mkdtemp, open, readFile, readdir, rm, writeFile, type FileHandle } from 'node:fs/promises'
import { syncBuiltinESMExports } from 'node:module'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, onTestFinished, test, vi } from 'vitest'
import { backup, openNode, restore } from '../../../src/index.ts'

let dir: string

beforeEach(async () => {
  dir = await mkdtemp(join(tmpdir(), 'skein-backup-test-'))
})

afterEach(() => rm(dir, { recursive: true, force: true }))

const coded = (code: string): unknown => expect.objectContaining({ code })

async function filled(): Promise<void> {
  await using node = await openNode({ dir: join(dir, 'data') })
  const space = node.space('s')
  for (let i = 0; i < 500; i++) space.record(`k${i}`).set({ i, pad: 'x'.repeat(100) })
  space.budget('b').grant(100)
  space.budget('b').spend(40)
  await Promise.all([backup(node, join(dir, 'one')), space.counter('meanwhile').incr().durable])
}

test('[B1] a backup taken during writes is restored completely, under a new epoch', async () => {
  await filled()
  const report = await restore(join(dir, 'one'), join(dir, 'again') + '/', {
    identity: join(dir, 'data', 'identity.key'),
  })
  expect(report.rows).toBeGreaterThan(1000)
  await using old = await openNode({ dir: join(dir, 'data') })
  await using node = await openNode({ dir: join(dir, 'again') })
  expect(node.status().origin).not.toBe(old.status().origin)
  expect(node.id).toBe(old.id)
  for (let i = 0; i < 500; i++) expect(node.space('s').record(`k${i}`).get().value).toMatchObject({ i })
  node.space('s').budget('b').spend(60)
  expect(() => node.space('s').budget('b').spend(1)).toThrow(coded('budget_exceeded'))
})

test('[B2] existing files are not overwritten or removed, and a failure leaves nothing behind', async () => {
  await filled()
  await mkdir(join(dir, 'again.partial'))
  await writeFile(join(dir, 'again.partial', 'thesis.txt'), 'mine')
  await writeFile(join(dir, 'two.partial'), 'mine')
  await restore(join(dir, 'one'), join(dir, 'again'))
  expect(await readFile(join(dir, 'again.partial', 'thesis.txt'), 'utf8')).toBe('mine')
  await expect(restore(join(dir, 'one'), join(dir, 'again'))).rejects.toMatchObject({ code: 'invalid_argument' })
  await using node = await openNode({ dir: join(dir, 'data') })
  const both = await Promise.allSettled([backup(node, join(dir, 'two')), backup(node, join(dir, 'two'))])
  expect(both.map(({ status }) => status).toSorted()).toEqual(['fulfilled', 'rejected'])
  expect(both.find(({ status }) => status === 'rejected')).toMatchObject({ reason: { code: 'invalid_argument' } })
  await expect(backup(node, join(dir, 'no', 'such', 'place'))).rejects.toMatchObject({ code: 'file_failed' })
  expect(await readFile(join(dir, 'two.partial'), 'utf8')).toBe('mine')
  expect((await readdir(dir)).toSorted()).toEqual(['again', 'again.partial', 'data', 'one', 'two', 'two.partial'])
})

test('[B2] a backup also works on a disk without hard links, and overwrites nothing there', async () => {
  await using node = await openNode({ memory: true })
  const link = vi.spyOn(files, 'link').mockRejectedValue(Object.assign(new Error('no links'), { code: 'EPERM' }))
  syncBuiltinESMExports()
  onTestFinished(() => {
    link.mockRestore()
    syncBuiltinESMExports()
  })
  await backup(node, join(dir, 'one'))
  await restore(join(dir, 'one'), join(dir, 'again'))
  expect(link).toHaveBeenCalledOnce()
  expect((await readdir(dir)).toSorted()).toEqual(['again', 'one'])
})

test('[B3] a truncated, corrupt or foreign file is rejected before anything is created', async () => {
  await filled()
  const good = await readFile(join(dir, 'one'))
  for (let i = 0; i < 40; i++) {
    const bad = Buffer.from(good)
    if (i % 2 === 0) bad[Math.floor((i / 40) * bad.length)]! ^= 1
    await writeFile(join(dir, 'bad'), i % 2 === 0 ? bad : bad.subarray(0, Math.floor((i / 40) * bad.length)))
    await expect(restore(join(dir, 'bad'), join(dir, 'made'))).rejects.toMatchObject({ code: 'malformed' })
  }
  expect(await readdir(dir)).not.toContain('made')
})

test.for(['a new identity', 'its old identity'])(
  '[B4] a node restored with %s neither dials nor accepts its former fleet until it is told to join',
  { tags: 'nightly', timeout: 120_000 },
  async (identity) => {
    const slowPoll = { timeout: 40_000 }
    const original = await openNode({ dir: join(dir, 'data'), listen: 'ws://127.0.0.1:0' })
    const [listen = ''] = original.status().addresses
    await using peer = await openNode({ dir: join(dir, 'peer'), join: listen })
    await original.space('s').register('k').set(1).reached({ peers: 1, timeoutMs: slowPoll.timeout })
    await backup(original, join(dir, 'one'))
    await original.close()
    await peer.deleteSpace('s')

    const restored = join(dir, 'again')
    const isSameNode = identity === 'its old identity'
    await restore(join(dir, 'one'), restored, isSameNode ? { identity: join(dir, 'data', 'identity.key') } : {})
    {
      // The node listens where the peer keeps dialling.
      await using node = await openNode({ dir: restored, listen })
      await expect.poll(() => peer.status().unreachableSeeds[0]?.reason, slowPoll).toMatch(/restored from a backup/)
      expect(node.space('s').register('k').get().value).toBe(1)
      expect(node.peers.hasConnected).toBe(false)
      expect(node.peers.roster).toEqual(isSameNode ? [peer.id] : [])
      expect(peer.peers.list().map(({ node }) => node)).toEqual([original.id])
    }
    if (!isSameNode) {
      // It has not joined the fleet as it is now, and knows no member that it could dial instead of its seed.
      const options = { dir: restored, join: 'ws://127.0.0.1:9', joinTimeoutMs: 200, observer: {} }
      await expect(openNode(options)).rejects.toThrow('could not join')
    }
    // Its own address tells it to join, and one start with it is enough.
    await (await openNode({ dir: restored, listen, join: listen })).close()
    await using node = await openNode({ dir: restored, listen })
    await expect.poll(() => node.peers.hasConnected, slowPoll).toBe(true)
  },
)

test('the identity of another node is rejected, and nothing is created', async () => {
  await filled()
  await (await openNode({ dir: join(dir, 'other') })).close()
  const identity = join(dir, 'other', 'identity.key')
  await expect(restore(join(dir, 'one'), join(dir, 'again'), { identity })).rejects.toMatchObject({
    code: 'store_corrupt',
  })
  expect((await readdir(dir)).toSorted()).toEqual(['data', 'one', 'other'])
})

test('a backup is read in large chunks, not record by record', { tags: 'nightly' }, async () => {
  await using node = await openNode({ dir: join(dir, 'data') })
  const space = node.space('s')
  for (let i = 0; i < 3000; i++) space.register(`small-${i}`).set(i)
  for (let i = 0; i < 40; i++) space.register(`large-${i}`).set('x'.repeat(i * 6000))
  await backup(node, join(dir, 'one'))
  const handle = await open(join(dir, 'one'))
  await handle.close()
  using reads = vi.spyOn(Object.getPrototypeOf(handle) as FileHandle, 'read')
  const { rows } = await restore(join(dir, 'one'), join(dir, 'again'))
  expect(rows).toBeGreaterThan(6000)
  expect(reads.mock.calls.length).toBeLessThan(100)
  await using again = await openNode({ dir: join(dir, 'again') })
  expect(again.space('s').status().root).toBe(space.status().root)
})
