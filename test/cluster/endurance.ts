/**
 * One long, busy run: the same fleet and the same clients go through round after round, while hosts join and leave and
 * agents and jobs work in spaces that last. A round starts before the previous one stops, so no node ever rests. The space
 * of a round is deleted once it has been read, and its history is judged in another thread.
 */
import { appendFileSync, mkdirSync, rmSync } from 'node:fs'
import { loadavg } from 'node:os'
import { dirname, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { projectWithSkein } from '../../scripts/release/npm.ts'
import { prng, type Prng } from '../../src/base/prng.ts'
import { Past } from './aged.ts'
import { Bank } from './bank.ts'
import { faultsOf, stackOf, type Campaign } from './campaign.ts'
import type { Judgement } from './checker.ts'
import type { Anomaly } from './checks/operations.ts'
import { diskUsage, inMegabytes, leaks, type NodeLimits, type Sample } from './checks/resources.ts'
import { Fleet, type FleetSettings } from './fleet.ts'
import { judgeFile } from './judge-file.ts'
import { LastingSpace, mcpHosts } from './lasting.ts'
import { currentProgram } from './member.ts'
import { Operator } from './operator.ts'
import { Round, type Load } from './round.ts'
import { sample } from './usage.ts'

export interface EnduranceSettings extends FleetSettings {
  readonly lengthMs: number
  readonly isAged: boolean
  readonly log: (line: string) => void
  /** Receives each part of the result as soon as it is known. */
  readonly report: (part: Campaign) => void
}

/** Caches and logs reach these limits within minutes. With the defaults they would grow for longer than the run. */
const limits: NodeLimits = { cacheBytes: 8 * 2 ** 20, retentionBytes: 2 ** 20 }
/** Lighter than a campaign's, so that two cores have time for the lasting space and the checker. */
const load: Load = {
  typescriptLanes: 2,
  pythonLanes: 1,
  maxThinkMs: 1_500,
  httpClients: 1,
  raceIntervalMs: 1_000,
  hotIntervalMs: 1_000,
  newcomerPauseMs: 500,
}
/** The faults of one round. The checks of a round are quadratic, so a longer run has more rounds and not longer ones. */
const maxFaultsMs = 100_000
/** A leak shows only over several rounds. */
const minRounds = 3
/** It is never restarted, because that would hide a leak. */
const survivor = 0
/** A node keeps its responses for a minute, in case a caller repeats a request. */
const restMs = 65_000
const clockShare = 0.3
/** In rounds. */
const replaceEvery = 2
const overfillEvery = 5

export async function endure(settings: EnduranceSettings): Promise<void> {
  const random = prng(settings.seed)
  // Memory is measured on the installed package. A bug can be injected only into the sources.
  const program = settings.alteration === undefined ? await installPackage(settings) : currentProgram
  const fleet = await Fleet.open(settings, random.fork(0), {
    hasAdjustableClocks: true,
    hasMemoryProbes: true,
    args: ['--cache-bytes', String(limits.cacheBytes), '--retention-bytes', String(limits.retentionBytes)],
  })
  for (const member of fleet.cluster.members) member.program = program
  await new Endurance(settings, fleet, random).run()
}

/** Returns the path of its command. */
async function installPackage({ home, log }: EnduranceSettings): Promise<string> {
  log('  building and installing the package')
  const dir = join(home, 'package')
  mkdirSync(dir, { recursive: true })
  return join(await projectWithSkein(dir), 'node_modules/skein/bin/skein.js')
}

class Endurance {
  readonly #settings: EnduranceSettings
  readonly #fleet: Fleet
  readonly #random: Prng
  readonly #lasting: LastingSpace
  readonly #operator: Operator
  readonly #bank: Bank
  readonly #past: Past | undefined
  readonly #samples: Sample[] = []
  /** The rounds whose callers are working. */
  readonly #open = new Set<Round>()
  readonly #judging: Promise<void>[] = []
  readonly #startMs = performance.now()
  /** For each round, whether its faults set clocks. */
  readonly #withClocks: boolean[] = []
  #hasLastingAnomaly = false
  #peakBytes = 0

  constructor(settings: EnduranceSettings, fleet: Fleet, random: Prng) {
    this.#settings = settings
    this.#fleet = fleet
    this.#random = random
    this.#lasting = new LastingSpace(fleet, random.fork(1))
    this.#operator = new Operator(fleet.cluster, random.fork(2))
    this.#bank = new Bank(fleet, this.#operator, random.fork(4))
    this.#past = settings.isAged ? new Past(fleet, settings.log) : undefined
  }

  async run(): Promise<void> {
    const [fleet, lasting, bank, past] = [this.#fleet, this.#lasting, this.#bank, this.#past]
    const problems: string[] = []
    const leaked: Anomaly[] = []
    try {
      await fleet.start(this.#random.fork(3), () => this.#age())
      const memories = await Promise.all(fleet.cluster.members.map((member) => member.measureMemory()))
      const emptyBytes = Math.min(...memories.map(({ peakBytes }) => peakBytes))
      this.#settings.log(`${this.#time} the nodes are up, and the smallest has ${inMegabytes(emptyBytes)} MB resident`)
      await lasting.start()
      await bank.start()
      await this.#runRounds()
      await bank.stop()
      await lasting.finish()
      leaked.push(...leaks(this.#samples, await this.#rest(), limits))
      await bank.judge()
      await past?.judge()
    } catch (error) {
      problems.push(`the run ended early: ${stackOf(error)}`)
    } finally {
      await past?.close()
      const unfinished = [...this.#open]
      await Promise.all([lasting.close(), bank.close(), ...unfinished.map((round) => round.close()), fleet.close()])
      for (const round of unfinished) this.#judging.push(this.#judgeRound(round, { withClocks: true }))
    }
    await Promise.all(this.#judging)
    if (past !== undefined) this.#report('the past', past.findings, {})
    this.#report('the bank', bank.findings, {})
    this.#report(`all ${this.#samples.length} rounds`, await judgeFile(lasting.history, lasting.expectations), {
      anomalies: [...diskUsage(this.#samples, limits), ...leaked],
      problems: [...problems, ...lasting.problems, ...this.#operator.problems, ...fleet.cluster.crashes],
      stats: {
        ...this.#operator.stats,
        ...fleet.stats,
        rounds: this.#samples.length,
        'peak MB resident': Math.round(this.#peakBytes / 1e6),
      },
    })
  }

  /** The sidecars end before the rounds, in which an eviction would shut them out by design. */
  async #age(): Promise<void> {
    await this.#past?.live(this.#settings.seed)
    await this.#past?.judge()
  }

  /** Measures the fleet once it has had no calls for a while. */
  async #rest(): Promise<Sample> {
    await sleep(restMs)
    return this.#measure('at rest')
  }

  async #measure(label: string): Promise<Sample> {
    const { cluster } = this.#fleet
    const usage = await sample(cluster, cluster.member(1))
    this.#peakBytes = Math.max(this.#peakBytes, ...usage.nodes.map(({ peakBytes }) => peakBytes))
    appendFileSync(join(this.#settings.home, 'usage.jsonl'), `${JSON.stringify(usage)}\n`)
    this.#settings.log(`${this.#time} ${label}: ${describeSample(usage)}`)
    return usage
  }

  async #runRounds(): Promise<void> {
    const { cluster } = this.#fleet
    const { lengthMs, log } = this.#settings
    const endMs = performance.now() + lengthMs
    const otherAgents = this.#lasting.mcpAgents.map(({ number }) => number)
    let round: Round | undefined = await this.#startRound(1)
    for (let number = 1; round !== undefined; number++) {
      const current: Round = round
      const withClocks = this.#random.chance(clockShare)
      this.#withClocks.push(withClocks)
      // An MCP agent keeps its host, because the lease of a task that it has taken would outlast the run.
      const host = this.#random.pick(cluster.hosts.slice(mcpHosts))
      if (number % replaceEvery === 0) await this.#operator.replace(current.history, host, this.#lasting.history)
      log(`${this.#time} round ${number}: faults begin`)
      await current.injectFaults({
        lengthMs: Math.min(maxFaultsMs, Math.round(lengthMs / (2 * minRounds))),
        withClocks,
        survivor,
        otherAgents,
        retireGuest: (lose) => this.#operator.retireGuest(current.history, lose),
      })
      log(`${this.#time} round ${number}: faults end, at a load average of ${loadavg()[0]?.toFixed(1)}`)
      const reader = cluster.member(number % cluster.members.length)
      const [anomalies] = await Promise.all([
        this.#operator.checkRosters(),
        current.heal(),
        this.#lasting.readWhileBusy(reader),
      ])
      log(
        `${this.#time} round ${number}: the wait for all nodes to sync took ${current.stats['ms to sync under load']} ms`,
      )
      const isLast = number >= minRounds && performance.now() >= endMs
      round = isLast ? undefined : await this.#startRound(number + 1)
      await this.#finishRound(current, number, anomalies)
    }
  }

  async #startRound(number: number): Promise<Round> {
    const space = `round-${number}`
    const home = join(this.#settings.home, space)
    const overfills = number % overfillEvery === 0
    const round = new Round(this.#fleet, { space, home, random: this.#random.fork(number), load, overfills })
    this.#open.add(round)
    await round.start()
    return round
  }

  async #finishRound(round: Round, number: number, anomalies: readonly Anomaly[]): Promise<void> {
    const { cluster } = this.#fleet
    await round.finish()
    await round.close()
    this.#open.delete(round)
    this.#samples.push(await this.#measure(`round ${number}`))
    await cluster.member(0).handle.call('deleteSpace', { space: round.history.space })
    // A node keeps the timestamps of a clock that was ahead until real time has caught up.
    const withClocks = this.#withClocks.slice(-2).includes(true)
    this.#judging.push(this.#judgeRound(round, { withClocks, anomalies }).then(() => this.#judgeLastingSoFar()))
  }

  async #judgeRound(
    round: Round,
    { withClocks, anomalies = [] }: { readonly withClocks: boolean; readonly anomalies?: readonly Anomaly[] },
  ): Promise<void> {
    const { history, problems, stats } = round
    const seconds = (history.events.at(-1)?.ms ?? 0) / 1000
    const judgement = await judgeFile(history, round.expectations({ withClocks }))
    const title = `${history.space}, ${Math.round(history.events.length / 2 / seconds)} calls per second`
    const isClean = this.#report(title, judgement, { anomalies, problems, stats, faults: faultsOf(history) })
    if (isClean) rmSync(dirname(history.path), { recursive: true })
  }

  /** Reports the first anomalies early. The last judgement has them again, and the figures. */
  async #judgeLastingSoFar(): Promise<void> {
    const { history, expectations } = this.#lasting
    // After the last round, the history may have the final reads of only some nodes.
    if (this.#hasLastingAnomaly || this.#open.size === 0) return
    const { anomalies } = await judgeFile(history, expectations)
    this.#hasLastingAnomaly = anomalies.length > 0
    if (this.#hasLastingAnomaly) this.#report('the lasting space so far', { anomalies, problems: [], stats: {} }, {})
  }

  /** Returns whether nothing was found. */
  #report(title: string, judgement: Judgement, more: Partial<Campaign>): boolean {
    const anomalies = [...judgement.anomalies, ...(more.anomalies ?? [])]
    const problems = [...judgement.problems, ...(more.problems ?? [])]
    const found = anomalies.length + problems.length
    this.#settings.log(`${this.#time} judged ${title}: ${found} found`)
    const stats = { ...judgement.stats, ...more.stats }
    this.#settings.report({ anomalies, problems, stats, faults: more.faults ?? [] })
    return found === 0
  }

  get #time(): string {
    return `  ${((performance.now() - this.#startMs) / 60_000).toFixed(1).padStart(5)} min `
  }
}

function describeSample({ records, liveBytes, nodes }: Sample): string {
  const retained = nodes.find(({ node }) => node === survivor)?.retainedBytes ?? 0
  const peak = Math.max(...nodes.map(({ peakBytes }) => peakBytes))
  const disk = Math.max(...nodes.map(({ diskBytes }) => diskBytes))
  const data = `${records} records in ${inMegabytes(liveBytes)} MB`
  return `${data}; node ${survivor} retains ${inMegabytes(retained)} MB; at most ${inMegabytes(peak)} MB resident and ${inMegabytes(disk)} MB on disk`
}
