/** The process that makes refunds with one engine. It is killed while it works. */
import { flushCompileCache } from 'node:module'
import { serveCalls } from './calls.ts'
import { costOf, type Cost, type Sample } from './cost.ts'
import type { Order, OrderRecord, Worker } from './engine.ts'
import { engineNamed } from './engines.ts'
import { Payments } from './payments.ts'

const [name, paymentsPort] = process.argv.slice(2)
const payments = new Payments(Number(paymentsPort))
const loading = engineNamed(name).load()
// The process is killed before Node would write its compile cache.
void loading.then(() => flushCompileCache())
let worker: Worker | undefined

function opened(): Worker {
  if (worker === undefined) throw new Error('the worker is not open')
  return worker
}

const handlers = {
  async open({ store, concurrency }: { readonly store: string; readonly concurrency: number }): Promise<void> {
    worker = await (await loading).openWorker({ store, concurrency, payments })
  },
  async submit(orders: readonly Order[]): Promise<void> {
    await opened().submit(orders)
  },
  async records(): Promise<readonly OrderRecord[]> {
    return opened().records()
  },
  async cost(sample: Sample): Promise<Cost> {
    return costOf(opened(), payments, sample)
  },
}
export type WorkerCalls = typeof handlers

serveCalls(handlers)
