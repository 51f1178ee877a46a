/** Members that never connect to each other, with a real S3 server between them. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import { daemon, skein, type CliResult } from '../../support/cli/cli.test-kit.ts'
import { openNode, type OpenOptions, type SkeinNode } from '../../../src/index.ts'
import { newFleetKey, parseFleetKey } from '../../../src/node/security/fleet-key.ts'
import { parseBucketUrl, storageAt } from '../../../src/object-store/url.ts'
import { BucketStore } from '../../../src/transport/bucket/request-executor.ts'
import { bucketEnvironment, withBucketServer } from '../../support/bucket.test-kit.ts'
import { storageSuite } from '../../support/storage.suite.ts'

const missing = withBucketServer()
const fleetKey = newFleetKey()

function member(bucket: string, options: OpenOptions = {}): Promise<SkeinNode> {
  return openNode({ bucket, fleetKey, joinTimeoutMs: 100_000, ...options })
}

storageSuite('S3', {
  missing,
  open: () =>
    storageAt(parseBucketUrl('s3://skein/suite'), {
      environment: bucketEnvironment,
      keysIn: () => bucketEnvironment,
      missing: Error,
    }),
  bucket: 's3://skein/pair',
  rounds: 20,
})

test('members receive new writes after a clock was set back', async ({ skip }) => {
  skip(missing !== undefined, missing)
  await using ann = await member('s3://skein/clock')
  await using bob = await member('s3://skein/clock')
  const now = Date.now
  vi.spyOn(Date, 'now').mockImplementation(() => now() - 3_600_000)
  onTestFinished(() => void vi.restoreAllMocks())
  for (const key of ['a', 'b']) {
    ann.space('work').record(key).set({ key })
    await expect.poll(() => bob.space('work').record(key).get().value).toEqual({ key })
  }
})

test('a command checks whether a bucket can connect members', async ({ skip }) => {
  skip(missing !== undefined, missing)
  const check = (more: Record<string, string> = {}): Promise<CliResult> =>
    skein(['doctor', '--bucket', 's3://skein/check'], { environment: { ...bucketEnvironment, ...more } })
  expect(await check()).toMatchObject({ code: 0, out: expect.stringContaining('creates each object once') as string })
  const wrong = await check({ AWS_SECRET_ACCESS_KEY: 'another' })
  expect(wrong).toMatchObject({ code: 1, out: expect.stringContaining('Correct AWS_SECRET_ACCESS_KEY') as string })
})

test('a host with the bucket, as a user would start it', async ({ skip }) => {
  skip(missing !== undefined, missing)
  const dir = await mkdtemp(join(tmpdir(), 'skein-bucket-'))
  onTestFinished(() => rm(dir, { recursive: true, force: true }))
  const bucket = 's3://skein/host'
  const settings = { ...bucketEnvironment, SKEIN_FLEET_KEY: fleetKey, SKEIN_BUCKET: bucket }
  await using host = await daemon(['--dir', join(dir, 'a')], { environment: settings })
  const at = ['--node', host.ready.http]
  await skein(['set', 'tasks', 't-1', 'status=doing', ...at])
  await using job = await member(bucket)
  await expect.poll(() => job.space('tasks').record('t-1').get().value).toEqual({ status: 'doing' })
  await job.space('tasks').record('t-2').set({ status: 'done' }).reached({ peers: 1, timeoutMs: 100_000 })
  const read = async (): Promise<string> => (await skein(['get', 'tasks', 't-2', ...at])).out
  await expect.poll(read).toContain('done')
  expect((await skein(['peers', ...at])).out).toContain(bucket)
  expect((await skein(['status', ...at])).out).toContain(`bucket  ${bucket}, `)
})

test('a host without the bucket gets everything through another host, and never contacts the bucket', async ({
  skip,
}) => {
  skip(missing !== undefined, missing)
  const bucket = 's3://skein/mixed'
  const failed: string[] = []
  const observer = { linkFailed: (address: string) => void failed.push(address) }
  await using ann = await openNode({ bucket, fleetKey, memory: true, listen: 'ws://127.0.0.1:0' })
  const join = ann.status().addresses[0] ?? ''
  await using bob = await openNode({ memory: true, join, fleetKey, observer })
  await using job = await member(bucket)
  const reaches = async (from: SkeinNode, to: SkeinNode, key: string): Promise<void> => {
    from.space('work').record(key).set({ key })
    await expect.poll(() => to.space('work').record(key).get().value).toEqual({ key })
  }
  await reaches(bob, job, 'from-bob')
  await reaches(job, bob, 'from-job')
  expect(await bob.space('work').record('last').set({ a: 1 }).reached()).toEqual([ann.id])
  expect(bob.peers.list().map(({ node }) => node)).toEqual([ann.id])
  expect(failed).toEqual([])
})

test('after an eviction, a bucket is written with the new key, and its old objects stay readable', async ({ skip }) => {
  skip(missing !== undefined, missing)
  const [bucket, key] = ['s3://skein/rotation', newFleetKey()]
  await using host = await member(bucket, { listen: 'ws://127.0.0.1:0' })
  await using evicted = await openNode({
    memory: true,
    fleetKey,
    join: host.status().addresses,
    joinTimeoutMs: 100_000,
  })
  host.space('work').register('before').set(1)
  await host.synced({ timeoutMs: 100_000 })
  await expect(host.peers.evict(evicted.id)).rejects.toThrow('--key-file')
  expect(await host.peers.evict(evicted.id, { key })).toMatchObject({ pending: [], bucket })
  host.space('work').register('after').set(2)
  await host.synced({ timeoutMs: 100_000 })
  expect(host.keys.export()).toEqual([key, fleetKey])

  const keys = { environment: bucketEnvironment, keysIn: () => bucketEnvironment, missing: Error }
  const storage = storageAt(parseBucketUrl(bucket), keys)
  const store = new BucketStore({ name: bucket, storage, fleetKeys: [parseFleetKey(fleetKey)] })
  const objects = await storage.list('', '', false)
  const withOldKey = await Promise.all(objects.map(({ name }) => store.execute({ method: 'get', name })))
  expect(withOldKey.map(({ kind }) => kind)).toContain('sealed')

  await using job = await member(bucket, { fleetKey: [fleetKey, key], joinTimeoutMs: 60_000 })
  expect(['before', 'after'].map((name) => job.space('work').register(name).get().value)).toEqual([1, 2])
})
