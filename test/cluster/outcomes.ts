/**
 * Judges the data after outages by the agents' ledgers, and not by what was flagged. Agents on three daemons work in two
 * spaces, through the outages and the decisions. One space declares a policy that combines its numbers, and no one
 * decides there. Its agents also write what is no addition, which the policy must get right or leave open with the reason.
 * In the other, an operator runs the commands that `skein conflicts` prints, after the retention of the log has passed.
 */
import { mkdirSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { prng, type Prng } from '../../src/base/prng.ts'
import { defineSpace, type Conflict } from '../../src/index.ts'
import { runCommand, type Version } from '../e2e/upgrade/versions.ts'
import { stackOf, type Campaign } from './campaign.ts'
import { TestCluster, type TestClusterSettings } from './cluster.ts'
import { Findings } from './findings.ts'
import { LedgerAgent, openBooks, planKey, planLine, type AgentSpace, type Ledger } from './outcome-agents.ts'
import { declaredOpening, patternOf, patterns } from './outcome-patterns.ts'

const withPolicy = 'with-policy'
const withOperator = 'with-operator'
/** A space without conflicts, whose log shows when the retention has passed. */
const calendar = 'calendar'
/** Stands for the default of a day. */
const retentionMs = 2_000
const fields = ['balance', 'n']
const agentsPerNode = 2
/** A phase lasts until each agent has done this many rounds, so a slow machine tests as much as a fast one. */
const roundsPerPhase = 4
const timeoutMs = 60_000
const pollMs = 200
/** How often the operator lists the conflicts and runs what is offered, after one outage. */
const maxPasses = 4
const operatorCommands = 'commands of the operator'
const outlivedRaces = 'races decided after the retention'

export interface OutcomeSettings extends Omit<TestClusterSettings, 'random' | 'count' | 'args'> {
  readonly outages: number
  /** Of the daemons and the operator's command line. */
  readonly version: Version
}

export async function checkOutcomes(seed: number, settings: OutcomeSettings): Promise<Campaign> {
  mkdirSync(settings.home, { recursive: true })
  const random = prng(seed)
  const args = (): string[] => ['--retention-ms', String(retentionMs)]
  const cluster = await TestCluster.open({ ...settings, count: 3, random: random.fork(1), args })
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
    await this.#prepare(outages)
    const [writing, taking] = [new AbortController(), new AbortController()]
    const report = (error: unknown): void => void this.#findings.problems.push(`an agent failed: ${stackOf(error)}`)
    const writers = this.#agents.map((agent) => agent.write(() => this.#outage, writing.signal).catch(report))
    const workers = this.#agents.map((agent) => agent.takeTasks(taking.signal).catch(report))
    try {
      while (this.#outage < outages) {
        await this.#workThroughOutage()
        const races = await this.#markRaces()
        // Every other outage begins with the conflicts of the one before still open.
        if ((outages - this.#outage) % 2 === 1) await this.#workThroughOutage()
        await this.#awaitRetention(races)
        await this.#followAdvice()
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

  async #prepare(outages: number): Promise<void> {
    const { handle } = this.#cluster.member(0)
    const sums = { resolution: 'combine', fields } as const
    const definition = defineSpace({
      version: 1,
      lastWriteWins: ['lastBy'],
      policies: [
        { ...sums, name: 'counts', prefix: 'count/', opening: 0 },
        { ...sums, name: 'wallets', ...declaredOpening },
        { ...sums, name: 'sums' },
      ],
    })
    for (const name of [withPolicy, withOperator]) {
      try {
        const space = name === withPolicy ? handle.space(name, definition) : handle.space(name)
        this.#ledgers.set(name, await openBooks(space, name === withPolicy ? patterns : [], outages))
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

  /** Returns the operator's open races with numbers, and marks the present in the calendar. */
  async #markRaces(): Promise<ReadonlySet<string>> {
    const { handle } = this.#cluster.member(0)
    const open = await this.#openConflicts(withOperator)
    await handle.space(calendar).register('mark').set(this.#outage)
    return new Set(open.filter(({ numbers }) => numbers !== undefined).map(({ id }) => id))
  }

  /** Waits until every node has pruned the mark, which is newer than the writes of these races. */
  async #awaitRetention(races: ReadonlySet<string>): Promise<void> {
    const logged = async (): Promise<unknown[]> =>
      (await Promise.all(this.#replicasOf(calendar).map((space) => space.history('mark')))).flat()
    if ((await untilNone(logged)).length > 0) throw new Error('the log is not pruned after its retention')
    const open = await this.#openConflicts(withOperator)
    this.#findings.count(outlivedRaces, open.filter(({ id }) => races.has(id)).length)
  }

  #openConflicts(space: string, node: number = 0): Promise<Conflict[]> {
    return Array.fromAsync(this.#cluster.member(node).handle.conflicts.list({ space }))
  }

  /** The operator knows the names of the fields, and confirms every command. */
  async #followAdvice(): Promise<void> {
    const node = ['--node', this.#cluster.member(this.#random.uint32() % 3).url ?? '']
    for (let pass = 0; pass < maxPasses; pass++) {
      const { output } = await runCommand(this.#version, ['conflicts', withOperator, ...node])
      const commands = output.match(/conflicts resolve --all .*/g) ?? commandsForLoneLastBy(output)
      if (commands.length === 0) return
      for (const command of commands) {
        const words = command.replace('FIELD,...', fields.join()).replaceAll("'", '').split(' ')
        const result = await runCommand(this.#version, [...words, '--yes', ...node])
        this.#findings.count(operatorCommands)
        // Combining a count leaves `lastBy` to the next pass.
        if (result.code !== 0 && !isOnlyLastByLeft(result.output))
          this.#findings.problems.push(`skein ${command} failed:\n${result.output}`)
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
      const judgeNode = async (space: AgentSpace, node: number): Promise<string[]> =>
        wrongNumbers(space, ledger, name === withPolicy ? await this.#openConflicts(name, node) : [])
      const compare = async (): Promise<string[]> => [
        ...new Set((await Promise.all(this.#replicasOf(name).map(judgeNode))).flat()),
      ]
      // A policy acts in its own time.
      const wrong = await (name === withPolicy ? untilNone(compare) : compare())
      for (const message of wrong) findings.report('right numbers', `${name}: ${message}`)
      findings.count('numbers', ledger.numbers.size)
      findings.count('changes of numbers', ledger.changes)
      findings.count('tasks', ledger.tasks.size)
      for (const [key, agents] of ledger.firstWrites) if (agents > 1) findings.count(`${patternOf(key)?.name}`)
    }
    const { handle } = this.#cluster.member(0)
    const ledger = this.#ledgers.get(withOperator) as Ledger
    for (const message of await wrongLines(handle.space(withOperator), ledger)) findings.report('right plan', message)
    findings.count('ticked lines', [...ledger.steps.values()].filter(Boolean).length)
    for (const { summary } of await this.#openConflicts(withOperator))
      findings.problems.push(`the offered commands have left a conflict: ${summary}`)
    for (const name of [operatorCommands, outlivedRaces, ...patterns.map((pattern) => pattern.name)])
      if (!findings.stats[name]) findings.problems.push(`the run had no ${name}`)
  }
}

/** Polls until `find` returns nothing or the time is up, and returns its last result. */
async function untilNone<T>(find: () => Promise<T[]>): Promise<T[]> {
  for (const endMs = performance.now() + timeoutMs; ; await sleep(pollMs)) {
    const found = await find()
    if (found.length === 0 || performance.now() > endMs) return found
  }
}

/** The list offers no command for a single dispute, so the operator types it. */
function commandsForLoneLastBy(list: string): string[] {
  const group = 'field:count/'
  return list.includes(`group ${group}`)
    ? [`conflicts resolve --all --space ${withOperator} --group ${group} --keep-last`]
    : []
}

function isOnlyLastByLeft(output: string): boolean {
  const problems = output.split('\n').filter((line) => line.includes(` in ${withOperator}: `))
  return problems.length > 0 && problems.every((line) => line.endsWith('does not decide lastBy'))
}

/** A number must equal the ledger and have no conflict, unless its pattern allows one that gives the right reason. */
async function wrongNumbers(space: AgentSpace, { numbers }: Ledger, open: readonly Conflict[]): Promise<string[]> {
  const wrong: string[] = []
  for (const [key, { field, value }] of numbers) {
    const found = (await space.record(key).get()).value?.[field]
    const conflict = open.find(({ disputedKey }) => disputedKey === key)
    const state = `${field} of ${key} is ${JSON.stringify(found)}, and ${value} by the ledger`
    if (conflict === undefined) {
      if (found !== value) wrong.push(state)
    } else if (patternOf(key)?.reason?.test(conflict.policyRefusal ?? '') !== true)
      wrong.push(`${state}. Its conflict is open: ${conflict.policyRefusal ?? 'no reason is given'}`)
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
