/** A keeper that sells agents, with stand-ins for the payment provider and for letters. Its agents answer each task with its text. */
import { createHmac } from 'node:crypto'
import { writeFile } from 'node:fs/promises'
import { setTimeout } from 'node:timers/promises'
import { fakeStripe } from '../../packages/testing/index.ts'
import type { Found, Letter, SendLetter, System } from '../../packages/world/index.ts'
import { valueText } from '../../src/base/readable.ts'
import type { SpaceHandle } from '../../src/node/api/space-handle.ts'
import type { AgentsSettings } from '../../packages/agents/keeper/settings.ts'
import { freePort } from '../cluster/ports.ts'
import { openFleet, soon, type Fleet, type Running } from './controller.test-kit.ts'
import { temporary } from './service/http/server.test-kit.ts'
import { expect, vi } from 'vitest'

/** Each agent is a loop that answers its tasks. */
class Agents implements System {
  readonly findAfterMs = 0
  readonly running: Map<string, { readonly found: Found; readonly stop: AbortController }> = new Map()
  readonly #space: SpaceHandle

  constructor(space: SpaceHandle) {
    this.#space = space
  }

  async *list(): AsyncGenerator<Found> {
    for (const { found } of this.running.values()) yield found
  }

  async create(of: string, fields: Found['fields']): Promise<Found> {
    const found = { id: `${of}-1`, of, fields }
    const stop = new AbortController()
    this.running.get(of)?.stop.abort()
    this.running.set(of, { found, stop })
    void this.#answer(of, stop.signal)
    return found
  }

  async remove({ of = '' }: Found): Promise<void> {
    this.running.get(of)?.stop.abort()
    this.running.delete(of)
  }

  async #answer(agent: string, signal: AbortSignal): Promise<void> {
    const { tasks } = this.#space.as({ agent })
    while (!signal.aborted) {
      const task = await tasks.next([agent], { waitMs: 500, signal }).catch(() => setTimeout(100, undefined))
      if (task !== undefined)
        await tasks
          .finish(task.id, task.attempt, { result: `${agent}: ${valueText(task.input)}` })
          .catch(() => undefined)
    }
  }
}

export interface Shop extends AsyncDisposable {
  readonly fleet: Fleet
  readonly space: SpaceHandle
  readonly stripe: Awaited<ReturnType<typeof fakeStripe>>
  readonly agents: Agents
  /** Of the webhook, and of the chat. */
  readonly url: string
  /** In the order in which they were sent. */
  readonly letters: Letter[]
  /** The provider of e-mail, which recognises idempotency keys. */
  readonly send: SendLetter
  /** Pays on the page of the provider. Returns the subscription. */
  buy(email: string, more?: { readonly price?: string; readonly back?: string }): Promise<string>
  plan(fields?: object): void
  /** The last one that was started. */
  keeper?: Running
  start(
    settings?: Partial<NonNullable<AgentsSettings['systems']>['stripe']>,
    tell?: (line: string) => void,
  ): Promise<Running>
  /** Sends the events that have come since, as the provider does. Returns the statuses of the answers. */
  news(again?: 'again'): Promise<readonly number[]>
  customers(): Promise<readonly Readonly<Record<string, unknown>>[]>
}

export async function openShop(mail?: SendLetter): Promise<Shop> {
  const stack = new AsyncDisposableStack()
  const stripe = stack.use(await fakeStripe())
  const folder = stack.use(await temporary())
  const fleet = stack.use(await openFleet())
  await writeFile(folder.path('read'), 'rk_test_1')
  await writeFile(folder.path('write'), 'sk_test_1')
  await writeFile(folder.path('signing'), 'whsec_1')
  const { space } = fleet
  const agents = new Agents(space)
  stack.defer(() => agents.running.forEach(({ stop }) => stop.abort()))
  const port = await freePort()
  const told = new Set<string>()
  const letters: Letter[] = []
  const sent = new Map<string, string>()
  const send: SendLetter = async (letter, { idempotencyKey }) => {
    if (!sent.has(idempotencyKey)) letters.push(letter)
    sent.set(idempotencyKey, sent.get(idempotencyKey) ?? `mail_${sent.size}`)
    return { id: sent.get(idempotencyKey) ?? '' }
  }
  const webhook = { secret: { secret: 'signing' }, port }
  const shop: Shop = {
    fleet,
    space,
    stripe,
    agents,
    url: `http://127.0.0.1:${port}`,
    letters,
    send,
    async buy(email, { price = 'price_pro', back = '' } = {}) {
      const body = new URLSearchParams({ email, name: 'Zoë' })
      const page = await fetch(`${stripe.url}/buy/${price}${back}`, { method: 'POST', body })
      return ((await page.json()) as { readonly id: string }).id
    },
    plan(fields = {}) {
      const hire = { greet: 'Say hello.', buy: `${stripe.url}/buy/price_pro`, keepData: '30d' }
      const plan = { plan: 'pro', price: 'price_pro', runtime: { command: ['agent'] }, hire, ...fields }
      space.record(`want/plan/${plan.plan}`).replace(JSON.parse(JSON.stringify(plan)) as typeof plan)
    },
    async news(again) {
      // A read makes events of all changes.
      await fetch(`${stripe.url}/v1/events`, { headers: { authorization: 'Bearer rk_1' } })
      const events = stripe.state.events.filter(({ id }) => again !== undefined || !told.has(id))
      // Nothing depends on their order.
      const answers = events.toReversed().map(async (event) => {
        const body = JSON.stringify(event)
        const headers = { 'stripe-signature': signatureOf(body, 'whsec_1') }
        const { ok, status } = await fetch(`${shop.url}/stripe`, { method: 'POST', headers, body })
        if (ok) told.add(event.id)
        return status
      })
      return Promise.all(answers)
    },
    start: async (more, tell = (line) => void (process.env['TELL'] && console.log(line))) =>
      (shop.keeper = await fleet.start(
        'a',
        { runtime: agents },
        {
          repair: 'now',
          secrets: folder.dir,
          systems: { stripe: { key: { secret: 'read' }, webhook, url: stripe.url, ...more } },
        },
        { mail: mail ?? send, tell },
      )),
    async customers() {
      const { body } = await fleet.ask('GET', '/v1/customers/cloud')
      return (body as { readonly customers: readonly Readonly<Record<string, unknown>>[] }).customers
    },
    [Symbol.asyncDispose]: () => stack.disposeAsync(),
  }
  return shop
}

export function signatureOf(body: string, secret: string, atS: number = Math.floor(Date.now() / 1_000)): string {
  return `t=${atS},v1=${createHmac('sha256', secret).update(`${atS}.${body}`).digest('hex')}`
}

/** The letters that a customer has got, by their reasons. */
export function lettersTo(shop: Shop, email: string): readonly string[] {
  return shop.letters.filter(({ to }) => to === email).map(({ about }) => about)
}

export async function greeted(shop: Shop, email: string): Promise<void> {
  const seen = async (): Promise<void> => {
    await shop.news()
    expect(lettersTo(shop, email)).toContain('hello')
  }
  await vi.waitFor(seen, soon)
}
