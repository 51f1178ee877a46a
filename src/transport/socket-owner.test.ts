/** The check of a peer's user, under load. `other-users.test.ts` tests it with real accounts. */
import { once } from 'node:events'
import type * as NodeFs from 'node:fs'
import type { Socket } from 'node:net'
import { afterEach, beforeEach, expect, onTestFinished, test, vi } from 'vitest'
import { End, until } from '../../test/support/transport/transport.suite.ts'
import { rawClient } from '../../test/support/transport/ws.test-kit.ts'
import { webSocketFrame } from '../base/encoding/websocket-frame.ts'
import type { TransportEvent } from './transport-interface.ts'
import { openWsTransport } from './ws.ts'
import { SocketOwners } from './socket-owner.ts'

/** Counts the reads of socket tables, and lists the sockets on `foreignPorts` as those of another user. */
const kernel = vi.hoisted(() => ({ reads: 0, foreignPorts: new Set<number | undefined>() }))

vi.mock('node:fs', async (importOriginal) => {
  const fs = await importOriginal<typeof NodeFs>()
  const readFileSync = (...args: Parameters<typeof fs.readFileSync>): string | Buffer => {
    const content = fs.readFileSync(...args)
    if (!String(args[0]).startsWith('/proc/net/')) return content
    kernel.reads++
    return String(content).replaceAll(/(: \w+:(\w+)(?: +\S+){5} +)\d+/g, (row, start: string, port: string) =>
      kernel.foreignPorts.has(Number.parseInt(port, 16)) ? `${start}54321` : row,
    )
  }
  return { ...fs, readFileSync }
})

beforeEach(({ skip }) => skip(process.platform !== 'linux', 'only Linux reveals the owner of a socket'))
afterEach(() => {
  vi.useRealTimers()
  kernel.foreignPorts.clear()
})

/** Returns a listener that has just searched the table. The pause after that search lasts until `endPause`. */
async function pausedListener() {
  const events: TransportEvent[] = []
  const ends: End[] = []
  const transport = openWsTransport({ listen: ['ws://127.0.0.1:0'], onEvent: (event) => events.push(event) })
  await transport.listen((connection) => ends[ends.push(new End(connection)) - 1] as End)
  const sockets: Socket[] = []
  onTestFinished(async () => {
    for (const socket of sockets) socket.destroy()
    await transport.close()
  })
  const connect = async (localPort = 0): Promise<Socket> => {
    // On 127.0.0.1, the connections of other processes may share a port, which then cannot be bound again.
    const source = { localAddress: '127.0.0.31', localPort }
    const socket = await rawClient(transport.addresses[0] as string, {}, undefined, source)
    sockets.push(socket)
    return socket
  }
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] })
  await connect()
  kernel.reads = 0
  const endPause = (): void => {
    vi.advanceTimersByTime(1_000)
    vi.useRealTimers()
  }
  const received = (): number[] => ends.flatMap((end) => end.received.map((bytes) => bytes[0] as number))
  return { events, connect, endPause, received }
}

const message = (byte: number): Uint8Array => webSocketFrame(Uint8Array.of(byte), true)

test('[K31] a burst of connections shares one search of the socket table', async () => {
  const { connect, endPause, received } = await pausedListener()
  const burst = await Promise.all(Array.from({ length: 60 }, () => connect()))
  for (const [index, socket] of burst.entries()) {
    if (index < 40) socket.write(message(index))
    else socket.destroy()
  }
  endPause()
  await until(() => received().length === 40)
  expect(kernel.reads).toBeLessThanOrEqual(4)
})

test('[K31] each connection of a burst is judged by its own owner', async () => {
  const { events, connect, endPause, received } = await pausedListener()
  const burst = await Promise.all([connect(), connect(), connect()])
  kernel.foreignPorts.add(burst[1].localPort)
  for (const [index, socket] of burst.entries()) socket.write(message(index))
  // The listener answers this handshake after the messages have reached it.
  await connect()
  expect(received()).toEqual([])
  endPause()
  await until(() => received().length >= 2)
  expect(received().toSorted((a, b) => a - b)).toEqual([0, 2])
  expect(events).toMatchObject([{ reason: 'proof', message: expect.stringContaining('different users') as string }])
})

test('[K31] a connection that was reset is not admitted as the one that has taken over its port', async () => {
  const { connect, endPause, received } = await pausedListener()
  using lookUp = vi.spyOn(SocketOwners.prototype, 'lookUp')
  const stranger = await connect()
  const accepted = lookUp.mock.calls[0]?.[0] as Socket
  const { localPort } = stranger
  // This fills the listener's buffer, so that it stops reading and does not see the reset.
  stranger.write(Buffer.concat(Array.from({ length: 20_000 }, () => message(1))))
  await until(() => accepted.readableLength >= accepted.readableHighWaterMark)
  stranger.resetAndDestroy()
  await once(stranger, 'close')
  const successor = await connect(localPort)
  endPause()
  await until(() => accepted.closed || received().length > 0)
  successor.destroy()
  expect(received()).toEqual([])
})
