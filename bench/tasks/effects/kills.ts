/**
 * Kills an engine's workers in the middle of their refunds, and compares the engine's records with the provider's
 * ledger.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { accounts, type Account, type Order, type OrderRecord } from './engine.ts'
import type { Stage } from './stage.ts'

/** The number of new orders per account and worker. */
export const ordersEach = 5
/** A worker is killed at most this long after its first request. A refund takes 40 ms. */
const maxLifetimeMs = 120
/** A worker that stays idle, because its engine waits before retrying, is killed after this time. */
const idleMs = 15_000

export interface Campaign {
  readonly kills: number
  /** How long the last worker may take to finish everything that is left. */
  readonly finishMs: number
}

/** The possible outcomes of an order. One order can have several. */
export const endings = [
  'refunded twice, silently',
  'refunded twice, known',
  'never refunded',
  'refunded without a receipt',
  'uncertain, known',
  'not finished in time',
] as const

/** The number of orders with each outcome. */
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
    await sleep(Math.random() * maxLifetimeMs)
    await worker.kill()
  }
  await stage.open(next, accounts.length * ordersEach)
  const records = await finished(() => next.call('records', undefined), finishMs)
  await next.kill()
  const endsIn = (account: Account): Ends =>
    endsOf(
      orders.filter((order) => order.account === account),
      records,
      (order) => provider.refundsOf(order),
    )
  return { blind: endsIn('blind'), keys: endsIn('keys'), asked: endsIn('asked') }
}

/** Resolves when every order is finished or escalated, or after `withinMs`. */
async function finished(
  poll: () => Promise<readonly OrderRecord[]>,
  withinMs: number,
): Promise<readonly OrderRecord[]> {
  const endMs = Date.now() + withinMs
  for (;;) {
    const records = await poll()
    if (records.every(({ isOver, escalated }) => isOver || escalated !== undefined) || Date.now() > endMs)
      return records
    await sleep(1_000)
  }
}

/** `refundsOf` returns how many times the provider refunded an order. */
export function endsOf(
  orders: readonly Order[],
  records: readonly OrderRecord[],
  refundsOf: (order: string) => number,
): Ends {
  const byId = new Map(records.map((record) => [record.id, record]))
  const all = orders.map(({ id }) => {
    // An engine that has no record of an order will take no further action.
    const { isOver, receipt, escalated } = byId.get(id) ?? { isOver: true }
    const state = escalated ?? (isOver ? 'over' : 'open')
    return { refunds: refundsOf(id), state, hasReceipt: receipt !== undefined }
  })
  const count = (matches: (item: (typeof all)[number]) => boolean): number => all.filter(matches).length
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
