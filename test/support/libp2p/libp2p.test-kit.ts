/** Shared parts of the libp2p tests: a proxy that can freeze, stock libp2p nodes, and peers that send any bytes. */
import { noise } from '@chainsafe/libp2p-noise'
import { yamux } from '@chainsafe/libp2p-yamux'
import { circuitRelayTransport } from '@libp2p/circuit-relay-v2'
import { publicKeyFromRaw } from '@libp2p/crypto/keys'
import { identify } from '@libp2p/identify'
import type { Libp2p, MessageStream } from '@libp2p/interface'
import { tcp } from '@libp2p/tcp'
import { webSockets } from '@libp2p/websockets'
import { multiaddr } from '@multiformats/multiaddr'
import { createLibp2p, type Libp2pOptions } from 'libp2p'
import { onTestFinished } from 'vitest'
import { multiaddressText, parseMultiaddress } from '../../../src/transport/multiaddress.ts'
import { encodeMessageHeader, streamMarkers } from '../../../packages/libp2p/message-framing.ts'
import type { Identity } from '../../../src/transport/transport-interface.ts'
import { openFreezableProxy } from '../transport/ws.test-kit.ts'

type Way = Awaited<ReturnType<typeof openFreezableProxy>>

export async function openFreezableMultiway(
  address: string,
  pass?: (bytes: Buffer) => readonly Buffer[],
): Promise<Way> {
  const { host, port } = parseMultiaddress(address)
  const way = await openFreezableProxy(`ws://${host}:${port}`, pass)
  return { ...way, address: multiaddressText('127.0.0.1', Number(new URL(way.address).port)) }
}

/** Starts a js-libp2p node that knows nothing of Skein, and stops it after the test. */
export async function stockNode(options: Libp2pOptions = {}): Promise<Libp2p> {
  const node = await createLibp2p({
    transports: [tcp(), webSockets(), circuitRelayTransport()],
    connectionEncrypters: [noise()],
    streamMuxers: [yamux()],
    services: { identify: identify() },
    // All nodes of a test share one host, from which libp2p accepts only five connections per second by default.
    connectionManager: { inboundConnectionThreshold: 1000 },
    ...options,
  })
  onTestFinished(() => node.stop())
  return node
}

/** A libp2p peer without a join token that sends these bytes on a Skein stream. */
export async function sendOnStream(address: string, bytes: Uint8Array): Promise<{ done(): Promise<void> }> {
  const peer = await createLibp2p({ transports: [tcp()], connectionEncrypters: [noise()], streamMuxers: [yamux()] })
  const stream = await peer.dialProtocol(multiaddr(address), '/skein/1')
  stream.send(bytes)
  return { done: () => peer.stop() as Promise<void> }
}

/** A peer that connects but opens no stream. */
export async function openForeignPeer(
  address: string,
): Promise<{ readonly closed: Promise<unknown>; done(): Promise<void> }> {
  const peer = await createLibp2p({ transports: [tcp()], connectionEncrypters: [noise()], streamMuxers: [yamux()] })
  const closed = new Promise((resolve) => peer.addEventListener('connection:close', resolve))
  await peer.dial(multiaddr(address))
  return { closed, done: () => peer.stop() as Promise<void> }
}

/** A peer that opens a valid Skein stream, and then sends these bytes below the stream layer. */
export async function sendBelowStreams(address: string, bytes: Uint8Array): Promise<{ done(): Promise<void> }> {
  const peer = await createLibp2p({ transports: [tcp()], connectionEncrypters: [noise()], streamMuxers: [yamux()] })
  const connection = await peer.dial(multiaddr(address))
  await connection.newStream('/skein/1')
  const { muxer } = connection as unknown as { readonly muxer: { readonly maConn: MessageStream } }
  muxer.maConn.send(bytes)
  return { done: () => peer.stop() as Promise<void> }
}

/** Invalid yamux frames. A frame header has version, kind, flags, stream and length. */
export const yamuxGarbage: readonly (readonly [title: string, bytes: readonly number[]])[] = [
  ['noise', Array.from({ length: 64 }, (_, at) => (at * 73 + 0x55) & 255)],
  ['another version', [9, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0]],
  ['an unknown kind', [0, 9, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0]],
  ['data beyond the window', [0, 0, 0, 0, 0, 0, 0, 1, 0x7f, 0xff, 0xff, 0xff, ...Array.from({ length: 100 }, () => 0)]],
  ['an answer to no ping', [0, 2, 0, 2, 0, 0, 0, 0, 0, 0, 0, 77]],
  ['a reset of its stream', [0, 1, 0, 8, 0, 0, 0, 1, 0, 0, 0, 0]],
  ['a goodbye for an error', [0, 3, 0, 0, 0, 0, 0, 0, 0, 0, 0, 2]],
]

export function peerIdOf({ publicKey }: Identity): string {
  return publicKeyFromRaw(publicKey).toString()
}

const head = (length: number): Buffer => Buffer.from(encodeMessageHeader(length))

export const garbage: readonly (readonly [title: string, bytes: Uint8Array])[] = [
  ['noise', Uint8Array.from({ length: 64 }, (_, at) => (at * 73 + 0x55) & 255)],
  ['a message over the limit', head(2 ** 21)],
  ['a length far over the limit', head(0xffff_ff00)],
  ['pings, then noise', Buffer.concat([head(streamMarkers.ping), head(streamMarkers.pong), head(2 ** 31)])],
]
