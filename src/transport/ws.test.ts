import { createServer as createHttpServer, get } from 'node:http'
import { hostname } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import { afterEach, describe, expect, test, vi } from 'vitest'
import { WebSocketServer } from 'ws'
import { ephemeralIdentity } from '../node/security/identity.ts'
import { authority, certificateOf } from '../../test/support/transport/certificates.test-kit.ts'
import { End, codeOf, dial, transportSuite, until } from '../../test/support/transport/transport.suite.ts'
import type { TransportUnderTestOptions, TransportsUnderTest } from '../../test/support/transport/transport.suite.ts'
import type { Transport, TransportEvent } from './transport-interface.ts'
import { garbage, openFreezableProxy, openTlsRelay, rawClient } from '../../test/support/transport/ws.test-kit.ts'
import { primitives } from './crypto.ts'
import { openWsTransport, type WsTransportOptions } from './ws.ts'

const key = (fill: number): Uint8Array => new Uint8Array(32).fill(fill)
const never = new AbortController().signal
const root = authority('a test authority')
const tls = { ...certificateOf(root, 'a node'), ca: root.cert }

/** Transports for the suite. */
function prepare(scheme: 'ws' | 'wss', more: () => WsTransportOptions): () => Promise<TransportsUnderTest> {
  return async () => {
    const ways: { close(): Promise<void> }[] = []
    const open = async ({
      at,
      messageBytes,
      waitingBytes,
      handshakeMs = 25_000,
      checksOften = false,
      onEvent,
    }: TransportUnderTestOptions): Promise<Transport> =>
      openWsTransport({
        listen: at === 'none' ? [] : [at ?? `${scheme}://127.0.0.1:0`],
        limits: {
          ...(checksOften && { checkEveryMs: 30, silentMs: 250 }),
          closeMs: 10_000,
          // Room for hundreds of connections with both ends in one process, next to other tests.
          handshakeMs,
          ...(messageBytes === undefined ? {} : { messageBytes }),
          ...(waitingBytes === undefined ? {} : { waitingBytes }),
        },
        ...(onEvent === undefined ? {} : { onEvent }),
        ...more(),
      })
    return {
      open,
      unusedAddress: `${scheme}://127.0.0.1:9`,
      freezable: async (address) => {
        const way = await openFreezableProxy(address)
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

const secured = (...fills: readonly number[]): WsTransportOptions => ({
  security: { joinTokens: fills.map(key), identity: ephemeralIdentity() },
})

transportSuite('ws', async () => ({
  ...(await prepare('ws', () => ({}))()),
  garbage: garbage.map(([title, bytes]) => ({
    title,
    send: async (address) => {
      const socket = await rawClient(address)
      socket.write(Uint8Array.from(bytes))
      return { done: () => socket.destroy() }
    },
  })),
}))
transportSuite(
  'ws with a join token',
  prepare('ws', () => secured(1)),
)
transportSuite(
  'wss with a join token',
  prepare('wss', () => ({ ...secured(1), tls })),
)

describe('ws', () => {
  const cleanUps: (() => Promise<void>)[] = []
  afterEach(async () => {
    for (const cleanUp of cleanUps.splice(0).reverse()) await cleanUp()
  })
  const open = (options: WsTransportOptions): Transport => {
    const transport = openWsTransport(options)
    cleanUps.push(() => transport.close())
    return transport
  }
  /** A listening transport, its connections and its events. */
  const listening = async (options: WsTransportOptions, scheme = 'ws') => {
    const events: TransportEvent[] = []
    const ends: End[] = []
    const onEvent = (event: TransportEvent): unknown => events.push(event)
    const transport = open({ listen: [`${scheme}://127.0.0.1:0`], onEvent, ...options })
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

  test('[K6] without a join token, only loopback addresses can be bound or dialled', async () => {
    for (const address of [
      'ws://0.0.0.0:0',
      'ws://[::]:0',
      'ws://192.0.2.1:7400',
      'wss://example.org:7400',
      'ws://127.0.0.1.example.org',
    ]) {
      const transport = open({ listen: [address], security: { joinTokens: [], identity: ephemeralIdentity() } })
      expect(await codeOf(transport.listen((connection) => new End(connection)))).toBe('misconfigured')
      expect(await dialCode(transport, address)).toBe('misconfigured')
    }
    const { address } = await listening({ listen: ['ws://localhost:0'] })
    expect((await dial(open({}), address)).connection.node).toBeUndefined()
  })

  test('if only one of two nodes has a join token, both report this', async () => {
    const [bare, keyed] = [{}, secured(1)]
    for (const [here, there, received, message] of [
      [bare, keyed, 'or does it have a join token?', 'the peer has no join token, but this node has one'],
      [keyed, bare, 'or does it have no join token?', 'the peer has a join token, but this node has none'],
    ] as const) {
      const server = await listening(there)
      await expect(dial(open(here), server.address)).rejects.toThrow(received)
      expect(server.events).toMatchObject([{ reason: 'request', message }])
    }
  })

  test('[K7] with a join token, any address can be bound, and both ends know the node id of the other', async () => {
    const [one, two] = [ephemeralIdentity(), ephemeralIdentity()]
    const server = await listening({ listen: ['ws://0.0.0.0:0'], security: { joinTokens: [key(1)], identity: one } })
    const client = open({ security: { joinTokens: [key(1)], identity: two } })
    expect(new URL(server.address).hostname).toBe(hostname().toLowerCase())
    const mine = await dial(client, `ws://127.0.0.1:${new URL(server.address).port}`)
    await until(() => server.ends.length === 1)
    expect(mine.connection.node).toBe(one.node)
    expect(server.ends[0]?.connection.node).toBe(two.node)
  })

  test('[K22] a link renews its traffic keys, by volume and by time, and loses no message', async () => {
    const derive = vi.spyOn(primitives, 'derive')
    cleanUps.push(async () => derive.mockRestore())
    for (const limits of [{ keyUpdateBytes: 100 }, { keyUpdateMs: 1, checkEveryMs: 5 }]) {
      const server = await listening(secured(1))
      const ends: End[] = []
      await open({ ...secured(1), limits }).dial(server.address, (opened) => (ends[0] = new End(opened)), never)
      const { connection } = ends[0] as End
      const sent = Array.from({ length: 8 }, (_, at) => new Uint8Array(at % 2 === 0 ? 0 : 100).fill(at))
      const sendAll = async (total: number): Promise<void> => {
        for (const message of sent) connection.send(message)
        await vi.waitFor(() => expect(server.ends[0]?.received).toHaveLength(total), 60_000)
      }
      await vi.waitFor(() => expect(server.ends).toHaveLength(1), 60_000)
      derive.mockClear()
      await sendAll(8)
      await sendAll(16)
      await vi.waitFor(() => expect(derive.mock.calls.length).toBeGreaterThanOrEqual(6), 60_000)
      await sendAll(24)
      expect(server.ends[0]?.received).toEqual([...sent, ...sent, ...sent])
      connection.close()
    }
  })

  test('[K22] key updates stay in step while an urgent message overtakes the backlog', async () => {
    const server = await listening(secured(1))
    const ends: End[] = []
    const transport = open({ ...secured(1), limits: { keyUpdateBytes: 100 } })
    await transport.dial(server.address, (opened) => (ends[0] = new End(opened)), never)
    const { connection } = ends[0] as End
    for (const fill of [1, 2, 3, 4]) connection.send(new Uint8Array(200_000).fill(fill))
    connection.send(Uint8Array.of(9), true)
    await vi.waitFor(() => expect(server.ends[0]?.received).toHaveLength(5), 60_000)
    expect(server.ends[0]?.received.map((message) => message[0])).toEqual([1, 9, 2, 3, 4])
  })

  test('[K22] a link that cannot renew its traffic keys is closed normally at their maximum age', async () => {
    const server = await listening({ ...secured(1), tls, limits: { maxKeyAgeMs: 1, checkEveryMs: 5 } }, 'wss')
    const closed = Promise.withResolvers<unknown>()
    const handlers = { message: () => undefined, drained: () => undefined, closed: closed.resolve }
    await open({ ...secured(1), tls }).dial(server.address, () => handlers, never)
    expect(await closed.promise).toBeUndefined()
    expect(server.events).toEqual([])
  })

  test('[K9] nodes can always connect while the join token is being replaced', async () => {
    // First the old key, then both in any order, then the new one. Two nodes may be one step apart.
    const steps = [[1], [2, 1], [1, 2], [2]]
    const meets = async (mine: readonly number[], theirs: readonly number[]): Promise<boolean> => {
      const { address } = await listening(secured(...theirs))
      const code = await codeOf(open(secured(...mine)).dial(address, (connection) => new End(connection), never))
      return code === 'none'
    }
    for (const [at, mine] of steps.entries()) {
      for (const [other, theirs] of steps.entries()) {
        expect(await meets(mine, theirs), `${at} ${other}`).toBe(mine.some((end) => theirs.includes(end)))
      }
    }
  })

  test('[K8] a node of another fleet learns only that it was rejected, while the log has the reason', async () => {
    const server = await listening(secured(1))
    expect(await dialCode(open(secured(2)), server.address)).toBe('peer_rejected')
    expect(await dialCode(open({}), server.address)).toBe('peer_rejected')
    expect(server.reasons()).toEqual(['proof', 'request'])
    await expect(dial(open(secured(2)), server.address)).rejects.toThrow('(does it use a different join token?)')
    expect(server.ends).toEqual([])
    // A node with a key does not connect to one without.
    const careless = await listening({})
    expect(await dialCode(open(secured(1)), careless.address)).toBe('peer_rejected')
    expect(careless.ends).toEqual([])
  })

  test('[K8] an unauthenticated client receives no data after the upgrade, whatever it sends', async () => {
    const server = await listening(secured(1))
    const proven = { 'Sec-WebSocket-Protocol': 'skein.1.proven' }
    const binary = (bytes: Uint8Array): Buffer =>
      Buffer.concat([Buffer.from([0x82, 0x80 | bytes.length, 0, 0, 0, 0]), bytes])
    const payloads: Buffer[] = [
      ...garbage.map(([, bytes]) => Buffer.from(bytes)),
      binary(new Uint8Array(50)),
      binary(Uint8Array.of(1, 1, ...new Uint8Array(48).fill(7))),
      binary(Uint8Array.of(1, 200, ...new Uint8Array(48))),
      // An incomplete large message. The server does not wait for the rest.
      Buffer.concat([Buffer.from([0x82, 0xff, 0, 0, 0, 0, 0, 0x0f, 0, 0, 0, 0, 0, 0]), new Uint8Array(8000)]),
    ]
    for (const payload of payloads) {
      const before = server.events.length
      const socket = await rawClient(server.address, proven)
      let answer = Buffer.alloc(0)
      socket.on('data', (bytes: Buffer) => (answer = Buffer.concat([answer, bytes])))
      const closed = new Promise((resolve) => socket.once('close', resolve))
      socket.write(payload)
      await closed
      // Only invalid WebSocket data gets a response: a close frame, as RFC 6455 requires.
      expect(answer.toString('hex')).toMatch(payloads.indexOf(payload) < garbage.length ? /^(8802....)?$/ : /^$/)
      expect(server.events.length).toBe(before + 1)
    }
    expect(server.reasons()).not.toContain('slow')
    expect(server.ends).toEqual([])
  })

  test('[K11] a peer that authenticates too late or sends nothing is disconnected', async () => {
    const server = await listening({ ...secured(1), limits: { handshakeMs: 50 } })
    // On a busy machine, 50 ms may be over before the upgrade.
    const socket = await rawClient(server.address, { 'Sec-WebSocket-Protocol': 'skein.1.proven' }).catch(
      () => undefined,
    )
    if (socket !== undefined) await new Promise((resolve) => socket.once('close', resolve))
    const silent = await openFreezableProxy(server.address)
    cleanUps.push(() => silent.close())
    silent.freeze()
    const client = open({ ...secured(1), limits: { handshakeMs: 50 } })
    expect(await dialCode(client, silent.address)).toBe('peer_unreachable')
    await until(() => server.events.length === 2)
    expect(server.reasons()).toEqual(['slow', 'slow'])
  })

  test('[K11] unauthenticated connections are limited, in total and per address, and do not count against authenticated peers', async () => {
    const limits = { unauthenticated: 10, unauthenticatedPerAddress: 3, inboundLinks: 2, inboundLinksPerAddress: 2 }
    const server = await listening({ ...secured(1), limits })
    const proven = { 'Sec-WebSocket-Protocol': 'skein.1.proven' }
    const unauthenticated = [await rawClient(server.address, proven), await rawClient(server.address, proven)]
    const client = open(secured(1))
    const [one, two] = [await dial(client, server.address), await dial(client, server.address)]
    const third = await codeOf(client.dial(server.address, (connection) => new End(connection), never))
    await until(() => server.events.length === 1)
    // The listener identifies the peer last, so the dialler may already have seen the connection open.
    expect(['none', 'peer_rejected']).toContain(third)
    unauthenticated.push(await rawClient(server.address, proven))
    await expect(rawClient(server.address, proven)).rejects.toThrow()
    expect(server.reasons()).toEqual(['full', 'full'])
    for (const socket of unauthenticated) socket.destroy()
    one.connection.send(Uint8Array.of(1))
    two.connection.close()
    await until(() => server.ends.length === 2 && server.ends[0]?.received.length === 1)
    await until(() => server.ends[1]?.end !== undefined)
    await sleep(20)
    const fourth = await dial(client, server.address)
    fourth.connection.send(Uint8Array.of(1))
    await until(() => server.ends[2]?.received.length === 1)
  })

  test('[K13] web pages and plain requests are rejected', async () => {
    const server = await listening({})
    await expect(rawClient(server.address, { Origin: 'http://127.0.0.1' })).rejects.toThrow()
    await expect(rawClient(server.address, { 'Sec-WebSocket-Protocol': 'other' })).rejects.toThrow()
    await new Promise((resolve) => get(server.address.replace('ws', 'http')).once('error', resolve))
    expect(server.reasons()).toEqual(['request', 'request', 'request'])
    expect(server.ends).toEqual([])
  })

  test('[K13] another WebSocket server is not mistaken for a node', async () => {
    const http = createHttpServer()
    const other = new WebSocketServer({ server: http, handleProtocols: () => false })
    await new Promise<void>((resolve) => http.listen(0, '127.0.0.1', resolve))
    cleanUps.push(async () => {
      other.close()
      http.closeAllConnections()
      await new Promise((resolve) => http.close(resolve))
    })
    const { port } = http.address() as { port: number }
    expect(await dialCode(open({}), `ws://127.0.0.1:${port}`)).toBe('peer_rejected')
  })

  test('[K10] a man in the middle can neither read nor change messages', async () => {
    const server = await listening(secured(1))
    for (const change of ['flip', 'repeat', 'drop'] as const) {
      const seen: Buffer[] = []
      let isOpen = false
      const way = await openFreezableProxy(server.address, (bytes) => {
        if (!isOpen) return [bytes]
        seen.push(bytes)
        if (change === 'drop') return seen.length === 1 ? [] : [bytes]
        if (change === 'repeat') return [bytes, bytes]
        const flipped = Buffer.from(bytes)
        flipped[flipped.length - 20] = (flipped.at(-20) as number) ^ 1
        return [flipped]
      })
      cleanUps.push(() => way.close())
      const count = server.ends.length
      const mine = await dial(open(secured(1)), way.address)
      mine.connection.send(new Uint8Array(100))
      await until(() => server.ends[count]?.received.length === 1)
      isOpen = true
      const end = server.ends[count] as End
      for (const secret of ['a secret that is sent', 'a second secret, sent later']) {
        mine.connection.send(Buffer.from(secret))
        // The second message must not arrive in one piece with the first.
        await until(() => seen.length > 0)
      }
      expect(await end.ended()).toBe('peer_protocol')
      expect(end.received.length).toBe(change === 'repeat' ? 2 : 1)
      expect(Buffer.concat(seen).includes('secret')).toBe(false)
    }
  })

  test('wss: an untrusted certificate is rejected, and mutual TLS requires one from the dialler', async () => {
    const server = await listening({ ...secured(1), tls: { ...tls, clientCertificates: true } }, 'wss')
    const foreign = authority('another authority')
    const mine = await dial(open({ ...secured(1), tls }), server.address)
    mine.connection.send(Uint8Array.of(1))
    await until(() => server.ends[0]?.received.length === 1)
    expect(await dialCode(open({ ...secured(1), tls: { ca: foreign.cert } }), server.address)).toBe('peer_rejected')
    expect(await dialCode(open(secured(1)), server.address)).toBe('peer_rejected')
    expect(await dialCode(open({ ...secured(1), tls: { ca: root.cert } }), server.address)).toBe('peer_rejected')
    const untrusted = { ...certificateOf(foreign, 'a stranger'), ca: root.cert }
    expect(await dialCode(open({ ...secured(1), tls: untrusted }), server.address)).toBe('peer_rejected')
    expect(await dialCode(open({ ...secured(2), tls }), server.address)).toBe('peer_rejected')
    expect(server.ends.length).toBe(1)
    await until(() => server.events.length === 6)
    expect(server.events).toContainEqual(
      expect.objectContaining({ reason: 'proof', message: expect.stringContaining('UNABLE_TO_VERIFY') as string }),
    )
    expect(server.reasons()).toContain('proof')
  })

  test('if ws dials wss, both sides report this', async () => {
    const server = await listening({ ...secured(1), tls }, 'wss')
    const dialled = dial(open({ ...secured(1), tls }), server.address.replace('wss', 'ws'))
    await expect(dialled).rejects.toThrow('(does it speak wss or libp2p, or does it have no join token?)')
    await until(() => server.events.length === 1)
    expect(server.events).toMatchObject([{ reason: 'request', message: 'the peer dialled ws, but this node uses wss' }])
  })

  test('[K11] wss: closed connections no longer count', async () => {
    const limits = { inboundLinks: 1, inboundLinksPerAddress: 1, unauthenticated: 1, unauthenticatedPerAddress: 1 }
    const server = await listening({ ...secured(1), tls, limits }, 'wss')
    const client = open({ ...secured(1), tls })
    for (let round = 0; round < 5; round++) {
      const mine = await dial(client, server.address)
      mine.connection.send(Uint8Array.of(1))
      await until(() => server.ends[round]?.received.length === 1)
      expect(await dialCode(open({ ...secured(2), tls }), server.address)).toBe('peer_rejected')
      mine.connection.close()
      await until(() => server.ends[round]?.end !== undefined)
      await sleep(20)
    }
    expect(server.reasons()).toEqual(Array.from({ length: 5 }, () => 'proof'))
  })

  test('wss: the proof is bound to the TLS connection and cannot be relayed from another', async () => {
    const server = await listening({ ...secured(1), tls }, 'wss')
    const relay = await openTlsRelay(server.address, tls)
    cleanUps.push(() => relay.close())
    expect(await dialCode(open({ ...secured(1), tls }), relay.address)).toBe('peer_rejected')
    expect(server.reasons()).toEqual(['proof'])
  })

  test('listening on wss with a missing or invalid certificate fails with a reason', async () => {
    for (const options of [secured(1), { ...secured(1), tls: { cert: 'x', key: 'y' } }]) {
      const transport = open({ listen: ['wss://127.0.0.1:0'], ...options })
      expect(await codeOf(transport.listen((connection) => new End(connection)))).toBe('invalid_argument')
    }
  })

  test('an address of another host is unavailable', async () => {
    const transport = open({ listen: ['ws://192.0.2.1:0'], ...secured(1) })
    expect(await codeOf(transport.listen((connection) => new End(connection)))).toBe('listen_failed')
  })

  test('[K4] a process that stalled does not consider its peers lost', async () => {
    const limits = { checkEveryMs: 20, silentMs: 100 }
    const server = await listening({ limits })
    const mine = await dial(open({ limits }), server.address)
    await until(() => server.ends.length === 1)
    // Stall at various times between two checks.
    for (let round = 0; round < 8; round++) {
      await sleep(50 + 5 * round)
      const untilMs = performance.now() + 200
      while (performance.now() < untilMs);
    }
    mine.connection.send(Uint8Array.of(1))
    await until(() => server.ends[0]?.received.length === 1)
    expect([mine.end, server.ends[0]?.end]).toEqual([undefined, undefined])
  })

  test('[K14] messages of one event loop tick are sent in one write', async () => {
    const server = await listening({})
    let writes = 0
    const way = await openFreezableProxy(server.address, (bytes) => {
      writes++
      return [bytes]
    })
    cleanUps.push(() => way.close())
    const mine = await dial(open({}), way.address)
    writes = 0
    for (let i = 0; i < 50; i++) mine.connection.send(new Uint8Array(10))
    await until(() => server.ends[0]?.received.length === 50)
    expect(writes).toBe(1)
  })
})
