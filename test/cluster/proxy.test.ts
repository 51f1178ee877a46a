/** The simulated network of the cluster runs: a rule affects the bytes of one direction only. */
import { createServer, connect, type AddressInfo, type Server, type Socket } from 'node:net'
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { canIdentifyDiallers, processOf } from './dialler.ts'
import { Proxies, clear } from './proxy.ts'

let proxies: Proxies
let server: Server
let port: number
/** The bytes that the listener has received, over all connections. */
let heard: string
let accepted: Socket[]

beforeEach(async () => {
  proxies = new Proxies(
    () => 0,
    () => 0.5,
  )
  heard = ''
  accepted = []
  server = createServer((socket) => {
    accepted.push(socket)
    socket.on('data', (bytes) => (heard += String(bytes)))
    socket.on('error', () => undefined)
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  await proxies.open(1, (server.address() as AddressInfo).port)
  proxies.up(1, true)
  port = Number(new URL(proxies.place(1).advertise).port)
})

afterEach(async () => {
  await proxies.close()
  for (const socket of accepted) socket.destroy()
  await new Promise((resolve) => server.close(resolve))
})

async function dialled(): Promise<{ socket: Socket; said: () => string }> {
  const socket = connect(port, '127.0.0.1')
  let said = ''
  socket.on('data', (bytes) => (said += String(bytes)))
  socket.on('error', () => undefined)
  await once(socket, 'connect')
  return { socket, said: () => said }
}

function closed(socket: Socket): Promise<void> {
  return new Promise((resolve) => socket.once('close', () => resolve()))
}

async function until(isSo: () => boolean): Promise<void> {
  while (!isSo()) await sleep(5)
}

test('bytes and the end of a connection are passed on in both directions', async () => {
  const { socket, said } = await dialled()
  socket.write('there')
  await until(() => heard === 'there')
  accepted[0]?.write('back')
  await until(() => said() === 'back')
  socket.end()
  await once(accepted[0] as Socket, 'end')
})

test('bytes that are held in one direction arrive when the link heals, and the other direction is not held', async () => {
  const { socket, said } = await dialled()
  socket.write('a')
  await until(() => heard === 'a')
  proxies.set(0, 1, { ...clear, cut: 'hold' })
  socket.write('b')
  accepted[0]?.write('back')
  await until(() => said() === 'back')
  await sleep(50)
  expect(heard).toBe('a')
  proxies.heal()
  await until(() => heard === 'ab')
})

test('a connection through a held link is established only after it heals', async () => {
  proxies.set(1, 0, { ...clear, cut: 'hold' })
  const { socket } = await dialled()
  socket.write('a')
  await sleep(50)
  expect(accepted).toHaveLength(0)
  proxies.heal()
  await until(() => heard === 'a')
})

test('a partition by reset ends existing connections and new ones', async () => {
  const { socket } = await dialled()
  socket.write('a')
  await until(() => heard === 'a')
  proxies.set(1, 0, { ...clear, cut: 'reset' })
  await closed(socket)
  const next = connect(port, '127.0.0.1')
  next.on('error', () => undefined)
  await closed(next)
  expect(accepted).toHaveLength(1)
})

test('a dial ends if its target does not listen', async () => {
  proxies.up(1, false)
  const socket = connect(port, '127.0.0.1')
  socket.on('error', () => undefined)
  await closed(socket)
})

test('a delay or a rate keeps the order of bytes, and ends at once when it is lifted', async () => {
  const { socket } = await dialled()
  proxies.set(0, 1, { ...clear, delayMs: 30, jitterMs: 20 })
  for (const letter of 'abcdef') socket.write(letter)
  await until(() => heard === 'abcdef')
  proxies.set(0, 1, { ...clear, bytesPerSecond: 0.001 })
  socket.write('g')
  await until(() => heard === 'abcdefg')
  socket.write('h')
  await sleep(50)
  expect(heard).toBe('abcdefg')
  proxies.heal()
  await until(() => heard === 'abcdefgh')
})

test('bytes of a lost packet arrive later, together with all bytes that were sent after them', async () => {
  const { socket } = await dialled()
  proxies.set(0, 1, { ...clear, loss: 0.8 })
  socket.write('a')
  await sleep(50)
  expect(heard).toBe('')
  proxies.set(0, 1, clear)
  socket.write('b')
  await until(() => heard !== '')
  expect(heard).toMatch(/^ab?$/)
  await until(() => heard === 'ab')
})

test.skipIf(!canIdentifyDiallers)('the kernel knows which process dialled', async () => {
  const { socket } = await dialled()
  expect(processOf(socket.localPort ?? 0, port, [1, process.pid])).toBe(process.pid)
  expect(processOf(socket.localPort ?? 0, port, [1])).toBeUndefined()
  expect(processOf(1, port, [process.pid])).toBeUndefined()
})
