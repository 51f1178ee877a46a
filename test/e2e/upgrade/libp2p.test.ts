/** Links over libp2p between this version and the real code of release 0.3, which proves the fleet key before Noise. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { afterAll, expect, onTestFinished, test } from 'vitest'
import { openLibp2pTransport, type Libp2pTransportOptions } from '../../../packages/libp2p/libp2p.ts'
import { ephemeralIdentity } from '../../../src/node/security/identity.ts'
import { codeOf, dial, End, until } from '../../support/transport/transport.suite.ts'
import { previousReleaseCommit, versionAt } from './versions.ts'

const home = mkdtempSync(join(tmpdir(), 'skein-libp2p-upgrade-'))
afterAll(() => rmSync(home, { recursive: true, force: true }))

const previous =
  versionAt(previousReleaseCommit, home) &&
  ((await import(pathToFileURL(join(home, 'packages/libp2p/libp2p.ts')).href)) as {
    readonly openLibp2pTransport: typeof openLibp2pTransport
  })

type Release = 'old' | 'new'

const fleetKeys = [new Uint8Array(32).fill(1)]

/** Starts a transport of this release that echoes every message. */
async function start(release: Release, options: Partial<Libp2pTransportOptions> = {}) {
  const identity = ephemeralIdentity()
  // Release 0.3 calls the limits `bounds`.
  const timeouts = { limits: { handshakeMs: 60_000 }, bounds: { handshakeMs: 60_000 } }
  const open = release === 'old' && previous ? previous.openLibp2pTransport : openLibp2pTransport
  const transport = open({
    identity,
    fleetKeys,
    listen: ['/ip4/127.0.0.1/tcp/0'],
    ...timeouts,
    ...options,
  })
  onTestFinished(() => transport.close())
  const ends: End[] = []
  await transport.listen((connection) => {
    const end = new End(connection)
    end.onMessage = (bytes) => connection.send(bytes)
    ends.push(end)
    return end
  })
  return { transport, node: identity.node, ends, address: transport.addresses[0] as string }
}

type Started = Awaited<ReturnType<typeof start>>

async function expectLink(dialler: Started, listener: Started): Promise<void> {
  const mine = await dial(dialler.transport, listener.address)
  mine.connection.send(new Uint8Array(300_000))
  await until(() => mine.receivedBytes === 300_000)
  expect(mine.connection.node).toBe(listener.node)
  const theirs = listener.ends.find(({ connection }) => connection.node === dialler.node)
  mine.connection.close()
  expect(await theirs?.ended()).toBe('none')
}

const missing = `commit ${previousReleaseCommit} is not in this checkout`

test('[K44] nodes of 0.3 and of this version dial each other, with and without a fleet key', async ({ skip }) => {
  skip(previous === undefined, missing)
  for (const security of [{}, { fleetKeys: [] }]) {
    const [old, upgraded] = [await start('old', security), await start('new', security)]
    await expectLink(old, upgraded)
    await expectLink(upgraded, old)
  }
})

test('[K44] a node of 0.3 with another fleet key gets no link in either direction', async ({ skip }) => {
  skip(previous === undefined, missing)
  const [old, upgraded] = [await start('old', { fleetKeys: [new Uint8Array(32)] }), await start('new')]
  expect(await codeOf(dial(upgraded.transport, old.address))).toBe('peer_rejected')
  expect(await codeOf(dial(old.transport, upgraded.address))).not.toBe('none')
  expect([...old.ends, ...upgraded.ends]).toEqual([])
})

test.for(['old', 'new'] as const)(
  '[K44] both versions reach each other through a relay (%s)',
  async (release, { skip }) => {
    skip(previous === undefined, missing)
    const listen = [`${(await start(release, { relay: true })).address}/p2p-circuit`]
    const [old, upgraded] = [await start('old', { listen }), await start('new', { listen })]
    await expectLink(old, upgraded)
    await expectLink(upgraded, old)
    await expectLink(await start('new'), upgraded)
  },
)
