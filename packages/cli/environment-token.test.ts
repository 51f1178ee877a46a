/** A token that is set is used. Neither an empty one nor a socket yields the operator's permissions. */
import { connect as connectRemote } from '@skein/client'
import { expect, onTestFinished, test, vi } from 'vitest'
import { daemon, skein, skeinAgents } from '../../test/support/cli/cli.test-kit.ts'
import { temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { connect, openOrConnect } from '../client/local/index.ts'

test.each([
  [skein, ['incr', 's', 'n'], ''],
  [skein, ['mcp'], ' \n'],
  [skein, ['ui'], ''],
  [skein, ['run', '--', process.execPath, '--version'], ''],
  [skeinAgents, ['controller'], ''],
])('an empty SKEIN_TOKEN is a usage error (%#)', async (run, words, token) => {
  await using folder = await temporaryDir()
  const { code, err } = await run(words, { cwd: folder.dir, environment: { SKEIN_TOKEN: token } })
  expect([code, err]).toEqual([2, expect.stringContaining('SKEIN_TOKEN is empty')])
})

test('clients reject an empty token, and send any other to a socket', { tags: 'nightly' }, async () => {
  await using folder = await temporaryDir()
  const dir = folder.path('data')
  await using node = await daemon(['--dir', dir], { cwd: folder.dir })
  const socket = `unix:${node.ready.socket}`
  const empty = { code: 'invalid_argument', message: expect.stringContaining('the token is empty') as string }
  onTestFinished(() => void vi.unstubAllEnvs())
  vi.stubEnv('SKEIN_NODE', undefined).stubEnv('SKEIN_DIR', dir)
  const ways = [() => connect(), () => connectRemote(), () => connect({ node: socket }), () => openOrConnect({ dir })]

  for (const [token, error] of [
    ['', empty],
    [' \n', empty],
    ['skt1_revoked', { code: 'unauthenticated' }],
  ] as const) {
    vi.stubEnv('SKEIN_TOKEN', token)
    for (const open of ways) await expect(open()).rejects.toMatchObject(error)
  }

  vi.stubEnv('SKEIN_TOKEN', undefined)
  for (const token of ['', () => '\n', () => undefined as never]) {
    await expect(connect({ node: socket, token })).rejects.toMatchObject(empty)
    await expect(connect({ node: [{ node: socket, token }] })).rejects.toMatchObject(empty)
  }

  const { out } = await skein(['key', 'agent', 'new', 'ada'], { environment: { SKEIN_DIR: dir } })
  vi.stubEnv('SKEIN_TOKEN', out)
  await vi.waitFor(async () => (await connect()).close(), 30_000)
  for (const open of ways) {
    await using client = await open()
    await client.space('s').counter('n').incr()
    expect(await client.call('me', {})).toMatchObject({ agent: 'ada' })
  }
})
