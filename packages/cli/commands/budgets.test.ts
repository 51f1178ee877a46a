// @module-tag nightly
import { afterAll, beforeAll, expect, test } from 'vitest'
import { openNode } from '../../../src/index.ts'
import { temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import { daemon, skein, type Daemon, type CliResult } from '../../../test/support/cli/cli.test-kit.ts'

let folder: Awaited<ReturnType<typeof temporaryDir>>
let node: Daemon

beforeAll(async () => {
  folder = await temporaryDir()
  node = await daemon(['--dir', folder.path('data')])
})

afterAll(async () => {
  await node.stop()
  await folder[Symbol.asyncDispose]()
})

const run = (...args: string[]): Promise<CliResult> =>
  skein(['budget', ...args], { environment: { SKEIN_NODE: node.ready.http } })

test('an operator grants a budget, inspects its rights holders, and releases the reservation of a dead process', async () => {
  expect(await run('grant', 'shop', 'refunds', '500')).toMatchObject({
    code: 1,
    err: expect.stringContaining('--once') as string,
  })
  expect(await run('grant', 'shop', 'refunds', '500', '--once')).toMatchObject({
    code: 0,
    out: 'granted 500: refunds has 500 available\n',
  })
  expect((await run('grant', 'shop', 'refunds', '500', '--once')).out).toBe(
    'nothing granted, the budget exists: refunds has 500 available\n',
  )
  const typo = await run('grant', 'shop', 'refnds', '5')
  expect([typo.code, typo.err]).toEqual([1, expect.stringContaining('Did you mean refunds?')])
  const reserve = async (amount: number): Promise<string> => {
    const response = await fetch(`${node.ready.http}/v1/spaces/shop/entries/refunds/ops`, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify({ type: 'budget', op: 'reserve', amount }),
    })
    return ((await response.json()) as { result: { id: string } }).result.id
  }
  const id = await reserve(500)
  const { out } = await run('shop', 'refunds')
  expect(out.split('\n').slice(1, 8)).toEqual([
    'granted    500',
    'spent        0',
    'reserved   500',
    'available    0',
    'spendable    0',
    'Reservations:',
    `  ${id}  500  at ${node.ready.node}`,
  ])
  expect(out).toContain('budget grant shop refunds AMOUNT')
  expect((await run('refund', 'shop', 'refunds', id)).out).toBe(`released ${id}: refunds has 500 available\n`)
  expect((await run('revoke', 'shop', 'refunds', '100')).out).toBe('revoked 100: refunds has 400 available\n')
  expect(JSON.parse((await run('shop', 'refunds', '--json')).out)).toMatchObject({
    available: 400,
    holders: [{ node: node.ready.node, state: 'local', rights: 400 }],
  })
  expect((await run()).out).toMatch(/^shop\trefunds\t500\t0\t0\t400\t/)
  expect(await run('revoke', 'shop', 'refunds', '900')).toMatchObject({
    code: 1,
    err: expect.stringContaining('900 requested, 400 available on this node') as string,
  })
  expect(await run('grant', 'shop', 'refunds', 'many')).toMatchObject({ code: 2 })
})

test(
  'an operator sees the rights of a lost host in the health report, and reclaims them as `forget` offers',
  { tags: 'nightly' },
  async () => {
    const cli = (...args: string[]): Promise<CliResult> => skein(args, { environment: { SKEIN_NODE: node.ready.http } })
    const lost = await openNode({
      dir: folder.path('lost'),
      join: node.ready.advertise,
      listen: [],
      joinTimeoutMs: 60_000,
    })
    await lost.space('shop').budget('ads').grant(300).reached({ timeoutMs: 60_000 })
    // Without its transports, the node cannot hand over its rights.
    await Promise.all(lost.driver.transports.map((transport) => transport.close()))
    await lost.close()
    expect((await run('reclaim')).out).toBe('No rights are stranded.\n')

    await expect.poll(async () => (await cli('peers', 'forget', lost.id)).code).toBe(0)
    const { err: offer } = await cli('peers', 'forget', lost.id, '--node', node.ready.http)
    expect(offer).toContain(`budget reclaim --node ${node.ready.http} --from ${lost.id} --yes`)
    expect(offer).toContain('still running')
    await expect.poll(async () => (await cli('health')).out).toContain('skein budget reclaim shop ads')
    expect((await run('shop', 'ads')).out).toMatch(/available +300\nspendable +0\nstranded +300\n/)

    expect((await run('reclaim', 'shop', 'ads')).out).toBe(`shop ads: --yes would reclaim 300 from ${lost.id}\n`)
    const reclaimed = await run('reclaim', '--from', lost.id, '--yes', '--reason', 'disk lost')
    expect(reclaimed.out).toBe(`shop ads: reclaimed 300 from ${lost.id}\n`)
    expect((await cli('log', '--audit')).out).toContain(`reclaimed 300 of budget ads from ${lost.id}`)
  },
)

test('`budget show` points to the right command, unless a space has that name', { tags: 'nightly' }, async () => {
  for (const args of [[], ['shop'], ['shop', 'refunds']]) {
    const { code, err } = await run('show', ...args)
    expect([code, err]).toEqual([2, expect.stringContaining('skein budget [SPACE] [BUDGET]')])
  }
  await run('grant', 'show', 'tickets', '5', '--once')
  for (const args of [[], ['tickets']]) expect((await run('show', ...args)).out).toContain('tickets')
})
