/** Tests the PostgreSQL arbiter against a real server. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { postgres, postgresStandby } from '../../support/postgres.ts'
import type { SkeinNode } from '../../../src/node/node.ts'
import { openNode } from '../../../src/open/open.ts'
import type { Arbiter } from '../../../src/tasks/driver/arbiter/arbiter-interface.ts'
import { arbiterSuite } from '../../support/node/arbiter/arbiter.suite.ts'
import { postgresArbiter } from '../../../src/tasks/driver/arbiter/postgres.ts'
import { MemoryNetwork } from '../../support/transport/memory-transport.test-kit.ts'
import { daemon, skein } from '../../support/cli/cli.test-kit.ts'

const cleanUps: (() => PromiseLike<unknown>)[] = []

afterAll(async () => {
  for (const cleanUp of cleanUps.toReversed()) await cleanUp()
})

async function folder(): Promise<string> {
  const dir = await mkdtemp(join(tmpdir(), 'skein-arbiter-'))
  cleanUps.push(() => rm(dir, { recursive: true, force: true }))
  return dir
}

let url: string
let shared: Arbiter

beforeAll(async () => {
  if (postgres.missing() !== undefined) return
  const running = await postgres.start(await folder())
  cleanUps.push(() => running[Symbol.asyncDispose]())
  const arbiter = await postgresArbiter({ url: running.url })
  cleanUps.push(() => arbiter[Symbol.asyncDispose]())
  url = running.url
  shared = arbiter
})

arbiterSuite('PostgreSQL', () => shared, { missing: postgres.missing(), rounds: 20 })

test('a command checks whether a database can be the arbiter', async ({ skip }) => {
  skip(postgres.missing() !== undefined, postgres.missing())
  const check = (address: string) => skein(['arbiter', 'check', address], { environment: { PGPASSWORD: 'a-secret' } })
  expect(await check(url)).toMatchObject({
    code: 0,
    out: expect.stringContaining(`${url} can be the arbiter`) as string,
  })
  const wrong = await check(`${url}-none`)
  expect(wrong).toMatchObject({ code: 1, err: expect.stringContaining('Create the database') as string })
  expect(wrong.err).not.toContain('a-secret')
})

test('a node with read-only access to PostgreSQL, or a wrong password, reports what to do', async ({ skip }) => {
  skip(postgres.missing() !== undefined, postgres.missing())
  await using readOnly = await postgresArbiter({ url: `${url}?default_transaction_read_only=on` })
  await expect(readOnly.write('claim/1', 'x')).rejects.toThrow('Use the primary server, not a replica')
  await using nowhere = await postgresArbiter({ url: `${url}-none` })
  await expect(nowhere.read('claim/1')).rejects.toThrow('Create the database, or correct its name')
  await using away = await postgresArbiter({ url: 'postgres://skein:secret@127.0.0.1:1/skein' })
  const error = await away.read('claim/1').catch((reason: unknown) => reason)
  expect(error).toMatchObject({ code: 'dependency_failed', message: expect.not.stringContaining('secret') as string })
})

test(
  '[AR4] a standby that is promoted without the last writes grants nothing until all members know what was done',
  { tags: 'nightly' },
  async ({ skip }) => {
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
  },
)

test('a node with PostgreSQL as arbiter, as a user would start it', { tags: 'nightly' }, async ({ skip }) => {
  skip(postgres.missing() !== undefined, postgres.missing())
  await using node = await daemon(['--dir', join(await folder(), 'a'), '--arbiter', url], {
    environment: { PGPASSWORD: 'a-secret' },
  })
  const status = async (): Promise<unknown> =>
    ((await (await fetch(`${node.ready.http}/v1/status`)).json()) as { readonly arbiter: unknown }).arbiter
  await expect.poll(status).toMatchObject({ name: url, state: 'up' })
  const accepted = await skein(['arbiter', 'accept', '--node', node.ready.http])
  expect(accepted.out).toContain(`${url} is now the fleet's arbiter`)
  expect(node.log()).not.toContain('a-secret')
})
