import { afterAll, beforeAll, expect, test } from 'vitest'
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
    err: expect.stringContaining('--new') as string,
  })
  expect(await run('grant', 'shop', 'refunds', '500', '--new')).toMatchObject({
    code: 0,
    out: 'granted 500: refunds has 500 available\n',
  })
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
  expect(out.split('\n').slice(1, 7)).toEqual([
    'granted    500',
    'spent        0',
    'reserved   500',
    'available    0',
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
