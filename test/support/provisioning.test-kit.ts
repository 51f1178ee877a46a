/** A controller that provisions agents, with fake payment and mail providers. Its agents echo the text of each task. */
import { createHmac } from 'node:crypto'
import { writeFile } from 'node:fs/promises'
import { setTimeout } from 'node:timers/promises'
import { fakeStripe } from '../../packages/agents/fakes/index.ts'
import type { ObservedResource, ResourceAdapter } from '../../packages/worker/index.ts'
import type { Email, SendEmail } from '../../packages/agents/adapters/index.ts'
import { valueText } from '../../src/base/text/format.ts'
import type { SpaceHandle } from '../../src/node/api/space-handle.ts'
import type { AgentsSettings } from '../../packages/agents/controller/settings.ts'
import { freePort } from '../cluster/ports.ts'
import { openFleet, soon, type Fleet, type RunningController } from './controller.test-kit.ts'
import { temporaryDir } from './service/http/server.test-kit.ts'
import { expect, vi } from 'vitest'

/** The value of the shop's secret `links`. */
export const linkSecret = 'a link secret of at least 32 characters'

/** Each agent is a loop that completes its tasks. */
class Agents implements ResourceAdapter {
  readonly visibilityDelayMs = 0
  readonly running: Map<string, { readonly found: ObservedResource; readonly stop: AbortController }> = new Map()
  readonly #space: SpaceHandle

  constructor(space: SpaceHandle) {
    this.#space = space
  }

  async *list(): AsyncGenerator<ObservedResource> {
    for (const { found } of this.running.values()) yield found
  }

  async create(desiredId: string, fields: ObservedResource['fields']): Promise<ObservedResource> {
    const found = { id: `${desiredId}-1`, desiredId, fields }
    const stop = new AbortController()
    this.running.get(desiredId)?.stop.abort()
    this.running.set(desiredId, { found, stop })
    void this.#answer(desiredId, stop.signal)
    return found
  }

  async update(
    { desiredId = '', fields: before }: ObservedResource,
    fields: ObservedResource['fields'],
  ): Promise<void> {
    await this.create(desiredId, { ...before, ...fields })
  }

  async remove({ desiredId = '' }: ObservedResource): Promise<void> {
    this.running.get(desiredId)?.stop.abort()
    this.running.delete(desiredId)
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
  /** The address of the webhook. */
  readonly url: string
  /** In the order in which they were sent. */
  readonly emails: Email[]
  /** The mail provider, which honours idempotency keys. */
  readonly send: SendEmail
  /** Pays on the provider's checkout page, and returns the subscription id. */
  buy(email: string, more?: { readonly price?: string; readonly back?: string }): Promise<string>
  plan(fields?: object): void
  /** The most recently started controller. */
  controller?: RunningController
  start(
    settings?: Partial<NonNullable<AgentsSettings['adapters']>['stripe']>,
    log?: (line: string) => void,
  ): Promise<RunningController>
  /** Delivers the new events to the webhook, as the provider does, and returns the response statuses. */
  deliverEvents(again?: 'again'): Promise<readonly number[]>
  customers(): Promise<readonly Readonly<Record<string, unknown>>[]>
}

export async function openShop(mail?: SendEmail, settings: AgentsSettings = {}): Promise<Shop> {
  const stack = new AsyncDisposableStack()
  const stripe = stack.use(await fakeStripe())
  const folder = stack.use(await temporaryDir())
  const fleet = stack.use(await openFleet())
  await writeFile(folder.path('read'), 'rk_test_1')
  await writeFile(folder.path('write'), 'sk_test_1')
  await writeFile(folder.path('signing'), 'whsec_1')
  await writeFile(folder.path('links'), linkSecret)
  const { space } = fleet
  const agents = new Agents(space)
  stack.defer(() => agents.running.forEach(({ stop }) => stop.abort()))
  const port = await freePort()
  const delivered = new Set<string>()
  const emails: Email[] = []
  const sent = new Map<string, string>()
  const send: SendEmail = async (email, { idempotencyKey }) => {
    if (!sent.has(idempotencyKey)) emails.push(email)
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
    emails,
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
    async deliverEvents(again) {
      // The fake turns state changes into events when it is read.
      await fetch(`${stripe.url}/v1/events`, { headers: { authorization: 'Bearer rk_1' } })
      const events = stripe.state.events.filter(({ id }) => again !== undefined || !delivered.has(id))
      // Their order must not matter.
      const responses = events.toReversed().map(async (event) => {
        const body = JSON.stringify(event)
        const headers = { 'stripe-signature': signatureOf(body, 'whsec_1') }
        const { ok, status } = await fetch(`${shop.url}/stripe`, { method: 'POST', headers, body })
        if (ok) delivered.add(event.id)
        return status
      })
      return Promise.all(responses)
    },
    start: async (
      more,
      log = (line) => {
        if (process.env['TELL']) console.log(line)
      },
    ) =>
      (shop.controller = await fleet.start(
        'a',
        { runtime: agents },
        {
          repair: 'now',
          ...settings,
          secrets: folder.dir,
          adapters: { stripe: { key: { secret: 'read' }, webhook, url: stripe.url, ...more } },
        },
        { mail: mail ?? send, log },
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

/** Returns the kinds of the emails that a customer has received. */
export function emailsTo(shop: Shop, email: string): readonly string[] {
  return shop.emails.filter(({ to }) => to === email).map(({ about }) => about)
}

export async function welcomed(shop: Shop, email: string): Promise<void> {
  const check = async (): Promise<void> => {
    await shop.deliverEvents()
    expect(emailsTo(shop, email)).toContain('hello')
  }
  await vi.waitFor(check, soon)
}
