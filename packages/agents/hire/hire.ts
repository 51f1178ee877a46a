/**
 * The provisioning workflows, which turn subscriptions into agents: create the agent, send its welcome message, and
 * return the customer's data when they leave. `see` takes a subscription's current state at the provider and decides
 * what to do. It is idempotent, and several controllers may call it at any time, because each task is named after its
 * subscription.
 */
import type { Letter, SendLetter } from '../../world/systems/mail.ts'
import { subscriptionPath } from '../../world/systems/stripe.ts'
import type { Charge, Stripe, StripeEvent, Subscription } from '../../world/systems/stripe.ts'
import { valueText } from '../../../src/base/readable.ts'
import type { Fields } from '../../../src/base/value.ts'
import type { SkeinClient } from '../../client/client.ts'
import type { ClientSpace } from '../../client/space.ts'
import type { ClientTransaction } from '../../client/transaction.ts'
import { systemTaskPrefix } from '../../../src/tasks/task.ts'
import type { Attempt } from '../../world/attempt.ts'
import { isEqual } from '../../../src/tasks/drift/difference.ts'
import { fieldsIn, wantPrefix } from '../../../src/tasks/drift/known.ts'
import { NotDone, errorText } from '../../world/effect.ts'
import type { Callable, Made } from '../../world/task.ts'
import type { World } from '../../world/world.ts'
import { agentIn, planIn, spanMs, type AgentManifest, type AgentPlan } from '../agent.ts'
import { manifestFieldsOf } from '../changes.ts'
import {
  chatPrefix,
  hasEnded,
  moneyText,
  refundManually,
  refundSecondPayment,
  isSubscriptionPaying,
  subscriptionOwnerLookup,
  parsePayment,
  paysPrefix,
  duplicatePurchaseTaskName,
} from '../payment.ts'
import type { AgentEntries, Payment } from '../payment.ts'
import { secretHash } from './chat.ts'
import { firstTask, composeEmail, type LetterKind } from './letters.ts'

export interface ProvisionerOptions {
  readonly client: SkeinClient
  readonly space: ClientSpace
  readonly world: World<ClientTransaction>
  readonly entries: AgentEntries
  /** A client with a read-only key. */
  readonly stripe: Stripe
  /** A client that may cancel and refund duplicate subscriptions, after an operator's approval. */
  readonly payBack: Stripe | undefined
  readonly mail: SendLetter | undefined
  /**
   * Returns a host whose controller is of version 0.2, which would offer to resubscribe this version's customers after
   * they have left.
   */
  readonly olderHost?: () => string | undefined
}

/** Task inputs follow. They are replicated to every node. */
interface SubscriptionInput {
  /** The subscription id. */
  readonly id: string
}
interface AgentInput extends SubscriptionInput {
  readonly agent: string
}
interface EmailInput extends AgentInput {
  readonly about: LetterKind
  readonly until?: string
}
/**
 * A duplicate purchase as of its escalation. The decision thus applies to this payment, whatever the customer pays or
 * cancels in the meantime.
 */
interface DoublePayment extends SubscriptionInput {
  readonly plan: string
  readonly cents: number
  readonly currency: string
  /** Undefined if nothing has been paid yet. */
  readonly charge?: string
  readonly canPayBack: boolean
}
interface DisputeInput extends AgentInput {
  readonly charge: string
}

interface Refund {
  readonly id: string
  readonly amount: number
}

type Workflow<Input = SubscriptionInput> = Attempt<Input, unknown, ClientTransaction>

interface Customer {
  /** Absent for a deleted customer. */
  readonly email?: string | null
}
interface Session {
  readonly client_reference_id?: string | null
}

const [agentPrefix, planPrefix] = [`${wantPrefix}agent/`, `${wantPrefix}plan/`]
const defaultKeepData = '30d'
/** High enough that a provider outage of several hours causes no escalation. */
const workflowAttempts = 1_000
const dayS = 86_400
/** Resend recognises an idempotency key for a day. */
const keyForMs = 86_400_000
/** From the design: after this long, the customer is told that provisioning is delayed. */
const slowMs = 600_000
const deleteBatchSize = 200
/**
 * Retry delay while peers reject this node for clock skew. Untuned: a wrong clock is usually corrected within minutes.
 */
const clockSkewRetryMs = 60_000
const twoAgents = 'two agents'
/** Stripe waits 20 s for the response to a webhook. */
const lookupTimeoutMs = 15_000

export class Provisioner {
  readonly #options: ProvisionerOptions
  readonly #provisionTask: Callable<SubscriptionInput, unknown>
  readonly #offboardTask: Callable<AgentInput, unknown>
  readonly #disputeTask: Callable<DisputeInput, unknown>
  readonly #emailTask: Callable<EmailInput, unknown>
  readonly #duplicateQuestion: Callable<DoublePayment, string>
  readonly #refundTask: Callable<DoublePayment, unknown>

  constructor(options: ProvisionerOptions) {
    this.#options = options
    const { world, payBack } = options
    const workflow = { key: ({ id }: SubscriptionInput): string => id, attempts: workflowAttempts }
    this.#provisionTask = world.task(`${systemTaskPrefix}hire`, {
      ...workflow,
      run: (_input, attempt: Workflow) => this.#provision(attempt),
    })
    this.#offboardTask = world.task(`${systemTaskPrefix}leave`, {
      ...workflow,
      run: (_input, attempt: Workflow<AgentInput>) => this.#offboard(attempt),
    })
    this.#disputeTask = world.task(`${systemTaskPrefix}dispute`, {
      ...workflow,
      key: ({ charge }: DisputeInput) => charge,
      run: (_input, attempt: Workflow<DisputeInput>) => this.#handleDispute(attempt),
    })
    this.#emailTask = world.task(`${systemTaskPrefix}letter`, {
      key: ({ id, about, until = '' }: EmailInput) => `${id}/${about}${until}`,
      run: (input, attempt) => this.#sendEmail(input, attempt),
      once: { receipt: ({ id }: { readonly id: string }) => id, keyForMs },
    })
    this.#duplicateQuestion = world.question(duplicatePurchaseTaskName, {
      key: ({ id }: DoublePayment) => id,
      ask: ({ id, plan }) =>
        `A customer has bought the plan ${plan} twice within a day. Did they want two agents? ${linkOf(id)}`,
      options: ({ id, canPayBack, ...money }) => ({
        [twoAgents]: 'The customer gets a second agent, and goes on paying for both.',
        ...(canPayBack
          ? { [refundSecondPayment]: `The second subscription ends, and the customer gets ${moneyText(money)} back.` }
          : { [refundManually]: `Nothing happens here. End ${id} at Stripe, and pay ${moneyText(money)} back there.` }),
      }),
    })
    this.#refundTask = world.task(`${systemTaskPrefix}pay-back`, {
      key: ({ id, charge = id }: DoublePayment) => charge,
      // A controller without the refund key leaves the task to one that has it.
      ...(payBack && {
        // With an idempotency key, Stripe would replay a 500 response for a day. Even without one, it never refunds a
        // charge twice.
        run: async ({ id }: DoublePayment, { signal }: Attempt<DoublePayment, unknown, ClientTransaction>) => {
          // Verify the approval, because any caller that may add tasks could have added this one.
          const { decision, input } = (await options.space.tasks.get(`${duplicatePurchaseTaskName}/${id}`)) ?? {}
          if (decision?.answer !== refundSecondPayment) throw new NotDone('nobody has agreed to it', { forGood: true })
          const { charge } = input as unknown as DoublePayment
          const change = { signal, isRepeatable: true }
          await payBack.call(`${subscriptionPath}/${id}`, { method: 'DELETE', mayBeAbsent: true, ...change })
          if (charge === undefined) return { id: 'none', amount: 0 }
          const { data } = await payBack.call<{ data: readonly Refund[] }>(`/v1/refunds?charge=${charge}`, { signal })
          return data[0] ?? payBack.call<Refund>('/v1/refunds', { method: 'POST', form: { charge }, ...change })
        },
      }),
      once: {
        receipt: ({ id }: Refund) => id,
        keyForMs: Infinity,
        link: 'https://dashboard.stripe.com/refunds/{receipt}',
      },
    })
  }

  /**
   * Records a subscription's current state and starts the workflows that it calls for. `older` is a charge for an
   * earlier period.
   */
  async see(subscription: Subscription, older?: Charge): Promise<void> {
    const { entries, space } = this.#options
    const { id, cancel_at_period_end: isEnding, current_period_end: endS = 0 } = subscription
    const owner = subscriptionOwnerLookup(entries)(subscription)
    const agent = agentIn(entries.read(agentPrefix + owner))
    const recorded = parsePayment(entries.read(paysPrefix + id))
    const plan = this.#planOf(subscription, agent?.plan)
    const { price, quantity: seats = 1 } = itemOf(subscription, plan) ?? {}
    const isHired = agent?.billing?.subscription === id
    const observedCharges = [subscription.latest_invoice?.charge, older].flatMap((charge) => charge ?? [])
    const charges = {
      ...recorded?.charges,
      ...Object.fromEntries(
        observedCharges.flatMap(({ id: charge, amount_refunded: centsBack, disputed }) =>
          centsBack > 0 || disputed ? [[charge, { centsBack, disputed }]] : [],
        ),
      ),
    }
    const paidAgent = owner ?? recorded?.agent
    const payment: Payment = {
      customer: subscription.customer,
      price: price?.id ?? '',
      cents: (price?.unit_amount ?? 0) * seats,
      currency: price?.currency ?? '',
      status: subscription.status,
      since: 1_000 * subscription.created,
      ...(isEnding && { ends: 1_000 * endS }),
      ...(Object.keys(charges).length > 0 && { charges }),
      ...(paidAgent !== undefined && { agent: paidAgent }),
      ...(recorded?.unreached !== undefined && { unreached: recorded.unreached }),
      ...(recorded?.back !== undefined && { back: recorded.back }),
    }
    if (agent !== undefined) {
      const agentInput = { id, agent: agent.agent }
      if (isHired && hasEnded(subscription)) await this.#offboardTask.add(agentInput)
      // Act only on changes: finished tasks are eventually deleted, but the provider reports cancellations and disputes
      // for up to a year.
      const until = new Date(1_000 * endS).toISOString().slice(0, 10)
      if (isHired && isEnding && payment.ends !== recorded?.ends)
        await this.#emailTask.add({ ...agentInput, about: 'until', until })
      for (const [charge, { disputed }] of Object.entries(charges))
        if (disputed && recorded?.charges?.[charge]?.disputed !== true)
          await this.#disputeTask.add({ ...agentInput, charge })
    }
    // If no plan provisions agents, the account sells other products.
    const isSelling = this.#plans().some(({ hire }) => hire !== undefined)
    const isForgotten = owner === undefined && (hasEnded(subscription) || !isSelling)
    if (isForgotten ? recorded !== undefined : !isEqual(payment, recorded)) {
      await space.transact((tx) => {
        if (isForgotten) tx.delete(paysPrefix + id)
        else tx.run(paysPrefix + id, 'record', 'replace', { fields: payment })
      }).durable
    }
    // These steps come last because they can be rejected, in which case they are retried soon.
    if (
      agent === undefined &&
      isSubscriptionPaying(subscription) &&
      plan?.hire !== undefined &&
      recorded?.agent === undefined
    ) {
      const olderHost = this.#options.olderHost?.()
      if (olderHost !== undefined)
        throw new Error(`nobody is hired while the keeper of ${olderHost} is of version 0.2: upgrade it`)
      await this.#provisionTask.add({ id }, plan.hire.exclusive === true ? { exclusive: true } : {})
    }
    const isPlanChanged = plan?.plan !== agent?.plan || seats !== (agent?.seats ?? 1)
    if (isHired && plan !== undefined && isPlanChanged && !hasEnded(subscription))
      await this.#apply(agent.agent, { plan: plan.plan, seats }, `the customer pays for ${plan.plan}`)
  }

  /**
   * Handles a Stripe event, which serves only as a hint to fetch the subscription. It also triggers an immediate
   * observation of the agent's payment, which would otherwise take minutes.
   */
  async look({ id: event, data: { object } }: StripeEvent): Promise<void> {
    const signal = AbortSignal.timeout(lookupTimeoutMs)
    const isAboutCharge = object.object !== 'subscription'
    const charge = isAboutCharge ? await this.#findCharge(object.charge ?? object.id, signal) : undefined
    const id = isAboutCharge ? charge?.invoice?.subscription : object.id
    // The account also sells other products.
    if (typeof id !== 'string') return
    const subscription = await this.#find(id, signal)
    const agent = subscriptionOwnerLookup(this.#options.entries)(subscription)
    await this.see(subscription, charge)
    await this.#closeMootEscalations()
    const request = `${agent}/${event}`
    if (agent !== undefined)
      await this.#options.space.tasks.add(`${systemTaskPrefix}access:look/${request}`, {
        input: { request, id: agent },
      })
  }

  /** The provisioning workflow, from payment to welcome email. It restarts from the top after each wait. */
  async #provision(attempt: Workflow): Promise<unknown> {
    const { id } = attempt.input
    const { client, entries, space } = this.#options
    const { peers } = await client.call('peers', {})
    // Nodes that reject this one for clock skew may already have created the agent.
    if (peers.filter(({ aheadMs }) => aheadMs !== undefined).length > peers.filter(({ linked }) => linked).length) {
      await attempt.note('the clock of this node is not that of the others')
      await attempt.later(clockSkewRetryMs)
      return null
    }
    const subscription = await this.#find(id, attempt.signal)
    const plan = this.#planOf(subscription)
    let agent = subscriptionOwnerLookup(entries)(subscription)
    const isNew = agent === undefined && plan?.hire !== undefined && !hasEnded(subscription)
    // An operator's decision stands, whatever has changed since the escalation.
    const escalated = (await space.tasks.get(`${duplicatePurchaseTaskName}/${id}`))?.input as DoublePayment | undefined
    const double = escalated ?? (isNew ? await this.#doubleOf(subscription, plan, attempt.signal) : undefined)
    if (double !== undefined && (await attempt.do(this.#duplicateQuestion, double)) !== twoAgents) {
      if (!double.canPayBack) return 'paid twice, and left to a person at the provider'
      const { amount } = fieldsIn(((await attempt.do(this.#refundTask, double)) as Made<Refund>).result)
      return `paid twice, and ${moneyText({ ...double, cents: Number(amount ?? 0) })} paid back`
    }
    if (hasEnded(subscription)) return 'nothing is paid for'
    // Another controller saw such a plan, or it has been deleted since.
    if (plan?.hire === undefined) throw new Error('no plan that hires has this price')
    // The name is derived from the subscription, so all controllers choose the same one.
    const derivedName = `a-${id.replace(/^sub_/, '').slice(-10).toLowerCase()}`
    if (agent === undefined) {
      agent = (await this.#findFormerAgent(subscription, attempt.signal)) ?? derivedName
      const billing = { customer: subscription.customer, subscription: id }
      const seats = itemOf(subscription, plan)?.quantity ?? 1
      const tenant = valueText(this.#manifestOf(agent)?.['tenant'] ?? subscription.customer)
      await this.#apply(agent, { tenant, plan: plan.plan, billing, seats }, 'the customer has paid')
      await space.record(paysPrefix + id).set({ agent }).durable
    }
    await this.#emailTask.add({ id, about: 'slow', agent }, { notBefore: new Date(Date.now() + slowMs) })
    const hello = `${agent}/hello-${id}`
    const greeting = await space.tasks.get(hello)
    if (greeting === undefined)
      await space.tasks.add(hello, { input: firstTask(plan.hire.greet, agent !== derivedName) })
    // An operator may have cancelled the task, for instance because the agent cannot reply.
    if (greeting?.state === 'dropped') return agent
    if (greeting?.state === 'done') await attempt.do(this.#emailTask, { id, about: 'hello', agent })
    else await attempt.later(0, hello)
    return agent
  }

  /**
   * The offboarding workflow. The agent has already stopped for lack of payment, so this only waits out the retention
   * period, returns the data and deletes it.
   */
  async #offboard(attempt: Workflow<AgentInput>): Promise<unknown> {
    const { id, agent } = attempt.input
    const { client, space } = this.#options
    const isBack = async (): Promise<boolean> => {
      const { value } = await space.record(agentPrefix + agent).get()
      return value !== undefined && fieldsIn(value['billing'])['subscription'] !== id
    }
    if (!hasEnded(await this.#find(id, attempt.signal))) return 'has not left'
    if (await isBack()) return 'came back'
    await attempt.do(this.#emailTask, { id, about: 'goodbye', agent })
    await attempt.sleep('data', this.#retentionMs(agent))
    if (await isBack()) return 'came back'
    await attempt.do(this.#emailTask, { id, about: 'data', agent })
    const reason = 'its customer has left'
    if (this.#manifestOf(agent) !== undefined) {
      await this.#apply(agent, { onDelete: { keepVolume: '0s' } }, reason)
      await client.call('deleteAgent', { space: space.name, name: agent, reason })
      // The customer may have resubscribed at this very moment.
      if (await isBack()) return client.call('releaseAgent', { space: space.name, name: agent, hold: 'stop' })
    }
    const data = await Array.fromAsync(space.entries(`agent/${agent}/`))
    const keys = [...data.map(({ key }) => key), chatPrefix + agent]
    for (let from = 0; from < keys.length; from += deleteBatchSize) {
      await space.transact((tx) => keys.slice(from, from + deleteBatchSize).forEach((key) => tx.delete(key))).durable
    }
    return 'left'
  }

  async #handleDispute(attempt: Workflow<DisputeInput>): Promise<unknown> {
    const { id, agent } = attempt.input
    const { client, space } = this.#options
    const text = `The customer of ${agent} disputes a payment. Stripe shows until when you can answer, and can end the subscription: ${linkOf(id)}. What is ${agent} to do meanwhile?`
    const answer = await attempt.ask('dispute', text, {
      'go on': `${agent} works on. You may lose the disputed money.`,
      pause: `${agent} stops until somebody starts it. The customer goes on paying, until you end that at Stripe.`,
    })
    if (answer === 'pause') {
      const reason = 'the payment is disputed'
      await client.call('holdAgent', { space: space.name, name: agent, hold: 'stop', reason })
    }
    return answer
  }

  async #sendEmail(
    { id, about, agent, until = '' }: EmailInput,
    attempt: Workflow<EmailInput>,
  ): Promise<{ readonly id: string }> {
    const { mail, space, stripe } = this.#options
    const { signal } = attempt
    const payment = parsePayment(this.#options.entries.read(paysPrefix + id))
    // Without this check, any caller that may add tasks could have one customer's data sent to another.
    const isTheirs = fieldsIn(this.#manifestOf(agent)?.['billing'])['subscription'] === id
    if (!isTheirs) throw new NotDone(`${id} does not pay for ${agent}`, { forGood: true })
    const hello = (await space.tasks.get(`${agent}/hello-${id}`)) ?? { state: undefined, result: undefined }
    if (mail === undefined || (about === 'slow' && hello.state === 'done')) return { id: 'none' }
    const subscription = await this.#find(id, signal)
    if (about === 'slow' && hasEnded(subscription)) return { id: 'none' }
    if ((about === 'goodbye' || about === 'data') && !hasEnded(subscription))
      throw new NotDone(`${id} has not ended`, { forGood: true })
    const { customer } = subscription
    // Task inputs are replicated to every node, so the address is fetched only when it is needed.
    const { email } = await stripe.call<Customer>(`/v1/customers/${customer}`, { signal })
    const entries = about === 'data' ? await Array.fromAsync(space.entries(`agent/${agent}/`)) : []
    const data = Object.fromEntries(entries.map(({ key, value }) => [key, value]))
    const buy = this.#planFor(agent)?.hire?.buy
    // The return link uses a secret, not the subscription id, which the agent knows and could disclose.
    const secret = payment?.back ?? stripe.secretFor(id)
    if (buy && payment?.back === undefined) await space.record(paysPrefix + id).set({ back: secret }).durable
    const back = buy && `${buy}${buy.includes('?') ? '&' : '?'}client_reference_id=${secret}`
    const chat = about === 'hello' || about === 'link' ? await this.#invite(agent, `${id}/${about}${until}`) : undefined
    if (about === 'link' && chat === undefined)
      throw new NotDone('its plan has no address for a chat', { forGood: true })
    const facts = { agent, said: valueText(hello.result), chat, until, back, keepMs: this.#retentionMs(agent) }
    const markUnreachable = async (unreached: string): Promise<{ readonly id: string }> => {
      // The agent still works, and an operator can contact the customer another way.
      await space.record(paysPrefix + id).set({ unreached }).durable
      return { id: 'refused' }
    }
    if (typeof email !== 'string') return markUnreachable('the customer has no e-mail address')
    const message: Letter = {
      about,
      to: email,
      ...composeEmail(about, { ...facts, entries: entries.length }),
      ...(about === 'data' && { attachments: [{ filename: `${agent}.json`, content: JSON.stringify(data) }] }),
    }
    try {
      return await mail(message, attempt)
    } catch (error) {
      // Task errors are replicated too, so redact the address and the secret.
      const redacted = errorText(error)
        .replaceAll(email, 'the address')
        .replaceAll(chat?.split('.').at(-1) ?? email, 'the secret')
      if (!(error instanceof NotDone)) throw new Error(redacted)
      if (error.isForGood) return markUnreachable(redacted)
      throw new NotDone(redacted)
    }
  }

  /** Creates the link to the chat. Each email has its own secret, which revokes the previous link. */
  async #invite(agent: string, emailKey: string): Promise<string | undefined> {
    const { space, stripe } = this.#options
    const address = this.#planFor(agent)?.hire?.chat?.address
    if (address === undefined) return undefined
    // Every attempt at one email must use the same secret, because the mail provider delivers only the first.
    const secret = stripe.secretFor(`chat ${emailKey}`).slice(0, 32)
    await space.record(chatPrefix + agent).set({ link: secretHash(secret) }).durable
    return `${address.replace(/\/$/, '')}/chat#${agent}.${secret}`
  }

  async #find(id: string, signal: AbortSignal): Promise<Subscription> {
    const query = 'expand[]=latest_invoice.charge'
    return this.#options.stripe.call(`${subscriptionPath}/${id}?${query}`, { signal })
  }

  #findCharge(id: string, signal: AbortSignal): Promise<Charge | undefined> {
    return this.#options.stripe.find(`/v1/charges/${id}?expand[]=invoice`, signal)
  }

  /**
   * Closes escalations about duplicate purchases that no longer need a decision, because the customer cancelled the
   * other subscription or was refunded at the provider.
   */
  async #closeMootEscalations(): Promise<void> {
    const { tasks } = this.#options.space
    for (const { id: question, input } of (await tasks.list({ name: duplicatePurchaseTaskName, state: 'asking' }))
      .tasks) {
      const { id, charge, canPayBack } = input as unknown as DoublePayment
      const signal = AbortSignal.timeout(lookupTimeoutMs)
      const subscription = await this.#find(id, signal)
      const { id: last, amount_refunded: back = 0 } = subscription.latest_invoice?.charge ?? {}
      const other = canPayBack ? refundSecondPayment : refundManually
      // The escalation concerns the original charge, even after another month. A refund that has not been made yet
      // needs an operator's approval.
      if (hasEnded(subscription) && back > 0 && last === charge)
        await tasks.answer(question, other, 'it was paid back at the provider')
      else if (!hasEnded(subscription) && !(await this.#isDouble(subscription, signal)))
        await tasks.answer(question, twoAgents, 'the customer has ended the other subscription')
    }
  }

  /** Reports whether a customer with the same email address bought the same price during the preceding day. */
  async #isDouble(subscription: Subscription, signal: AbortSignal): Promise<boolean> {
    const { stripe } = this.#options
    const { email } = await stripe.call<Customer>(`/v1/customers/${subscription.customer}`, { signal })
    if (typeof email !== 'string') return false
    const orderOf = ({ created, id }: Subscription): string => `${created} ${id}`
    for await (const { id: customer } of stripe.list('/v1/customers', { email }, signal)) {
      for await (const other of stripe.list<Subscription>(subscriptionPath, { customer }, signal)) {
        const isSame =
          isSubscriptionPaying(other) && other.items.data[0]?.price.id === subscription.items.data[0]?.price.id
        if (isSame && orderOf(other) < orderOf(subscription) && subscription.created - other.created < dayS) return true
      }
    }
    return false
  }

  /** Describes the subscription as a duplicate purchase, or returns undefined if it is not one. */
  async #doubleOf(
    subscription: Subscription,
    { plan }: AgentPlan,
    signal: AbortSignal,
  ): Promise<DoublePayment | undefined> {
    if (!(await this.#isDouble(subscription, signal))) return undefined
    const { id: charge, amount: cents = 0, currency = '' } = subscription.latest_invoice?.charge ?? {}
    const canPayBack = this.#options.payBack !== undefined
    return { id: subscription.id, plan, cents, currency, canPayBack, ...(charge !== undefined && { charge }) }
  }

  /** Finds the former agent of a returning customer, by the link in their last email or by their customer id. */
  async #findFormerAgent({ id, customer }: Subscription, signal: AbortSignal): Promise<string | undefined> {
    const { entries, stripe } = this.#options
    const query = `subscription=${id}`
    const { data } = await stripe.call<{ data: readonly Session[] }>(`/v1/checkout/sessions?${query}`, { signal })
    const reference = data[0]?.client_reference_id
    const isReference = typeof reference === 'string'
    for (const name of entries.below(paysPrefix)) {
      const payment = parsePayment(entries.read(paysPrefix + name))
      // Only the agent's customer has the secret, so no one else can claim the agent. During a partition, the other
      // side may have sent it without this node's record showing it.
      const hasSecret = isReference && [payment?.back, stripe.secretFor(name)].includes(reference)
      if (payment === undefined || (!hasSecret && payment.customer !== customer)) continue
      // The record may predate the farewell email that carried the link, for instance during a partition.
      const isOver = hasEnded(payment) || payment.ends !== undefined || hasEnded(await this.#find(name, signal))
      if (isOver && subscriptionOwnerLookup(entries)({ id: name, customer: '' }) !== undefined) return payment.agent
    }
    return undefined
  }

  #plans(): readonly AgentPlan[] {
    const { entries } = this.#options
    return [...entries.below(planPrefix)].flatMap((name) => planIn(entries.read(planPrefix + name)) ?? [])
  }

  /**
   * Returns the plan for the subscription's price. If several match, an existing agent keeps its own, and a new agent
   * gets the one that provisions agents.
   */
  #planOf({ items }: Subscription, own?: string): AgentPlan | undefined {
    const plans = this.#plans().filter(({ price }) => items.data.some((item) => item.price.id === price))
    return plans.find(({ plan }) => plan === own) ?? plans.find(({ hire }) => hire !== undefined) ?? plans[0]
  }

  #manifestOf(agent: string): Fields | undefined {
    const record = this.#options.entries.read(agentPrefix + agent)
    return record === undefined ? undefined : manifestFieldsOf(fieldsIn(record))
  }

  #planFor(agent: string): AgentPlan | undefined {
    return planIn(this.#options.entries.read(`${planPrefix}${valueText(this.#manifestOf(agent)?.['plan'])}`))
  }

  #retentionMs(agent: string): number {
    return spanMs(this.#planFor(agent)?.hire?.keepData ?? defaultKeepData)
  }

  async #apply(agent: string, fields: Partial<AgentManifest>, reason: string): Promise<void> {
    const { client, space } = this.#options
    const file = { agent, ...this.#manifestOf(agent), ...fields }
    await client.call('applyAgent', {
      space: space.name,
      name: agent,
      file,
      take: Object.keys(fields),
      now: true,
      reason,
    })
  }
}

/** Returns the item that pays for the plan. A subscription may have other items, such as extra storage. */
function itemOf(
  { items }: Subscription,
  plan: AgentPlan | undefined,
): Subscription['items']['data'][number] | undefined {
  return items.data.find(({ price }) => price.id === plan?.price) ?? items.data[0]
}

function linkOf(subscription: string): string {
  return `https://dashboard.stripe.com/subscriptions/${subscription}`
}
