/** Every kind of token can have an allowance of bytes. */
import { generateKeyPairSync } from 'node:crypto'
import { writeFile } from 'node:fs/promises'
import { connect } from '@skein/client'
import { SignJWT } from 'jose'
import { expect, test } from 'vitest'
import { serveNode, temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import { openNode } from '../../open/open.ts'
import { Allowances } from '../../replica/allowances.ts'
import { ProvisionedTokens } from './provisioned-tokens.ts'
import { SignedTokens } from './signed-tokens.ts'
import { TokenStore } from './tokens.ts'

const allowanceBytes = 10_240
const exceeded = { code: 'allowance_exceeded' }

test.each(['an own token', 'a file token', 'a signed token'] as const)(
  '%s stops writing at its allowance',
  async (kind) => {
    await using folder = await temporaryDir()
    const fileToken = `skt1_${'a'.repeat(43)}`
    const { privateKey, publicKey } = generateKeyPairSync('ed25519')
    await writeFile(folder.path('file'), `rogue ${fileToken} read,write allowance=10KiB\n`)
    await writeFile(folder.path('keys'), publicKey.export({ type: 'spki', format: 'pem' }))
    const node = await openNode({ memory: true })
    const tokens = new TokenStore(
      folder.path('tokens'),
      Date.now,
      undefined,
      new ProvisionedTokens(folder.path('file')),
    )
    const signedTokens = new SignedTokens(node, {
      keyFile: folder.path('keys'),
      audience: 'skein',
      onKeyFileError() {},
    })
    await using served = await serveNode(node, { tokens, signedTokens })
    const token = {
      'an own token': tokens.create({ agent: 'rogue', allowanceBytes }).token,
      'a file token': fileToken,
      'a signed token': await new SignJWT({
        sub: 'rogue',
        aud: 'skein',
        grants: ['read,write'],
        allowance: allowanceBytes,
      })
        .setProtectedHeader({ alg: 'EdDSA' })
        .setIssuedAt()
        .setExpirationTime('1h')
        .sign(privateKey),
    }[kind]
    await using rogue = await connect({ node: served.server.url, token })
    await using good = await connect({ node: served.server.url, token: tokens.create({ agent: 'good' }).token })
    const space = rogue.space('s')
    const large = 'x'.repeat(6_000)

    for (const key of ['a', 'b']) await space.register(key).set(large)
    await expect(space.register('c').set(large).durable).rejects.toMatchObject(exceeded)
    await expect(space.tasks.add('job/1', { input: 1 })).rejects.toMatchObject(exceeded)
    expect((await space.register('c').get()).exists).toBe(false)
    for (const key of ['a', 'b', 'c']) await good.space('s').register(key).set(`${large}!`)
  },
)

test('a second token without an allowance neither refills nor lifts that of the first', async () => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens'))
  await using served = await serveNode(await openNode({ memory: true }), { tokens })
  const node = served.server.url
  await using writer = await connect({ node, token: tokens.create({ agent: 'ada', allowanceBytes }).token })
  const { token } = tokens.create({ agent: 'ada', grants: [{ permissions: ['read'] }] })
  await using reader = await connect({ node, token })
  await writer.space('s').register('a').set('x'.repeat(20_000))
  await reader.space('s').register('a').get()
  await expect(writer.space('s').register('b').set(1).durable).rejects.toMatchObject(exceeded)
})

test('an allowance returns evenly over an hour', () => {
  const allowances = new Allowances()
  allowances.set('ada', 3_600)
  allowances.spend('ada', 3_610, 0)
  expect(() => allowances.spend('ada', 1, 9_000)).toThrow(
    expect.objectContaining({ details: { agent: 'ada', limit: 3_600, retryAfterMs: 1_001 } }),
  )
  allowances.spend('ada', 1, 10_001)
})

test('an agent beyond its allowance does not hold tasks back from other workers', async () => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens'))
  await using served = await serveNode(await openNode({ memory: true }), { tokens })
  const { token } = tokens.create({ agent: 'rogue', grants: [{ permissions: ['write', 'work'] }], allowanceBytes })
  await using rogue = await connect({ node: served.server.url, token })
  await rogue.space('s').register('a').set('x'.repeat(20_000))
  const { tasks } = served.node.space('s')
  await tasks.add('job/1', { input: 1 })
  await expect(rogue.call('nextTask', { space: 's', names: ['job'] })).rejects.toMatchObject(exceeded)
  expect(await tasks.next(['job'])).toMatchObject({ id: 'job/1' })
})
