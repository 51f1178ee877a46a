/** An agent that runs one transaction after another, and records what the last run of each function read and wrote. */
import { SkeinError } from '../../src/base/errors.ts'
import type { Prng } from '../../src/base/prng.ts'
import { outcomeOf, type Connection } from './agent.ts'
import type { Space } from './caller.ts'
import type { History, Result, Row, Rows } from './history.ts'

/** The records of every workload. */
export const names: readonly string[] = ['a', 'b', 'c', 'd']
/** The balance of an account without a record. */
export const openingBalance = 100
const auditShare = 0.2
const declineMessage = 'the teller declines'

export const balanceOf = (row: Row | null | undefined): number => row?.amount ?? openingBalance

interface Plan {
  readonly reads: readonly string[]
  /** Returns the writes, of which there are none if it declines. */
  readonly decide: (rows: Rows) => Rows
}

interface Draw {
  readonly own: string
  readonly other: string
  readonly amount: number
  readonly stamp: string
}

const audit: Plan = { reads: names, decide: () => ({}) }

/** All but the first invite write skew: two transactions write different records, and each reads that of the other. */
const plans = {
  /** A transfer also leaves a voucher under its stamp, which shows whether one with an unknown outcome was applied. */
  transfers: ({ own, other, amount, stamp }) => ({
    reads: [own, other],
    decide: (rows) => {
      if (balanceOf(rows[own]) < amount) return {}
      return {
        [own]: { amount: balanceOf(rows[own]) - amount, stamp },
        [other]: { amount: balanceOf(rows[other]) + amount, stamp },
        [stamp]: { amount, stamp },
      }
    },
  }),
  /** An account may be overdrawn if the others cover it. If they do not, the teller pays in. */
  overdrafts: ({ own, amount, stamp }) => ({
    reads: names,
    decide: (rows) => {
      const isCovered = names.reduce((sum, name) => sum + balanceOf(rows[name]), 0) >= amount
      return { [own]: { amount: balanceOf(rows[own]) + (isCovered ? -amount : amount), stamp } }
    },
  }),
  /** Writes a record without reading it. */
  copies: ({ own, other, stamp }) => ({
    reads: [other],
    decide: (rows) => ({ [own]: { amount: balanceOf(rows[other]) + 1, stamp } }),
  }),
  /** Creates a record if all are absent. Otherwise it cancels the booking, or declines. */
  bookings: ({ own, other, amount, stamp }) => ({
    reads: names,
    decide: (rows) => {
      const booked = names.find((name) => rows[name] !== null)
      if (booked === undefined) return { [own]: { amount, stamp } }
      return booked === other ? {} : { [booked]: null }
    },
  }),
} satisfies Record<string, (draw: Draw) => Plan>

export type Workload = keyof typeof plans
export const workloads = Object.keys(plans) as readonly Workload[]

export class Teller<Link extends Pick<Connection, 'client' | 'place'> = Connection> {
  readonly connection: Link
  /** Tells the agents apart in the history. The nodes know them all by one name. */
  readonly #label: string
  readonly #history: History
  readonly #random: Prng
  #stamps = 0

  constructor(label: string, connection: Link, history: History, random: Prng) {
    this.connection = connection
    this.#label = label
    this.#history = history
    this.#random = random
  }

  /** Runs a transaction of the workload, or an audit. Unless `tracksReads`, it reads outside the transaction. */
  work(workload: Workload, prefix: string, tracksReads: boolean): Promise<void> {
    const random = this.#random
    const own = random.pick(names)
    const other = random.pick(names.filter((name) => name !== own))
    const draw = { own, other, amount: 1 + random.below(openingBalance), stamp: this.#newStamp() }
    return this.#run(random.chance(auditShare) ? audit : plans[workload](draw), prefix, draw.stamp, tracksReads)
  }

  audit(prefix: string): Promise<void> {
    return this.#run(audit, prefix, this.#newStamp(), true)
  }

  async #run(plan: Plan, prefix: string, stamp: string, tracksReads: boolean): Promise<void> {
    const { connection } = this
    const history = this.#history
    const space = connection.client.space(history.space)
    const throws = plan !== audit && this.#random.chance(0.5)
    const { node, run } = connection.place
    const id = history.invoke(this.#label, node, run, { f: 'transact', key: prefix, stamp })
    let result: Result = {}
    try {
      const untracked = tracksReads ? undefined : await read(space, prefix, plan.reads)
      const returned = await space.transact(async (tx) => {
        const lastRunMs = history.nowMs
        const reads = untracked ?? (await read(tx, prefix, plan.reads))
        const writes = plan.decide(reads)
        result = { reads, writes, ...(tracksReads && { lastRunMs }) }
        if (throws && Object.keys(writes).length === 0) throw new Error(declineMessage)
        for (const [name, row] of Object.entries(writes))
          await (row === null ? tx.delete(prefix + name) : tx.record(prefix + name).set({ ...row }))
        return JSON.stringify(result)
      })
      if (returned !== JSON.stringify(result)) throw new Error(`${stamp} returned ${returned}, unlike its last run`)
    } catch (error) {
      if (error instanceof SkeinError)
        return history.end(id, outcomeOf(error), { result, reason: error.code, ...connection.place })
      if (!String(error).includes(declineMessage)) throw error
    }
    history.end(id, 'ok', { result, ...connection.place })
  }

  #newStamp(): string {
    return `${this.#label}.${++this.#stamps}`
  }
}

async function read(from: Pick<Space, 'record'>, prefix: string, wanted: readonly string[]): Promise<Rows> {
  const rows: Record<string, Row | null> = {}
  for (const name of wanted) rows[name] = ((await from.record(prefix + name).get()).value as Row | undefined) ?? null
  return rows
}
