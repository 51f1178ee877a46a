/** `skein ui`: links that log a browser in to the console. */
import { expect, test } from 'vitest'
import { requesterOf, temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { daemon, skein } from '../../test/support/cli/cli.test-kit.ts'

/** Redeems the code in a printed link, as the console does, and returns the headers of its further requests. */
async function logIn(link: string): Promise<Record<string, string>> {
  const [, url = '', code] = /^(http:[^#]+)\/#code=([\w-]+)\n$/.exec(link) ?? []
  const { body } = await requesterOf(url)('POST', '/v1/codes/redeem', { body: { code } })
  return { authorization: `Bearer ${String(body['token'])}` }
}

test('a console link starts a session, whose token is rejected once the node has restarted', async () => {
  await using folder = await temporaryDir()
  const home = { cwd: folder.dir }
  const words = ['--dir', 'node', '--http-auth', 'token']
  await using node = await daemon(words, home)
  const { http } = node.ready
  const headers = await logIn((await skein(['ui', '--node', http, '--agent', 'ann'], home)).out)
  const me = await requesterOf(http)('GET', '/v1/me', { headers })
  expect(me.body).toMatchObject({ agent: 'ann', grants: [{ space: '*' }] })
  expect((await skein(['ui', '--dir', 'node'], home)).out).toContain(`${http}/#code=`)
  const fromAnotherHome = await skein(['ui', '--node', http])
  expect([fromAnotherHome.code, fromAnotherHome.err]).toEqual([1, expect.stringContaining('unauthenticated')])

  await node.stop('SIGKILL')
  await using restarted = await daemon(words, home)
  expect((await requesterOf(restarted.ready.http)('GET', '/v1/me', { headers })).status).toBe(401)
})

test('a background node opens a port for the console, which requires a token', async () => {
  await using folder = await temporaryDir()
  const home = { cwd: folder.dir }
  try {
    await skein(['mcp'], home)
    const { out } = await skein(['ui'], home)
    const request = requesterOf(new URL(out).origin)
    expect((await request('GET', '/v1/me')).status).toBe(401)
    expect((await request('GET', '/v1/me', { headers: await logIn(out) })).status).toBe(200)
  } finally {
    await skein(['down'], home)
  }
})
