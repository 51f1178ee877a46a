/**
 * The transactions and the jobs of an endurance run, in a space that lasts. Every agent makes transfers that read their
 * accounts. So does one job of `skein run` after another, which joins any host, whatever fault that host is in.
 * A policy combines the transfers that raced, and must say why wherever it leaves an account wrong.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { appendFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from '../../packages/client/index.ts'
import type { Prng } from '../../src/base/prng.ts'
import { defineSpace, type Conflict } from '../../src/index.ts'
import { bankOf, bankPrefix, checkBooks, hasWrites } from './books.ts'
import { stackOf } from './campaign.ts'
import { isOk, of, operationsOf } from './checks/operations.ts'
import { Findings } from './findings.ts'
import { convergenceTimeoutMs, type Fleet } from './fleet.ts'
import { History } from './history.ts'
import { healthyTimeoutMs } from './http.ts'
import type { Operator } from './operator.ts'
import { openingBalance, Teller } from './teller.ts'

const space = 'bank'
const definition = defineSpace({
  version: 1,
  lastWriteWins: ['stamp'],
  policies: [
    { name: 'balances', resolution: 'combine', fields: ['amount'], prefix: bankPrefix, opening: openingBalance },
  ],
})
/** The maximum pause of an agent, and between two jobs. */
const maxPauseMs = 20_000
const transfersPerJob = 3
const killedShare = 0.2
/** Prints the address of the job's node, and runs until its input ends. */
const jobCommand = ['sh', '-c', 'echo "$SKEIN_NODE"; cat >/dev/null']
/** The exit code of `skein run` if its node could not join, or could not hand over its writes. */
const unreachableCode = 3

export class Bank {
  readonly findings: Findings = new Findings()
  readonly #fleet: Fleet
  readonly #operator: Operator
  readonly #random: Prng
  readonly #history: History
  readonly #stop = new AbortController()
  /** The jobs that did not exit with 0, whose writes may be lost. */
  readonly #failedJobs = new Set<string>()
  #lanes: Promise<unknown> = Promise.resolve()
  #transactions = 0
  #jobs = 0

  constructor(fleet: Fleet, operator: Operator, random: Prng) {
    this.#fleet = fleet
    this.#operator = operator
    this.#random = random
    this.#history = new History(join(fleet.settings.home, 'bank.jsonl'), space)
  }

  async start(): Promise<void> {
    const { cluster, connections } = this.#fleet
    await cluster
      .member(0)
      .handle.space(space, definition)
      .flag('open')
      .enable()
      .reached({ timeoutMs: convergenceTimeoutMs })
    const agents = connections.map((connection, at) => {
      const teller = new Teller(connection.settings.name, connection, this.#history, this.#random.fork(at))
      return this.#repeat(() => this.#transfer(teller))
    })
    this.#lanes = Promise.all([...agents, this.#repeat(() => this.#runJob(`job-${++this.#jobs}`))])
  }

  async stop(): Promise<void> {
    this.#stop.abort()
    await this.#lanes
  }

  /** Call it once all callers of the fleet have stopped, and the policy has had time to act. */
  async judge(): Promise<void> {
    const { findings } = this
    const transactions = of(operationsOf(this.#history.events), 'transact').map((op) =>
      isOk(op) && this.#failedJobs.has(op.client) ? { ...op, outcome: 'info' as const, reason: 'job failed' } : op,
    )
    await checkBooks(this.#fleet.cluster, space, transactions, findings, refusalOf)
    const closed = this.#fleet.cluster.member(0).handle.conflicts.list({ space, state: 'closed' })
    findings.count('accounts: closed conflicts', (await Array.fromAsync(closed)).length)
    const writers = new Set(transactions.filter((op) => isOk(op) && hasWrites(op)).map(({ client }) => client))
    const jobs = [...writers].filter((name) => name.startsWith('job-')).length
    const spared = this.#jobs - (findings.stats['jobs that ended with SIGKILL'] ?? 0)
    if (jobs <= spared / 2)
      findings.problems.push(`only ${jobs} of ${spared} jobs that were not killed made a transfer`)
    if (writers.size === jobs) findings.problems.push('no agent made a transfer')
  }

  async close(): Promise<void> {
    await this.stop()
    this.#history.close()
  }

  async #repeat(step: () => Promise<void>): Promise<void> {
    const { signal } = this.#stop
    while (!signal.aborted) {
      await step().catch((error: unknown) => this.findings.problems.push(stackOf(error)))
      await sleep(this.#random.below(maxPauseMs), undefined, { signal }).catch(() => undefined)
    }
  }

  #transfer(teller: Pick<Teller, 'work'>): Promise<void> {
    return teller.work('transfers', bankOf(this.#transactions++), true)
  }

  async #runJob(name: string): Promise<void> {
    const { cluster, settings } = this.#fleet
    const { home, transport = 'ws' } = settings
    const host = this.#random.pick(cluster.hosts)
    const args = ['run', '--transport', transport, '--join', host.address, '--spaces', space, '--', ...jobCommand]
    const env = { PATH: process.env['PATH'], TMPDIR: home, SKEIN_JOIN_TOKEN: this.#operator.joinToken }
    const child = spawn(process.execPath, [host.program, ...args], { cwd: home, env })
    const exited = once(child, 'exit').then(([code, signal]) => (code ?? signal) as number | string)
    child.stderr.on('data', (text) => appendFileSync(join(home, 'jobs.log'), `${name}: ${text}`))
    this.#history.fault(`${name} joins node ${host.index}`)
    try {
      const node = await Promise.race([once(child.stdout, 'data').then(String), exited.then(() => undefined)])
      if (node !== undefined) await this.#workAsJob(name, node.trim())
      if (this.#random.chance(killedShare)) child.kill('SIGKILL')
    } finally {
      child.stdin.destroy()
    }
    const end = await exited
    this.#history.fault(`${name} ends with ${end}`)
    this.findings.count(`jobs that ended with ${end}`)
    if (end !== 0) this.#failedJobs.add(name)
    if (![0, unreachableCode, 'SIGKILL'].includes(end)) this.findings.problems.push(`${name} ended with ${end}`)
  }

  async #workAsJob(name: string, node: string): Promise<void> {
    await using client = await connect({ node, agent: 'job', timeoutMs: healthyTimeoutMs })
    const place = { node: this.#fleet.cluster.members.length, run: this.#jobs }
    const teller = new Teller(name, { client, place }, this.#history, this.#random)
    for (let count = 0; count < transfersPerJob; count++) await this.#transfer(teller)
  }
}

/**
 * Returns why the policy has refused to combine the account. That no policy applies is no reason here. It leaves out the
 * account and the agents, so that equal reasons are counted together.
 */
function refusalOf({ disputedKey, policyRefusal }: Conflict, key: string): string | undefined {
  if (disputedKey !== key || policyRefusal?.startsWith('Policy balances:') !== true) return undefined
  return policyRefusal.replaceAll(/(bank|agent|job)-[\w/]+/g, '$1')
}
