/** The Stripe webhook, which is open to the internet, and the polling for events. */
import { createHmac } from 'node:crypto'
import { connect, type Socket } from 'node:net'
import { text } from 'node:stream/consumers'
import { setImmediate } from 'node:timers/promises'
import { expect, onTestFinished, test, vi } from 'vitest'
import { freePort } from '../../../test/cluster/ports.ts'
import type { Stripe } from '../adapters/stripe.ts'
import { pollPayments, serveWebhook } from './stripe-webhooks.ts'

test('stalled unauthenticated clients hold at most 256 connections, and cannot lock out a Stripe event', async () => {
  const stop = new AbortController()
  const [port, seen, sockets] = [await freePort(), [] as string[], [] as Socket[]]
  const onEvent = async ({ id }: { readonly id: string }): Promise<void> => void seen.push(id)
  serveWebhook({ host: '127.0.0.1', port }, ['whsec_x'], { onEvent, signal: stop.signal, log: () => undefined })
  const sign = (body: string): string => {
    const time = Math.floor(Date.now() / 1_000)
    return `t=${time},v1=${createHmac('sha256', 'whsec_x').update(`${time}.${body}`).digest('hex')}`
  }
  const ignored = JSON.stringify({ id: 'evt_0', data: { object: { object: 'product', id: 'prod_1' } } })
  const signedRequest = `POST /stripe HTTP/1.1\r\nhost: shop\r\nstripe-signature: ${sign(ignored)}\r\ncontent-length: ${ignored.length}\r\n\r\n${ignored}`
  try {
    for (let at = 0; at < 300; at++) {
      const socket = connect(port, '127.0.0.1')
      socket.on('error', () => undefined)
      // A signature authenticates one request, not the later ones on the same connection.
      if (at % 2 === 0) socket.write(signedRequest)
      const rest = `POST /stripe HTTP/1.1\r\nhost: shop\r\ncontent-length: 999999\r\n\r\n${'x'.repeat(1_000)}`
      socket.once(at % 2 === 0 ? 'data' : 'connect', () => socket.write(rest))
      sockets.push(socket)
    }
    await expect.poll(() => sockets.filter(({ closed }) => closed).length).toBe(44)
    const body = JSON.stringify({ id: 'evt_1', data: { object: { object: 'subscription', id: 'sub_1' } } })
    const headers = { 'stripe-signature': sign(body) }
    const response = await fetch(`http://127.0.0.1:${port}/stripe`, { method: 'POST', body, headers })
    expect([response.status, seen]).toEqual([200, ['evt_1']])
    // A body sent in one-byte chunks is cut off immediately, not by the request timeout.
    const slow = connect({ port, host: '127.0.0.1', noDelay: true })
    const reply = text(slow).catch(() => '')
    slow.write('POST /stripe HTTP/1.1\r\nhost: shop\r\ntransfer-encoding: chunked\r\n\r\n')
    // Node joins the chunks that arrive together.
    for (let at = 0; at < 5_000 && slow.writable; at++) await setImmediate(slow.write('1\r\nx\r\n'))
    expect(await reply).not.toContain('408')
  } finally {
    stop.abort()
    for (const socket of sockets) socket.destroy()
  }
})

test('an event that cannot be processed is retried with backoff, until it succeeds', async () => {
  vi.useFakeTimers()
  onTestFinished(() => void vi.useRealTimers())
  const stop = new AbortController()
  const event = { id: 'evt_1', data: { object: { object: 'subscription', id: 'sub_1' } } }
  const stripe = { list: (path: string) => (path === '/v1/events' ? [event] : []) } as unknown as Stripe
  const onEvent = vi.fn<() => Promise<void>>().mockRejectedValue(new Error('no such subscription'))
  const polling = pollPayments({ stripe, signal: stop.signal, onEvent, onSubscription: onEvent, log: () => undefined })
  await vi.advanceTimersByTimeAsync(600_000)
  expect(onEvent).toHaveBeenCalledTimes(6)
  onEvent.mockResolvedValue()
  await vi.advanceTimersByTimeAsync(1_200_000)
  expect(onEvent).toHaveBeenCalledTimes(7)
  stop.abort()
  await polling
})
