/** Kills the workers of an engine in the middle of their refunds, and compares the engine's record with the provider's book. */
import { setTimeout as sleep } from 'node:timers/promises'
import { accounts, type Account, type Order, type Shown } from './engine.ts'
import type { Stage } from './stage.ts'

/** New orders in each account, for each worker. */
export const ordersEach = 5
/** A worker is killed at most this long after its first request. A refund takes 40 ms. */
const lifeMs = 120
/** A worker without work, since its engine waits before it repeats anything, is killed after this time. */
const idleMs = 15_000

export interface Campaign {
  readonly kills: number
  /** How long the last worker may take to finish everything that is left. */
  readonly finishMs: number
}

/** How the orders end. One order can end in several of these ways. */
export const endings = [
  'refunded twice, silently',
  'refunded twice, known',
  'never refunded',
  'refunded without a receipt',
  'uncertain, known',
  'not finished in time',
] as const

/** The number of orders that ended in each way. */
export type Ends = Readonly<Record<(typeof endings)[number], number>>

export async function kill(stage: Stage, { kills, finishMs }: Campaign): Promise<Readonly<Record<Account, Ends>>> {
  const { provider } = stage
  const orders: Order[] = []
  let next = stage.load()
  for (let life = 0; life < kills; life++) {
    const worker = next
    await stage.open(worker, accounts.length * ordersEach)
    next = stage.load()
    const added = accounts.flatMap((account) =>
      Array.from({ length: ordersEach }, (_, at) => ({ id: `${life}-${account}-${at}`, account })),
    )
    orders.push(...added)
    const working = new Promise<void>((resolve) => (provider.onRequest = resolve))
    await worker.call('submit', added)
    await Promise.race([working, sleep(idleMs)])
    await sleep(Math.random() * lifeMs)
    await worker.kill()
  }
  await stage.open(next, accounts.length * ordersEach)
  const shown = await finished(() => next.call('shown', undefined), finishMs)
  await next.kill()
  const endsIn = (account: Account): Ends =>
    endsOf(
      orders.filter((order) => order.account === account),
      shown,
      (order) => provider.refundsOf(order),
    )
  return { blind: endsIn('blind'), keys: endsIn('keys'), asked: endsIn('asked') }
}

/** Resolves when everything is over or raised, or when the time has passed. */
async function finished(look: () => Promise<readonly Shown[]>, withinMs: number): Promise<readonly Shown[]> {
  const endMs = Date.now() + withinMs
  for (;;) {
    const shown = await look()
    if (shown.every(({ isOver, raised }) => isOver || raised !== undefined) || Date.now() > endMs) return shown
    await sleep(1_000)
  }
}

/** `refundsOf` says how often the provider refunded an order. */
export function endsOf(orders: readonly Order[], shown: readonly Shown[], refundsOf: (order: string) => number): Ends {
  const byId = new Map(shown.map((one) => [one.id, one]))
  const all = orders.map(({ id }) => {
    // An engine that has forgotten an order will do nothing more.
    const { isOver, receipt, raised } = byId.get(id) ?? { isOver: true }
    const state = raised ?? (isOver ? 'over' : 'open')
    return { refunds: refundsOf(id), state, hasReceipt: receipt !== undefined }
  })
  const count = (fits: (one: (typeof all)[number]) => boolean): number => all.filter(fits).length
  return {
    'refunded twice, silently': count(({ refunds, state }) => refunds > 1 && state !== 'twice'),
    'refunded twice, known': count(({ refunds, state }) => refunds > 1 && state === 'twice'),
    'never refunded': count(({ refunds, state }) => refunds === 0 && state === 'over'),
    'refunded without a receipt': count(
      ({ refunds, state, hasReceipt }) => refunds > 0 && state === 'over' && !hasReceipt,
    ),
    'uncertain, known': count(({ state }) => state === 'unknown'),
    'not finished in time': count(({ state }) => state === 'open'),
  }
}
