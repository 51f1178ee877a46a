/**
 * Judges the data after outages by the agents' ledgers, and not by what was flagged. Agents on three daemons work in two
 * spaces, through the outages and the decisions. One space declares a policy that combines its numbers, and no one
 * decides there. In the other, an operator runs the commands that `skein conflicts` prints.
 */
import { mkdirSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { prng, type Prng } from '../../src/base/prng.ts'
import { defineSpace } from '../../src/index.ts'
import { runCommand, type Version } from '../e2e/upgrade/versions.ts'
import { stackOf, type Campaign } from './campaign.ts'
import { TestCluster, type TestClusterSettings } from './cluster.ts'
import { Findings } from './findings.ts'
import { LedgerAgent, openBooks, planKey, planLine, type AgentSpace, type Ledger } from './outcome-agents.ts'

const withPolicy = 'with-policy'
const withOperator = 'with-operator'
const fields = ['balance', 'n']
const agentsPerNode = 2
/** A phase lasts until each agent has done this many rounds, so a slow machine tests as much as a fast one. */
const roundsPerPhase = 4
const timeoutMs = 60_000
const pollMs = 200
/** How often the operator lists the conflicts and runs what is offered, after one outage. */
const maxPasses = 3

export interface OutcomeSettings extends Omit<TestClusterSettings, 'random' | 'count'> {
  readonly outages: number
  /** Of the daemons and the operator's command line. */
  readonly version: Version
}

export async function checkOutcomes(seed: number, settings: OutcomeSettings): Promise<Campaign> {
  mkdirSync(settings.home, { recursive: true })
  const random = prng(seed)
  const cluster = await TestCluster.open({ ...settings, count: 3, random: random.fork(1) })
  const findings = new Findings()
  try {
    for (const member of cluster.members) member.program = settings.version.program
    await cluster.startAll()
    await cluster.awaitFullMesh()
    await new Outcomes(cluster, settings.version, random.fork(2), findings).run(settings.outages)
    findings.problems.push(...cluster.crashes)
  } catch (error) {
    findings.problems.push(`the run ended early: ${stackOf(error)}`)
  } finally {
    await cluster.close()
  }
  const { anomalies, problems, stats } = findings
  return { anomalies, problems, stats, faults: [] }
}

class Outcomes {
  readonly #cluster: TestCluster
  readonly #version: Version
  readonly #random: Prng
  readonly #findings: Findings
  readonly #ledgers = new Map<string, Ledger>()
  readonly #agents: LedgerAgent[] = []
  #outage = 0

  constructor(cluster: TestCluster, version: Version, random: Prng, findings: Findings) {
    this.#cluster = cluster
    this.#version = version
    this.#random = random
    this.#findings = findings
  }

  async run(outages: number): Promise<void> {
    await this.#prepare()
    const [writing, taking] = [new AbortController(), new AbortController()]
    const report = (error: unknown): void => void this.#findings.problems.push(`an agent failed: ${stackOf(error)}`)
    const writers = this.#agents.map((agent) => agent.write(() => this.#outage, writing.signal).catch(report))
    const workers = this.#agents.map((agent) => agent.takeTasks(taking.signal).catch(report))
    try {
      while (this.#outage < outages) {
        await this.#workThroughOutage()
        // Every other outage begins with the conflicts of the one before still open.
        if ((outages - this.#outage) % 2 === 0) await this.#followAdvice()
      }
      await this.#awaitRounds()
      writing.abort()
      await Promise.all(writers)
      for (const id of await untilNone(() => this.#unfinishedTasks()))
        this.#findings.report('task', `${id} is not done`)
    } finally {
      writing.abort()
      taking.abort()
    }
    await Promise.all(workers)
    await this.#cluster.converged({ timeoutMs })
    // Edits of a text take no turn, so connected agents also collide, up to their last round.
    await this.#followAdvice()
    await this.#cluster.converged({ timeoutMs })
    await this.#judge()
  }

  async #prepare(): Promise<void> {
    const { handle } = this.#cluster.member(0)
    const definition = defineSpace({ version: 1, policies: [{ name: 'sums', resolution: 'combine', fields }] })
    for (const name of [withPolicy, withOperator]) {
      try {
        this.#ledgers.set(
          name,
          await openBooks(name === withPolicy ? handle.space(name, definition) : handle.space(name)),
        )
      } catch (error) {
        this.#findings.problems.push(`${name} could not be created: ${(error as Error).message}`)
      }
    }
    await this.#cluster.converged({ timeoutMs })
    for (const [name, ledger] of this.#ledgers) {
      for (const [node, space] of this.#replicasOf(name).entries()) {
        for (let at = 0; at < agentsPerNode; at++)
          this.#agents.push(
            new LedgerAgent(`agent-${node}-${at}`, space, ledger, this.#random.fork(this.#agents.length)),
          )
      }
    }
  }

  #replicasOf(name: string): AgentSpace[] {
    return this.#cluster.members.map(({ handle }) => handle.space(name))
  }

  /** Outages of two and of three sides alternate. */
  async #workThroughOutage(): Promise<void> {
    const sides = this.#outage % 2 === 0 ? [[this.#random.uint32() % 3]] : [[0], [1], [2]]
    await this.#cluster.partition(...sides)
    this.#outage++
    await this.#awaitRounds()
    await this.#cluster.heal()
    await this.#cluster.awaitFullMesh()
    await this.#awaitRounds()
  }

  async #awaitRounds(): Promise<void> {
    const goals = this.#agents.map((agent) => ({ agent, rounds: agent.rounds + roundsPerPhase }))
    const late = await untilNone(async () => goals.filter(({ agent, rounds }) => agent.rounds < rounds))
    if (late.length > 0) throw new Error(`${late.length} agents have stopped working`)
  }

  /** The operator knows the names of the fields, and confirms every command. */
  async #followAdvice(): Promise<void> {
    const node = ['--node', this.#cluster.member(this.#random.uint32() % 3).url ?? '']
    for (let pass = 0; pass < maxPasses; pass++) {
      const { output } = await runCommand(this.#version, ['conflicts', withOperator, ...node])
      const commands = output.match(/conflicts resolve --all .*/g) ?? []
      if (commands.length === 0) return
      for (const command of commands) {
        const words = command.replace('FIELD,...', fields.join()).replaceAll("'", '').split(' ')
        const result = await runCommand(this.#version, [...words, '--yes', ...node])
        this.#findings.count('commands of the operator')
        if (result.code !== 0) this.#findings.problems.push(`skein ${command} failed:\n${result.output}`)
      }
    }
  }

  async #unfinishedTasks(): Promise<string[]> {
    const unfinished: string[] = []
    for (const [name, { tasks }] of this.#ledgers) {
      const space = this.#cluster.member(0).handle.space(name)
      for (const id of tasks) if ((await space.tasks.get(id))?.state !== 'done') unfinished.push(`${id} in ${name}`)
    }
    return unfinished
  }

  async #judge(): Promise<void> {
    const findings = this.#findings
    for (const [name, ledger] of this.#ledgers) {
      const compare = async (): Promise<string[]> => [
        ...new Set((await Promise.all(this.#replicasOf(name).map((space) => wrongNumbers(space, ledger)))).flat()),
      ]
      // A policy acts in its own time.
      const wrong = await (name === withPolicy ? untilNone(compare) : compare())
      for (const message of wrong) findings.report('right numbers', `${name}: ${message}`)
      findings.count('numbers', ledger.numbers.size)
      findings.count('changes of numbers', ledger.changes)
      findings.count('tasks', ledger.tasks.size)
    }
    const { handle } = this.#cluster.member(0)
    const ledger = this.#ledgers.get(withOperator) as Ledger
    for (const message of await wrongLines(handle.space(withOperator), ledger)) findings.report('right plan', message)
    findings.count('ticked lines', [...ledger.steps.values()].filter(Boolean).length)
    for await (const { summary } of handle.conflicts.list({ space: withOperator }))
      findings.problems.push(`the offered commands have left a conflict: ${summary}`)
    if (findings.stats['commands of the operator'] === undefined) findings.problems.push('no command was offered')
  }
}

/** Polls until `find` returns nothing or the time is up, and returns its last result. */
async function untilNone<T>(find: () => Promise<T[]>): Promise<T[]> {
  for (const endMs = performance.now() + timeoutMs; ; await sleep(pollMs)) {
    const found = await find()
    if (found.length === 0 || performance.now() > endMs) return found
  }
}

async function wrongNumbers(space: AgentSpace, { numbers }: Ledger): Promise<string[]> {
  const wrong: string[] = []
  for (const [key, { field, value }] of numbers) {
    const found = (await space.record(key).get()).value?.[field]
    if (found !== value) wrong.push(`${field} of ${key} is ${JSON.stringify(found)}, and ${value} by the ledger`)
  }
  return wrong
}

async function wrongLines(space: AgentSpace, { steps }: Ledger): Promise<string[]> {
  const { value } = await space.text(planKey).get()
  const missing = new Set(Array.from(steps, ([step, isTicked]) => planLine(step, isTicked)))
  const wrong: string[] = []
  for (const line of value.trimEnd().split('\n')) if (!missing.delete(line)) wrong.push(`doubled or garbled: ${line}`)
  return [...wrong, ...Array.from(missing, (line) => `lost: ${line}`)]
}
