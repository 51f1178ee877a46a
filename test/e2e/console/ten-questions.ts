/**
 * A usability test: a node with ten escalations, each raised by a real worker that hit a fault in a fake provider. An
 * operator who has never seen the console should decide nine of them correctly.
 * `node test/e2e/console/ten-questions.ts [PORT]` prints the URL, and finally the score.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { createWorker, type ObservedResource, type ResourceAdapter } from '../../../packages/worker/index.ts'
import { stripeSubscriptions } from '../../../packages/agents/adapters/index.ts'
import { fakeStripe } from '../../../packages/agents/fakes/stripe.ts'
import { createHttp } from '../../../src/service/http/create-http-api.ts'
import type { SkeinNode } from '../../../src/node/node.ts'
import { openNodeWithPlugins } from '../../support/node-with-plugins.ts'

export interface TenQuestions extends AsyncDisposable {
  readonly url: string
  readonly node: SkeinNode
  /** Returns the number of decisions so far, and which of them are correct. */
  graded(): Promise<{ readonly answered: number; readonly right: readonly string[]; readonly wrong: readonly string[] }>
}

/** The correct decisions by task id prefix, each with the evidence for it. */
export const rightAnswers: Readonly<Record<string, RegExp>> = {
  // Stripe created the subscription, but the response was lost. A lookup finds it.
  'subscribe/acme': /^done sub_/,
  // Stripe failed before it did anything. A lookup finds nothing.
  'subscribe/globex': /^repeat$/,
  // The provider accepted the message, lost it, and shows nothing.
  'mail/ada@example.com': /^repeat$/,
  // One refund was requested, and two were made.
  'refund/o-4417': /^undo re_/,
  // Ninety are due, and nine thousand would be paid.
  'payout/inv-7': /^no$/,
  'payout/inv-8': /^yes$/,
  // The customer was deleted, so a retry cannot succeed.
  'survey/customer-31': /^drop$/,
  // Its fields show that it belongs to another team.
  'machine:choice/cloud:ci-runner': /^leave$/,
  'subscription:choice/stripe:sub_': /^leave$/,
  // All machines seem to be gone at once, while their provider reports an outage.
  'server:choice/*/missing': /^leave$/,
}

const space = 'cloud'

export async function openTenQuestions(port = 0): Promise<TenQuestions> {
  const node = await openNodeWithPlugins({ memory: true, agent: 'operator' })
  const stripe = await fakeStripe()
  stripe.state.prices['team'] = 4_900
  for (const id of ['acme', 'globex'])
    stripe.state.customers.push({ id, created: 1, email: null, name: id, invoice_settings: {} })
  const worker = createWorker(node.space(space))
  const { tasks } = node.space(space)

  const headers = { authorization: 'Bearer sk_test_1' }
  const subscriptions = `${stripe.url}/v1/subscriptions`
  const subscribe = worker.task('subscribe', {
    key: ({ customer }: { customer: string; plan: string }) => customer,
    attempts: 1,
    run: async ({ customer, plan }): Promise<{ id: string }> => {
      const body = new URLSearchParams({ customer, 'items[0][price]': plan, 'metadata[skein]': customer })
      const response = await fetch(subscriptions, { method: 'POST', headers, body })
      if (!response.ok) throw new Error(`Stripe answered ${response.status}`)
      return (await response.json()) as { id: string }
    },
    once: {
      receipt: ({ id }) => id,
      find: async ({ customer }) => {
        const response = await fetch(`${subscriptions}?${new URLSearchParams({ customer }).toString()}`, { headers })
        return ((await response.json()) as { data: readonly { id: string }[] }).data[0]
      },
      visibilityDelayMs: 0,
      link: 'https://dashboard.stripe.com/subscriptions/{receipt}',
    },
  })
  stripe.fail('lost-response')
  await subscribe({ customer: 'acme', plan: 'team' }).catch(() => undefined)
  stripe.fail('server-error', { on: 'writes' })
  await subscribe({ customer: 'globex', plan: 'team' }).catch(() => undefined)

  const mail = worker.task('mail', {
    key: ({ to }: { to: string; text: string }) => to,
    run: (): { id?: string } => ({}),
    once: { receipt: ({ id }) => id, find: async () => undefined, visibilityDelayMs: 0, receiptWithinMs: 1 },
  })
  await mail.add({ to: 'ada@example.com', text: 'Your machine is ready' })

  // A duplicate refund: the first attempt was slow, and reported after an operator had ordered a repeat.
  const refund = { input: { order: 'o-4417', amount: 40 }, effect: {}, undo: true }
  await tasks.add('refund/o-4417', refund)
  const first = await tasks.next(['refund'])
  await tasks.finish('refund/o-4417', first?.attempt ?? '', { isUnknown: true, error: 'timeout' })
  await tasks.decide('refund/o-4417', 'repeat')
  const second = await tasks.next(['refund'])
  await tasks.finish('refund/o-4417', first?.attempt ?? '', { result: null, receipt: 're_51' })
  await tasks.finish('refund/o-4417', second?.attempt ?? '', { result: null, receipt: 're_77' })

  const payout = worker.task('payout', {
    key: ({ invoice }: { invoice: string; due: number; pays: number }) => invoice,
    approve: () => true,
    run: ({ invoice }) => ({ id: `po_${invoice}` }),
    once: { receipt: ({ id }) => id },
  })
  await payout.add({ invoice: 'inv-7', due: 90, pays: 9_000 })
  await payout.add({ invoice: 'inv-8', due: 120, pays: 120 })

  const survey = worker.task('survey', {
    key: (customer: string) => customer,
    attempts: 1,
    run: () => Promise.reject(new Error('this customer has left, and was deleted for good')),
  })
  await survey.add('customer-31')

  const cloud: ResourceAdapter = {
    async *list(): AsyncGenerator<ObservedResource> {
      yield { id: 'ci-runner', fields: { owner: 'the web team', note: 'do not touch, runs our tests' } }
    },
  }
  const soon = { graceMs: 0, everyMs: 2_000 }
  worker.reconciler('machine', { adapters: { cloud }, repair: ['unowned'], ...soon })
  stripe.state.subscriptions.push({
    id: 'sub_coffee',
    object: 'subscription',
    created: 1,
    customer: 'our own office',
    status: 'active',
    cancel_at_period_end: false,
    items: { object: 'list', data: [{ id: 'si_9', price: { id: 'coffee beans' }, quantity: 1 }], has_more: false },
    metadata: {},
  })
  worker.reconciler('subscription', {
    adapters: { stripe: stripeSubscriptions({ key: 'sk_test_1', url: stripe.url }) },
    // Subscriptions created by `subscribe` are legitimate, although they have no desired state.
    authority: { exists: 'stripe' },
    repair: ['unowned'],
    ...soon,
  })
  node.space(space).transact((tx) => {
    for (let at = 1; at <= 30; at++) tx.record(`want/server/customer-${at}`).set({ size: 'small' })
  })
  const servers: ResourceAdapter = {
    async *list(): AsyncGenerator<ObservedResource> {},
    create: async (desiredId, fields) => ({ id: desiredId, desiredId, fields }),
  }
  worker.reconciler('server', { adapters: { servers }, repair: ['missing'], ...soon })

  const stop = new AbortController()
  const working = worker.work({ concurrency: 4, signal: stop.signal })
  const asking = async (): Promise<number> => (await tasks.list({ state: 'escalated' })).tasks.length
  while ((await asking()) < Object.keys(rightAnswers).length) await sleep(50)
  const server = await createHttp({ node, auth: 'none', port })
  return {
    url: `${server.url}/`,
    node,
    async graded() {
      const decisions = new Map<string, string>()
      for await (const { what, id, details } of node.conflicts.audit({ space })) {
        const { task } = details as { readonly task?: string }
        if (what !== 'closed' || task === undefined) continue
        const value = node.conflicts.get(id, { space })?.decisions.at(-1)?.choice.value
        if (typeof value === 'string') decisions.set(task, value)
      }
      // The first decision on the refund is part of the setup.
      if (decisions.get('refund/o-4417') === 'repeat') decisions.delete('refund/o-4417')
      const ids = [...decisions.keys()]
      const marks = Object.entries(rightAnswers).flatMap(([name, right]) => {
        const id = ids.find((candidate) => candidate.startsWith(name))
        return id === undefined ? [] : [{ id, isRight: right.test(decisions.get(id) ?? '') }]
      })
      const idsOf = (isRight: boolean): string[] => marks.filter((mark) => mark.isRight === isRight).map(({ id }) => id)
      return { answered: marks.length, right: idsOf(true), wrong: idsOf(false) }
    },
    async [Symbol.asyncDispose]() {
      stop.abort()
      await working
      await server.close()
      await node.close()
      await stripe[Symbol.asyncDispose]()
    },
  }
}

if (import.meta.main) {
  await using stage = await openTenQuestions(Number(process.argv[2] ?? 0))
  console.log(`Answer the ten questions under Conflicts: ${stage.url}`)
  const isStopped = new Promise((resolve) => process.once('SIGINT', resolve)).then(() => true)
  let answers = await stage.graded()
  while (answers.answered < 10 && !(await Promise.race([isStopped, sleep(1_000, false)]))) {
    answers = await stage.graded()
  }
  const { right, wrong } = await stage.graded()
  console.log(`${right.length} right, ${wrong.length} wrong${wrong.length > 0 ? `: ${wrong.join(', ')}` : ''}`)
}
