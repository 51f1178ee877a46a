// @module-tag alone
import { connect, type Socket } from 'node:net'
import { circuitRelayServer, RELAY_V2_STOP_CODEC } from '@libp2p/circuit-relay-v2'
import { identify } from '@libp2p/identify'
import type { StreamMuxer } from '@libp2p/interface'
import { multiaddr } from '@multiformats/multiaddr'
import { afterEach, describe, expect, test } from 'vitest'
import { toHex } from '../../src/base/encoding/bytes.ts'
import { Admission } from '../../src/node/security/admission.ts'
import { ephemeralIdentity, identityOf } from '../../src/node/security/identity.ts'
import { newJoinToken, parseJoinToken, type JoinToken } from '../../src/node/security/join-token.ts'
import { nodeOfKey } from '../../src/node/security/member-keys.ts'
import { openLibp2pTransport, type Libp2pTransportOptions } from './libp2p.ts'
import {
  garbage,
  openFreezableMultiway,
  openForeignPeer,
  peerIdOf,
  sendBelowStreams,
  sendOnStream,
  stockNode,
  yamuxGarbage,
} from '../../test/support/libp2p/libp2p.test-kit.ts'
import { parseMultiaddress } from '../../src/transport/multiaddress.ts'
import { End, codeOf, dial, transportSuite, until } from '../../test/support/transport/transport.suite.ts'
import type { TransportUnderTestOptions, TransportsUnderTest } from '../../test/support/transport/transport.suite.ts'
import type { Identity, Transport, TransportEvent } from '../../src/transport/transport-interface.ts'

const key = (fill: number): Uint8Array => new Uint8Array(32).fill(fill)
const [token, otherToken] = [parseJoinToken(newJoinToken()), parseJoinToken(newJoinToken())]

/** The options of a node that was started with this token. */
function secured(joinToken: JoinToken = token, identity: Identity = ephemeralIdentity()) {
  return { identity, admission: new Admission(joinToken, identity) }
}

type Member = ReturnType<typeof secured>

/** Replaces the token with `otherToken`. Only the author knows of that afterwards. */
function rotate(author: Member, others: readonly Member[], evicted: readonly Member[] = []): void {
  author.admission.rotate({
    token: otherToken,
    agent: 'operator',
    kept: [author, ...others].map(({ identity }) => ({ key: toHex(identity.publicKey), isDiskless: false })),
    evicted: evicted.map(({ identity }) => nodeOfKey(toHex(identity.publicKey))),
  })
}

function prepare(more: () => Partial<Libp2pTransportOptions> = () => ({})): () => Promise<TransportsUnderTest> {
  return async () => {
    const ways: { close(): Promise<void> }[] = []
    const open = async ({
      at,
      messageBytes,
      waitingBytes,
      handshakeMs = 30_000,
      checksOften = false,
      onEvent,
    }: TransportUnderTestOptions): Promise<Transport> =>
      openLibp2pTransport({
        identity: ephemeralIdentity(),
        listen: at === 'none' ? [] : [at ?? '/ip4/127.0.0.1/tcp/0'],
        limits: {
          ...(checksOften && { checkEveryMs: 30, silentMs: 250 }),
          closeMs: 10_000,
          handshakeMs,
          ...(messageBytes === undefined ? {} : { messageBytes }),
          ...(waitingBytes === undefined ? {} : { waitingBytes }),
        },
        ...(onEvent === undefined ? {} : { onEvent }),
        ...more(),
      })
    return {
      open,
      unusedAddress: '/ip4/127.0.0.1/tcp/9',
      freezable: async (address) => {
        const way = await openFreezableMultiway(address)
        ways.push(way)
        return way
      },
      frozenFoundMs: 400,
      cleanUp: async () => {
        for (const way of ways) await way.close()
      },
    }
  }
}

transportSuite('libp2p', async () => ({
  ...(await prepare()()),
  garbage: garbage.map(([title, bytes]) => ({ title, send: (address) => sendOnStream(address, bytes) })),
}))
transportSuite('libp2p with a join token', prepare(secured))

describe('libp2p', () => {
  const never = new AbortController().signal
  const cleanUps: (() => Promise<unknown>)[] = []
  afterEach(async () => {
    for (const cleanUp of cleanUps.splice(0).reverse()) await cleanUp()
  })
  const open = (options: Partial<Libp2pTransportOptions> = {}): Transport => {
    const transport = openLibp2pTransport({
      identity: ephemeralIdentity(),
      ...options,
      limits: { handshakeMs: 30_000, ...options.limits },
    })
    cleanUps.push(() => transport.close())
    return transport
  }
  const listening = async (options: Partial<Libp2pTransportOptions> = {}) => {
    const events: TransportEvent[] = []
    const ends: End[] = []
    const onEvent = (event: TransportEvent): unknown => events.push(event)
    const transport = open({ listen: ['/ip4/127.0.0.1/tcp/0'], onEvent, ...options })
    await transport.listen((connection) => {
      const end = new End(connection)
      ends.push(end)
      return end
    })
    const reasons = (): unknown[] => events.map((event) => (event.kind === 'rejected' ? event.reason : event.code))
    return { transport, events, ends, reasons, address: transport.addresses[0] as string }
  }
  const dialCode = (transport: Transport, address: string): Promise<string> =>
    codeOf(transport.dial(address, () => expect.unreachable(), never))
  /** Waits for the link from this node. A relay's admission of it appears as a short link too. */
  const linkFrom = async (ends: readonly End[], { publicKey }: Identity): Promise<End> => {
    const find = () =>
      ends.find(({ connection }) => connection.publicKey && toHex(connection.publicKey) === toHex(publicKey))
    await until(() => find() !== undefined)
    return find() as End
  }
  const rawSocket = async (address: string): Promise<Socket & { answer(): Buffer }> => {
    const { host, port } = parseMultiaddress(address)
    const socket = connect({ host, port })
    let answer = Buffer.alloc(0)
    socket.on('error', () => undefined)
    socket.on('data', (bytes: Buffer) => (answer = Buffer.concat([answer, bytes])))
    cleanUps.push(async () => socket.destroy())
    // A connection that is reset at once was never established.
    await new Promise((resolve) => socket.once('connect', resolve).once('close', resolve))
    return Object.assign(socket, { answer: () => answer })
  }
  const gone = (socket: Socket): Promise<unknown> =>
    new Promise((resolve) => (socket.destroyed ? resolve(undefined) : socket.once('close', resolve)))

  test('invalid addresses are rejected with a reason', async () => {
    const client = open(secured())
    for (const address of [
      '/',
      '/ip4/127.0.0.1',
      '/ip4/127.0.0.1/udp/1',
      '/ip4/::1/tcp/1',
      '/ip4/127.0.0.1/tcp/70000',
      '/ip4/127.0.0.1/tcp/1/p2p-circuit',
      `/ip4/127.0.0.1/tcp/1/p2p/${'x'.repeat(300)}`,
      '/dns//tcp/1',
    ]) {
      expect([address, await dialCode(client, address)]).toEqual([address, 'invalid_argument'])
    }
  })

  test('DNS names can be dialled, and a peer id in the address must match', async () => {
    const identity = identityOf(key(7))
    const server = await listening({ identity })
    const { port } = parseMultiaddress(server.address)
    await dial(open(), `/dns/localhost/tcp/${port}`)
    await dial(open(), `${server.address}/p2p/${peerIdOf(identity)}`)
    expect(await dialCode(open(), `${server.address}/p2p/${peerIdOf(ephemeralIdentity())}`)).toBe('peer_rejected')
  })

  test('[K6] without a join token, only loopback addresses can be bound or dialled, and discovery is off', async () => {
    for (const address of [
      '/ip4/0.0.0.0/tcp/0',
      '/ip6/::/tcp/0',
      '/ip4/192.0.2.1/tcp/7400',
      '/dns/example.org/tcp/7400',
      `/ip4/192.0.2.1/tcp/1/p2p/${peerIdOf(ephemeralIdentity())}/p2p-circuit`,
    ]) {
      const transport = open({ listen: [address] })
      expect(await codeOf(transport.listen((connection) => new End(connection)))).toBe('misconfigured')
      expect(await dialCode(transport, address)).toBe('misconfigured')
    }
    const discovering = open({ discover: { name: '_x._udp.local', found: () => undefined, isAlive: () => false } })
    expect(await codeOf(discovering.listen((connection) => new End(connection)))).toBe('misconfigured')
  })

  test('[K7] both ends know the key of the other, with and without a join token', async () => {
    for (const optionsOf of [
      (identity: Identity) => ({ identity }),
      (identity: Identity) => secured(token, identity),
    ]) {
      const [one, two] = [ephemeralIdentity(), ephemeralIdentity()]
      const server = await listening(optionsOf(one))
      const mine = await dial(open(optionsOf(two)), server.address)
      await until(() => server.ends.length === 1)
      const keys = [mine, ...server.ends].map(({ connection }) => toHex(connection.publicKey as Uint8Array))
      expect(keys).toEqual([toHex(one.publicKey), toHex(two.publicKey)])
    }
  })

  test('[K44] a node with a join token does not serve the stream that has no proof', async () => {
    const server = await listening(secured())
    const dialling = (await stockNode()).dialProtocol(multiaddr(server.address), '/skein/1')
    await expect(dialling).rejects.toMatchObject({ name: 'UnsupportedProtocolError' })
    expect(server.ends).toEqual([])
  })

  test('[K42] a stock peer can connect, but only for a bounded number of bytes and streams', async () => {
    const server = await listening({ ...secured(), relay: true, limits: { handshakeMs: 170_000 } })
    const connection = await (await stockNode()).dial(multiaddr(server.address))
    // Each attempt to negotiate an unknown protocol sends some bytes, and leaves no stream open.
    while (connection.status === 'open') await codeOf(connection.newStream(`/${'x'.repeat(900)}`))
    const second = await (await stockNode()).dial(multiaddr(server.address))
    // Wait for a response, which shows that the server has set up the connection too.
    await codeOf(second.newStream('/unknown'))
    const { muxer } = second as unknown as { readonly muxer: StreamMuxer }
    await Promise.allSettled(Array.from({ length: 100 }, async () => muxer.createStream()))
    await until(() => server.events.length === 2)
    expect(server.events.map(({ message }) => message.replace(/^\d+ /, ''))).toEqual([
      'bytes before authenticating',
      'streams before authenticating',
    ])
  })

  test('[K43] a member relays only for members, and accepts circuits only from its own relay', async () => {
    const relay = await listening({ ...secured(), relay: true })
    const behind = await listening({ ...secured(), listen: [`${relay.address}/p2p-circuit`] })
    await expect(stockNode({ addresses: { listen: [`${relay.address}/p2p-circuit`] } })).rejects.toThrow()
    const unauthenticated = await stockNode()
    await expect(unauthenticated.dial(multiaddr(behind.address))).rejects.toThrow()
    await codeOf((await stockNode()).dialProtocol(multiaddr(relay.address), RELAY_V2_STOP_CODEC))
    await until(() => relay.events.some(({ message }) => message.includes(RELAY_V2_STOP_CODEC)))
  })

  test('[K43] a relay stops serving a peer that it has evicted', async () => {
    const [relaying, hidden, leaving] = [secured(), secured(), secured()]
    const relay = await listening({ ...relaying, relay: true })
    const behind = await listening({ ...hidden, listen: [`${relay.address}/p2p-circuit`] })
    const evicted = open(leaving)
    await dial(evicted, behind.address)
    rotate(relaying, [hidden], [leaving])
    expect(await dialCode(evicted, behind.address)).not.toBe('none')
    // The node behind the relay has not heard of the eviction, and would have admitted the peer.
    expect([hidden.admission.isMember(leaving.identity.publicKey), behind.events]).toEqual([true, []])
    await dial(open(secured(otherToken)), behind.address)
  })

  test('[FL41] a node is reached through a stock relay', async () => {
    const relay = await stockNode({
      addresses: { listen: ['/ip4/127.0.0.1/tcp/0'] },
      services: { identify: identify(), relay: circuitRelayServer() },
    })
    const behind = await listening({ ...secured(), listen: [`${String(relay.getMultiaddrs()[0])}/p2p-circuit`] })
    const mine = await dial(open(secured()), behind.address)
    mine.connection.send(Uint8Array.of(1))
    await until(() => behind.ends[0]?.received.length === 1)
    // By default, the relay ends a connection after 128 KiB.
    mine.connection.send(new Uint8Array(500_000))
    await mine.ended()
    expect(mine.end?.error?.message).toContain('its relay limits')
    await dial(open(secured()), behind.address)
  })

  test("[FL41] failed dials to a node's own relay leave only the connection of its reservation", async () => {
    const relay = await stockNode({
      addresses: { listen: ['/ip4/127.0.0.1/tcp/0'] },
      services: { identify: identify(), relay: circuitRelayServer() },
    })
    const relayAddress = String(relay.getMultiaddrs()[0])
    const behind = await listening({ ...secured(), listen: [`${relayAddress}/p2p-circuit`] })
    for (let i = 0; i < 3; i++) expect(await dialCode(behind.transport, relayAddress)).toBe('peer_rejected')
    await until(() => relay.getConnections().length === 1)
    await dial(open(secured()), behind.address)
  })

  test('[K16] members can connect whichever of them has missed a rotation, but the old token admits no node', async () => {
    const [author, listener, dialler] = [secured(), secured(), secured()]
    rotate(author, [listener, dialler])
    const { address } = await listening(listener)
    await dial(open(author), address)
    await dial(open(dialler), address)
    for (const { admission } of [listener, dialler]) expect(admission.keys.tokens).toEqual([otherToken.publicKey])
    const newcomer = secured()
    newcomer.admission.isNew = () => true
    await expect(dial(open(newcomer), address)).rejects.toThrow('has been replaced')
    await dial(open(secured(otherToken)), address)
  })

  test('[K8] a node with another join token, or with none, gets no link, and is told why', async () => {
    const server = await listening(secured())
    expect(await dialCode(open(secured(otherToken)), server.address)).toBe('peer_rejected')
    await until(() => server.events.length > 0)
    expect(server.reasons()).toEqual(['proof'])
    await expect(dial(open(secured(otherToken)), server.address)).rejects.toThrow('have different join tokens')
    expect(await dialCode(open(), server.address)).toBe('peer_rejected')
    await expect(dial(open(), server.address)).rejects.toThrow('requires a join token')
    const careless = await listening()
    expect(await dialCode(open({ ...secured(), limits: { handshakeMs: 500 } }), careless.address)).not.toBe('none')
    expect([...server.ends, ...careless.ends]).toEqual([])
  })

  test('[K8] a client that does not speak libp2p receives no data, whatever it sends', async () => {
    const server = await listening({ ...secured(), limits: { handshakeMs: 500 } })
    const first = Uint8Array.of(1, 1, ...new Uint8Array(48).fill(7))
    for (const payload of [
      Buffer.from('GET / HTTP/1.1\r\n\r\n'),
      Buffer.from([first.length, ...first]),
      Buffer.from([0]),
      Buffer.alloc(100_000, 255),
    ]) {
      const before = server.events.length
      const socket = await rawSocket(server.address)
      socket.write(payload)
      await gone(socket)
      await until(() => server.events.length === before + 1)
      expect(socket.answer().length).toBe(0)
    }
    expect(new Set(server.reasons())).toEqual(new Set(['request', 'slow']))
    expect(server.ends).toEqual([])
  })

  test('[K2] invalid data below the streams ends only its own connection', async () => {
    const server = await listening()
    const other = await dial(open(), server.address)
    for (const [at, [title, bytes]] of yamuxGarbage.entries()) {
      const sender = await sendBelowStreams(server.address, Uint8Array.from(bytes))
      await until(() => server.ends.length === at + 2)
      expect([title, await (server.ends[at + 1] as End).ended()]).toEqual([title, 'peer_lost'])
      await sender.done()
    }
    other.connection.send(Uint8Array.of(1))
    await until(() => server.ends[0]?.received.length === 1)
  })

  test('[K11] a slow peer is disconnected, both before authenticating and afterwards if it opens no stream', async () => {
    const server = await listening({ ...secured(), limits: { handshakeMs: 100 } })
    await gone(await rawSocket(server.address))
    expect(server.reasons()).toEqual(['slow'])
    const silent = await openFreezableMultiway(server.address)
    cleanUps.push(() => silent.close())
    silent.freeze()
    expect(await dialCode(open({ ...secured(), limits: { handshakeMs: 50 } }), silent.address)).toBe('peer_unreachable')
    const plain = await listening({ limits: { handshakeMs: 2_000 } })
    const idle = await openForeignPeer(plain.address)
    cleanUps.push(() => idle.done())
    await until(() => plain.reasons().length === 1)
    expect(plain.reasons()).toEqual(['slow'])
    await idle.closed
  })

  test('[K11] unauthenticated connections are limited, and do not count against authenticated peers', async () => {
    const limits = { unauthenticated: 10, unauthenticatedPerAddress: 3, inboundLinks: 2, inboundLinksPerAddress: 2 }
    const server = await listening({ ...secured(), limits })
    await rawSocket(server.address)
    await rawSocket(server.address)
    const client = open(secured())
    const first = await dial(client, server.address)
    await dial(client, server.address)
    await codeOf(client.dial(server.address, (connection) => new End(connection), never))
    await until(() => server.events.length === 1)
    await rawSocket(server.address)
    await gone(await rawSocket(server.address))
    expect(server.reasons()).toEqual(['full', 'full'])
    first.connection.send(Uint8Array.of(1))
    await until(() => server.ends[0]?.received.length === 1)
  })

  test('[K10] a changed byte ends the link, and the data on the wire is unreadable', async () => {
    const server = await listening(secured())
    const seen: Buffer[] = []
    let isOpen = false
    const way = await openFreezableMultiway(server.address, (bytes) => {
      if (!isOpen) return [bytes]
      seen.push(bytes)
      const changed = Buffer.from(bytes)
      changed[changed.length - 20] = (changed.at(-20) as number) ^ 1
      return [changed]
    })
    cleanUps.push(() => way.close())
    const mine = await dial(open(secured()), way.address)
    mine.connection.send(new Uint8Array(100))
    await until(() => server.ends[0]?.received.length === 1)
    isOpen = true
    mine.connection.send(Buffer.from('a secret that is sent'))
    expect(await (server.ends[0] as End).ended()).toBe('peer_lost')
    expect(Buffer.concat(seen).includes('secret')).toBe(false)
  })

  test('a node that cannot be dialled is reached through a relay of the fleet, with both identities proven', async () => {
    const [relaying, hidden] = [identityOf(key(31)), identityOf(key(32))]
    const relay = await listening({ ...secured(token, relaying), relay: true })
    const behind = await listening({
      ...secured(token, hidden),
      listen: [`${relay.address}/p2p-circuit`],
    })
    expect(behind.address).toBe(`${relay.address}/p2p-circuit/p2p/${peerIdOf(hidden)}`)
    const dialling = ephemeralIdentity()
    const mine = await dial(open(secured(token, dialling)), behind.address)
    expect(toHex(mine.connection.publicKey as Uint8Array)).toBe(toHex(hidden.publicKey))
    const theirs = await linkFrom(behind.ends, dialling)
    // More data than the limits of a public relay allow.
    theirs.onMessage = (bytes) => theirs.connection.send(bytes)
    for (let i = 0; i < 10; i++) mine.connection.send(new Uint8Array(100_000).fill(i))
    await mine.until(() => mine.received.length === 10)
    mine.connection.close()
    expect(await theirs.ended()).toBe('none')
    expect(await dialCode(open(secured(otherToken)), behind.address)).not.toBe('none')
    expect(relay.ends).toEqual([])
  })

  test('a node whose relay is offline still starts, and can be reached once the relay is online', async () => {
    const at = { ...secured(token, identityOf(key(43))), relay: true }
    const relay = await listening(at)
    await relay.transport.close()
    const messages: string[] = []
    const behind = await listening({
      ...secured(),
      listen: [`${relay.address}/p2p-circuit`],
      limits: { checkEveryMs: 50 },
      onEvent: (event) => {
        if (event.kind === 'rejected' && event.direction === 'in') messages.push(event.message)
      },
    })
    await until(() => messages.length > 0)
    await new Promise((resolve) => setTimeout(resolve, 200))
    expect(messages).toEqual([
      expect.stringMatching(/^the relay did not grant this node a reservation: .*ECONNREFUSED/s),
    ])
    await listening({ ...at, listen: [relay.address] })
    const client = open(secured())
    while ((await codeOf(client.dial(behind.address, (connection) => new End(connection), never))) !== 'none') {
      await new Promise((resolve) => setTimeout(resolve, 50))
    }
  })

  test('a node renews its reservation after its relay was offline', async () => {
    const relaying = identityOf(key(41))
    const at = { ...secured(token, relaying), relay: true }
    const relay = await listening(at)
    const through = `${relay.address}/p2p-circuit`
    const behind = await listening({ ...secured(), listen: [through], limits: { checkEveryMs: 50 } })
    const dialling = ephemeralIdentity()
    await dial(open(secured(token, dialling)), behind.address)
    const first = await linkFrom(behind.ends, dialling)
    await relay.transport.close()
    await first.ended()
    const again = await listening({ ...at, listen: [relay.address] })
    const client = open(secured())
    while ((await codeOf(client.dial(behind.address, (connection) => new End(connection), never))) !== 'none') {
      await new Promise((resolve) => setTimeout(resolve, 50))
    }
    expect(again.ends).toEqual([])
  })
})
