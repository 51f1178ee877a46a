/**
 * A node with ten questions about things outside, each made by a real program that met a real fault of a stand-in. A reader who has never seen
 * the console should answer nine of them rightly. `node test/e2e/console/ten-questions.ts [PORT]` prints the address, and the result at the end.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { openWorld, stripeSubscriptions, type Found, type System } from '../../../packages/world/index.ts'
import { fakeStripe } from '../../../packages/world/systems/fakes/stripe.ts'
import { createHttp } from '../../../src/service/http/http.ts'
import type { SkeinNode } from '../../../src/node/node.ts'
import { openNode } from '../../../src/node/open/open.ts'

export interface TenQuestions extends AsyncDisposable {
  readonly url: string
  readonly node: SkeinNode
  /** The number of answers so far, and of those that are right. */
  graded(): Promise<{ readonly answered: number; readonly right: readonly string[]; readonly wrong: readonly string[] }>
}

/** By the beginning of the task's id: the right answers, and what tells so. */
export const rightAnswers: Readonly<Record<string, RegExp>> = {
  // Stripe made the subscription, and its answer was lost. A look shows it.
  'subscribe/acme': /^done sub_/,
  // Stripe failed before it did anything. A look shows that there is nothing.
  'subscribe/globex': /^repeat$/,
  // The provider accepted the message, lost it, and shows nothing.
  'mail/ada@example.com': /^repeat$/,
  // One refund was wanted, and two were made.
  'refund/o-4417': /^undo re_/,
  // Ninety are due, and nine thousand would be paid.
  'payout/inv-7': /^no$/,
  'payout/inv-8': /^yes$/,
  // The customer is gone for good, so that another attempt is of no use.
  'survey/customer-31': /^drop$/,
  // It belongs to others, and says so.
  'machine:choice/cloud:ci-runner': /^leave$/,
  'subscription:choice/stripe:sub_': /^leave$/,
  // All machines seem to be gone at once, while their provider reports an outage.
  'server:choice/*/missing': /^leave$/,
}

const space = 'cloud'

export async function openTenQuestions(port = 0): Promise<TenQuestions> {
  const node = await openNode({ memory: true, agent: 'operator' })
  const stripe = await fakeStripe()
  stripe.state.prices['team'] = 4_900
  for (const id of ['acme', 'globex'])
    stripe.state.customers.push({ id, created: 1, email: null, name: id, invoice_settings: {} })
  const world = openWorld(node.space(space))
  const { tasks } = node.space(space)

  const headers = { authorization: 'Bearer sk_test_1' }
  const subscriptions = `${stripe.url}/v1/subscriptions`
  const subscribe = world.task('subscribe', {
    key: ({ customer }: { customer: string; plan: string }) => customer,
    attempts: 1,
    run: async ({ customer, plan }): Promise<{ id: string }> => {
      const body = new URLSearchParams({ customer, 'items[0][price]': plan, 'metadata[skein]': customer })
      const answer = await fetch(subscriptions, { method: 'POST', headers, body })
      if (!answer.ok) throw new Error(`Stripe answered ${answer.status}`)
      return (await answer.json()) as { id: string }
    },
    once: {
      receipt: ({ id }) => id,
      find: async ({ customer }) => {
        const answer = await fetch(`${subscriptions}?${new URLSearchParams({ customer }).toString()}`, { headers })
        return ((await answer.json()) as { data: readonly { id: string }[] }).data[0]
      },
      findAfterMs: 0,
      link: 'https://dashboard.stripe.com/subscriptions/{receipt}',
    },
  })
  stripe.fail('silent')
  await subscribe({ customer: 'acme', plan: 'team' }).catch(() => undefined)
  stripe.fail('broken', { on: 'writes' })
  await subscribe({ customer: 'globex', plan: 'team' }).catch(() => undefined)

  const mail = world.task('mail', {
    key: ({ to }: { to: string; text: string }) => to,
    run: (): { id?: string } => ({}),
    once: { receipt: ({ id }) => id, find: async () => undefined, findAfterMs: 0, receiptWithinMs: 1 },
  })
  await mail.add({ to: 'ada@example.com', text: 'Your machine is ready' })

  // Two workers at the same refund: the first one was slow, and its answer came after somebody had it repeated.
  const refund = { input: { order: 'o-4417', amount: 40 }, effect: {}, undo: true }
  await tasks.add('refund/o-4417', refund)
  const first = await tasks.next(['refund'])
  await tasks.finish('refund/o-4417', first?.attempt ?? '', { isUnknown: true, error: 'timeout' })
  await tasks.answer('refund/o-4417', 'repeat')
  const second = await tasks.next(['refund'])
  await tasks.finish('refund/o-4417', first?.attempt ?? '', { result: null, receipt: 're_51' })
  await tasks.finish('refund/o-4417', second?.attempt ?? '', { result: null, receipt: 're_77' })

  const payout = world.task('payout', {
    key: ({ invoice }: { invoice: string; due: number; pays: number }) => invoice,
    approve: () => true,
    run: ({ invoice }) => ({ id: `po_${invoice}` }),
    once: { receipt: ({ id }) => id },
  })
  await payout.add({ invoice: 'inv-7', due: 90, pays: 9_000 })
  await payout.add({ invoice: 'inv-8', due: 120, pays: 120 })

  const survey = world.task('survey', {
    key: (customer: string) => customer,
    attempts: 1,
    run: () => Promise.reject(new Error('this customer has left, and was deleted for good')),
  })
  await survey.add('customer-31')

  const cloud: System = {
    async *list(): AsyncGenerator<Found> {
      yield { id: 'ci-runner', fields: { owner: 'the web team', note: 'do not touch, runs our tests' } }
    },
  }
  const soon = { graceMs: 0, everyMs: 2_000 }
  world.reconciler('machine', { systems: { cloud }, repair: ['unowned'], ...soon })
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
  world.reconciler('subscription', {
    systems: { stripe: stripeSubscriptions({ key: 'sk_test_1', url: stripe.url }) },
    // Those that `subscribe` makes are wanted by their customers.
    authority: { exists: 'stripe' },
    repair: ['unowned'],
    ...soon,
  })
  node.space(space).transact((tx) => {
    for (let at = 1; at <= 30; at++) tx.record(`want/server/customer-${at}`).set({ size: 'small' })
  })
  const servers: System = {
    async *list(): AsyncGenerator<Found> {},
    create: async (of, fields) => ({ id: of, of, fields }),
  }
  world.reconciler('server', { systems: { servers }, repair: ['missing'], ...soon })

  const stop = new AbortController()
  const working = world.work({ atOnce: 4, signal: stop.signal })
  const asking = async (): Promise<number> => (await tasks.list({ state: 'asking' })).tasks.length
  while ((await asking()) < Object.keys(rightAnswers).length) await sleep(50)
  const server = await createHttp({ node, port })
  return {
    url: `${server.url}/`,
    node,
    async graded() {
      const given = new Map<string, string>()
      for await (const { what, details } of node.conflicts.audit({ space })) {
        const { task, value } = details as { readonly task?: string; readonly value?: unknown }
        // The first answer about the refund belongs to its story.
        if (what === 'settled' && task !== undefined && typeof value === 'string') given.set(task, value)
      }
      if (given.get('refund/o-4417') === 'repeat') given.delete('refund/o-4417')
      const ids = [...given.keys()]
      const marks = Object.entries(rightAnswers).flatMap(([name, right]) => {
        const id = ids.find((one) => one.startsWith(name))
        return id === undefined ? [] : [{ id, isRight: right.test(given.get(id) ?? '') }]
      })
      const of = (isRight: boolean): string[] => marks.filter((one) => one.isRight === isRight).map(({ id }) => id)
      return { answered: marks.length, right: of(true), wrong: of(false) }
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
  console.log(`Answer the ten questions in the inbox: ${stage.url}`)
  const isStopped = new Promise((resolve) => process.once('SIGINT', resolve)).then(() => true)
  let answers = await stage.graded()
  while (answers.answered < 10 && !(await Promise.race([isStopped, sleep(1_000, false)]))) {
    answers = await stage.graded()
  }
  const { right, wrong } = await stage.graded()
  console.log(`${right.length} right, ${wrong.length} wrong${wrong.length > 0 ? `: ${wrong.join(', ')}` : ''}`)
}
