/**
 * Tracks payments through Stripe's webhooks and by polling. An event is only a hint to fetch the current state, and
 * only that state counts, so lost, late and duplicate events are harmless.
 */
import { createHmac, timingSafeEqual } from 'node:crypto'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { Socket } from 'node:net'
import { subscriptionPath, type Stripe, type StripeEvent, type Subscription } from '../adapters/stripe.ts'
import { sleep } from '@skein/core/primitives'
import { errorText } from '@skein/worker/effect'

interface PaymentFeedOptions {
  readonly stripe: Stripe
  readonly signal: AbortSignal
  readonly onSubscription: (subscription: Subscription) => Promise<void>
  /** Fetches and processes the payment that an event refers to. */
  readonly onEvent: (event: StripeEvent) => Promise<void>
  readonly log: (line: string) => void
}

/** The polling interval for events. Stripe retains them for 30 days, and allows 25 requests per second. */
const eventsEveryMs = 10_000
/**
 * The interval between full scans, the same as that of reconciler sweeps. A scan finds payments whose events were lost,
 * or arrived while this host's clock was wrong.
 */
const fullScanEveryMs = 300_000
/**
 * How far back each poll reads events, in seconds. Polls overlap because Stripe does not specify how soon a new event
 * is listed.
 */
const overlapS = 600
/**
 * An event that cannot be processed is retried after 1, 2, 4 and so on polls, up to this many. That is about the interval
 * between full scans.
 */
const maxBackoffPolls = 32
const passMs = 120_000
/** How long Stripe retains events. */
const eventRetentionS = 30 * 86_400
/**
 * The event types for refunds and disputes. They are tracked separately because a subscription shows only its latest
 * charge, and most refunds and disputes concern older charges.
 */
const chargeEvents = ['charge.refunded', 'charge.dispute.created']
const subscriptionEvents = ['created', 'updated', 'deleted', 'paused', 'resumed'].map(
  (name) => `customer.subscription.${name}`,
)

/** Polls Stripe for payments until the signal aborts. */
export async function pollPayments({
  stripe,
  signal,
  onSubscription,
  onEvent,
  log,
}: PaymentFeedOptions): Promise<void> {
  const handledEvents = new Set<string>()
  /** The events that could not be processed, each with its current backoff and the poll that retries it. */
  const retries = new Map<string, { readonly backoff: number; readonly poll: number }>()
  let poll = 0
  const scanQuery = { status: 'all', 'expand[]': 'data.latest_invoice.charge' }
  for (let scannedAtMs = -Infinity; !signal.aborted; await sleep(eventsEveryMs, signal).catch(() => undefined)) {
    poll++
    const pass = AbortSignal.any([signal, AbortSignal.timeout(passMs)])
    // Awaits the work for one customer, and returns whether it succeeded. Errors are caught so that one customer's
    // failure, such as a plan that rejects the agent, does not hold up the others.
    const succeeds = async (id: string, work: Promise<void>): Promise<boolean> => {
      try {
        await work
        return true
      } catch (error) {
        pass.throwIfAborted()
        log(`failed to process payment ${id}, retrying later: ${errorText(error)}`)
        return false
      }
    }
    const readEvents = async (names: readonly string[], forS: number): Promise<void> => {
      const types = Object.fromEntries(names.map((name, index) => [`types[${index}]`, name]))
      const newer = { ...types, 'created[gte]': `${Math.floor(Date.now() / 1_000) - forS}` }
      for await (const event of stripe.list<StripeEvent>('/v1/events', newer, pass)) {
        const retry = retries.get(event.id)
        if (handledEvents.has(event.id) || poll < (retry?.poll ?? 0)) continue
        if (await succeeds(event.data.object.id, onEvent(event))) {
          handledEvents.add(event.id)
          retries.delete(event.id)
        } else {
          const backoff = retry === undefined ? 1 : Math.min(2 * retry.backoff, maxBackoffPolls)
          retries.set(event.id, { backoff, poll: poll + backoff })
        }
      }
    }
    try {
      await readEvents([...subscriptionEvents, ...chargeEvents], overlapS)
      if (performance.now() - scannedAtMs < fullScanEveryMs) continue
      for await (const subscription of stripe.list<Subscription>(subscriptionPath, scanQuery, pass))
        await succeeds(subscription.id, onSubscription(subscription))
      await readEvents(chargeEvents, eventRetentionS)
      scannedAtMs = performance.now()
    } catch (error) {
      if (!signal.aborted) log(`failed to poll payments, retrying soon: ${errorText(error)}`)
    }
  }
}

/** Maximum age of a signature, as in Stripe's own clients. An older request may be a replay. */
const toleranceS = 300
/** Maximum size of a request body. Stripe's events are smaller. */
const maxBodyBytes = 250_000
/**
 * Maximum number of unauthenticated connections. The port is open to anyone, and this limit ensures that their request
 * bodies together occupy at most 64 MB, for a few seconds.
 */
const maxUnauthenticated = 256
const requestMs = 10_000

/** Returns the event if it is signed with one of the secrets. There are two secrets during a rotation. */
export function verifyEvent(
  body: Uint8Array,
  header: string,
  secrets: readonly string[],
  nowMs: number,
): StripeEvent | undefined {
  const parts = header.split(',').map((part) => part.split('='))
  const time = parts.find(([name]) => name === 't')?.[1] ?? ''
  if (!/^\d+$/.test(time) || Math.abs(nowMs / 1_000 - Number(time)) > toleranceS) return undefined
  const signatures = parts.flatMap(([name, text = '']) => (name === 'v1' ? [Buffer.from(text, 'hex')] : []))
  const isSigned = secrets.some((secret) => {
    const expected = createHmac('sha256', secret).update(`${time}.`).update(body).digest()
    return signatures.some((signature) => signature.length === expected.length && timingSafeEqual(signature, expected))
  })
  return isSigned ? (JSON.parse(Buffer.from(body).toString()) as StripeEvent) : undefined
}

/**
 * Serves `POST /stripe`. Stripe retries an event for three days unless it gets a 200, so that status is sent only once
 * the event's writes are on disk.
 */
export function serveWebhook(
  { host, port }: { readonly host: string; readonly port: number },
  secrets: readonly string[],
  { onEvent, signal, log }: Pick<PaymentFeedOptions, 'onEvent' | 'signal' | 'log'>,
): void {
  /** Connections that have not presented a signed event, oldest first. */
  const unauthenticated = new Set<Socket>()
  // At the limit, close the oldest unauthenticated connection rather than refuse the new one. Stripe sends its event
  // immediately after connecting, so idle connections cannot lock it out.
  const markUnauthenticated = (socket: Socket): void => {
    const [oldest] = unauthenticated.add(socket)
    if (unauthenticated.size > maxUnauthenticated && oldest !== undefined && unauthenticated.delete(oldest))
      oldest.destroy()
  }
  const handle = async (request: IncomingMessage, response: ServerResponse): Promise<unknown> => {
    const respond = (status: number, text: string): unknown => response.writeHead(status).end(`${text}\n`)
    const chunks: Uint8Array[] = []
    let bytes = 0
    // Save the socket now, because `request.socket` is cleared when the request is destroyed.
    const { socket } = request
    try {
      for await (const chunk of request as AsyncIterable<Uint8Array>) {
        chunks.push(chunk)
        // Count each chunk as at least 500 bytes. Every chunk costs time and memory, so a body sent in one-byte chunks
        // must reach the limit early.
        if ((bytes += Math.max(chunk.length, 500)) > maxBodyBytes)
          return response.writeHead(413, { connection: 'close' }).end('request body too large\n')
      }
      const header = String(request.headers['stripe-signature'])
      const event = verifyEvent(Buffer.concat(chunks), header, secrets, Date.now())
      if (event === undefined) return respond(400, 'the signature is missing, invalid or expired')
      unauthenticated.delete(socket)
      if (['subscription', 'charge', 'dispute'].includes(event.data.object.object)) await onEvent(event)
      return respond(200, 'ok')
    } catch (error) {
      return respond(503, errorText(error))
    } finally {
      // Count the connection as unauthenticated again, because the client may keep it open by leaving the response
      // unread or by sending another request.
      if (!socket.destroyed) markUnauthenticated(socket)
    }
  }
  const limits = { requestTimeout: requestMs, headersTimeout: requestMs, connectionsCheckingInterval: 1_000 }
  const server = createServer(limits, (request, response) => void handle(request, response))
  server.on('connection', (socket) => {
    markUnauthenticated(socket)
    socket.on('close', () => unauthenticated.delete(socket))
  })
  // Only log a server error. Polling finds the same events as the webhook, so the controller can keep running.
  server.on('error', (error) => log(`cannot serve the Stripe webhook: ${error.message}`)).listen(port, host)
  signal.addEventListener('abort', () => server.close())
}
