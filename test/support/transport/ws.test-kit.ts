/** Shared parts of the WebSocket tests: proxies that freeze or terminate TLS, and a client that can send any bytes. */
import { randomBytes } from 'node:crypto'
import { connect, createServer, type Socket } from 'node:net'
import { Transform } from 'node:stream'
import {
  connect as connectTls,
  createServer as createTlsServer,
  type ConnectionOptions,
  type TlsOptions,
} from 'node:tls'
import { parseWsAddress } from '../../../src/transport/ws-address.ts'
import type { FreezableProxy } from './transport.suite.ts'

/** `pass` can change the data from the dialler to the listener. It returns pieces that are sent separately. */
export async function openFreezableProxy(
  address: string,
  pass: (bytes: Buffer) => readonly Buffer[] = (bytes) => [bytes],
): Promise<FreezableProxy & { close(): Promise<void> }> {
  const { host, port, isProxied } = parseWsAddress(address)
  const sockets = new Set<Socket>()
  let isFrozen = false
  const server = createServer((near) => {
    const far = connect({ host, port })
    for (const [from, to] of [
      [near, far],
      [far, near],
    ] as const) {
      sockets.add(from)
      from.on('data', (bytes: Buffer) => {
        if (isFrozen) return
        const pieces = from === near ? pass(bytes) : [bytes]
        for (const piece of pieces) if (!to.write(piece)) from.pause()
      })
      to.on('drain', () => {
        if (!isFrozen) from.resume()
      })
      from.on('error', () => undefined)
      from.on('close', () => {
        sockets.delete(from)
        if (!isFrozen) to.destroy()
      })
    }
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  return {
    address: `${isProxied ? 'wss' : 'ws'}://127.0.0.1:${(server.address() as { port: number }).port}`,
    freeze: () => {
      isFrozen = true
      for (const socket of sockets) socket.pause()
    },
    close: async () => {
      for (const socket of sockets) socket.destroy()
      await new Promise((resolve) => server.close(resolve))
    },
  }
}

/**
 * Terminates TLS, and forwards the plain bytes, which `pass` may change. With `upstream`, it forwards them over a TLS
 * connection of its own, as a man in the middle would. Otherwise it is an HTTPS proxy.
 */
export async function openTlsProxy(
  address: string,
  tls: TlsOptions,
  { upstream, pass = (bytes) => bytes }: { upstream?: ConnectionOptions; pass?: (bytes: Buffer) => Buffer } = {},
): Promise<{ readonly address: string; close(): Promise<void> }> {
  const { host, port } = parseWsAddress(address)
  const sockets = new Set<Socket>()
  const server = createTlsServer(tls, (near) => {
    const far = upstream === undefined ? connect({ host, port }) : connectTls({ ...upstream, host, port })
    near.pipe(new Transform({ transform: (bytes: Buffer, _encoding, done) => done(null, pass(bytes)) })).pipe(far)
    far.pipe(near)
    for (const [socket, other] of [
      [near, far],
      [far, near],
    ] as const) {
      sockets.add(socket)
      socket.on('error', () => undefined)
      socket.on('close', (hadError: boolean) => hadError && other.destroy())
    }
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  return {
    address: `${upstream === undefined ? 'wss' : 'ws'}://127.0.0.1:${(server.address() as { port: number }).port}`,
    close: async () => {
      for (const socket of sockets) socket.destroy()
      await new Promise((resolve) => server.close(resolve))
    },
  }
}

/** A socket after a successful WebSocket upgrade, inside TLS if `tls` is set. */
export async function rawClient(
  address: string,
  headers: Readonly<Record<string, string>> = {},
  tls?: ConnectionOptions,
  source: { readonly localAddress?: string; readonly localPort?: number } = {},
): Promise<Socket> {
  const { host, port } = parseWsAddress(address)
  const socket: Socket = tls === undefined ? connect({ host, port, ...source }) : connectTls({ ...tls, host, port })
  socket.on('error', () => undefined)
  const all = {
    Host: host,
    Connection: 'Upgrade',
    Upgrade: 'websocket',
    'Sec-WebSocket-Version': '13',
    'Sec-WebSocket-Key': randomBytes(16).toString('base64'),
    'Sec-WebSocket-Protocol': 'skein.1',
    ...headers,
  }
  const lines = Object.entries(all).map(([name, value]) => `${name}: ${value}\r\n`)
  socket.write(`GET / HTTP/1.1\r\n${lines.join('')}\r\n`)
  await new Promise<void>((resolve, reject) => {
    socket.once('data', () => resolve())
    socket.once('error', reject)
    socket.once('close', () => reject(new Error('it closed the connection')))
  })
  return socket
}

/** Invalid data that a client may send on an open WebSocket. */
export const garbage: readonly (readonly [title: string, bytes: readonly number[]])[] = [
  ['noise', Array.from({ length: 64 }, (_, at) => (at * 73 + 0x55) & 255)],
  ['a reserved kind of frame', [0x83, 0x80, 0, 0, 0, 0]],
  ['a frame that claims 2^62 bytes', [0x82, 0xff, 0x40, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]],
  ['a frame that claims more than the limit', [0x82, 0xff, 0, 0, 0, 0, 0, 0x20, 0, 0, 0, 0, 0, 0]],
  ['a frame without a mask', [0x82, 0x01, 0x00]],
  ['a compressed frame', [0xc2, 0x80, 0, 0, 0, 0]],
  ['a text', [0x81, 0x81, 0, 0, 0, 0, 0x61]],
  [
    'a message in parts without end',
    Array.from({ length: 200 }, (_, at) => [at === 0 ? 2 : 0, 0x81, 0, 0, 0, 0, 1]).flat(),
  ],
  ['a message that starts amid another', [0x02, 0x81, 0, 0, 0, 0, 1, 0x82, 0x81, 0, 0, 0, 0, 1]],
  ['a close frame with a broken code', [0x88, 0x82, 0, 0, 0, 0, 0, 1]],
]
