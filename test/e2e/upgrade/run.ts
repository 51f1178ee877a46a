/**
 * npm run test:suite -- upgrade: upgrades a fleet of the previous version node by node, while applications of both
 * versions are running. One node is rolled back and upgraded again, before and after it has large entries.
 * Exits with 1 after any finding.
 */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual, parseArgs } from 'node:util'
import { prng } from '../../../src/base/prng.ts'
import { stackOf } from '../../cluster/campaign.ts'
import { check } from '../../cluster/checker.ts'
import { TestCluster, type TransportKind } from '../../cluster/cluster.ts'
import { History } from '../../cluster/history.ts'
import type { TestMember } from '../../cluster/member.ts'
import { Racer } from '../../cluster/racer.ts'
import { Client, budgets, readAll, type SharedKeys } from '../../cluster/workload.ts'
import { hangTimeoutMs, requesterOf, snapshotsReceived, type Requester } from './api.ts'
import { Applications } from './applications.ts'
import { checkHandovers } from './handovers.ts'
import { Policies } from './policies.ts'
import { Refills } from './refills.ts'
import { fill, readState } from './sample-data.ts'
import { RuledSpace } from './ruled-space.ts'
import { UnfinishedWork } from './unfinished-work.ts'
import { current, previousReleaseCommit, runCommand, versionAt, type CommandResult, type Version } from './versions.ts'
import { Writers, largeBytes } from './writers.ts'
import { skippedExitCode } from '../../support/exit-codes.ts'
import { writeFixture } from '../../conformance/write-fixture.ts'

const nodes = 3
const propagationMs = 40_000
/** How long the applications work between two steps. */
const stepPauseMs = 1_000
const raceIntervalMs = 400
const maxPrinted = 12

const help = `npm run test:suite -- upgrade [options]

  --from COMMIT  the previous version (the release before the first section of CHANGELOG.md)
  --transport T  ws or libp2p (ws)
  --keep         keep the directories and logs even if the run passes
  --save NUMBER  only write the fixture of this release to test/conformance/frozen, for later versions to read
  --help

Exit codes: 0 no findings, 1 findings, 2 usage error, ${skippedExitCode} the checkout lacks its history.
`

const print = (line: string): void => void process.stdout.write(`${line}\n`)

interface Settings {
  readonly from?: string
  readonly transport: TransportKind
  readonly keep: boolean
  readonly save?: string
}

function settings(): Settings {
  const flag = { type: 'boolean', default: false } as const
  try {
    const { values } = parseArgs({
      options: {
        from: { type: 'string' },
        transport: { type: 'string', default: 'ws' },
        keep: flag,
        save: { type: 'string' },
        help: flag,
      },
    })
    const { transport } = values
    if (transport !== 'ws' && transport !== 'libp2p') throw new TypeError('--transport must be ws or libp2p')
    if (!values.help) return { ...values, transport }
    process.stdout.write(help)
    process.exit(0)
  } catch (error) {
    process.stderr.write(`${(error as Error).message}\n\n${help}`)
    process.exit(2)
  }
}

class Upgrade {
  readonly problems: string[] = []
  readonly writers: Writers
  readonly policies: Policies
  readonly #cluster: TestCluster
  readonly #applications: Applications
  /** The version of each node. */
  readonly #versions: Version[]
  readonly #startMs = performance.now()

  constructor(cluster: TestCluster, applications: Applications, initial: Version, isOver: () => boolean) {
    this.#cluster = cluster
    this.#applications = applications
    this.policies = new Policies(cluster)
    this.#versions = cluster.members.map(() => initial)
    this.writers = new Writers(cluster.members, (index) => (this.#versions[index] as Version).number, isOver)
  }

  log(message: string): void {
    print(`${((performance.now() - this.#startMs) / 1000).toFixed(1).padStart(6)} s  ${message}`)
  }

  requester(index: number): Requester {
    return requesterOf(this.#cluster.member(index))
  }

  /** Runs a command on a node, with the command line of that node's version. */
  #skein(index: number, ...args: readonly string[]): Promise<CommandResult> {
    return runCommand(this.#versions[index] as Version, [...args, '--node', this.#cluster.member(index).url ?? ''])
  }

  /** Restarts one node with this version, following the steps in docs/guide/maintenance.md. */
  async restart(index: number, version: Version): Promise<void> {
    const member = this.#cluster.member(index)
    await this.#cluster.stop(index)
    await this.#applications.stopUnless(member, version)
    await this.#requireWritesWithout(member)
    member.program = version.program
    this.#versions[index] = version
    await this.#cluster.restart(index)
    await this.#applications.start(member, version)
    const resumedMs = await this.#applications.resumed(index, hangTimeoutMs)
    if (resumedMs === undefined) this.problems.push(`the application on node ${index} did not resume`)
    for (const untilMs = performance.now() + hangTimeoutMs; ; await sleep(500)) {
      const { code, output } = await this.#skein(index, 'status')
      if (code === 0) break
      if (performance.now() < untilMs) continue
      this.problems.push(`node ${index} with version ${version.number} is unhealthy:\n${output}`)
      break
    }
    const snapshots = `${await snapshotsReceived(member)} snapshots`
    this.log(`node ${index} runs ${version.number}, with ${snapshots}. Its application resumed after ${resumedMs} ms`)
    await sleep(stepPauseMs)
  }

  /** Checks that every other node accepts a write while `stopped` is down. */
  async #requireWritesWithout(stopped: TestMember): Promise<void> {
    const body = { type: 'counter', op: 'incr', by: 1 }
    for (const member of this.#cluster.members) {
      if (member === stopped) continue
      const response = await member.request('POST', '/v1/spaces/probes/entries/probe/ops', {
        body,
        timeoutMs: hangTimeoutMs,
      })
      if (response.kind === 'response' && response.status === 200) continue
      this.problems.push(
        `a write to node ${member.index} failed while node ${stopped.index} was down: ${JSON.stringify(response)}`,
      )
    }
  }

  /** Checks that two nodes of different versions read the same state, and continue each other's tasks in new spaces. */
  async checkMixed(first: number, second: number, space: string): Promise<void> {
    const [own, other] = await Promise.all([first, second].map((index) => readState(this.requester(index))))
    assert.deepEqual([own?.entries, own?.tasks], [other?.entries, other?.tasks])
    const check = async (from: number, to: number): Promise<void> => {
      await this.#checkCommands(from)
      await checkHandovers(this.requester(from), this.requester(to), `${space}-${from}`)
      await this.policies.checkDeclaredBy(this.requester(from), `${space}-${from}-hotel`)
    }
    await Promise.all([check(first, second), check(second, first)])
    this.log(`nodes ${first} and ${second} continue each other's tasks, and the policies of both are applied`)
  }

  async #checkCommands(index: number): Promise<void> {
    for (const args of [
      ['set', 'commands', 'entry', `node${index}=cli`, '--agent', 'ada'],
      ['get', 'commands', 'entry'],
      ['log', 'commands', 'entry'],
      ['ls', 'commands'],
      ['tasks', 'add', 'commands', `review/${index}`, '5', '--agent', 'ada'],
      ['tasks', 'commands'],
      ['conflicts'],
      ['peers'],
    ]) {
      const { code, output } = await this.#skein(index, ...args, '--json')
      if (code !== 0) this.problems.push(`skein ${args.join(' ')} on node ${index}:\n${output}`)
    }
  }

  async untilLarge(): Promise<void> {
    for (let bytes = 0, grownMs = performance.now(); bytes < largeBytes; await sleep(500)) {
      if (this.writers.itemBytes > bytes) [bytes, grownMs] = [this.writers.itemBytes, performance.now()]
      assert.ok(performance.now() < grownMs + hangTimeoutMs, 'the large entries have stopped growing')
    }
    this.log(`the log has ${this.writers.itemBytes} bytes`)
  }

  /** Writes to all nodes continuously, and prints the longest time without a response. */
  async probe(isOver: () => boolean): Promise<void> {
    let respondedMs = performance.now()
    let longestMs = 0
    const body = { type: 'counter', op: 'incr', by: 1 }
    const write = async (member: TestMember): Promise<void> => {
      while (!isOver()) {
        const response = await member.request('POST', '/v1/spaces/probes/entries/probe/ops', { body })
        if (response.kind === 'response' && response.status === 200) {
          longestMs = Math.max(longestMs, performance.now() - respondedMs)
          respondedMs = performance.now()
        }
        await sleep(100)
      }
    }
    await Promise.all(this.#cluster.members.map(write))
    this.log(`the longest time without a response from any node was ${Math.round(longestMs)} ms`)
  }

  async checkResult(): Promise<void> {
    this.problems.push(...(await this.#cluster.convergenceProblems(hangTimeoutMs)))
    const requesters = this.#cluster.members.map(({ index }) => this.requester(index))
    const findProblems = async (): Promise<readonly string[]> => {
      const [first, ...others] = await Promise.all(requesters.map(readState))
      const isEqual = others.every((other) => isDeepStrictEqual(other, first))
      return [
        ...(isEqual ? [] : ['the nodes return different state']),
        ...(await this.#applications.findings(requesters)),
        ...(await this.writers.findings(requesters)),
      ]
    }
    let problems = await findProblems()
    // A node that had too few escrow rights to pay retries every two seconds.
    for (let round = 0; problems.length > 0 && round < 30; round++) {
      await sleep(2_000)
      problems = await findProblems()
    }
    this.problems.push(...problems, ...this.#cluster.crashes)
  }
}

async function upgrade(before: Version, home: string, transport: TransportKind): Promise<readonly string[]> {
  const random = prng(1)
  // With short logs, a node that returns needs a snapshot of what it has missed in the busy spaces.
  const args = (): readonly string[] => ['--retention-bytes', '16KiB']
  const cluster = await TestCluster.open({ count: nodes, home, transport, random: random.fork(1), args })
  const history = new History(join(home, 'history.jsonl'))
  const shared: SharedKeys = { registers: [] }
  const [reader, ...clients] = Array.from(
    { length: nodes + 1 },
    (_, number) => new Client(number, cluster, history, random.fork(10 + number), shared),
  ) as [Client, ...Client[]]
  const applications = new Applications(cluster.members)
  const racers = cluster.members.map((member) => new Racer(member, history, raceIntervalMs))
  const unfinished = new UnfinishedWork(cluster)
  const ruled = new RuledSpace(cluster)
  const refills = new Refills(cluster)
  let isOver = false
  const run = new Upgrade(cluster, applications, before, () => isOver)
  try {
    for (const member of cluster.members) member.program = before.program
    await cluster.startAll()
    await cluster.awaitFullMesh()
    await unfinished.begin()
    await ruled.begin()
    await run.policies.begin()
    await refills.begin()
    await fill(run.requester(0))
    for (const key of budgets) await reader.do({ f: 'grant', key, amount: 100 }, { node: 0 })
    await applications.open(before, run.requester(0))
    const working = [
      run.probe(() => isOver),
      run.writers.dispute(),
      ruled.work(() => isOver),
      refills.work(() => isOver),
    ]
    working.push(...[...clients, ...racers].map((caller) => caller.run(() => isOver)))
    run.log(`${nodes} nodes run ${before.number}, and applications are working`)
    await sleep(stepPauseMs)
    await run.restart(0, current)
    await run.checkMixed(0, 1, 'upgraded')
    await unfinished.check()
    await ruled.check()
    await run.restart(1, current)
    await run.restart(1, before)
    // The rolled-back node now reads a directory that the current version has written.
    await run.checkMixed(1, 0, 'rolled-back')
    // A restart without a change of version, across which the application must reconnect.
    await run.restart(0, current)
    await run.restart(1, current)
    // Both versions write large entries. Node 2 then takes over those that the previous version has stored.
    working.push(run.writers.grow())
    await run.untilLarge()
    await run.restart(2, current)
    await run.restart(1, before)
    await run.checkMixed(1, 2, 'large')
    await run.restart(1, current)
    await unfinished.finish()
    run.log(`the conflicts and the attempts that began on ${before.number} have ended with the right data`)
    isOver = true
    await Promise.all(working)
    await ruled.finish()
    run.problems.push(...ruled.problems)
    run.log(`the rules have rejected ${ruled.counts.rejected} violations, and flagged ${ruled.counts.flagged}`)
    await refills.finish()
    run.problems.push(...refills.problems)
    run.log(`of the refill of each minute, ${refills.spentByMinute.join(', ')} were spent`)
    await applications.finish(run.requester(0))
    run.log('all writes are confirmed, and all tasks have finished')
    await run.checkResult()
    await readAll(reader, nodes, shared.registers)
    await run.policies.finish()
    run.log(`the policy of ${before.number} has decided a new conflict`)
  } catch (error) {
    run.problems.push(`the run ended early: ${stackOf(error)}`)
  } finally {
    isOver = true
    await applications.close()
    await cluster.close()
    history.close()
  }
  const { anomalies, stats } = check(history.events, {
    nodes,
    propagationMs,
    maxClockSkewMs: history.wallClockShiftMs,
  })
  run.log(`${stats['operations ok']} operations over HTTP, ${applications.summary}`)
  const races = ['winners, in turn', 'winners, without a turn'].map((name) => [name, stats[name] ?? 0] as const)
  for (const [name, count] of [...races, ...[...run.writers.counts].sort(([a], [b]) => a.localeCompare(b))])
    print(`${String(count).padStart(16)} ${name}`)
  if (stats['winners, in turn'] === undefined) run.problems.push('no conditional write had its turn')
  return [...run.problems, ...anomalies.map(({ check: name, message }) => `${name}: ${message}`)]
}

async function main(): Promise<number> {
  const { from, transport, keep, save: release } = settings()
  const home = mkdtempSync(join(tmpdir(), 'skein-upgrade-'))
  let problems: readonly string[] = []
  try {
    if (release !== undefined) {
      print(`wrote ${await writeFixture(release, home)}`)
      return 0
    }
    const commit = from ?? previousReleaseCommit()
    if (commit === undefined) {
      print('skipped: this checkout does not have the whole history. To fetch it, run: git fetch --unshallow')
      return skippedExitCode
    }
    problems = await upgrade(versionAt(commit, join(home, 'previous')), home, transport)
    for (const problem of problems.slice(0, maxPrinted)) print(`\nPROBLEM ${problem}`)
    print(`\n${problems.length} found`)
    return problems.length === 0 ? 0 : 1
  } finally {
    if (problems.length > 0 || keep) print(`kept ${home}`)
    else rmSync(home, { recursive: true, force: true })
  }
}

// Every node start compiles the same sources, so cache them.
process.env['NODE_COMPILE_CACHE'] ??= join(tmpdir(), 'skein-upgrade-cache')
for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, () => process.exit(130))
process.exit(await main())
