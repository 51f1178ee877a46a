/** Transfers between accounts, as transactions that read the balances: alone, and under contention. */
import { exactly, percentile } from '../harness/measure.ts'
import type { Figure, Goal, Unit } from '../harness/scenario.ts'
import { hosts } from './deployment.ts'

/** One connection. */
export interface Teller extends AsyncDisposable {
  /**
   * Reads the accounts together, and writes the balances that `decide` returns to the first of them. It runs again if one
   * has changed. An absent account has 0.
   */
  transact(accounts: readonly string[], decide: (balances: readonly number[]) => readonly number[]): Promise<void>
}

export interface Bank {
  readonly name: string
  readonly hasGoals: boolean
  /** Sets the one-way delay between the hosts. */
  delay(delayMs: number): Promise<void>
  /** Host 0 has the home, or the server. */
  connect(host: number): Promise<Teller>
}

const agentsPerHost = 4
const hotAccounts = 4
let accountCount = 0

async function openAccounts(teller: Teller, length: number): Promise<string[]> {
  const accounts = Array.from({ length }, () => `account-${accountCount++}`)
  await teller.transact(accounts, (balances) => balances)
  return accounts
}

function payOne([payer = NaN, payee = NaN]: readonly number[]): number[] {
  return [payer - 1, payee + 1]
}

function figure(bank: Bank, label: string, value: number, unit: Unit, goal?: Goal): Figure {
  return { name: `${label}, ${bank.name}`, unit, value: exactly(value), ...(bank.hasGoals && goal && { goal }) }
}

/**
 * Times a transfer away from the home or server, with and without a delay in turn. The difference is the time on the
 * network, from which the round trips follow. It compares the fastest calls, which other load has disturbed least.
 */
export async function uncontendedTransfers(bank: Bank, delayMs: number, rounds: number): Promise<Figure[]> {
  await using teller = await bank.connect(1)
  const figures: Figure[] = []
  for (const reads of [2, 20, 200]) {
    const accounts = await openAccounts(teller, reads)
    const time = async (atDelayMs: number): Promise<number> => {
      await bank.delay(atDelayMs)
      // What was sent under the previous delay must have arrived.
      await teller.transact(accounts.slice(0, 1), () => [])
      const startMs = performance.now()
      await teller.transact(accounts, payOne)
      return performance.now() - startMs
    }
    const near: number[] = []
    const far: number[] = []
    for (let round = 0; round < rounds; round++) {
      near.push(await time(0))
      far.push(await time(delayMs))
    }
    const label = `transfer that reads ${reads}`
    const roundTrips = (Math.min(...far) - Math.min(...near)) / (2 * delayMs)
    figures.push(
      figure(bank, label, Math.round(roundTrips), 'round trips', { atMost: 1 }),
      figure(bank, `0 ms: ${label}`, percentile(near, 0.5), 'ms'),
      figure(bank, `${delayMs} ms: ${label}`, percentile(far, 0.5), 'ms'),
    )
  }
  return figures
}

/** Twelve agents pay between random pairs of four accounts without a pause. */
export async function contendedTransfers(bank: Bank, durationMs: number, sharesConnections = false): Promise<Figure[]> {
  await using stack = new AsyncDisposableStack()
  const tellers: Teller[] = []
  for (const host of hosts) {
    const shared = sharesConnections ? stack.use(await bank.connect(host)) : undefined
    for (let agent = 0; agent < agentsPerHost; agent++) tellers.push(shared ?? stack.use(await bank.connect(host)))
  }
  const [auditor] = tellers as [Teller]
  const accounts = await openAccounts(auditor, hotAccounts)
  const acknowledged: string[][] = []
  let [runs, failures, longestMs] = [0, 0, 0]
  const startMs = performance.now()
  const work = async (teller: Teller): Promise<number> => {
    let commits = 0
    for (let calledMs = startMs; calledMs < startMs + durationMs; calledMs = performance.now()) {
      const pair = randomPair(accounts)
      try {
        await teller.transact(pair, (balances) => {
          runs++
          return payOne(balances)
        })
        acknowledged.push(pair)
        // A starved agent gets through once the others have stopped.
        if (performance.now() < startMs + durationMs) commits++
      } catch {
        failures++
      }
      longestMs = Math.max(longestMs, performance.now() - calledMs)
    }
    return commits
  }
  const commits = await Promise.all(tellers.map(work))
  const rate = (1000 * acknowledged.length) / (performance.now() - startMs)
  const [least, most] = [Math.min(...commits), Math.max(...commits)]
  const wrong = await countWrongBalances(auditor, accounts, acknowledged)
  return [
    figure(bank, 'contended transfers', rate, 'ops/s'),
    figure(bank, 'commits of the least served agent', least, 'requests'),
    figure(bank, 'commits of the most served agent', most, 'requests'),
    figure(bank, 'least / most served', least / most, 'x', { atLeast: 0.25 }),
    figure(bank, 'runs per transfer', runs / acknowledged.length, 'x'),
    figure(bank, 'longest call', longestMs, 'ms'),
    figure(bank, 'failed calls', failures, 'requests', { atMost: 0 }),
    figure(bank, 'wrong balances', wrong, 'entries', { atMost: 0 }),
  ]
}

function randomPair(accounts: readonly string[]): string[] {
  const left = [...accounts]
  const draw = (): string[] => left.splice(Math.floor(Math.random() * left.length), 1)
  return [...draw(), ...draw()]
}

async function countWrongBalances(teller: Teller, accounts: readonly string[], transfers: string[][]): Promise<number> {
  const expected = accounts.map((account) =>
    transfers.reduce((sum, [payer, payee]) => sum + Number(payee === account) - Number(payer === account), 0),
  )
  let wrong = NaN
  await teller.transact(accounts, (balances) => {
    wrong = balances.filter((balance, at) => balance !== expected[at]).length
    return []
  })
  return wrong
}
