/**
 * The provisioning workflows, which turn subscriptions into agents: create the agent, send its welcome message, and
 * return the customer's data when they leave. `onSubscription` takes a subscription's current state at the provider and
 * decides what to do. Several controllers may call it at any time. It is idempotent, because the id of each task that
 * it adds is derived from the subscription.
 */
import type { Attempt, Callable, EffectResult, TaskWorker } from '@skein/worker'
import type { Email, SendEmail } from '../adapters/email.ts'
import { subscriptionPath, type Charge, type Stripe, type StripeEvent, type Subscription } from '../adapters/stripe.ts'
import { asFields, valueText, type Fields } from '@skein/core/base'
import { idOfTask, keyOfTask, systemTaskPrefix } from '@skein/core/primitives'
import type { ClientSpace, ClientTransaction, SkeinClient } from '@skein/client'
import { desiredStatePrefix } from '@skein/core/tasks'
import { errorText, RejectedError } from '@skein/worker/effect'
import { isEqual } from '@skein/worker/drift'
import { checkWithPlan, parseAgent, parsePlan, spanMs, type AgentManifest, type AgentPlan } from '../manifest.ts'
import { manifestFieldsOf, maxRevisions, parseRevisions } from '../three-way-merge.ts'
import { revisionsKey } from '../agent-records.ts'
import {
  duplicatePurchaseTaskName,
  hasEnded,
  isSubscriptionPaying,
  moneyText,
  parsePayment,
  paymentsPrefix,
  refundManually,
  refundSecondPayment,
  subscriptionOwnerLookup,
  type AgentEntries,
  type DeletionSettings,
  type Payment,
} from '../customer-payments.ts'
import { firstTask, composeEmail, isEmailKind, type EmailKind } from './email-templates.ts'
import type { ResubscribeLinks } from './resubscribe-links.ts'

export interface ProvisionerOptions {
  readonly client: SkeinClient
  /** The controller's name in the revisions of agents. */
  readonly author: string
  readonly space: ClientSpace
  readonly worker: TaskWorker<ClientTransaction>
  readonly entries: AgentEntries
  readonly settings: DeletionSettings
  /** A Stripe client with a read-only API key. */
  readonly stripe: Stripe
  /** A Stripe client that may cancel and refund duplicate subscriptions, after an operator's approval. */
  readonly refunds: Stripe | undefined
  readonly mail: SendEmail | undefined
  readonly links: ResubscribeLinks
}

/**
 * The common part of all task inputs. Several controllers add each task, so its id must determine its input. Inputs are
 * replicated to every node, and their field names are a stored format.
 */
interface SubscriptionInput {
  /** The subscription id. */
  readonly id: string
}
interface AgentInput extends SubscriptionInput {
  readonly agent: string
}
interface EmailInput extends SubscriptionInput {
  readonly about: EmailKind
  readonly until?: string
}
/**
 * A snapshot of a duplicate purchase, taken when it is escalated. The operator's decision thus applies to this payment,
 * whatever the customer pays or cancels in the meantime. It is the context of the question.
 */
type DuplicatePurchase = {
  readonly plan: string
  readonly cents: number
  readonly currency: string
  /** The id of the Stripe charge. Undefined if nothing has been paid yet. */
  readonly charge?: string
  readonly canPayBack: boolean
}
interface RefundInput extends SubscriptionInput, Pick<DuplicatePurchase, 'charge'> {}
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

const [agentPrefix, planPrefix] = [`${desiredStatePrefix}agent/`, `${desiredStatePrefix}plan/`]
const defaultKeepData = '30d'
/** Maximum attempts of a workflow task. High enough that a provider outage of several hours causes no escalation. */
const workflowAttempts = 1_000
const dayS = 86_400
/** How long Resend, the email provider, recognises an idempotency key: one day. */
const idempotencyWindowMs = 86_400_000
/** If provisioning takes longer than this, the customer is told that it is delayed. The value is a design choice. */
const slowMs = 600_000
/** Retry delay while peers reject this node for clock skew. A wrong clock is usually corrected within minutes. */
const clockSkewRetryMs = 60_000
const twoAgents = 'two agents'
/**
 * Timeout for fetching an object from Stripe. It is below the 20 s for which Stripe waits for the response to a
 * webhook.
 */
const lookupTimeoutMs = 15_000

export class Provisioner {
  readonly #options: ProvisionerOptions
  readonly #provisionTask: Callable<SubscriptionInput, unknown>
  readonly #offboardTask: Callable<AgentInput, unknown>
  readonly #disputeTask: Callable<DisputeInput, unknown>
  readonly #emailTask: Callable<EmailInput, unknown>
  readonly #duplicateQuestion: Callable<SubscriptionInput, string>
  readonly #refundTask: Callable<RefundInput, unknown>

  constructor(options: ProvisionerOptions) {
    this.#options = options
    const { worker, refunds } = options
    const workflow = { key: ({ id }: SubscriptionInput): string => id, attempts: workflowAttempts }
    this.#provisionTask = worker.task(`${systemTaskPrefix}hire`, {
      ...workflow,
      run: (_input, attempt: Workflow) => this.#provision(attempt),
    })
    this.#offboardTask = worker.task(`${systemTaskPrefix}leave`, {
      ...workflow,
      key: ({ id, agent }: AgentInput) => `${id}/${agent}`,
      run: (_input, attempt: Workflow<AgentInput>) => this.#offboard(attempt),
    })
    this.#disputeTask = worker.task(`${systemTaskPrefix}dispute`, {
      ...workflow,
      key: ({ charge, agent }: DisputeInput) => `${charge}/${agent}`,
      run: (_input, attempt: Workflow<DisputeInput>) => this.#handleDispute(attempt),
    })
    this.#emailTask = worker.task(`${systemTaskPrefix}letter`, {
      key: ({ id, about, until = '' }: EmailInput) => `${id}/${about}${until}`,
      run: (input, attempt) => this.#sendEmail(input, attempt),
      once: { receipt: ({ id }: { readonly id: string }) => id, idempotencyWindowMs },
    })
    this.#duplicateQuestion = worker.question(duplicatePurchaseTaskName, {
      key: ({ id }: SubscriptionInput) => id,
      ask: ({ id }, purchase) =>
        `A customer bought plan ${(purchase as DuplicatePurchase).plan} twice within a day. Did they want two agents? ${linkOf(id)}`,
      options: ({ id }, purchase) => {
        const { canPayBack, ...money } = purchase as DuplicatePurchase
        return {
          [twoAgents]: 'The customer gets a second agent and keeps paying for both.',
          ...(canPayBack
            ? {
                [refundSecondPayment]: `The second subscription is cancelled, and the customer is refunded ${moneyText(money)}.`,
              }
            : { [refundManually]: `Skein does nothing. Cancel ${id} and refund ${moneyText(money)} at Stripe.` }),
        }
      },
    })
    this.#refundTask = worker.task(`${systemTaskPrefix}pay-back`, {
      key: ({ id, charge = id }: RefundInput) => charge,
      // A controller without the Stripe key for refunds defines no `run`, and so leaves the task to a controller that
      // has the key.
      ...(refunds && {
        // No idempotency key is sent, because with a key Stripe would replay a 500 response for a day. Retrying is
        // still safe: Stripe never refunds a charge twice.
        run: async ({ id }: RefundInput, { signal }: Attempt<RefundInput, unknown, ClientTransaction>) => {
          // Check that an operator has approved this refund. Any caller that may add tasks could have added this task
          // directly.
          const { decision, context } = (await options.space.tasks.get(`${duplicatePurchaseTaskName}/${id}`)) ?? {}
          if (decision?.choice !== refundSecondPayment)
            throw new RejectedError('the refund has not been approved', { nonRetryable: true })
          const { charge } = context as DuplicatePurchase
          const change = { signal, isIdempotent: true }
          await refunds.call(`${subscriptionPath}/${id}`, { method: 'DELETE', mayBeAbsent: true, ...change })
          if (charge === undefined) return { id: 'none', amount: 0 }
          const { data } = await refunds.call<{ data: readonly Refund[] }>(`/v1/refunds?charge=${charge}`, { signal })
          return data[0] ?? refunds.call<Refund>('/v1/refunds', { method: 'POST', form: { charge }, ...change })
        },
      }),
      once: {
        receipt: ({ id }: Refund) => id,
        idempotencyWindowMs: Infinity,
        link: 'https://dashboard.stripe.com/refunds/{receipt}',
      },
    })
  }

  /**
   * Records a subscription's current state and starts the workflows that this state calls for. `older` is a charge from
   * an earlier billing period, to be checked for refunds and disputes along with the latest charge.
   */
  async onSubscription(subscription: Subscription, older?: Charge): Promise<void> {
    const { entries, space } = this.#options
    const { id, cancel_at_period_end: isEnding, current_period_end: endS = 0 } = subscription
    const owner = this.#ownerOf(subscription)
    const agent = parseAgent(entries.read(agentPrefix + owner))
    const recorded = parsePayment(entries.read(paymentsPrefix + id))
    const plan = this.#planOf(subscription, agent?.plan)
    const { price, quantity: seats = 1 } = itemOf(subscription, plan) ?? {}
    const isProvisioned = agent?.billing?.subscription === id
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
    }
    if (agent !== undefined) {
      const agentInput = { id, agent: agent.agent }
      if (isProvisioned && hasEnded(subscription)) await this.#offboardTask.add(agentInput)
      // Add the tasks for the cancellation email and for disputes only if the payment record does not show that
      // cancellation or dispute yet. Deduplication by task id would not be enough, because finished tasks are
      // eventually deleted, whereas Stripe keeps reporting cancellations and disputes for up to a year.
      const until = new Date(1_000 * endS).toISOString().slice(0, 10)
      if (isProvisioned && isEnding && payment.ends !== recorded?.ends)
        await this.#emailTask.add({ id, about: 'until', until })
      for (const [charge, { disputed }] of Object.entries(charges))
        if (disputed && recorded?.charges?.[charge]?.disputed !== true)
          await this.#disputeTask.add({ ...agentInput, charge })
    }
    // Do not record a subscription that has no agent, unless some plan provisions agents automatically (has a `hire`
    // section). Such a subscription is for another product of the Stripe account.
    const isSelling = this.#plans().some(({ hire }) => hire !== undefined)
    const isForgotten = owner === undefined && (hasEnded(subscription) || !isSelling)
    if (isForgotten ? recorded !== undefined : !isEqual(payment, recorded)) {
      await space.transact(
        (tx) => {
          if (isForgotten) tx.delete(paymentsPrefix + id)
          else tx.run(paymentsPrefix + id, 'record', 'replace', { fields: payment })
        },
        { allowReserved: true },
      ).durable
    }
    // Start provisioning or change the plan only after the payment has been recorded, so that the payment is recorded
    // even if one of these steps is rejected. A rejected step is retried soon.
    if (
      agent === undefined &&
      isSubscriptionPaying(subscription) &&
      plan?.hire !== undefined &&
      recorded?.agent === undefined
    ) {
      await this.#provisionTask.add({ id }, plan.hire.exclusive === true ? { exclusive: true } : {})
    }
    const isPlanChanged = plan?.plan !== agent?.plan || seats !== (agent?.seats ?? 1)
    if (isProvisioned && plan !== undefined && isPlanChanged && !hasEnded(subscription))
      await this.#update(agent.agent, { plan: plan.plan, seats }, `subscription changed to plan ${plan.plan}`)
  }

  /**
   * Handles a Stripe event, which serves only as a hint to fetch the subscription. Also asks the reconciler to observe
   * the agent's payment now, since its next sweep may be minutes away.
   */
  async onEvent({ id: event, data: { object } }: StripeEvent): Promise<void> {
    const signal = AbortSignal.timeout(lookupTimeoutMs)
    const isAboutCharge = object.object !== 'subscription'
    const charge = isAboutCharge ? await this.#findCharge(object.charge ?? object.id, signal) : undefined
    const id = isAboutCharge ? charge?.invoice?.subscription : object.id
    // Ignore charges that belong to no subscription, since the account may also sell other products.
    if (typeof id !== 'string') return
    const subscription = await this.#find(id, signal)
    const agent = this.#ownerOf(subscription)
    await this.onSubscription(subscription, charge)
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
    const { client, space } = this.#options
    const { peers } = await client.call('peers', {})
    // Postpone provisioning if the peers that reject this node for clock skew outnumber the peers that are linked to
    // it. This node receives nothing from the rejecting peers, and one of them may already have created the agent.
    if (peers.filter(({ aheadMs }) => aheadMs !== undefined).length > peers.filter(({ linked }) => linked).length) {
      await attempt.note('waiting: peers reject this node for clock skew')
      await attempt.later(clockSkewRetryMs)
      return null
    }
    const subscription = await this.#find(id, attempt.signal)
    const plan = this.#planOf(subscription)
    let agent = this.#ownerOf(subscription)
    const isNew = agent === undefined && plan?.hire !== undefined && !hasEnded(subscription)
    // If this subscription was already escalated as a duplicate purchase, follow the operator's decision, whatever has
    // changed since.
    const escalated = (await space.tasks.get(`${duplicatePurchaseTaskName}/${id}`))?.context as
      | DuplicatePurchase
      | undefined
    const duplicate = escalated ?? (isNew ? await this.#doubleOf(subscription, plan, attempt.signal) : undefined)
    const choice = duplicate && (await attempt.do(this.#duplicateQuestion, { id }, { context: duplicate }))
    if (duplicate !== undefined && choice !== twoAgents) {
      if (choice !== refundSecondPayment) return 'duplicate purchase, to be refunded manually at the provider'
      const refund = { id, ...(duplicate.charge !== undefined && { charge: duplicate.charge }) }
      const { amount } = asFields(((await attempt.do(this.#refundTask, refund)) as EffectResult<Refund>).result)
      return `duplicate purchase, refunded ${moneyText({ ...duplicate, cents: Number(amount ?? 0) })}`
    }
    if (hasEnded(subscription)) return 'the subscription has ended'
    // This task was added for a plan with a `hire` section, but this controller sees no such plan. Either the plan has
    // not replicated here yet, or it has been deleted.
    if (plan?.hire === undefined) throw new Error('no plan with a `hire` section has this price')
    // The name is derived from the subscription, so all controllers choose the same one.
    const derivedName = `a-${id.replace(/^sub_/, '').slice(-10).toLowerCase()}`
    if (agent === undefined) {
      agent = (await this.#findFormerAgent(subscription, attempt.signal)) ?? derivedName
      const billing = { customer: subscription.customer, subscription: id }
      const seats = itemOf(subscription, plan)?.quantity ?? 1
      const [subscribed, reason] = [{ plan: plan.plan, billing, seats }, 'provisioned for a new subscription']
      if (this.#manifestOf(agent) === undefined) {
        const manifest = { tenant: subscription.customer, ...subscribed }
        await client.call('applyAgent', { space: space.name, name: agent, manifest, now: true, reason })
      } else await this.#update(agent, { ...subscribed, now: true }, reason)
      await space
        .as({ allowReserved: true })
        .record(paymentsPrefix + id)
        .set({ agent }).durable
    }
    await this.#emailTask.add({ id, about: 'slow' }, { notBefore: new Date(Date.now() + slowMs) })
    const welcomeTaskId = `${agent}/hello-${id}`
    const welcomeTask = await space.tasks.get(welcomeTaskId)
    if (welcomeTask === undefined)
      await space.tasks.add(welcomeTaskId, { input: firstTask(plan.hire.greet, agent !== derivedName) })
    // If an operator has cancelled the agent's welcome task, for instance because the agent cannot reply, finish
    // without sending the welcome email.
    if (welcomeTask?.state === 'cancelled') return agent
    if (welcomeTask?.state === 'done') await attempt.do(this.#emailTask, { id, about: 'hello' })
    else await attempt.later(0, welcomeTaskId)
    return agent
  }

  /**
   * The offboarding workflow. The agent has already stopped for lack of payment, so this only waits out the retention
   * period, returns the data and deletes it.
   */
  async #offboard(attempt: Workflow<AgentInput>): Promise<unknown> {
    const { id, agent } = attempt.input
    const { client, space } = this.#options
    const hasResubscribed = async (): Promise<boolean> => {
      const { value } = await space.record(agentPrefix + agent).get()
      return value !== undefined && asFields(value['billing'])['subscription'] !== id
    }
    if (!hasEnded(await this.#find(id, attempt.signal))) return 'the subscription has not ended'
    if (await hasResubscribed()) return 'resubscribed'
    await attempt.do(this.#emailTask, { id, about: 'goodbye' })
    await attempt.sleep('data', this.#retentionMs(agent))
    if (await hasResubscribed()) return 'resubscribed'
    await attempt.do(this.#emailTask, { id, about: 'data' })
    const reason = 'the subscription has ended'
    if (this.#manifestOf(agent) !== undefined) {
      await this.#update(agent, { onDelete: { keepVolume: '0s' } }, reason)
      await client.call('deleteAgent', { space: space.name, name: agent, reason })
      // The customer may have resubscribed since the last check. If so, release the agent's `stop` hold, which also
      // cancels the pending deletion.
      if (await hasResubscribed()) return client.call('releaseAgent', { space: space.name, name: agent, hold: 'stop' })
    }
    await purgeCustomerData(space, agent)
    await this.#options.links.revoke(id)
    return 'offboarded'
  }

  async #handleDispute(attempt: Workflow<DisputeInput>): Promise<unknown> {
    const { id, agent } = attempt.input
    const { client, space } = this.#options
    // Do not reword this question or its options. They are stored as the input of the question's task, and a change
    // would make every open dispute workflow fail.
    const text = `The customer of ${agent} disputes a payment. Stripe shows until when you can answer, and can end the subscription: ${linkOf(id)}. What is ${agent} to do meanwhile?`
    const choice = await attempt.ask('dispute', text, {
      'go on': `${agent} works on. You may lose the disputed money.`,
      pause: `${agent} stops until somebody starts it. The customer goes on paying, until you end that at Stripe.`,
    })
    if (choice === 'pause') {
      const reason = 'the payment is disputed'
      await client.call('holdAgent', { space: space.name, name: agent, hold: 'stop', reason })
    }
    return choice
  }

  async #sendEmail(
    { id, about, until = '' }: EmailInput,
    attempt: Workflow<EmailInput>,
  ): Promise<{ readonly id: string }> {
    const { entries, links, mail, space, stripe } = this.#options
    const { signal } = attempt
    // Any caller that may add the task chooses its input.
    if (!isEmailKind(about))
      throw new RejectedError(`unsupported kind of email: ${String(about)}`, { nonRetryable: true })
    const agent = [...entries.keysUnder(agentPrefix)].find(
      (name) => asFields(this.#manifestOf(name)?.['billing'])['subscription'] === id,
    )
    if (agent === undefined) throw new RejectedError(`subscription ${id} pays for no agent`, { nonRetryable: true })
    const hello = (await space.tasks.get(`${agent}/hello-${id}`)) ?? { state: undefined, result: undefined }
    if (mail === undefined || (about === 'slow' && hello.state === 'done')) return { id: 'none' }
    const subscription = await this.#find(id, signal)
    if (about === 'slow' && hasEnded(subscription)) return { id: 'none' }
    if ((about === 'goodbye' || about === 'data') && !hasEnded(subscription))
      throw new RejectedError(`subscription ${id} has not ended`, { nonRetryable: true })
    const { customer } = subscription
    // Fetch the customer's email address from Stripe now. It is kept out of the task's input, because task inputs are
    // replicated to every node.
    const { email } = await stripe.call<Customer>(`/v1/customers/${customer}`, { signal })
    const data = about === 'data' ? await exportCustomerData(space, agent) : {}
    const buy = about === 'goodbye' ? this.#planFor(agent)?.hire?.buy : undefined
    // The resubscribe link identifies the customer by a secret. The subscription id would not be safe, because the
    // agent knows that id and could disclose it.
    const resubscribeUrl = buy && `${buy}${buy.includes('?') ? '&' : '?'}client_reference_id=${await links.issue(id)}`
    const facts = {
      agent,
      welcome: valueText(hello.result),
      until,
      resubscribeUrl,
      retentionMs: this.#retentionMs(agent),
    }
    const markUnreachable = async (unreached: string): Promise<{ readonly id: string }> => {
      // Record that the email could not be delivered, and do not fail the task. The agent still works, and an operator
      // can contact the customer another way.
      await space
        .as({ allowReserved: true })
        .record(paymentsPrefix + id)
        .set({ unreached }).durable
      return { id: 'refused' }
    }
    if (typeof email !== 'string') return markUnreachable('the customer has no email address')
    const message: Email = {
      about,
      to: email,
      ...composeEmail(about, { ...facts, entries: Object.keys(data).length }),
      ...(about === 'data' && { attachments: [{ filename: `${agent}.json`, content: JSON.stringify(data) }] }),
    }
    try {
      return await mail(message, attempt)
    } catch (error) {
      // Remove the email address from the error text, because task errors are replicated to every node.
      const redacted = errorText(error).replaceAll(email, 'the address')
      if (!(error instanceof RejectedError)) throw new Error(redacted)
      if (error.isNonRetryable) return markUnreachable(redacted)
      throw new RejectedError(redacted)
    }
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
    for (const { id: taskId, input, context } of (
      await tasks.list({ name: duplicatePurchaseTaskName, state: 'escalated' })
    ).tasks) {
      const { id } = input as unknown as SubscriptionInput
      const { charge, canPayBack } = context as DuplicatePurchase
      const signal = AbortSignal.timeout(lookupTimeoutMs)
      const subscription = await this.#find(id, signal)
      const { id: last, amount_refunded: refundedCents = 0 } = subscription.latest_invoice?.charge ?? {}
      const other = canPayBack ? refundSecondPayment : refundManually
      // If the customer has already been refunded at Stripe, close the escalation with the refund decision. First check
      // that the refunded charge is the one that the escalation is about. If a different charge was refunded, the
      // decision would trigger a new refund, which only an operator may approve.
      if (hasEnded(subscription) && refundedCents > 0 && last === charge)
        await tasks.decide(taskId, other, 'it was refunded at the provider')
      else if (!hasEnded(subscription) && !(await this.#isDouble(subscription, signal)))
        await tasks.decide(taskId, twoAgents, 'the customer cancelled the other subscription')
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
  ): Promise<DuplicatePurchase | undefined> {
    if (!(await this.#isDouble(subscription, signal))) return undefined
    const { id: charge, amount: cents = 0, currency = '' } = subscription.latest_invoice?.charge ?? {}
    const canPayBack = this.#options.refunds !== undefined
    return { plan, cents, currency, canPayBack, ...(charge !== undefined && { charge }) }
  }

  /** Finds the former agent of a returning customer, by the link in their last email or by their customer id. */
  async #findFormerAgent({ id, customer }: Subscription, signal: AbortSignal): Promise<string | undefined> {
    const { entries, links, stripe } = this.#options
    const query = `subscription=${id}`
    const { data } = await stripe.call<{ data: readonly Session[] }>(`/v1/checkout/sessions?${query}`, { signal })
    const reference = data[0]?.client_reference_id
    const known = [...entries.keysUnder(paymentsPrefix)]
    const linked = typeof reference === 'string' ? await links.find(reference, known) : undefined
    for (const name of known) {
      if (name !== linked && parsePayment(entries.read(paymentsPrefix + name))?.customer !== customer) continue
      const agent = this.#ownerOf({ id: name, customer: '' })
      if (agent === undefined) continue
      // The payment record only suggests a candidate. Stripe decides whose subscription it is and whether it is over,
      // because the record may be stale or forged.
      const former = await this.#find(name, signal)
      const isTheirs = name === linked || former.customer === customer
      if (isTheirs && (hasEnded(former) || former.cancel_at_period_end)) return agent
    }
    return undefined
  }

  #ownerOf(subscription: Pick<Subscription, 'id' | 'customer'>): string | undefined {
    return subscriptionOwnerLookup(this.#options.entries, this.#options.settings)(subscription)
  }

  #plans(): readonly AgentPlan[] {
    const { entries } = this.#options
    return [...entries.keysUnder(planPrefix)].flatMap((name) => parsePlan(entries.read(planPrefix + name)) ?? [])
  }

  /**
   * Returns the plan for the subscription's price. If several plans have that price, an existing agent keeps its
   * current plan, `own`, and a new agent gets the plan that has a `hire` section.
   */
  #planOf({ items }: Subscription, own?: string): AgentPlan | undefined {
    const plans = this.#plans().filter(({ price }) => items.data.some((item) => item.price.id === price))
    return plans.find(({ plan }) => plan === own) ?? plans.find(({ hire }) => hire !== undefined) ?? plans[0]
  }

  #manifestOf(agent: string): Fields | undefined {
    const record = this.#options.entries.read(agentPrefix + agent)
    return record === undefined ? undefined : manifestFieldsOf(asFields(record))
  }

  #planFor(agent: string): AgentPlan | undefined {
    return parsePlan(this.#options.entries.read(`${planPrefix}${valueText(this.#manifestOf(agent)?.['plan'])}`))
  }

  #retentionMs(agent: string): number {
    return spanMs(this.#planFor(agent)?.hire?.keepData ?? defaultKeepData)
  }

  /**
   * Sets fields of an existing agent, as a new revision. Applying a manifest would not do: it would replace the
   * operator's as the base of the three-way merge, and fail if a smaller plan no longer allows all of it.
   */
  async #update(agent: string, fields: Fields, reason: string): Promise<void> {
    const { space, entries, author: by } = this.#options
    const update = async (tx: ClientTransaction): Promise<void> => {
      const [record, history] = [tx.record(agentPrefix + agent), tx.log(revisionsKey('agent', agent))]
      const { value } = await record.get()
      if (value === undefined) throw new Error(`agent ${agent} has been deleted`)
      const after = { ...asFields(value), ...fields }
      if (isEqual(after, value)) return
      const plan = parsePlan(entries.read(planPrefix + valueText(fields['plan'] ?? '')))
      // The agent must be able to run on a new plan, but may exceed its limits.
      if (plan !== undefined)
        checkWithPlan({ ...(after as unknown as AgentManifest), channels: {}, tools: {}, models: {} }, plan)
      const { number = 0 } = parseRevisions((await history.get()).value).at(-1) ?? {}
      record.set(fields)
      const revision = { number: number + 1, by, at: Date.now(), reason, fields: manifestFieldsOf(after) }
      tx.run(history.key, 'log', 'append', { values: [revision], keep: maxRevisions })
    }
    await space.transact(update, { allowReserved: true, reason }).durable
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

// A customer's data: the entries and the tasks of their agent. It is exported and then purged when they leave.

const entriesPrefixOf = (agent: string): string => `agent/${agent}/`
const tasksPrefixOf = (agent: string): string => keyOfTask(`${agent}/`)

/** Returns the data by key. A task is exported as its input, state and result. */
async function exportCustomerData(space: ClientSpace, agent: string): Promise<Record<string, unknown>> {
  const data: Record<string, unknown> = {}
  for await (const { key, value } of space.entries(entriesPrefixOf(agent))) data[key] = value
  for await (const { key } of space.entries(tasksPrefixOf(agent))) {
    const task = await space.tasks.get(idOfTask(key))
    if (task !== undefined) data[key] = { input: task.input, state: task.state, result: task.result }
  }
  return data
}

/** Removes the data from the entries, histories and files of all nodes. Unreachable nodes do so when they return. */
async function purgeCustomerData(space: ClientSpace, agent: string): Promise<void> {
  const prefixes = [entriesPrefixOf(agent), tasksPrefixOf(agent)]
  await space.as({ reason: 'the customer has left' }).purge({ prefixes }, { force: true, timeoutMs: 0 })
}
