/** `skein ui`: links that open a page with a token, or without one if the node needs none. */
import { expect, test } from 'vitest'
import { requesterOf, temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { daemon, skein } from '../../test/support/cli/cli.test-kit.ts'

test('the link to the console contains a code if the node requires tokens, and the code is exchanged for a token', async () => {
  await using folder = await temporaryDir()
  const dir = folder.path('node')
  await using node = await daemon(['--dir', dir])
  const { http } = node.ready
  expect(await skein(['ui', '--dir', dir])).toMatchObject({ code: 0, out: `${http}/\n` })
  await skein(['key', 'agent', 'new', 'bot', '--dir', dir])
  const { out } = await skein(['ui', '--dir', dir, '--agent', 'ann'])
  const [, code] = /^http:[^#]+\/#code=([\w-]+)\n$/.exec(out) ?? []
  const request = requesterOf(http)
  const { body } = await request('POST', '/v1/codes/redeem', { body: { code } })
  const headers = { authorization: `Bearer ${String(body['token'])}` }
  expect((await request('GET', '/v1/me', { headers })).body).toMatchObject({ agent: 'ann', grants: [{ space: '*' }] })
  // A directory without tokens belongs to another node, whose clients a first token would lock out.
  const elsewhere = await skein(['ui', '--dir', folder.path('.'), '--node', http])
  expect([elsewhere.code, elsewhere.err]).toEqual([1, expect.stringContaining('unauthenticated')])
  const atSocket = await skein(['ui', '--node', `unix:${dir}/node.sock`])
  expect(atSocket.out).toContain(`${http}/#code=`)
})
