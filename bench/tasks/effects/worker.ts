/** The process that makes refunds with one engine. It is killed while it works. */
import { flushCompileCache } from 'node:module'
import { answer } from './calls.ts'
import { costOf, type Cost, type Sample } from './cost.ts'
import type { Order, Shown, Worker } from './engine.ts'
import { engineNamed } from './engines.ts'
import { Payments } from './payments.ts'

const [name, paymentsPort] = process.argv.slice(2)
const payments = new Payments(Number(paymentsPort))
const loading = engineNamed(name).load()
// The process is killed before Node would store what it compiled.
void loading.then(() => flushCompileCache())
let worker: Worker | undefined

function opened(): Worker {
  if (worker === undefined) throw new Error('the worker is not open')
  return worker
}

const handlers = {
  async open({ store, atOnce }: { readonly store: string; readonly atOnce: number }): Promise<void> {
    worker = await (await loading).openWorker({ store, atOnce, payments })
  },
  async submit(orders: readonly Order[]): Promise<void> {
    await opened().submit(orders)
  },
  async shown(): Promise<readonly Shown[]> {
    return opened().shown()
  },
  async cost(sample: Sample): Promise<Cost> {
    return costOf(opened(), payments, sample)
  },
}
export type WorkerCalls = typeof handlers

answer(handlers)
