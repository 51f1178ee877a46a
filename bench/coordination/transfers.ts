/** Transfers between accounts, as transactions that read the balances: alone, and under contention. */
import { exactly, percentile } from '../harness/measure.ts'
import type { Figure, Goal, Unit } from '../harness/scenario.ts'
import { Rounds, sum } from './rounds.ts'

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
  /** Whether the agents of a host share one connection. By default each has its own. */
  readonly sharesConnections?: boolean
  /** Sets the one-way delay between the hosts. */
  delay(delayMs: number): Promise<void>
  /** Host 0 has the home, the leader or the only server. */
  connect(host: number): Promise<Teller>
}

export interface Load {
  readonly hostCount: number
  readonly agentsPerHost: number
  /** The duration of one bank's part of a round. */
  readonly sliceMs: number
}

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
 * Times a transfer away from host 0, with and without a delay in turn. The difference is the time on the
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

/** Lets V8 compile the code of the daemons and the clients. Transfers that rarely collide get there sooner. */
export async function warmUpBank(bank: Bank, load: Load): Promise<void> {
  for (const accounts of [100, hotAccounts]) await runAgents(bank, load, accounts)
}

/** Measures the banks in turn on four accounts. The first must commit at least as many transfers as the second. */
export async function contendedTransfers(
  banks: readonly [Bank, Bank, ...Bank[]],
  load: Load,
  roundCount: number,
): Promise<Figure[]> {
  const [ours, theirs] = banks
  const rounds = await Rounds.alternate(banks, roundCount, (bank) => runAgents(bank, load, hotAccounts))
  return [
    rounds.ratio('commits', 'rate', ours, theirs, { atLeast: 1 }),
    ...rounds.each('commits', 'rate', 'ops/s'),
    ...rounds.each('runs per commit', 'runsPerCommit', 'x'),
    ...rounds.each('fewest commits of an agent', 'fewest', 'requests'),
    ...rounds.each('most commits of an agent', 'most', 'requests'),
    ...banks.map((bank) =>
      rounds.figure('fewest / most', 'fairness', 'x', bank, bank.hasGoals ? { atLeast: 0.25 } : undefined),
    ),
    ...rounds.each('longest call', 'longestMs', 'ms'),
    // These have a goal for every bank, because a comparison with a faulty one is void.
    ...banks.map((bank) => rounds.total('failed calls', 'failures', bank)),
    ...banks.map((bank) => rounds.total('wrong balances', 'wrong', bank, 'entries')),
  ]
}

/** Agents pay between random pairs of new accounts without a pause. The balances must match their acknowledged calls. */
async function runAgents(bank: Bank, { hostCount, agentsPerHost, sliceMs }: Load, accountsToOpen: number) {
  await using stack = new AsyncDisposableStack()
  const tellers: Teller[] = []
  for (let host = 0; host < hostCount; host++) {
    const shared = bank.sharesConnections ? stack.use(await bank.connect(host)) : undefined
    for (let agent = 0; agent < agentsPerHost; agent++) tellers.push(shared ?? stack.use(await bank.connect(host)))
  }
  const [auditor] = tellers as [Teller]
  const accounts = await openAccounts(auditor, accountsToOpen)
  const acknowledged: string[][] = []
  let [runs, failures, longestMs] = [0, 0, 0]
  const startMs = performance.now()
  const work = async (teller: Teller): Promise<number> => {
    let commits = 0
    for (let calledMs = startMs; calledMs < startMs + sliceMs; calledMs = performance.now()) {
      const pair = randomPair(accounts)
      try {
        await teller.transact(pair, (balances) => {
          runs++
          return payOne(balances)
        })
        acknowledged.push(pair)
        // A starved agent gets through once the others have stopped.
        if (performance.now() < startMs + sliceMs) commits++
      } catch {
        failures++
      }
      longestMs = Math.max(longestMs, performance.now() - calledMs)
    }
    return commits
  }
  const commits = await Promise.all(tellers.map(work))
  const [fewest, most] = [Math.min(...commits), Math.max(...commits)]
  return {
    rate: (1000 * sum(commits)) / sliceMs,
    runsPerCommit: runs / acknowledged.length,
    fewest,
    most,
    fairness: fewest / Math.max(most, 1),
    longestMs,
    failures,
    wrong: await countWrongBalances(auditor, accounts, acknowledged),
  }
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
