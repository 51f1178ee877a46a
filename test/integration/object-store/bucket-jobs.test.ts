/** Short-lived jobs that can only send HTTPS requests, and replicate through a real S3 server. */
import { join } from 'node:path'
import { expect, test, vi } from 'vitest'
import { createWorker } from '../../../packages/worker/index.ts'
import { skein } from '../../support/cli/cli.test-kit.ts'
import { openNode, type SkeinNode } from '../../../src/index.ts'
import { SkeinError } from '../../../src/base/errors.ts'
import { prng } from '../../../src/base/prng.ts'
import { BucketPeer } from '../../../src/transport/bucket/peer/peer.ts'
import type { BucketInput, BucketOutput } from '../../../src/transport/bucket/peer/input-output.ts'
import type { ShortLivedMember } from '../../../src/transport/bucket/peer/writer-name-leases.ts'
import { newFleetKey } from '../../../src/node/security/fleet-key.ts'
import { bucketAt, parseBucketUrl, storageAt } from '../../../src/object-store/url.ts'
import { sendToBucket } from '../../../src/object-store/s3-client.ts'
import { BucketStore } from '../../../src/transport/bucket/request-executor.ts'
import type { Transport } from '../../../src/transport/transport-interface.ts'
import { protocol } from '../../../src/wire/codec.ts'
import type { NodeId, Spaces } from '../../../src/wire/frame-types.ts'
import { spaceIdOf } from '../../../src/wire/short-ids.ts'
import { address, MemoryBucket } from '../../support/bucket-fleet.test-kit.ts'
import { bucketEnvironment, expiringServer, withBucketServer } from '../../support/bucket.test-kit.ts'

const missing = withBucketServer()
const dayMs = 24 * 60 * 60_000
const hello = { ...protocol, fleet: 'aa'.repeat(8), epoch: 'bb'.repeat(8), nowMs: 0, address: '' } as const

function spacesCalled(name: string): Spaces {
  return { kind: 'spaces', spaces: [{ id: spaceIdOf(name, 1), name, generation: 1 }] }
}
const fleetKey = newFleetKey()

function member(bucket: string): Promise<SkeinNode> {
  return openNode({ bucket, fleetKey, joinTimeoutMs: 100_000 })
}

test.skipIf(missing)(
  "[BU8] jobs reuse each other's writer names, and a counter that all of them increment is exact",
  async () => {
    const job = async (): Promise<void> => {
      await using node = await member('s3://skein/jobs')
      await node.space('jobs').counter('total').incr(1).reached({ peers: 1, timeoutMs: 100_000 })
    }
    const lane = async (): Promise<void> => {
      for (let at = 0; at < 6; at++) await job()
    }
    await Promise.all([lane(), lane(), lane()])
    await using last = await member('s3://skein/jobs')
    expect(last.space('jobs').counter('total').get().value).toBe(18)
    expect(last.status().spaces[0]?.origins).toBeLessThan(6)
  },
)

test.skipIf(missing)('a member that is in sync has every write that was acknowledged to others before', async () => {
  await using early = await member('s3://skein/step')
  early.space('jobs')
  for (let at = 1; at <= 5; at++) {
    await using late = await member('s3://skein/step')
    await late.space('jobs').counter('total').incr(1).reached({ peers: 1, timeoutMs: 100_000 })
    await early.synced({ timeoutMs: 100_000 })
    expect(early.space('jobs').counter('total').get().value).toBe(at)
  }
})

test.skipIf(missing)('a member continues when its credentials have expired and are renewed', async () => {
  await using way = await expiringServer()
  vi.stubEnv('AWS_ENDPOINT_URL', way.url)
  await using node = await member('s3://skein/expiring')
  vi.stubEnv('AWS_ENDPOINT_URL', bucketEnvironment['AWS_ENDPOINT_URL'])
  way.isExpired = true
  const receipt = node.space('jobs').record('a').set({ state: 'done' })
  await expect(receipt.reached({ peers: 1, timeoutMs: 1_000 })).rejects.toMatchObject({ code: 'replication_timeout' })
  way.isExpired = false
  await receipt.reached({ peers: 1, timeoutMs: 60_000 })
  await using other = await member('s3://skein/expiring')
  expect(other.space('jobs').record('a').get().value).toEqual({ state: 'done' })
})

test.skipIf(missing)('the bucket is the arbiter of exclusive work, without another setting', async () => {
  const made: string[] = []
  const over = new AbortController()
  const worker = async (name: string): Promise<SkeinNode> => {
    const node = await member('s3://skein/exclusive')
    const world = createWorker(node.space('shop'))
    const refund = world.task('refund', {
      key: ({ order }: { readonly order: string }) => order,
      exclusive: true,
      run: async ({ order }) => void made.push(`${order} by ${name}`),
    })
    void world.work({ signal: over.signal })
    await refund.add({ order: 'o-1' })
    return node
  }
  // Both add the task before they have replicated with each other.
  const nodes = await Promise.all([worker('ann'), worker('bob')])
  const states = async (): Promise<unknown[]> =>
    Promise.all(nodes.map(async (node) => (await node.space('shop').tasks.get('refund/o-1'))?.state))
  await expect.poll(states).toEqual(['done', 'done'])
  expect(made).toHaveLength(1)
  over.abort()
  await Promise.all(nodes.map((node) => node.close()))
})

test.skipIf(missing)('[BU11] spent money does not come back when others overwrite the last changes', async () => {
  const place = parseBucketUrl('s3://skein/spent')
  const spend = async (amount: number, granted = 0): Promise<void> => {
    await using node = await member(place.name)
    const budget = node.space('shop').budget('refunds')
    if (granted > 0) await budget.grant(granted).reached({ peers: 1, timeoutMs: 100_000 })
    await budget.spend(amount).reached({ peers: 1, timeoutMs: 100_000 })
  }
  const keys = { environment: bucketEnvironment, keysIn: () => bucketEnvironment, missing: Error }
  const [bucket, storage] = [bucketAt(place, keys), storageAt(place, keys)]
  const logged = async (): Promise<readonly string[]> => {
    const store = new BucketStore({ name: place.name, storage, fleetKeys: [] })
    const listed = await store.execute({ method: 'list', prefix: '', after: '', isShort: false })
    return listed.kind === 'listed'
      ? listed.objects.map(({ name }) => name).filter((name) => name.includes('log/'))
      : []
  }
  await spend(10, 100)
  const before = await logged()
  await spend(90)
  await expect(spend(90)).rejects.toMatchObject({ code: 'budget_exceeded' })
  const put = { method: 'PUT', body: new Uint8Array(1), timeoutMs: 60_000, maxBytes: 10_000 } as const
  for (const name of await logged()) {
    if (!before.includes(name)) await sendToBucket(bucket, { ...put, key: place.prefix + name })
  }
  await expect(openNode({ bucket: place.name, fleetKey, joinTimeoutMs: 8_000 })).rejects.toMatchObject({
    code: 'replication_timeout',
    message: expect.stringContaining('is missing changes') as string,
  })
})

test.skipIf(missing)('a Python program and a shell script run with a node of their own', async () => {
  const environment = { ...bucketEnvironment, SKEIN_FLEET_KEY: fleetKey, SKEIN_BUCKET: 's3://skein/programs' }
  const clients = join(import.meta.dirname, '../../../clients/python')
  const program =
    "from skein_client import connect; connect(agent='ci').space('builds').set('b-1', {'state': 'green'}); raise SystemExit(3)"
  const python = await skein(['run', '--', 'python3', '-c', program], {
    environment: { ...environment, PYTHONPATH: clients },
  })
  expect(python).toEqual({ code: 3, out: '', err: '' })
  const door = `${process.execPath} ${join(import.meta.dirname, '../../../bin/skein.js')}`
  const shell = await skein(['run', '--', 'sh', '-c', `${door} get builds b-1`], { environment })
  expect(shell).toMatchObject({ code: 0, out: expect.stringContaining('green') as string })
  const nowhere = await skein(['run', '--', 'true'], {
    environment: { ...environment, AWS_SECRET_ACCESS_KEY: 'another' },
  })
  expect(nowhere).toMatchObject({ code: 3, err: expect.stringContaining('AWS_SECRET_ACCESS_KEY') as string })
})

/**
 * A member's end of its link to an in-memory bucket that responds immediately. `storeMs` is the bucket's clock, if it
 * differs.
 */
function linkTo(
  bucket: MemoryBucket,
  member: ShortLivedMember,
): (input: BucketInput, nowMs: number, storeMs?: number) => BucketOutput[] {
  const random = prng(Number.parseInt(member.id, 16))
  const peer = new BucketPeer({
    address,
    fleet: 'aa'.repeat(8),
    random,
    isHost: false,
    corrupt: new Set(),
    holds: () => true,
    maxBytes: Infinity,
    member,
  })
  return (input, nowMs, storeMs = nowMs) => {
    const outputs = [...peer.handle(input, nowMs)]
    for (const output of outputs) {
      if (output.kind !== 'requests') continue
      const answers = output.requests.map((request) => bucket.answer(request, nowMs))
      outputs.push(...peer.handle({ kind: 'responses', task: output.task, responses: answers, storeMs }, nowMs))
    }
    return outputs
  }
}

test('a member whose name was taken rejects writes, with the reason', async () => {
  const end = async (): Promise<void> => undefined
  const transport: Transport = {
    name: 's3',
    addresses: [],
    supports: () => true,
    listen: end,
    dial: async () => {
      throw new SkeinError('name_taken', 'another member writes under this name')
    },
    close: end,
    [Symbol.asyncDispose]: end,
  }
  await using node = await openNode({ memory: true, join: address, transports: [transport], joinTimeoutMs: 0 })
  const write = (): unknown => node.space('s').flag('f').enable()
  await expect.poll(() => node.status().state).toBe('failing')
  expect(write).toThrow(expect.objectContaining({ code: 'name_taken' }) as Error)
})

test('[BU9] a member that was frozen for a day stores nothing under its name if another has taken it', () => {
  const bucket = new MemoryBucket()
  const startMs = 1_800_000_000_000
  const member = (number: number): ShortLivedMember => {
    return { id: number.toString(16).padStart(16, '0') as NodeId }
  }
  const opened = (one: ShortLivedMember, nowMs: number): ReturnType<typeof linkTo> => {
    const link = linkTo(bucket, one)
    expect(link({ kind: 'open' }, nowMs).map(({ kind }) => kind)).toContain('ready')
    link({ kind: 'frames', frames: [{ kind: 'hello', ...hello, node: one.name as NodeId }] }, nowMs)
    return link
  }
  /** Reports that the node has deleted a space that it held, which is the smallest possible write to the bucket. */
  const write = (link: ReturnType<typeof linkTo>, at: number, nowMs: number): BucketOutput[] => {
    const [held] = spacesCalled(`s-${at}`).spaces
    const ended = { kind: 'tombstones', spaces: [{ name: held?.name ?? '', generation: 1 }] } as const
    link({ kind: 'frames', frames: [spacesCalled(`s-${at}`), ended] }, nowMs)
    return link({ kind: 'timer' }, nowMs + 1_000)
  }
  const frozen = member(1)
  const link = opened(frozen, startMs)
  write(link, 0, startMs)
  // All spare names are taken by other members, and none of them leaves.
  for (let at = 2; at <= 100; at++) write(opened(member(at), startMs + 60_000), at, startMs + 60_000)
  const taker = member(101)
  const takerLink = opened(taker, startMs + dayMs)
  expect(taker.name).toBe(frozen.name)
  const objects = bucket.objects.size
  const ends = [...write(link, 1, startMs + dayMs), ...linkTo(bucket, frozen)({ kind: 'open' }, startMs + dayMs)]
  expect(ends).toContainEqual({ kind: 'ended', error: expect.objectContaining({ code: 'name_taken' }) as unknown })
  expect(bucket.objects.size).toBe(objects)
  // The name's history has moved on, so its release does not return it to the frozen member.
  taker.isLeaving = true
  write(takerLink, 101, startMs + dayMs)
  expect(linkTo(bucket, frozen)({ kind: 'open' }, startMs + dayMs + 2_000)).toContainEqual({
    kind: 'ended',
    error: expect.objectContaining({ code: 'name_taken' }) as unknown,
  })
})

test('[BU2] a member that was suspended while the log was truncated acknowledges nothing, although its clock did not advance', () => {
  const bucket = new MemoryBucket()
  const nowMs = 1_800_000_000_000
  const member: ShortLivedMember = { id: '0000000000000001' as NodeId }
  const link = linkTo(bucket, member)
  link({ kind: 'open' }, nowMs)
  link({ kind: 'frames', frames: [{ kind: 'hello', ...hello, node: member.id }, spacesCalled('s')] }, nowMs)
  for (const name of bucket.objects.keys()) if (name.includes('log')) bucket.objects.delete(name)
  const ended = { kind: 'tombstones', spaces: [{ name: 's', generation: 1 }] } as const
  link({ kind: 'frames', frames: [ended] }, nowMs)
  const outputs = link({ kind: 'timer' }, nowMs + 1_000, nowMs + dayMs)
  expect(outputs.at(-1)).toEqual({ kind: 'ended', error: expect.objectContaining({ code: 'peer_lost' }) as unknown })
  expect([...bucket.objects.keys()].filter((name) => name.includes('log'))).toEqual([])
})
