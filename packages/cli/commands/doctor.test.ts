import { existsSync } from 'node:fs'
import { once } from 'node:events'
import { readdir, rm, writeFile } from 'node:fs/promises'
import { createServer, type AddressInfo } from 'node:net'
import { join } from 'node:path'
import { expect, test, vi } from 'vitest'
import { openLevelStore } from '../../../src/entry-points/store.ts'
import { temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import { tokensPath, writeOwner } from '../../../src/node/storage/data-dir-files.ts'
import { defineSpace } from '../../../src/open/define-space.ts'
import { KeyWriter, table } from '../../../src/replica/rows/row-keys.ts'
import { TokenStore } from '../../../src/service/auth/tokens.ts'
import { openNode } from '../../../src/open/open.ts'
import { daemon, skein } from '../../../test/support/cli/cli.test-kit.ts'
import type { Call } from '../command.ts'
import { doctorCommand } from './doctor.ts'

const dayMs = 24 * 60 * 60 * 1000

test('doctor prunes no history, even if the retention of the node exceeds the default', async () => {
  await using folder = await temporaryDir()
  const dir = join(folder.dir, 'data')
  const log = { retentionMs: 30 * dayMs }
  const now = Date.now.bind(Date)
  const clock = vi.spyOn(Date, 'now').mockImplementation(() => now() - 10 * dayMs)
  try {
    await using before = await openNode({ dir, log })
    await before.space('tasks').counter('n').incr(1).durable
  } finally {
    clock.mockRestore()
  }
  expect(await skein(['doctor', '--dir', dir])).toMatchObject({ code: 0, err: '' })
  await using after = await openNode({ dir, log })
  expect(await after.space('tasks').counter('n').history()).toHaveLength(1)
})

test('doctor removes a stale owner file while it holds the lock, so it cannot remove that of a new node', async () => {
  await using folder = await temporaryDir()
  const dir = join(folder.dir, 'data')
  await (await openNode({ dir })).close()
  writeOwner(dir, { pid: 99_999_999, since: 'earlier' })
  const store = await openLevelStore({ dir })
  await store.close()
  let hadOwnerAtUnlock: boolean | undefined
  const prototype = Object.getPrototypeOf(store) as typeof store
  using _ = vi.spyOn(prototype, 'close').mockImplementationOnce(function (this: typeof store) {
    hadOwnerAtUnlock = existsSync(join(dir, 'owner.json'))
    return this.close()
  })
  const call = { environment: {}, text: (name: string) => (name === 'dir' ? dir : undefined), has: () => false }
  await doctorCommand.run({ ...call, stop: new AbortController().signal, screen: { progress() {} } } as unknown as Call)
  expect(hadOwnerAtUnlock).toBe(false)
})

test('doctor rejects a directory without data, and creates nothing in it', { tags: 'nightly' }, async () => {
  await using folder = await temporaryDir()
  for (const dir of [folder.dir, folder.path('none')]) {
    const { code, err } = await skein(['doctor', '--dir', dir])
    expect([code, err]).toEqual([3, `store_foreign: ${dir} contains no data\nSpecify the data directory with --dir.\n`])
  }
  expect(await readdir(folder.dir)).toEqual([])
})

test('a directory without its identity file counts as corrupt, and no node opens it', { tags: 'nightly' }, async () => {
  await using folder = await temporaryDir()
  const dir = join(folder.dir, 'data')
  await (await openNode({ dir })).close()
  await rm(join(dir, 'identity.key'))
  const result = await skein(['doctor', '--dir', dir])
  expect(result).toMatchObject({
    code: 1,
    out: expect.stringMatching(/^directory\tfailed\tthe identity key /m) as string,
  })
  const up = await skein(['up', '--dir', dir, '--http', 'none', '--listen', 'none'])
  expect([up.code, up.err.split(':')[0]]).toEqual([3, 'store_corrupt'])
})

test('system entries of a space are not reported as unreadable', async () => {
  await using folder = await temporaryDir()
  const dir = join(folder.dir, 'data')
  {
    await using node = await openNode({ dir })
    const orders = node.space('orders', defineSpace({ rules: [{ rule: 'field' }] }))
    await orders.record('o-1').set({ status: 'paid' }).durable
  }
  const { out } = await skein(['doctor', '--dir', dir])
  expect(out).toMatch(/^space orders\tok\t1 entry$/m)
})

test('[AE40] doctor fails on a vanished entry until the operator accepts its loss', { tags: 'nightly' }, async () => {
  await using folder = await temporaryDir()
  const dir = join(folder.dir, 'data')
  {
    await using node = await openNode({ dir })
    for (const key of ['o-1', 'o-2']) await node.space('orders').record(key).set({ status: 'paid' })
    await node.flush()
    node.replica.remove(new KeyWriter().start(table.entry).short(node.replica.open('orders').number).text('o-1').bytes)
    await node.flush()
  }
  const failed = await skein(['doctor', '--dir', dir])
  expect([failed.code, failed.out]).toEqual([1, expect.stringMatching(/^space orders\tfailed\t.*--accept-loss/m)])
  expect((await skein(['doctor', '--dir', dir, '--accept-loss'])).out).toMatch(
    /^space orders\trepaired.*removed no entry.*may be missing/m,
  )
  expect((await skein(['doctor', '--dir', dir])).out).toMatch(/^space orders\tok\t1 entry$/m)
})

test(
  'a directory that replaces a quarantined one still requires the existing tokens',
  { tags: 'nightly' },
  async () => {
    await using folder = await temporaryDir()
    const dir = join(folder.dir, 'data')
    await (await openNode({ dir })).close()
    const { token } = new TokenStore(tokensPath(dir)).create({ agent: 'ada' })
    const corrupt = (): Promise<void> => writeFile(join(dir, 'format'), 'skein?')
    await corrupt()
    expect((await skein(['doctor', '--dir', dir])).out.match(/--quarantine/g)).toHaveLength(1)
    expect((await skein(['doctor', '--dir', dir, '--quarantine'])).code).toBe(0)
    await corrupt()
    // This start fails after the corrupt data was quarantined. The next start must still require tokens.
    const blocker = createServer().listen(0, '127.0.0.1')
    await once(blocker, 'listening')
    const { port } = blocker.address() as AddressInfo
    const failedStart = await skein([
      'up',
      '--dir',
      dir,
      '--quarantine',
      '--http',
      'none',
      '--listen',
      `127.0.0.1:${port}`,
    ])
    blocker.close()
    expect(failedStart.err).toContain('is in use by another process')
    await using node = await daemon(['--dir', dir])
    const statusWith = async (secret: string): Promise<number> =>
      (await fetch(`${node.ready.http}/v1/spaces`, { headers: { authorization: `Bearer ${secret}` } })).status
    expect([await statusWith(token), await statusWith('none')]).toEqual([200, 401])
    // A token created by another process is accepted immediately.
    expect(await statusWith(new TokenStore(tokensPath(dir)).create({ agent: 'ben' }).token)).toBe(200)
  },
)

test('the first token may be created before the first start', { tags: 'nightly' }, async () => {
  await using folder = await temporaryDir()
  const created = await skein(['key', 'agent', 'new', 'ada', '--dir', folder.dir])
  expect((await skein(['doctor', '--dir', folder.dir])).err).toMatch(/^store_foreign: .+ contains no data\n/)
  await using node = await daemon(['--dir', folder.dir, '--http-auth', 'token'])
  const statusWith = async (headers: Readonly<Record<string, string>>): Promise<number> =>
    (await fetch(`${node.ready.http}/v1/spaces`, { headers })).status
  expect([await statusWith({ authorization: `Bearer ${created.out.trim()}` }), await statusWith({})]).toEqual([
    200, 401,
  ])
})
