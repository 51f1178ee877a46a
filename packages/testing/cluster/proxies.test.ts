/** A rule of the proxies affects the bytes of one direction only. */
import { createServer, connect, type AddressInfo, type Server, type Socket } from 'node:net'
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { healthyLink } from './network.ts'
import { Proxies } from './proxies.ts'

let proxies: Proxies
let server: Server
let port: number
/** The bytes that the listener has received, over all connections. */
let received: string
let accepted: Socket[]

beforeEach(async () => {
  proxies = new Proxies(() => 0.5)
  received = ''
  accepted = []
  server = createServer((socket) => {
    accepted.push(socket)
    socket.on('data', (bytes) => (received += String(bytes)))
    socket.on('error', () => undefined)
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  port = await proxies.listen(0, 1)
  proxies.forward(1, (server.address() as AddressInfo).port)
})

afterEach(async () => {
  await proxies.close()
  for (const socket of accepted) socket.destroy()
  await new Promise((resolve) => server.close(resolve))
})

async function dialled(): Promise<{ socket: Socket; replies: () => string }> {
  const socket = connect(port, '127.0.0.1')
  let replies = ''
  socket.on('data', (bytes) => (replies += String(bytes)))
  socket.on('error', () => undefined)
  await once(socket, 'connect')
  return { socket, replies: () => replies }
}

/** Echoes a byte over a new, healthy link. Bytes that were sent earlier have arrived by then, unless a rule holds them. */
async function roundTrip(): Promise<void> {
  await using echo = createServer((socket) => socket.on('error', () => undefined).pipe(socket)).listen(0, '127.0.0.1')
  await once(echo, 'listening')
  proxies.forward(3, (echo.address() as AddressInfo).port)
  const socket = connect(await proxies.listen(2, 3), '127.0.0.1')
  socket.write('?')
  await once(socket, 'data')
  socket.destroy()
}

function closed(socket: Socket): Promise<void> {
  return new Promise((resolve) => socket.once('close', () => resolve()))
}

async function until(condition: () => boolean): Promise<void> {
  while (!condition()) await sleep(5)
}

test('bytes and the end of a connection are passed on in both directions', async () => {
  const { socket, replies } = await dialled()
  socket.write('there')
  await until(() => received === 'there')
  accepted[0]?.write('back')
  await until(() => replies() === 'back')
  socket.end()
  await once(accepted[0] as Socket, 'end')
})

test('bytes that are held in one direction arrive when the link heals, and the other direction is not held', async () => {
  const { socket, replies } = await dialled()
  socket.write('a')
  await until(() => received === 'a')
  proxies.set(0, 1, { partition: 'blackhole' })
  socket.write('b')
  accepted[0]?.write('back')
  await until(() => replies() === 'back')
  await roundTrip()
  expect(received).toBe('a')
  proxies.clear()
  await until(() => received === 'ab')
})

test('a connection through a held link is established only after it heals', async () => {
  proxies.set(1, 0, { partition: 'blackhole' })
  const { socket } = await dialled()
  socket.write('a')
  await roundTrip()
  expect(accepted).toHaveLength(0)
  proxies.clear()
  await until(() => received === 'a')
})

test('a partition by reset ends existing connections and new ones', async () => {
  const { socket } = await dialled()
  socket.write('a')
  await until(() => received === 'a')
  proxies.set(1, 0, { partition: 'reset' })
  await closed(socket)
  const next = connect(port, '127.0.0.1')
  next.on('error', () => undefined)
  await closed(next)
  expect(accepted).toHaveLength(1)
})

test('a dial ends if its target does not listen', async () => {
  proxies.forward(1, undefined)
  const socket = connect(port, '127.0.0.1')
  socket.on('error', () => undefined)
  await closed(socket)
})

test('a delay or a rate keeps the order of bytes, and ends at once when it is lifted', async () => {
  const { socket } = await dialled()
  proxies.set(0, 1, { ...healthyLink, delayMs: 30, jitterMs: 20 })
  for (const letter of 'abcdef') socket.write(letter)
  await until(() => received === 'abcdef')
  proxies.set(0, 1, { ...healthyLink, bytesPerSecond: 0.001 })
  socket.write('gh')
  await roundTrip()
  expect(received).toBe('abcdef')
  proxies.clear()
  await until(() => received === 'abcdefgh')
})

test('bytes of a lost packet arrive later, together with all bytes that were sent after them', async () => {
  const { socket } = await dialled()
  proxies.set(0, 1, { ...healthyLink, loss: 0.8 })
  socket.write('a')
  await sleep(50)
  expect(received).toBe('')
  proxies.set(0, 1, healthyLink)
  socket.write('b')
  await until(() => received !== '')
  expect(received).toMatch(/^ab?$/)
  await until(() => received === 'ab')
})
