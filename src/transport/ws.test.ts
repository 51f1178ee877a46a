// @module-tag alone
import { execFile } from 'node:child_process'
import { createServer as createHttpServer, get } from 'node:http'
import { hostname } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import { getCACertificates, setDefaultCACertificates } from 'node:tls'
import { promisify } from 'node:util'
import { afterEach, describe, expect, test, vi } from 'vitest'
import { WebSocketServer } from 'ws'
import { Admission } from '../node/security/admission.ts'
import { ephemeralIdentity } from '../node/security/identity.ts'
import { newJoinToken, parseJoinToken } from '../node/security/join-token.ts'
import { limits as allLimits } from '../base/limits.ts'
import { authority, certificateOf } from '../../test/support/transport/certificates.test-kit.ts'
import { End, codeOf, dial, transportSuite, until } from '../../test/support/transport/transport.suite.ts'
import type { TransportUnderTestOptions, TransportsUnderTest } from '../../test/support/transport/transport.suite.ts'
import type { Transport, TransportEvent } from './transport-interface.ts'
import { garbage, openFreezableProxy, openTlsProxy, rawClient } from '../../test/support/transport/ws.test-kit.ts'
import { redirected } from './dns.ts'
import { nodeTlsOptions } from './node-tls.ts'
import { openWsTransport, type WsTransportOptions } from './ws.ts'

const [ourToken, otherToken] = [parseJoinToken(newJoinToken()), parseJoinToken(newJoinToken())]
const never = new AbortController().signal
const root = authority('a test authority')
const proxyCertificate = certificateOf(root, 'a proxy')
setDefaultCACertificates([...getCACertificates(), root.cert])
/** A valid certificate of a node that has no voucher. */
const strangerTls = nodeTlsOptions(ephemeralIdentity())

/** Transports for the suite. */
function prepare(more: () => WsTransportOptions): () => Promise<TransportsUnderTest> {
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
        listen: at === 'none' ? [] : [at ?? 'ws://127.0.0.1:0'],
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
      unusedAddress: 'ws://127.0.0.1:9',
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

const secured = (token = ourToken, identity = ephemeralIdentity()): WsTransportOptions => ({
  admission: new Admission(token, identity),
})

transportSuite('ws', async () => ({
  ...(await prepare(() => ({}))()),
  garbage: garbage.map(([title, bytes]) => ({
    title,
    send: async (address) => {
      const socket = await rawClient(address)
      socket.write(Uint8Array.from(bytes))
      return { done: () => socket.destroy() }
    },
  })),
}))
transportSuite('ws with a join token', prepare(secured))
transportSuite('ws through an HTTPS proxy', async () => {
  const direct = await prepare(secured)()
  const proxies = new Map<string, Awaited<ReturnType<typeof openTlsProxy>>>()
  const throughProxy = async (address: string): Promise<string> => {
    if (!address.startsWith('ws://127.0.0.1:') || address === direct.unusedAddress) return address
    const proxy = await openTlsProxy(address, proxyCertificate)
    proxies.set(proxy.address, proxy)
    return proxy.address
  }
  return {
    ...direct,
    open: async (options) => redirected(await direct.open(options), throughProxy),
    async cleanUp() {
      for (const proxy of proxies.values()) await proxy.close()
      await direct.cleanUp?.()
    },
  }
})

/** Redials until the listener's end has received a message. A listener frees a slot shortly after its connection ends. */
function dialUntilAdmitted(client: Transport, address: string, theirs: () => End | undefined): Promise<End> {
  return vi.waitFor(async () => {
    const mine = await dial(client, address)
    mine.connection.send(Uint8Array.of(1))
    await until(() => theirs()?.received.length === 1 || mine.end !== undefined)
    expect(mine.end).toBeUndefined()
    return mine
  }, 60_000)
}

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
  const listening = async (options: WsTransportOptions) => {
    const events: TransportEvent[] = []
    const ends: End[] = []
    const onEvent = (event: TransportEvent): unknown => events.push(event)
    const transport = open({ listen: ['ws://127.0.0.1:0'], onEvent, ...options })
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
      'wss://127.0.0.1:7400',
      'ws://127.0.0.1.example.org',
    ]) {
      const transport = open({ listen: [address] })
      expect(await codeOf(transport.listen((connection) => new End(connection)))).toBe('misconfigured')
      expect(await dialCode(transport, address)).toBe('misconfigured')
    }
    const { address } = await listening({ listen: ['ws://localhost:0'] })
    expect((await dial(open({}), address)).connection.publicKey).toBeUndefined()
  })

  test('if only one of two nodes has a join token, both report this', async () => {
    const [bare, keyed] = [{}, secured()]
    for (const [here, there, received, message] of [
      [bare, keyed, 'or does it have a join token?', 'the peer has no join token, but this node has one'],
      [keyed, bare, 'does it have no join token', 'the peer has a join token, but this node has none'],
    ] as const) {
      const server = await listening(there)
      await expect(dial(open(here), server.address)).rejects.toThrow(received)
      expect(server.events).toMatchObject([{ reason: 'request', message }])
    }
  })

  test('[K7] with a join token, any address can be bound, and each end knows the key of the other', async () => {
    const [one, two] = [ephemeralIdentity(), ephemeralIdentity()]
    const server = await listening({ listen: ['ws://0.0.0.0:0'], ...secured(ourToken, one) })
    const client = open(secured(ourToken, two))
    expect(new URL(server.address).hostname).toBe(hostname().toLowerCase())
    const mine = await dial(client, `ws://127.0.0.1:${new URL(server.address).port}`)
    await until(() => server.ends.length === 1)
    expect(mine.connection.publicKey).toEqual(one.publicKey)
    expect(server.ends[0]?.connection.publicKey).toEqual(two.publicKey)
  })

  test('[K7] `openssl s_client` finds TLS 1.3, and no earlier version', async () => {
    const identity = ephemeralIdentity()
    const { address } = await listening(secured(ourToken, identity))
    const connect = async (...flags: readonly string[]): Promise<string> => {
      const running = promisify(execFile)('openssl', [
        's_client',
        '-brief',
        '-connect',
        new URL(address).host,
        ...flags,
      ])
      running.child.stdin?.end()
      return (await running.catch((error: unknown) => error as { stderr: string })).stderr
    }
    expect(await connect()).toMatch(new RegExp(`Protocol version: TLSv1.3.*CN ?= ?${identity.node}`, 's'))
    expect(await connect('-tls1_2')).toContain('alert protocol version')
  })

  test('[K22] a link is closed normally at the maximum age of its traffic keys', async () => {
    const server = await listening({ ...secured(), limits: { maxKeyAgeMs: 1, checkEveryMs: 5 } })
    const closed = Promise.withResolvers<unknown>()
    const handlers = { message: () => undefined, drained: () => undefined, closed: closed.resolve }
    await open(secured()).dial(server.address, () => handlers, never)
    expect(await closed.promise).toBeUndefined()
    expect(server.events).toEqual([])
  })

  test('[K8] a wrong token gets no link in either direction, and both ends report why', async () => {
    const server = await listening(secured())
    await expect(dial(open(secured(otherToken)), server.address)).rejects.toMatchObject({
      code: 'peer_rejected',
      message: expect.stringContaining('have different join tokens') as string,
    })
    await until(() => server.events.length === 1)
    expect(server.events).toMatchObject([{ reason: 'proof', message: expect.stringContaining('different') as string }])
    expect(server.ends).toEqual([])
  })

  test('[K7] a joiner does not trust a host that admits everybody', async () => {
    const { admission } = secured(otherToken) as { admission: Admission }
    vi.spyOn(admission, 'refusalOf').mockReturnValue(undefined)
    const impostor = await listening({ admission })
    expect(await dialCode(open(secured()), impostor.address)).toBe('peer_rejected')
  })

  test('[K8] a client without a certificate gets no message', async () => {
    const server = await listening(secured())
    const socket = await rawClient(server.address, {}, { rejectUnauthorized: false })
    const received: Buffer[] = []
    socket.on('data', (bytes: Buffer) => received.push(bytes))
    if (!socket.closed) await new Promise((resolve) => socket.once('close', resolve))
    expect(server.events).toMatchObject([{ message: 'the peer has no certificate with an Ed25519 key' }])
    expect([received, server.ends]).toEqual([[], []])
  })

  test('[K8] a stranger is disconnected, whatever it sends', async () => {
    const server = await listening(secured())
    const binary = (bytes: Uint8Array): Buffer =>
      Buffer.concat([Buffer.from([0x82, 0x80 | bytes.length, 0, 0, 0, 0]), bytes])
    const payloads: Buffer[] = [
      ...garbage.map(([, bytes]) => Buffer.from(bytes)),
      binary(new Uint8Array(0)),
      binary(new Uint8Array(50)),
      // An incomplete large message. The server does not wait for the rest.
      Buffer.concat([
        Buffer.from([0x82, 0xff, 0, 0, 0, 0, 0, 0x0f, 0, 0, 0, 0, 0, 0]),
        new Uint8Array(allLimits.admissionBytes),
      ]),
    ]
    for (const [at, payload] of payloads.entries()) {
      const socket = await rawClient(server.address, {}, strangerTls)
      const closed = new Promise((resolve) => socket.once('close', resolve))
      socket.write(payload)
      await closed
      expect(server.events).toHaveLength(at + 1)
    }
    expect(server.reasons()).not.toContain('slow')
    expect(server.ends).toEqual([])
  })

  test('[K11] a tunnel that carries no link is limited in bytes', async () => {
    const server = await listening(secured())
    const socket = await rawClient(server.address, { 'Sec-WebSocket-Protocol': 'skein.tunnel' })
    const closed = new Promise((resolve) => socket.once('close', resolve))
    const pong = Buffer.concat([Buffer.from([0x8a, 0x80 | 125, 0, 0, 0, 0]), new Uint8Array(125)])
    socket.write(Buffer.concat(Array.from({ length: 4_000 }, () => pong)))
    await closed
    expect(server.events).toMatchObject([{ message: 'the peer sent too many bytes before it was admitted' }])
  })

  test('[K11] a peer that authenticates too late or sends nothing is disconnected', async () => {
    const server = await listening({ ...secured(), limits: { handshakeMs: 50 } })
    // On a busy machine, 50 ms may be over before the upgrade.
    const socket = await rawClient(server.address, {}, strangerTls).catch(() => undefined)
    if (socket !== undefined) await new Promise((resolve) => socket.once('close', resolve))
    const silent = await openFreezableProxy(server.address)
    cleanUps.push(() => silent.close())
    silent.freeze()
    const client = open({ ...secured(), limits: { handshakeMs: 50 } })
    expect(await dialCode(client, silent.address)).toBe('peer_unreachable')
    await until(() => server.events.length === 2)
    expect(server.reasons()).toEqual(['slow', 'slow'])
  })

  test('[K11] unauthenticated connections are limited, in total and per address, and do not count against authenticated peers', async () => {
    const limits = { unauthenticated: 10, unauthenticatedPerAddress: 3, inboundLinks: 2, inboundLinksPerAddress: 2 }
    const server = await listening({ ...secured(), limits })
    const unauthenticated = [
      await rawClient(server.address, {}, strangerTls),
      await rawClient(server.address, {}, strangerTls),
    ]
    const client = open(secured())
    const [one, two] = [await dial(client, server.address), await dial(client, server.address)]
    const third = await codeOf(client.dial(server.address, (connection) => new End(connection), never))
    await until(() => server.events.length === 1)
    // The listener identifies the peer last, so the dialler may already have seen the connection open.
    expect(['none', 'peer_rejected']).toContain(third)
    unauthenticated.push(await rawClient(server.address, {}, strangerTls))
    await expect(rawClient(server.address, {}, strangerTls)).rejects.toThrow()
    expect(server.reasons()).toEqual(['full', 'full'])
    for (const socket of unauthenticated) socket.destroy()
    one.connection.send(Uint8Array.of(1))
    two.connection.close()
    await until(() => server.ends.length === 2 && server.ends[0]?.received.length === 1)
    await until(() => server.ends[1]?.end !== undefined)
    await dialUntilAdmitted(client, server.address, () => server.ends[2])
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
    const server = await listening(secured())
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
      const mine = await dial(open(secured()), way.address)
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

  test('[K10] an HTTPS proxy can neither read nor change messages', async () => {
    const server = await listening(secured())
    const seen: Buffer[] = []
    let isTampering = false
    const pass = (bytes: Buffer): Buffer => {
      seen.push(bytes)
      return isTampering && bytes.length > 40 ? Buffer.from(bytes).fill(7, bytes.length - 4) : bytes
    }
    const proxy = await openTlsProxy(server.address, proxyCertificate, { pass })
    cleanUps.push(() => proxy.close())
    const { connection } = await dial(open(secured()), `${proxy.address}/any/path`)
    const secret = Buffer.from('a secret '.repeat(10))
    connection.send(secret)
    await until(() => server.ends[0]?.received.length === 1)
    isTampering = true
    connection.send(secret)
    expect(await server.ends[0]?.ended()).toBe('peer_protocol')
    expect(server.ends[0]?.received).toHaveLength(1)
    // The mask of a WebSocket frame is no encryption, so look for the period of the text as well as for the text.
    const periodic = (bytes: Buffer): boolean =>
      bytes.length > 90 && bytes.subarray(20, 40).equals(bytes.subarray(56, 76))
    expect(seen.filter(periodic)).toEqual([])
  })

  test('a proxy must have a trusted certificate', async () => {
    const server = await listening(secured())
    const proxy = await openTlsProxy(server.address, certificateOf(authority('another authority'), 'a proxy'))
    cleanUps.push(() => proxy.close())
    await expect(dial(open(secured()), proxy.address)).rejects.toThrow(/cannot dial wss:.*certificate/)
  })

  test('[K11] closed connections no longer count, with or without a tunnel', async () => {
    const limits = { inboundLinks: 1, inboundLinksPerAddress: 1, unauthenticated: 1, unauthenticatedPerAddress: 1 }
    const server = await listening({ ...secured(), limits })
    const proxy = await openTlsProxy(server.address, proxyCertificate)
    cleanUps.push(() => proxy.close())
    const client = open(secured())
    for (let round = 0; round < 6; round++) {
      const { address } = round % 2 === 0 ? server : proxy
      const mine = await dialUntilAdmitted(client, address, () => server.ends[round])
      expect(await dialCode(open(secured(otherToken)), address)).toBe('peer_rejected')
      mine.connection.close()
      await until(() => server.ends[round]?.end !== undefined)
    }
  })

  test('[K7] a man in the middle cannot relay the proof of the join token', async () => {
    const server = await listening(secured())
    const relay = await openTlsProxy(server.address, { ...strangerTls, requestCert: true }, { upstream: strangerTls })
    cleanUps.push(() => relay.close())
    expect(await dialCode(open(secured()), relay.address)).toBe('peer_rejected')
    await until(() => server.events.length === 1)
    expect([server.reasons(), server.ends]).toEqual([['proof'], []])
  })

  test('a node cannot listen on the address of a proxy', async () => {
    const transport = open({ listen: ['wss://127.0.0.1:0'], ...secured() })
    await expect(transport.listen((connection) => new End(connection))).rejects.toThrow('Listen on ws:')
  })

  test('an address of another host is unavailable', async () => {
    const transport = open({ listen: ['ws://192.0.2.1:0'], ...secured() })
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
