/** The `tokenFile` setting of `skein up`. */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { ProvisionedTokens } from '@skein/core/auth'
import { daemon, skein } from '../../../test/support/cli/cli.test-kit.ts'
import { temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'

const annToken = `skt1_${'a'.repeat(43)}`
const bobToken = `skt1_${'b'.repeat(43)}`

test(
  'a node accepts exactly the tokens in its token file, and follows changes to it',
  { tags: 'nightly' },
  async () => {
    await using folder = await temporaryDir()
    const file = join(folder.dir, 'tokens')
    await writeFile(file, `# A comment\n\nann ${annToken} read write:tasks/t-\r\n`, { mode: 0o600 })
    await using node = await daemon(['--dir', join(folder.dir, 'node'), '--http-auth', 'token', '--token-file', file])
    const me = (token?: string): Promise<Response> =>
      fetch(`${node.ready.http}/v1/me`, { headers: token === undefined ? {} : { authorization: `Bearer ${token}` } })
    const statuses = (): Promise<number[]> =>
      Promise.all([undefined, annToken, bobToken].map(async (token) => (await me(token)).status))

    expect(await statuses()).toEqual([401, 200, 401])
    expect(await (await me(annToken)).json()).toMatchObject({
      agent: 'ann',
      grants: [
        { space: '*', prefix: '', permissions: ['read'] },
        { space: 'tasks', prefix: 't-', permissions: ['write'] },
      ],
    })

    await writeFile(file, `bob ${bobToken} read\n${annToken}\n`)
    await expect.poll(() => me(annToken).then(node.log)).toContain('the previous tokens remain valid')
    expect(await statuses()).toEqual([401, 200, 401])

    await writeFile(file, `bob ${bobToken} read\n`)
    // Faster polling would hit the rate limit for invalid tokens.
    await expect.poll(statuses, { interval: 500 }).toEqual([401, 401, 200])
    expect(node.log()).not.toContain(annToken)
  },
)

test('a node does not start without its token file', async () => {
  await using folder = await temporaryDir()
  const { code, err } = await skein(['up', '--dir', folder.dir, '--token-file', join(folder.dir, 'missing')])
  expect(code).toBe(2)
  expect(err).toContain('cannot read the token file')
})

test.each([
  ['a short token', 'bob skt1_short read'],
  ['swapped fields', `${bobToken} bob read`],
  ['no grant', `bob ${bobToken}`],
  ['an unknown permission', `bob ${bobToken} read wrte`],
  ['a repeated token', `bob ${annToken} admin`],
])('the error for %s names the line, and quotes no token', async (_, line) => {
  await using folder = await temporaryDir()
  const file = join(folder.dir, 'tokens')
  await writeFile(file, `ann ${annToken} read\n${line}\n`)
  expect(() => new ProvisionedTokens(file)).toThrow(/, line 2: (?!.*skt1_\w)/)
})
