/**
 * npm run test:suite -- cluster: real nodes, a network under the test's control, and black-box checkers. After the
 * operations scenario and three runs on conditional writes, campaigns of random faults follow until the time is up. It
 * exits with 1 after any finding, and prints the seed, the faults and the few operations that demonstrate it. The
 * directories with histories and logs are kept.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { current, versionAt } from '../e2e/upgrade/versions.ts'
import { skipPart, skipSuite } from '../support/exit-codes.ts'
import { hasPython } from '../support/python.test-kit.ts'
import { alterations } from './alterations.ts'
import { campaign, type Campaign } from './campaign.ts'
import type { Anomaly, Operation } from './checks/operations.ts'
import type { TransportKind, NetworkKind } from './cluster.ts'
import { endure } from './endurance.ts'
import { checks } from './guarantees.ts'
import { checkLinearizability } from './linearizability.ts'
import { hasNetem, namespacesUnavailableReason } from './namespaces.ts'
import { runOutages } from './outages.ts'
import { checkOutcomes } from './outcomes.ts'
import { porcupineUnavailableReason } from './porcupine.ts'
import { checkRaces } from './races.ts'
import { runOperationsScenario } from './scenario.ts'
import { checkTaskStarts } from './task-starts.ts'
import { checkTransactions } from './transactions.ts'

const kinds = [
  'scenario',
  'linearizability',
  'transactions',
  'races',
  'outcomes',
  'tasks',
  'outages',
  'campaign',
  'endurance',
] as const
const injectable = Object.entries(alterations).filter(([, { check, breaksTurns }]) => check ?? breaksTurns)
const injectableBugs = injectable.map(([name]) => name)

function describeBug([name, { description, check, only }]: (typeof injectable)[number]): string {
  const detector = check === undefined ? 'none may fail' : `"${check}"${only === undefined ? '' : `, in ${only}`}`
  return `  ${name.padEnd(17)} ${description}: ${detector}`
}

const help = `npm run test:suite -- cluster [options]

  --minutes M    the approximate duration (default 2)
  --only KIND    scenario, linearizability, transactions (both need Go), races, outcomes, tasks, outages (both
                 otherwise from 5 minutes on), campaign or endurance (otherwise never)
  --nodes N      the number of nodes (default: 3 in the scenario, and also 8 from 5 minutes on; 3 and 5 in campaigns;
                 5 in an endurance run)
  --seed S       the seed of the first run (default 1); later runs count up. Timing still differs from run to run
  --network N    proxies or namespaces, for campaigns (default: every third in namespaces)
  --transport T  ws or libp2p (default: libp2p in a short first campaign and in every fourth, otherwise ws)
  --aged         gives the fleet of a campaign or endurance run a past of jobs, maintenance and faults, in minutes
  --commit C     with --only outcomes, runs the nodes and the command line of that commit
  --inject BUG   injects one of the bugs below
  --keep         keeps the directories of successful runs too
  --help

Bugs, and the check that must detect each:
${injectable.map(describeBug).join('\n')}

Exits with 0 if all checks pass, 1 if one fails, 2 for invalid options, and 77 if a selected part could not run.
`

interface Settings {
  readonly minutes: number
  readonly only: (typeof kinds)[number] | undefined
  readonly nodes: number | undefined
  readonly seed: number
  readonly network: NetworkKind | undefined
  readonly transport: TransportKind | undefined
  readonly inject: string | undefined
  readonly isAged: boolean
  readonly commit: string | undefined
  readonly keep: boolean
}

function usage(message: string): never {
  process.stderr.write(`${message}\n\n${help}`)
  process.exit(2)
}

function settingsOf(args: readonly string[]): Settings {
  let values: Partial<Record<string, string | boolean>>
  try {
    const text = { type: 'string' } as const
    const flag = { type: 'boolean' } as const
    const options = {
      minutes: text,
      only: text,
      nodes: text,
      seed: text,
      network: text,
      transport: text,
      inject: text,
      commit: text,
      aged: flag,
      keep: flag,
      help: flag,
    }
    ;({ values } = parseArgs({ args: [...args], options }))
  } catch (error) {
    usage((error as Error).message)
  }
  if (values['help'] === true) {
    process.stdout.write(help)
    process.exit(0)
  }
  const number = (name: string, min: number, max: number): number | undefined => {
    const text = values[name]
    if (text === undefined) return undefined
    const parsed = Number(text)
    if (!(parsed >= min && parsed <= max)) usage(`--${name} must be a number from ${min} to ${max}`)
    return parsed
  }
  const { inject, transport, network, commit } = values
  const only = kinds.find((kind) => kind === values['only'])
  if (transport !== undefined && transport !== 'ws' && transport !== 'libp2p') usage('--transport must be ws or libp2p')
  if (network !== undefined && network !== 'proxies' && network !== 'namespaces')
    usage('--network must be proxies or namespaces')
  const isAged = values['aged'] === true
  if (isAged && network === 'namespaces') usage('--aged requires --network proxies')
  if (isAged && only !== undefined && only !== 'campaign' && only !== 'endurance')
    usage('--aged applies only to campaigns and endurance runs')
  if (commit !== undefined && only !== 'outcomes') usage('--commit requires --only outcomes')
  if (only !== values['only']) usage(`--only must be one of ${kinds.join(', ')}`)
  if (typeof inject === 'string' && !injectableBugs.includes(inject))
    usage(`--inject must be one of ${injectableBugs.join(', ')}`)
  return {
    minutes: number('minutes', 0.1, 10_000) ?? 2,
    only,
    nodes: number('nodes', 3, 16),
    seed: Math.floor(number('seed', 0, 1e9) ?? 1),
    network: isAged ? 'proxies' : network,
    transport,
    isAged,
    inject: typeof inject === 'string' ? inject : undefined,
    commit: typeof commit === 'string' ? commit : undefined,
    keep: values['keep'] === true,
  }
}

/** A fleet of eight nodes needs a while on a small machine with two cores. */
const largeFromMinutes = 5
const scenarioMsPerNode = 30_000
const campaignMs = 90_000
const shortestCampaignMs = 15_000
/** The first campaign, over the other transport. A transport that does not work at all fails by then. */
const firstCampaignMs = 20_000
/** The time to start, converge and read everything, in addition to the faults. */
const overheadMs = 10_000
/** The histories that Porcupine must accept, for each minute of `--minutes`. */
const historiesPerMinute = 16
const outagesPerMinute = 3
/** The tasks of the run `tasks`, for each minute of `--minutes`, and at most. */
const tasksPerMinute = 1_000
const maxTasks = 5_000
/** Of each check. */
const maxShownAnomalies = 3

const noPythonReason = 'Python agents: `install_tools` of .ci/tools.sh has not created their environment'

function print(line: string): void {
  process.stdout.write(`${line}\n`)
}

function accumulate(sums: Record<string, number>, stats: Readonly<Record<string, number>>): void {
  for (const [name, value] of Object.entries(stats)) {
    const isMaximum = name.startsWith('slowest') || name.startsWith('ms ')
    sums[name] = isMaximum ? Math.max(sums[name] ?? 0, value) : (sums[name] ?? 0) + value
  }
}

function formatOperation({ id, ms, endMs, client, node, run, work, outcome, result, reason }: Operation): string {
  const { elements, listing: _listing, tasks: _tasks, ...rest } = result
  const shown = { ...rest, reason, ...(elements && { elements: elements.length }) }
  const times = `${ms.toFixed(1)} to ${Number.isFinite(endMs) ? endMs.toFixed(1) : 'never'} ms`
  return `    #${id} ${client} on node ${node}, run ${run}, ${times}: ${JSON.stringify(work)} ${outcome} ${JSON.stringify(shown)}`
}

function printAnomalies(anomalies: readonly Anomaly[]): void {
  for (const [check, found] of Map.groupBy(anomalies, (anomaly) => anomaly.check)) {
    print(`\n  ANOMALY of "${check}", ${found.length} in all: ${checks[check]}`)
    for (const { message, evidence } of found.slice(0, maxShownAnomalies)) {
      print(`\n    ${message}`)
      for (const op of evidence) print(formatOperation(op))
    }
  }
}

class Runs {
  readonly #settings: Settings
  readonly #dir: string
  readonly stats: Record<string, number> = {}
  runs = 0
  found = 0
  kept = 0

  constructor(settings: Settings, dir: string) {
    this.#settings = settings
    this.#dir = dir
  }

  async scenario(nodes: number, seed: number): Promise<void> {
    const home = join(this.#dir, `scenario-${seed}`)
    const { inject, transport = 'ws' } = this.#settings
    print(`\nscenario, ${nodes} nodes over ${transport}, seed ${seed}`)
    const { problems, skipped, stats } = await runOperationsScenario({
      seed,
      nodes,
      home,
      alteration: inject,
      transport,
      log: print,
    })
    for (const reason of skipped) skipPart(reason)
    this.#report(
      home,
      { anomalies: [], problems, stats, faults: [] },
      `--only scenario --transport ${transport} --nodes ${nodes} --seed ${seed}`,
    )
  }

  async linearizability(seed: number): Promise<void> {
    const reason = porcupineUnavailableReason()
    if (reason !== undefined) return skipPart(`linearizability: ${reason}`)
    const home = join(this.#dir, `linearizability-${seed}`)
    const { inject, minutes, transport = 'ws' } = this.#settings
    print(`\nlinearizability, over ${transport}, seed ${seed}`)
    const histories = Math.ceil(minutes * historiesPerMinute)
    const result = await checkLinearizability({ seed, histories, home, alteration: inject, transport })
    this.#report(home, result, `--only linearizability --transport ${transport} --seed ${seed} --minutes ${minutes}`)
  }

  async transactions(seed: number): Promise<void> {
    const reason = porcupineUnavailableReason()
    if (reason !== undefined) return skipPart(`transactions: ${reason}`)
    if (!hasPython) skipPart(noPythonReason)
    const home = join(this.#dir, `transactions-${seed}`)
    const { inject, minutes, transport = 'ws' } = this.#settings
    print(`\ntransactions, over ${transport}, seed ${seed}`)
    const histories = Math.ceil(minutes * historiesPerMinute)
    const result = await checkTransactions({ seed, histories, home, alteration: inject, transport })
    this.#report(home, result, `--only transactions --transport ${transport} --seed ${seed} --minutes ${minutes}`)
  }

  async races(count: number, seed: number): Promise<void> {
    const home = join(this.#dir, `races-${seed}`)
    const { inject, transport = 'ws' } = this.#settings
    print(`\nraces, ${count} nodes, over ${transport}, seed ${seed}`)
    const result = await checkRaces(seed, { count, home, alteration: inject, transport })
    this.#report(home, result, `--only races --nodes ${count} --transport ${transport} --seed ${seed}`)
  }

  async outcomes(seed: number): Promise<void> {
    const home = join(this.#dir, `outcomes-${seed}`)
    const { inject, minutes, commit, transport = 'ws' } = this.#settings
    const version = commit === undefined ? current : versionAt(commit, join(home, 'program'))
    const outages = Math.max(2, Math.round(minutes * outagesPerMinute))
    print(`\noutcomes of ${outages} outages, version ${version.number} over ${transport}, seed ${seed}`)
    const result = await checkOutcomes(seed, { outages, version, home, alteration: inject, transport })
    this.#report(home, result, `--only outcomes --transport ${transport} --seed ${seed} --minutes ${minutes}`)
  }

  async tasks(count: number, seed: number): Promise<void> {
    if (!hasPython) skipPart(noPythonReason)
    const home = join(this.#dir, `tasks-${seed}`)
    const { inject, minutes, transport = 'ws' } = this.#settings
    print(`\ntasks, ${count} nodes, over ${transport}`)
    const tasks = Math.min(minutes * tasksPerMinute, maxTasks)
    const result = await checkTaskStarts(seed, tasks, { count, home, alteration: inject, transport }, print)
    this.#report(home, result, `--only tasks --nodes ${count} --transport ${transport} --minutes ${minutes}`)
  }

  async outages(nodes: number, seed: number): Promise<void> {
    const home = join(this.#dir, `outages-${seed}`)
    const { inject, transport = 'ws' } = this.#settings
    print(`\noutages, ${nodes} nodes over ${transport}, seed ${seed}`)
    const result = await runOutages({ seed, nodes, home, alteration: inject, transport })
    this.#report(home, result, `--only outages --transport ${transport} --nodes ${nodes} --seed ${seed}`)
  }

  async campaign(
    nodes: number,
    seed: number,
    lengthMs: number,
    network: NetworkKind,
    transport: TransportKind,
  ): Promise<void> {
    const home = join(this.#dir, `campaign-${seed}`)
    print(
      `\ncampaign, ${nodes} nodes, seed ${seed}, ${Math.round(lengthMs / 1000)} s of faults, ${network}, ${transport}`,
    )
    if (!hasPython) skipPart(noPythonReason)
    if (network === 'namespaces' && !hasNetem()) skipPart('slow links in namespaces: they require tc and netem')
    const { inject, isAged } = this.#settings
    const result = await campaign({
      seed,
      nodes,
      lengthMs,
      isAged,
      log: print,
      home,
      alteration: inject,
      network,
      transport,
    })
    const { stats } = result
    const { 'operations ok': ok = 0, 'operations fail': failed = 0, 'operations info': unknown = 0 } = stats
    print(
      `  ${ok} operations ok, ${failed} rejected, ${unknown} unknown; converged after ${stats['ms to converge'] ?? 0} ms`,
    )
    const minutes = (lengthMs + overheadMs) / 60_000
    const rerunArgs = `--only campaign${isAged ? ' --aged' : ''} --network ${network} --transport ${transport} --nodes ${nodes} --seed ${seed} --minutes ${minutes.toFixed(2)}`
    this.#report(home, result, rerunArgs)
  }

  async endurance(nodes: number, seed: number): Promise<void> {
    if (!hasPython) return skipPart(`endurance: ${noPythonReason}`)
    const home = join(this.#dir, `endurance-${seed}`)
    const { inject, minutes, isAged, transport = 'ws' } = this.#settings
    print(`\nendurance, ${nodes} nodes over ${transport}, seed ${seed}, ${minutes} minutes`)
    const foundBefore = this.found
    const report = (part: Campaign): void => this.#print(part)
    const lengthMs = minutes * 60_000
    await endure({ seed, nodes, lengthMs, isAged, home, alteration: inject, transport, log: print, report })
    const rerunArgs = `--only endurance${isAged ? ' --aged' : ''} --transport ${transport} --nodes ${nodes} --seed ${seed} --minutes ${minutes}`
    this.#end(home, rerunArgs, this.found > foundBefore)
  }

  #report(home: string, result: Campaign, rerunArgs: string): void {
    const foundBefore = this.found
    this.#print(result)
    this.#end(home, rerunArgs, this.found > foundBefore)
  }

  #print({ anomalies, problems, stats, faults }: Campaign): void {
    accumulate(this.stats, stats)
    printAnomalies(anomalies)
    if (anomalies.length + problems.length > 0 && faults.length > 0) {
      print('\n  faults:')
      for (const fault of faults) print(`    ${fault}`)
    }
    for (const problem of problems) print(`\n  PROBLEM ${problem}`)
    this.found += anomalies.length + problems.length
  }

  #end(home: string, rerunArgs: string, hasFindings: boolean): void {
    this.runs++
    if (hasFindings || this.#settings.keep) {
      this.kept++
      print(`\n  kept    ${home}\n  rerun   npm run test:suite -- cluster ${rerunArgs}`)
    } else rmSync(home, { recursive: true, force: true })
  }
}

async function main(): Promise<number> {
  const settings = settingsOf(process.argv.slice(2))
  const { minutes, only, seed, nodes } = settings
  const noNamespacesReason = namespacesUnavailableReason()
  if (settings.network === 'namespaces' && noNamespacesReason !== undefined)
    skipSuite(`namespaces: ${noNamespacesReason}`)
  const dir = mkdtempSync(join(tmpdir(), 'skein-cluster-'))
  print(`seed ${seed}, in ${dir}`)
  const startMs = performance.now()
  // Planned time, not measured time, so that the same options give the same runs on every machine.
  let leftMs = minutes * 60_000
  const runs = new Runs(settings, dir)
  let next = seed
  if (only === undefined || only === 'scenario') {
    for (const size of minutes >= largeFromMinutes && nodes === undefined ? [3, 8] : [nodes ?? 3]) {
      await runs.scenario(size, next++)
      leftMs -= size * scenarioMsPerNode
    }
  }
  if (only === undefined || only === 'linearizability') await runs.linearizability(seed)
  if (only === undefined || only === 'transactions') await runs.transactions(seed)
  if (only === undefined || only === 'races') await runs.races(nodes ?? 3, seed)
  if (only === undefined || only === 'outcomes') await runs.outcomes(seed)
  if (only === undefined ? minutes >= largeFromMinutes : only === 'tasks') await runs.tasks(nodes ?? 3, seed)
  if (only === undefined ? minutes >= largeFromMinutes : only === 'outages') await runs.outages(nodes ?? 3, seed)
  if (only === 'endurance') await runs.endurance(nodes ?? 5, seed)
  for (let turn = 0, hasTime = only === undefined || only === 'campaign'; hasTime; turn++) {
    const transport = settings.transport ?? (turn % 4 === 0 ? 'libp2p' : 'ws')
    const isFirst = turn === 0 && settings.transport === undefined
    const lengthMs = Math.min(isFirst ? firstCampaignMs : campaignMs, leftMs - overheadMs)
    hasTime = turn === 0 || lengthMs >= shortestCampaignMs
    if (!hasTime) break
    let network = settings.network ?? (turn % 3 === 1 ? 'namespaces' : 'proxies')
    if (network === 'namespaces' && noNamespacesReason !== undefined) {
      skipPart(`campaigns in namespaces: ${noNamespacesReason}`)
      network = 'proxies'
    }
    const size = nodes ?? (turn % 2 === 0 ? 3 : 5)
    await runs.campaign(size, next++, Math.max(lengthMs, shortestCampaignMs), network, transport)
    leftMs -= lengthMs + overheadMs
  }
  print('')
  for (const name of Object.keys(runs.stats).sort())
    print(`${name.padEnd(34)} ${String(runs.stats[name]).padStart(10)}`)
  print(`${'runs'.padEnd(34)} ${String(runs.runs).padStart(10)}`)
  print(`${'seconds'.padEnd(34)} ${((performance.now() - startMs) / 1000).toFixed(1).padStart(10)}`)
  print(`${'found'.padEnd(34)} ${String(runs.found).padStart(10)}`)
  if (runs.kept === 0) rmSync(dir, { recursive: true, force: true })
  return runs.found === 0 ? 0 : 1
}

for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, () => process.exit(130))
process.exitCode = await main()
