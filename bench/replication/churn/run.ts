/** `npm run bench -- churn`: what thousands of short-lived diskless jobs leave behind in a fleet. */
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { SkeinError } from '../../../src/index.ts'
import { inFolder } from '../../harness/temp-dir.ts'
import { ChurnFleet, type ChurnHost } from './fleet.ts'
import { budgetKey, counterKey, jobSteps, resultKey, spaceName, type JobReport } from './job.ts'

const hostCount = 3
const workerCount = 2
const concurrency = 20
const killedOneIn = 4
/** Starting a process costs several times the processor time of a job, so most jobs share a worker. */
const defaultSigkillPercent = 20
/** The costs after all jobs are compared with those after this many. */
const baselineJobs = 50
/** Each cost is the median over this many jobs, which run one at a time. */
const probes = 5
const progressEvery = 100
const maxOrigins = 200
const maxCostRatio = 2
const minSpendableShare = 0.9
/** How long the fleet may take to get over the last killed jobs, without an operator. */
const recoveryMs = 120_000

const help = `npm run bench -- churn [--jobs N] [--sigkill PERCENT]

Starts ${hostCount} hosts with \`skein up\`, and runs diskless jobs against them over TLS, ${concurrency} at a time. Each job joins,
asks for budget rights, spends 1, writes a result, and waits for a peer to confirm it. One job in ${killedOneIn} is killed,
after each of these steps in turn. A client checks each result on every host and then deletes it, so the data keeps its size.

Exits with 1 unless, after all jobs:
  - the version vector has at most ${maxOrigins} origins
  - a first write and a join take at most ${maxCostRatio} times the bytes that they took after ${baselineJobs} jobs
  - no confirmed write is lost
  - the budget is not overspent, and at least ${100 * minSpendableShare} % of its remainder is spendable
  - \`skein status\` and \`skein verify\` exit with 0 on every host

  --jobs N           the number of jobs, at least ${baselineJobs} (default: 2000)
  --sigkill PERCENT  the share of the killed jobs that are processes, and die of SIGKILL (default: ${defaultSigkillPercent}). The others
                     are halted inside a worker process: their sockets close, and they send nothing more
`

interface Costs {
  readonly firstWriteBytes: number
  readonly joinBytes: number
}

interface Check {
  readonly name: string
  readonly value: string
  readonly isMet: boolean
}

class Churn {
  readonly #fleet: ChurnFleet
  readonly #reports: JobReport[] = []
  /** The jobs whose results have not been checked and deleted yet. */
  #uncollected: JobReport[] = []
  readonly #sigkillPercent: number
  /** The number of jobs that SIGKILL has ended. */
  sigkills = 0
  #started = 0
  #collected = 0
  #lost = 0

  constructor(fleet: ChurnFleet, sigkillPercent: number) {
    this.#sigkillPercent = sigkillPercent
    this.#fleet = fleet
  }

  get #first(): ChurnHost {
    return this.#fleet.hosts[0] as ChurnHost
  }

  async measure(jobs: number): Promise<readonly Check[]> {
    const granted = 5 * jobs
    await this.#first.client.space(spaceName).budget(budgetKey).grant(granted).durable
    await this.#runJobs(baselineJobs)
    const before = await this.#probe()
    await this.#runJobs(jobs - baselineJobs)
    const after = await this.#probe()
    const commands = await this.#checkCommands()
    const ratio = (name: string, of: keyof Costs): Check => ({
      name,
      value: `${after[of]} bytes, ${(after[of] / before[of]).toFixed(2)} times the ${before[of]} after ${baselineJobs} jobs (at most ${maxCostRatio})`,
      isMet: after[of] <= maxCostRatio * before[of],
    })
    const errors = this.#reports.flatMap(({ error }) => error ?? [])
    return [
      {
        name: 'failed jobs',
        value: [errors.length, ...errors.slice(0, 1)].join(', such as: '),
        isMet: errors.length === 0,
      },
      await this.#checkOrigins(),
      ratio('first write', 'firstWriteBytes'),
      ratio('join', 'joinBytes'),
      ...(await this.#checkWrites()),
      ...(await this.#checkBudget(granted)),
      ...commands,
    ]
  }

  async #runJob(mayBeKilled: boolean): Promise<JobReport> {
    const number = this.#started++
    const isKilled = mayBeKilled && number % killedOneIn === killedOneIn - 1
    const kills = Math.floor(number / killedOneIn)
    const killedAfter = isKilled ? jobSteps[kills % jobSteps.length] : undefined
    // Whole rounds of the steps get processes, so that SIGKILL strikes after each step equally often.
    const round = Math.floor(kills / jobSteps.length)
    const hasOwnProcess = isKilled && (round * this.#sigkillPercent) % 100 < this.#sigkillPercent
    if (hasOwnProcess) this.sigkills++
    const join = this.#fleet.hosts.map(({ address }) => address)
    const { joinToken } = this.#fleet
    const report = await this.#fleet.run({
      number,
      join,
      joinToken,
      hasOwnProcess,
      ...(killedAfter && { killedAfter }),
    })
    this.#reports.push(report)
    this.#uncollected.push(report)
    if (this.#reports.length % progressEvery === 0) {
      const ended = this.#reports.length
      process.stderr.write(`${ended} jobs have ended, and the vector has ${await this.#countOrigins()} origins\n`)
    }
    return report
  }

  async #runJobs(count: number): Promise<void> {
    let left = count
    const runInTurn = async (): Promise<void> => {
      while (left-- > 0) {
        await this.#runJob(true)
        if (this.#uncollected.length >= concurrency) await this.#collect()
      }
    }
    await Promise.all(Array.from({ length: concurrency }, runInTurn))
    await this.#collect()
  }

  /** Checks that every host has the confirmed results of the finished jobs, and deletes the results. */
  async #collect(): Promise<void> {
    const finished = this.#uncollected
    this.#uncollected = []
    const spaces = this.#fleet.hosts.map(({ client }) => client.space(spaceName))
    const collect = async ({ number, isConfirmed }: JobReport): Promise<void> => {
      const key = resultKey(number)
      const read = (): Promise<boolean[]> =>
        Promise.all(spaces.map(async (space) => (await space.register(key).get()).exists))
      let found = await read()
      const isInTransit = (): boolean => found.includes(false) && (isConfirmed || found.includes(true))
      for (let secondsLeft = 60; secondsLeft > 0 && isInTransit(); secondsLeft--) {
        await sleep(1_000)
        found = await read()
      }
      if (isInTransit()) this.#lost++
      if (!found.includes(true)) return
      this.#collected++
      await spaces[0]?.register(key).delete().durable
    }
    await Promise.all(finished.filter(({ hasWritten }) => hasWritten).map(collect))
  }

  /** Measures the costs of a job in a quiet fleet. */
  async #probe(): Promise<Costs> {
    await this.#awaitHealthy()
    const reports: JobReport[] = []
    while (reports.length < probes) {
      reports.push(await this.#runJob(false))
      await this.#collect()
    }
    const median = (of: keyof Costs): number =>
      reports.map((report) => report[of]).sort((a, b) => a - b)[Math.floor(probes / 2)] as number
    return { firstWriteBytes: median('firstWriteBytes'), joinBytes: median('joinBytes') }
  }

  /** Waits until the hosts no longer count any killed job as a live member. */
  async #awaitHealthy(): Promise<void> {
    for (let secondsLeft = recoveryMs / 1_000; secondsLeft > 0; secondsLeft--) {
      const live = await Promise.all(
        this.#fleet.hosts.map(async ({ url }) => {
          const { peers } = (await (await fetch(`${url}/v1/peers`)).json()) as { peers: readonly { state: string }[] }
          return peers.filter(({ state }) => state === 'alive' || state === 'suspect').length
        }),
      )
      if (live.every((count) => count < hostCount)) return
      await sleep(1_000)
    }
  }

  async #countOrigins(): Promise<number> {
    const response = await fetch(`${this.#first.url}/v1/spaces/${spaceName}`)
    return ((await response.json()) as { readonly origins: number }).origins
  }

  async #checkOrigins(): Promise<Check> {
    const origins = await this.#countOrigins()
    return { name: 'origins in the vector', value: `${origins} (at most ${maxOrigins})`, isMet: origins <= maxOrigins }
  }

  async #checkWrites(): Promise<readonly Check[]> {
    // A result that was still in transit when its job was collected has arrived by now.
    const space = this.#first.client.space(spaceName)
    const unconfirmed = this.#reports.filter(({ hasWritten, isConfirmed }) => hasWritten && !isConfirmed)
    this.#uncollected.push(...unconfirmed)
    await this.#collect()
    const { value: counted } = await space.counter(counterKey).get()
    const confirmed = this.#reports.filter(({ isConfirmed }) => isConfirmed).length
    return [
      { name: 'confirmed writes lost', value: `${this.#lost} of ${confirmed}`, isMet: this.#lost === 0 },
      { name: 'counter', value: `${counted} for ${this.#collected} results`, isMet: counted === this.#collected },
    ]
  }

  /** Compares what the jobs really spent with the grant, and then spends all that the hosts allow. */
  async #checkBudget(granted: number): Promise<readonly Check[]> {
    const spentByJobs = this.#reports.filter(({ hasSpent }) => hasSpent).length
    let spendable = 0
    for (const { client } of this.#fleet.hosts) {
      const budget = client.space(spaceName).budget(budgetKey)
      for (let amount = granted; amount >= 1;) {
        try {
          await budget.spend(amount).durable
          spendable += amount
        } catch (error) {
          if (!(error instanceof SkeinError && error.code === 'budget_exceeded')) throw error
          amount = Math.floor(amount / 2)
        }
      }
    }
    const { overspent } = (await this.#first.client.space(spaceName).budget(budgetKey).get()).value
    const remainder = granted - spentByJobs
    const excess = Math.max(overspent, spendable - remainder)
    return [
      { name: 'overspent', value: `${excess} of ${granted}; ${spentByJobs} jobs spent 1`, isMet: excess === 0 },
      {
        name: 'spendable',
        value: `${spendable} of the remaining ${remainder}, ${((100 * spendable) / remainder).toFixed(1)} % (at least ${100 * minSpendableShare})`,
        isMet: spendable >= minSpendableShare * remainder,
      },
    ]
  }

  async #checkCommands(): Promise<readonly Check[]> {
    const startMs = performance.now()
    const checks: Check[] = []
    for (const name of ['status', 'verify']) {
      const failures: string[] = []
      for (const host of this.#fleet.hosts) {
        let result = await this.#fleet.command(host, name)
        while (result.code !== 0 && performance.now() - startMs < recoveryMs) {
          await sleep(5_000)
          result = await this.#fleet.command(host, name)
        }
        if (result.code !== 0) failures.push(`exits with ${result.code}:\n${result.output.slice(0, 1_500)}`)
      }
      const success = `exits with 0, after ${Math.round((performance.now() - startMs) / 1_000)} s`
      checks.push({ name: `skein ${name}`, value: failures[0] ?? success, isMet: failures.length === 0 })
    }
    return checks
  }
}

export async function churn(args: readonly string[]): Promise<number> {
  const options = {
    jobs: { type: 'string', default: '2000' },
    sigkill: { type: 'string', default: `${defaultSigkillPercent}` },
    help: { type: 'boolean' },
  } as const
  let jobs: number
  let sigkillPercent: number
  try {
    const { values } = parseArgs({ args: [...args], options })
    if (values.help === true) {
      process.stdout.write(help)
      return 0
    }
    jobs = Number(values.jobs)
    if (!Number.isInteger(jobs) || jobs < baselineJobs)
      throw new Error(`--jobs must be an integer of at least ${baselineJobs}`)
    sigkillPercent = Number(values.sigkill)
    if (!(sigkillPercent >= 0 && sigkillPercent <= 100)) throw new Error('--sigkill must be between 0 and 100')
  } catch (error) {
    process.stderr.write(`${(error as Error).message}\n\n${help}`)
    return 2
  }
  const startMs = performance.now()
  const { checks, sigkills } = await inFolder(async (dir) => {
    await using fleet = new ChurnFleet(dir)
    for (let count = 0; count < workerCount; count++) fleet.addWorker()
    while (fleet.hosts.length < hostCount) await fleet.addHost()
    const run = new Churn(fleet, sigkillPercent)
    return { checks: await run.measure(jobs), sigkills: run.sigkills }
  })
  const seconds = Math.round((performance.now() - startMs) / 1_000)
  process.stdout.write(
    `\n${jobs} diskless jobs, ${concurrency} at a time, one in ${killedOneIn} killed (${sigkills} by SIGKILL), in ${seconds} s\n`,
  )
  for (const { name, value, isMet } of checks)
    process.stdout.write(`${isMet ? 'ok    ' : 'MISSED'}  ${name.padEnd(22)} ${value}\n`)
  return checks.every(({ isMet }) => isMet) ? 0 : 1
}
