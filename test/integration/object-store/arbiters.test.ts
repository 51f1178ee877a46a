/** Tests the arbiter backends against real servers. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { bucketKeys, postgres, postgresStandby, s3Server, type Server } from '../../../bench/tasks/effects/servers.ts'
import type { SkeinNode } from '../../../src/node/node.ts'
import { openNode } from '../../../src/node/open/open.ts'
import type { Arbiter } from '../../../src/node/arbiter/arbiter-interface.ts'
import { arbiterSuite } from '../../support/node/arbiter/arbiter.suite.ts'
import { postgresArbiter } from '../../../src/node/arbiter/postgres.ts'
import { storageArbiter } from '../../../src/node/arbiter/object-store-arbiter.ts'
import { S3Storage } from '../../../src/object-store/s3-storage.ts'
import { MemoryNetwork } from '../../support/transport/memory-transport.test-kit.ts'
import { daemon, skein, type CliResult } from '../../support/cli/cli.test-kit.ts'

const cleanUps: (() => PromiseLike<unknown>)[] = []

afterAll(async () => {
  for (const cleanUp of cleanUps.toReversed()) await cleanUp()
})

async function folder(): Promise<string> {
  const dir = await mkdtemp(join(tmpdir(), 'skein-arbiter-'))
  cleanUps.push(() => rm(dir, { recursive: true, force: true }))
  return dir
}

interface Opened {
  readonly arbiter: Arbiter
  readonly url: string
}

/** Starts the server before the tests, if it is installed. */
function withServer(server: Server, open: (url: string) => Promise<Arbiter> | Arbiter): () => Opened {
  let opened: Opened | undefined
  beforeAll(async () => {
    if (server.missing() !== undefined) return
    const dir = await mkdtemp(join(tmpdir(), 'skein-arbiter-'))
    cleanUps.push(() => rm(dir, { recursive: true, force: true }))
    const running = await server.start(dir)
    cleanUps.push(() => running[Symbol.asyncDispose]())
    opened = { arbiter: await open(running.url), url: running.url }
  })
  return () => opened as Opened
}

const inPostgres = withServer(postgres, async (url) => {
  const arbiter = await postgresArbiter({ url })
  cleanUps.push(() => arbiter[Symbol.asyncDispose]())
  return arbiter
})
const bucketArbiter = (url: string): Arbiter =>
  storageArbiter(new S3Storage({ url, region: 'us-east-1', keys: () => bucketKeys }, 'fleet-1/'), '')
const inBucket = withServer(s3Server, bucketArbiter)

arbiterSuite('PostgreSQL', () => inPostgres().arbiter, { missing: postgres.missing(), rounds: 20 })
arbiterSuite('S3', () => inBucket().arbiter, { missing: s3Server.missing(), recreates: true, rounds: 20 })

/** The environment that a command needs for the bucket. */
function bucketEnvironment(secret: string = bucketKeys.secret): Record<string, string> {
  const keys = { AWS_ACCESS_KEY_ID: bucketKeys.id, AWS_SECRET_ACCESS_KEY: secret }
  return { ...keys, AWS_ENDPOINT_URL: new URL(inBucket().url).origin }
}

test('a command checks whether a bucket can be the arbiter', async ({ skip }) => {
  skip(s3Server.missing() !== undefined, s3Server.missing())
  const check = (address: string, environment: Record<string, string>): Promise<CliResult> =>
    skein(['arbiter', 'check', address], { environment })
  const well = await check('s3://skein/prod', bucketEnvironment())
  expect(well).toMatchObject({ code: 0, out: expect.stringContaining('s3://skein/prod can be the arbiter') as string })
  const wrong = await check('s3://skein/prod', bucketEnvironment('another-secret'))
  expect(wrong).toMatchObject({ code: 1, err: expect.stringContaining('Correct AWS_SECRET_ACCESS_KEY') as string })
  expect(wrong.err).not.toContain('another-secret')
})

test('a node with read-only access to PostgreSQL, or a wrong password, reports what to do', async ({ skip }) => {
  skip(postgres.missing() !== undefined, postgres.missing())
  const { url } = inPostgres()
  await using readOnly = await postgresArbiter({ url: `${url}?default_transaction_read_only=on` })
  await expect(readOnly.write('claim/1', 'x')).rejects.toThrow('Use the primary server, not a replica')
  await using nowhere = await postgresArbiter({ url: `${url}-none` })
  await expect(nowhere.read('claim/1')).rejects.toThrow('Create the database, or correct its name')
  await using away = await postgresArbiter({ url: 'postgres://skein:secret@127.0.0.1:1/skein' })
  const error = await away.read('claim/1').catch((reason: unknown) => reason)
  expect(error).toMatchObject({ code: 'arbiter_unreachable', message: expect.not.stringContaining('secret') as string })
})

test('[AR4] a standby that is promoted without the last writes grants nothing until all members know what was done', async ({
  skip,
}) => {
  skip(postgres.missing() !== undefined, postgres.missing())
  const [first, second] = [await folder(), await folder()]
  const primary = await postgres.start(first)
  let arbiter = await postgresArbiter({ url: primary.url })
  const network = new MemoryNetwork()
  const open = (name: string, join: string[]): Promise<SkeinNode> => {
    const transports = [network.transport({ address: `memory:${name}` })]
    const through: Arbiter = { read: (key) => arbiter.read(key), write: (...write) => arbiter.write(...write) }
    return openNode({ memory: true, agent: name, join, transports, arbiter: through, arbiterSessionMs: 4_000 })
  }
  await using ann = await open('ann', [])
  await using bob = await open('bob', ['memory:ann'])
  const begin = (node: SkeinNode, id: string) =>
    node.space('shop').tasks.begin(id, { input: 1, exclusive: true, effect: {} })
  // The arbiter may still be checked.
  await expect.poll(() => begin(ann, 'refund/1')).toBeDefined()
  await expect
    .poll(() =>
      bob
        .space('shop')
        .tasks.get('refund/1')
        .catch(() => undefined),
    )
    .toBeDefined()
  const standby = await postgresStandby(primary.url, second)
  for (const name of ['ann', 'bob']) network.freeze(`memory:${name}`)
  await expect.poll(() => begin(ann, 'refund/9')).toBeDefined()
  await primary[Symbol.asyncDispose]()
  await using next = await standby.takeOver()
  await arbiter[Symbol.asyncDispose]()
  arbiter = await postgresArbiter({ url: next.url })
  // The standby does not know that Ann has the task.
  const untilMs = Date.now() + 6_000
  while (Date.now() < untilMs) {
    expect(await begin(bob, 'refund/9').catch(() => undefined)).toBeUndefined()
    await sleep(200)
  }
  await expect.poll(() => bob.status().arbiter?.state).toBe('disabled')
  for (const name of ['ann', 'bob']) network.thaw(`memory:${name}`)
  await expect.poll(() => bob.status().arbiter?.state).toBe('up')
  expect((await bob.space('shop').tasks.get('refund/9'))?.attempts).toHaveLength(1)
  await arbiter[Symbol.asyncDispose]()
})

test('a node with a bucket as arbiter, as a user would start it', async ({ skip }) => {
  skip(s3Server.missing() !== undefined, s3Server.missing())
  const dir = await mkdtemp(join(tmpdir(), 'skein-arbiter-'))
  cleanUps.push(() => rm(dir, { recursive: true, force: true }))
  await using node = await daemon(['--dir', join(dir, 'a'), '--arbiter', 's3://skein/one'], {
    environment: bucketEnvironment(),
  })
  const status = async (): Promise<unknown> =>
    ((await (await fetch(`${node.ready.http}/v1/status`)).json()) as { readonly arbiter: unknown }).arbiter
  await expect.poll(status).toMatchObject({ name: 's3://skein/one', state: 'up' })
  const accepted = await skein(['arbiter', 'accept', '--node', node.ready.http])
  expect(accepted.out).toContain("s3://skein/one is now the fleet's arbiter")
  expect(node.log()).not.toContain(bucketKeys.secret)
})
