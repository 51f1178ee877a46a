import { once } from 'node:events'
import { readdir, rm, writeFile } from 'node:fs/promises'
import { createServer, type AddressInfo } from 'node:net'
import { join } from 'node:path'
import { expect, test, vi } from 'vitest'
import { temporary } from '../../test/support/service/http/server.test-kit.ts'
import { tokensPath } from '../../src/node/storage/data-dir.ts'
import { defineSpace } from '../../src/node/api/define-space.ts'
import { TokenStore } from '../../src/service/tokens.ts'
import { openNode } from '../../src/node/open/open.ts'
import { daemon, skein } from '../../test/support/cli/cli.test-kit.ts'

const dayMs = 24 * 60 * 60 * 1000

test('the doctor prunes no history, even if the node keeps it for longer than the default', async () => {
  await using folder = await temporary()
  const dir = join(folder.dir, 'data')
  const log = { keepMs: 30 * dayMs }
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

test('the doctor refuses a directory without data, and creates nothing there', async () => {
  await using folder = await temporary()
  for (const dir of [folder.dir, folder.path('none')]) {
    const { code, err } = await skein(['doctor', '--dir', dir])
    expect([code, err]).toEqual([3, `store_foreign: there is no data in ${dir}\nName the data directory with --dir.\n`])
  }
  expect(await readdir(folder.dir)).toEqual([])
})

test('a directory without its identity file counts as damaged, and no node opens it', async () => {
  await using folder = await temporary()
  const dir = join(folder.dir, 'data')
  await (await openNode({ dir })).close()
  await rm(join(dir, 'identity.key'))
  const examined = await skein(['doctor', '--dir', dir])
  expect(examined).toMatchObject({
    code: 1,
    out: expect.stringMatching(/^directory\tdamaged\tthe identity key /m) as string,
  })
  const up = await skein(['up', '--dir', dir, '--http', 'none', '--listen', 'none'])
  expect([up.code, up.err.split(':')[0]]).toEqual([3, 'identity_damaged'])
})

test('internal entries of a space are not reported as entries that cannot be shown', async () => {
  await using folder = await temporary()
  const dir = join(folder.dir, 'data')
  {
    await using node = await openNode({ dir })
    const orders = node.space('orders', defineSpace({ rules: [{ rule: 'field' }] }))
    await orders.record('o-1').set({ status: 'paid' }).durable
  }
  const { out } = await skein(['doctor', '--dir', dir])
  expect(out).toMatch(/^space orders\twell\t1 entry$/m)
})

test('a directory that replaces a damaged one still requires the existing tokens', async () => {
  await using folder = await temporary()
  const dir = join(folder.dir, 'data')
  await (await openNode({ dir })).close()
  const { token } = new TokenStore(tokensPath(dir)).create({ agent: 'ada' })
  const damage = (): Promise<void> => writeFile(join(dir, 'format'), 'skein?')
  await damage()
  expect((await skein(['doctor', '--dir', dir])).out.match(/--set-aside/g)).toHaveLength(1)
  expect((await skein(['doctor', '--dir', dir, '--set-aside'])).code).toBe(0)
  await damage()
  // This start fails after the damaged data was set aside. The next one must still ask for tokens.
  const taken = createServer().listen(0, '127.0.0.1')
  await once(taken, 'listening')
  const { port } = taken.address() as AddressInfo
  const refused = await skein(['up', '--dir', dir, '--set-aside', '--http', 'none', '--listen', `127.0.0.1:${port}`])
  taken.close()
  expect(refused.err).toContain('is in use by another program')
  await using node = await daemon(['--dir', dir])
  const ask = async (secret: string): Promise<number> =>
    (await fetch(`${node.ready.http}/v1/spaces`, { headers: { authorization: `Bearer ${secret}` } })).status
  expect([await ask(token), await ask('none')]).toEqual([200, 401])
  // Made by another process, and taken at once.
  expect(await ask(new TokenStore(tokensPath(dir)).create({ agent: 'ben' }).token)).toBe(200)
})

test('the first token may be made before the first start', async () => {
  await using folder = await temporary()
  const made = await skein(['key', 'agent', 'new', 'ada', '--dir', folder.dir])
  expect((await skein(['doctor', '--dir', folder.dir])).err).toMatch(/^store_foreign: there is no data in /)
  await using node = await daemon(['--dir', folder.dir])
  const ask = async (headers: Readonly<Record<string, string>>): Promise<number> =>
    (await fetch(`${node.ready.http}/v1/spaces`, { headers })).status
  expect([await ask({ authorization: `Bearer ${made.out.trim()}` }), await ask({})]).toEqual([200, 401])
})
