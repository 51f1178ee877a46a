/** Skein mounted on stock js-libp2p nodes. */
import { noise } from '@chainsafe/libp2p-noise'
import { circuitRelayServer } from '@libp2p/circuit-relay-v2'
import { generateKeyPair } from '@libp2p/crypto/keys'
import { identify } from '@libp2p/identify'
import type { Libp2p, Stream } from '@libp2p/interface'
import { webSockets } from '@libp2p/websockets'
import type { Libp2pOptions } from 'libp2p'
import { expect, onTestFinished, test } from 'vitest'
import { limits } from '../../src/base/limits.ts'
import type { SkeinNode } from '../../src/node/node.ts'
import { openNode, type OpenOptions } from '../../src/open/open.ts'
import { Admission } from '../../src/node/security/admission.ts'
import { newJoinToken, parseJoinToken } from '../../src/node/security/join-token.ts'
import { ephemeralIdentity } from '../../src/node/security/identity.ts'
import type { AdmissionExchange, TransportEvent } from '../../src/transport/transport-interface.ts'
import { decodePacket, encodePacket } from '../../src/wire/codec.ts'
import { stockNode } from '../../test/support/libp2p/libp2p.test-kit.ts'
import { codeOf, dial, End, until } from '../../test/support/transport/transport.suite.ts'
import { libp2pPlugin, openLibp2pTransport, type Libp2pTransportOptions } from './libp2p.ts'
import { admitPeer, keyStatement } from './stream-admission.ts'

const joinToken = newJoinToken()
const wait = { timeoutMs: 120_000 }

const overWebSocket = (options: Libp2pOptions = {}): Promise<Libp2p> =>
  stockNode({ transports: [webSockets()], addresses: { listen: ['/ip4/127.0.0.1/tcp/0/ws'] }, ...options })
const addressOf = (node: Libp2p): string => String(node.getMultiaddrs()[0])
const isLinked = (node: SkeinNode, { id }: SkeinNode): boolean =>
  node.peers.list().some((peer) => peer.node === id && peer.linked)

async function open(options: OpenOptions): Promise<SkeinNode> {
  const node = await openNode({ memory: true, joinToken, plugins: [libp2pPlugin], observer: {}, ...options })
  onTestFinished(() => node.close())
  return node
}

/** Mounts only the transport, and records its links and events. */
async function mountTransport(node: Libp2p, options: Partial<Libp2pTransportOptions> = {}) {
  const events: TransportEvent[] = []
  const ends: End[] = []
  const identity = ephemeralIdentity()
  const transport = openLibp2pTransport({
    node,
    identity,
    admission: new Admission(parseJoinToken(joinToken), identity),
    onEvent: (event) => events.push(event),
    ...options,
    limits: { handshakeMs: 170_000, ...options.limits },
  })
  onTestFinished(() => transport.close())
  await transport.listen((connection) => ends[ends.push(new End(connection)) - 1] as End)
  const reasons = (): unknown[] => events.map((event) => (event.kind === 'rejected' ? event.reason : event.code))
  return { transport, events, ends, reasons }
}

function withLength(message: Uint8Array): Uint8Array {
  const length = Buffer.alloc(4)
  length.writeUInt32BE(message.length)
  return Buffer.concat([length, message])
}

/** Resolves with the number of bytes that arrived, once the stream has ended. */
function bytesUntilClosed(stream: Stream): Promise<number> {
  let bytes = 0
  stream.addEventListener('message', ({ data }) => (bytes += data.byteLength))
  return until(() => stream.status !== 'open').then(() => bytes)
}

test('[FL40] two stock nodes sync over WebSocket, and keep running after Skein closes', async () => {
  // The peer id need not be an Ed25519 key, nor the identity of the Skein node.
  const [first, second] = [
    await overWebSocket({ privateKey: await generateKeyPair('secp256k1') }),
    await overWebSocket(),
  ]
  await first.handle('/echo/1', (stream) => stream.addEventListener('message', ({ data }) => stream.send(data)))
  const echo = await second.dialProtocol(first.getMultiaddrs(), '/echo/1')
  const protocols = first.getProtocols()

  const a = await open({ libp2p: { node: first, discover: false } })
  expect(a.status().addresses).toEqual([addressOf(first)])
  for (let i = 0; i < 30; i++) a.space('s').register(`large-${i}`).set(`${i}`.repeat(20_000))
  const b = await open({
    libp2p: { node: second, discover: false },
    join: addressOf(first),
    joinTimeoutMs: wait.timeoutMs,
  })
  expect(b.space('s').register('large-29').get().value).toBe('29'.repeat(20_000))
  await b
    .space('s')
    .counter('n')
    .incr(2)
    .reached({ peers: 1, ...wait })
  expect(a.space('s').counter('n').get().value).toBe(2)
  expect(second.getConnections()).toHaveLength(1)

  await b.close()
  await a.close()
  expect([first.status, first.getProtocols()]).toEqual(['started', protocols])
  await until(() => second.getConnections()[0]?.streams.every(({ protocol }) => protocol !== '/skein/2') === true)
  const echoed = new Promise((resolve) => echo.addEventListener('message', ({ data }) => resolve([...data.subarray()])))
  echo.send(Uint8Array.of(7))
  expect(await echoed).toEqual([7])
  await open({ libp2p: { node: first } })
})

test('[FL42] members meet through the peers that their nodes found, before or after the mount', async () => {
  const [first, second, third] = [await overWebSocket(), await overWebSocket(), await overWebSocket()]
  await first.dial((await overWebSocket()).getMultiaddrs())
  await second.dial(first.getMultiaddrs())
  const a = await open({ libp2p: { node: first } })
  const b = await open({ libp2p: { node: second } })
  await until(() => isLinked(a, b))
  const c = await open({ libp2p: { node: third } })
  // This is all that libp2p does with the result of a discovery module.
  await third.peerStore.merge(first.peerId, { multiaddrs: first.getMultiaddrs() })
  await until(() => isLinked(c, a) && isLinked(c, b))
})

test('[FL40] a mounted node and a node with the default host form one fleet', async () => {
  const standalone = await open({ listen: '/ip4/127.0.0.1/tcp/0' })
  const node = await stockNode({ addresses: { listen: ['/ip4/127.0.0.1/tcp/0'] } })
  const mounted = await open({ libp2p: { node }, join: standalone.status().addresses })
  const third = await open({ listen: '/ip4/127.0.0.1/tcp/0', join: addressOf(node) })
  await until(() => isLinked(mounted, standalone) && isLinked(third, mounted) && isLinked(third, standalone))
})

test('[FL41] mounted nodes sync through a stock relay', async () => {
  const relay = await overWebSocket({
    services: { identify: identify(), relay: circuitRelayServer({ reservations: { applyDefaultLimit: false } }) },
  })
  const hidden = await stockNode({ addresses: { listen: ['/ip4/127.0.0.1/tcp/0', `${addressOf(relay)}/p2p-circuit`] } })
  const a = await open({ libp2p: { node: hidden } })
  const [advertised = ''] = a.status().addresses
  expect(advertised).toBe(`${addressOf(relay)}/p2p-circuit/p2p/${hidden.peerId.toString()}`)
  for (let i = 0; i < 30; i++) a.space('s').register(`large-${i}`).set(`${i}`.repeat(20_000))
  const b = await open({ libp2p: { node: await stockNode() }, join: advertised, joinTimeoutMs: wait.timeoutMs })
  expect(b.space('s').register('large-29').get().value).toBe('29'.repeat(20_000))
})

test('[K41] a stock peer without the join token can dial a member, and gets no data', async () => {
  const node = await overWebSocket()
  const reasons: unknown[] = []
  const member = await open({
    libp2p: { node },
    observer: { transportEvent: (event) => event.kind === 'rejected' && reasons.push(event.reason) },
  })
  member.space('s').register('secret').set('x')
  const stranger = await overWebSocket()
  const connection = await stranger.dial(node.getMultiaddrs())
  const identity = ephemeralIdentity()
  const proof = Buffer.concat([identity.publicKey, identity.sign(keyStatement(stranger.peerId, node.peerId))])
  const payloads = [
    withLength(new Uint8Array(proof.length).fill(7)),
    withLength(new Uint8Array(0)),
    withLength(proof.subarray(0, -1)),
    withLength(Buffer.concat([identity.publicKey, identity.sign(keyStatement(node.peerId, stranger.peerId))])),
    withLength(new Uint8Array(limits.admissionBytes + 1)).subarray(0, 100),
    new Uint8Array(100_000).fill(255),
  ]
  for (const payload of payloads) {
    const stream = await connection.newStream('/skein/2')
    stream.send(payload)
    // The member sends only the proof of its own key.
    expect(await bytesUntilClosed(stream)).toBeLessThanOrEqual(withLength(proof).length)
  }

  // The stranger has a key of its own, follows the exchange, and admits the member whatever it says.
  const received: Uint8Array[] = []
  const admission = {
    identity,
    isMember: () => true,
    *exchange(): AdmissionExchange {
      const empty = encodePacket([{ kind: 'member-keys', tokens: [], rotations: [], members: [] }])
      for (const message of [empty, empty, new Uint8Array(0)]) received.push(yield message)
      return undefined
    },
  }
  const stream = await connection.newStream('/skein/2')
  await admitPeer(stream, admission, { self: stranger.peerId, peer: node.peerId })
  expect(await bytesUntilClosed(stream)).toBe(0)
  const [, offer, verdict] = received as [Uint8Array, Uint8Array, Uint8Array]
  expect(decodePacket(offer).frames).toMatchObject([{ rotations: [], members: [] }])
  expect(verdict.length).toBeGreaterThan(0)

  await expect(connection.newStream('/skein/1')).rejects.toMatchObject({ name: 'UnsupportedProtocolError' })
  expect(reasons).toEqual([...payloads.map(() => 'proof'), 'proof'])
  expect([connection.status, member.peers.list()]).toEqual(['open', []])
})

test('[K40] a man in the middle cannot relay the proof', async () => {
  const [first, second, middle] = [await overWebSocket(), await overWebSocket(), await overWebSocket()]
  const [dialler, listener] = [await mountTransport(first), await mountTransport(second)]
  let forwardedBytes = 0
  await middle.handle('/skein/2', async (incoming) => {
    const outgoing = await middle.dialProtocol(second.getMultiaddrs(), '/skein/2')
    for (const [from, to] of [
      [incoming, outgoing],
      [outgoing, incoming],
    ] as const) {
      from.addEventListener('message', ({ data }) => {
        forwardedBytes += data.byteLength
        to.send(data)
      })
      from.addEventListener('close', () => to.abort(new Error('the other stream has ended')))
    }
  })
  expect(await codeOf(dial(dialler.transport, addressOf(middle)))).toBe('peer_rejected')
  expect(forwardedBytes).toBeGreaterThan(0)
  await until(() => listener.events.length > 0)
  expect([listener.reasons(), listener.ends]).toEqual([['proof'], []])
  expect([...dialler.events, ...listener.events].map(({ message }) => message)).toContain(
    'the peer has not proven its key',
  )
  await dial(dialler.transport, addressOf(second))
})

test('[K40] a connection that libp2p does not encrypt carries no link', async () => {
  const plaintext = (components: Parameters<ReturnType<typeof noise>>[0]) =>
    Object.assign(noise()(components), { protocol: '/plaintext/2.0.0' })
  const [first, second] = [
    await overWebSocket({ connectionEncrypters: [plaintext] }),
    await overWebSocket({ connectionEncrypters: [plaintext] }),
  ]
  const { transport, events, ends } = await mountTransport(first)
  await codeOf(second.dialProtocol(first.getMultiaddrs(), '/skein/2'))
  await until(() => events.length === 1)
  expect([events[0]?.message, ends]).toEqual([expect.stringContaining('must be encrypted'), []])
  await second.handle('/skein/2', () => {})
  await expect(dial(transport, addressOf(second))).rejects.toThrow('must be encrypted')
})

test('[K42] unauthenticated streams are limited in number and time, and do not displace links', async () => {
  const [node, other] = [await overWebSocket(), await overWebSocket()]
  const server = await mountTransport(node, { limits: { unauthenticatedPerAddress: 3 } })
  const link = await dial((await mountTransport(other)).transport, addressOf(node))
  await until(() => server.ends.length === 1)
  const unauthenticated = await overWebSocket()
  for (let i = 0; i < 5; i++) await codeOf(unauthenticated.dialProtocol(node.getMultiaddrs(), '/skein/2'))
  await until(() => server.events.length === 2)
  expect(server.reasons()).toEqual(['full', 'full'])
  link.connection.send(Uint8Array.of(1))
  await until(() => server.ends[0]?.received.length === 1)

  const impatient = await overWebSocket()
  const { reasons } = await mountTransport(impatient, { limits: { handshakeMs: 50 } })
  await codeOf(unauthenticated.dialProtocol(impatient.getMultiaddrs(), '/skein/2'))
  await until(() => reasons().length === 1)
  expect(reasons()).toEqual(['slow'])
})

test('[K23] an evicted mounted node gets no link, although its libp2p connections stay open', async () => {
  const hosts = [await overWebSocket(), await overWebSocket(), await overWebSocket()] as const
  const a = await open({ libp2p: { node: hosts[0] } })
  const b = await open({ libp2p: { node: hosts[1] }, join: addressOf(hosts[0]) })
  const evicted = await open({ libp2p: { node: hosts[2] }, join: addressOf(hosts[0]) })
  await until(() => isLinked(a, b) && isLinked(a, evicted) && isLinked(b, evicted))

  await a.peers.evict(evicted.id, wait)
  await b
    .space('s')
    .register('secret')
    .set('after the eviction')
    .reached({ peers: 1, ...wait })
  evicted.driver.lastConnectError = undefined
  await until(() => evicted.driver.lastConnectError?.code === 'peer_rejected')
  expect([isLinked(a, evicted), isLinked(b, evicted), evicted.replica.find('s')]).toEqual([false, false, undefined])
  expect(evicted.status().membership.state).toBe('evicted')
  expect(hosts[0].getConnections(hosts[2].peerId)).not.toEqual([])

  // The members show their new vouchers on their next link.
  await hosts[0].hangUp(hosts[1].peerId)
  await b
    .space('s')
    .counter('n')
    .incr()
    .reached({ peers: 1, ...wait })
  expect(a.space('s').counter('n').get().value).toBe(1)
})

test('options that cannot work with a mounted node are rejected, and leave it as it was', async () => {
  const node = await overWebSocket()
  const stopped = await overWebSocket({ start: false })
  const codeWith = (options: OpenOptions) => codeOf(open({ libp2p: { node }, ...options }))
  expect(await codeWith({ joinToken: undefined })).toBe('misconfigured')
  expect(await codeWith({ plugins: [] })).toBe('misconfigured')
  expect(await codeWith({ join: '/ip4/nonsense' })).toBe('invalid_argument')
  expect(await codeWith({ listen: '/ip4/127.0.0.1/tcp/0' })).toBe('invalid_argument')
  expect(await codeWith({ libp2p: { node, relay: true } })).toBe('invalid_argument')
  expect(await codeWith({ libp2p: { node: stopped } })).toBe('invalid_argument')
  const mounted = await open({
    libp2p: { node },
    join: ['/ip4/127.0.0.1/udp/9/quic-v1', `/p2p/${stopped.peerId.toString()}`],
    joinTimeoutMs: 0,
  })
  expect(await codeWith({})).toBe('listen_failed')
  expect(node.getProtocols()).toContain('/skein/2')
  await node.stop()
  await mounted.close()
})
