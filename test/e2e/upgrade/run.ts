/**
 * npm run test:suite -- upgrade: a fleet of an earlier version is upgraded node by node while programs of both versions work. Then one node goes back
 * to the earlier version, and forward again. It exits with 1 after any finding.
 */
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual, parseArgs } from 'node:util'
import { prng } from '../../../src/base/prng.ts'
import { stackOf } from '../../cluster/campaign.ts'
import { check } from '../../cluster/checker.ts'
import { Cluster } from '../../cluster/cluster.ts'
import { History } from '../../cluster/history.ts'
import type { Member } from '../../cluster/member.ts'
import { Client, budgets, readAll, type Shared } from '../../cluster/workload.ts'
import { Programs } from './programs.ts'
import { answersOf, fill, save, savedDir, type Ask } from './saved.ts'
import { present, versionAt, type Version } from './versions.ts'
import { skippedExitCode } from '../../support/exit-codes.ts'

/** The tree of version 0.2.0. */
const usualCommit = '5b3cd79d'
const nodes = 3
/** Hang timeout for a restart, a reconnection or convergence, each of which normally takes a few seconds. */
const hangTimeoutMs = 90_000
const spreadsWithinMs = 40_000
/** For so long programs work between two steps. */
const betweenMs = 1_000
const mostShown = 12

const help = `npm run test:suite -- upgrade [options]

  --from COMMIT  the earlier version (${usualCommit}, which is 0.2.0)
  --keep         keeps the directories and logs of a green run as well
  --save         only writes a data directory of this version to test/e2e/upgrade/data, which later versions must read
  --help

Exit code 0: nothing found, or the commit is not in this checkout. 1: something. 2: usage.
`

const say = (line: string): void => void process.stdout.write(`${line}\n`)

function settings(): { readonly from: string; readonly keep: boolean; readonly save: boolean } {
  const flag = { type: 'boolean', default: false } as const
  try {
    const { values } = parseArgs({
      options: { from: { type: 'string', default: usualCommit }, keep: flag, save: flag, help: flag },
    })
    if (!values.help) return values
    process.stdout.write(help)
    process.exit(0)
  } catch (error) {
    process.stderr.write(`${(error as Error).message}\n\n${help}`)
    process.exit(2)
  }
}

const askerOf =
  (member: Member): Ask =>
  async (method, path, body, agent) => {
    const headers = agent === undefined ? {} : { 'skein-agent': agent }
    const asked = await member.ask(method, path, { body, headers, timeoutMs: hangTimeoutMs })
    if (asked.kind !== 'answer' || asked.status >= 300) {
      throw new Error(`node ${member.index}: ${method} ${path}: ${JSON.stringify(asked)}`)
    }
    return asked.body
  }

class Upgrade {
  readonly problems: string[] = []
  readonly #cluster: Cluster
  readonly #programs: Programs
  readonly #startMs = performance.now()

  constructor(cluster: Cluster, programs: Programs) {
    this.#cluster = cluster
    this.#programs = programs
  }

  tell(what: string): void {
    say(`${((performance.now() - this.#startMs) / 1000).toFixed(1).padStart(6)} s  ${what}`)
  }

  /** The steps of docs/guide/fleet.md for one node. */
  async change(index: number, version: Version): Promise<void> {
    const member = this.#cluster.member(index)
    await this.#cluster.end(index, 'SIGTERM')
    await this.#requireWritesWithout(member)
    member.program = version.program
    await this.#cluster.start(index)
    const reconnectedMs = await this.#programs.reconnected(index, hangTimeoutMs)
    if (reconnectedMs === undefined) this.problems.push(`the program at node ${index} did not reconnect`)
    for (const untilMs = performance.now() + hangTimeoutMs; ; await sleep(500)) {
      const { code, out, error } = await this.#cluster.skein('status', '--node', member.url ?? '')
      if (code === 0) break
      if (performance.now() < untilMs) continue
      this.problems.push(`node ${index} with version ${version.number} is not well:\n${out}${error}`)
      break
    }
    this.tell(`node ${index} runs ${version.number}. Its program went on after ${reconnectedMs} ms`)
    await sleep(betweenMs)
  }

  /** Checks that every other node accepts a write while `stopped` is down. */
  async #requireWritesWithout(stopped: Member): Promise<void> {
    const body = { type: 'counter', op: 'incr', by: 1 }
    for (const member of this.#cluster.members) {
      if (member === stopped) continue
      const asked = await member.ask('POST', '/v1/spaces/probes/entries/probe/ops', { body, timeoutMs: hangTimeoutMs })
      if (asked.kind === 'answer' && asked.status === 200) continue
      this.problems.push(
        `a write to node ${member.index} failed while node ${stopped.index} was down: ${JSON.stringify(asked)}`,
      )
    }
  }

  /** The command line of this version works with a node of the earlier one. */
  async command(): Promise<void> {
    const node = ['--node', this.#cluster.member(0).url ?? '', '--json']
    for (const words of [
      ['set', 'commands', 'entry', 'by=cli', '--agent', 'ada'],
      ['get', 'commands', 'entry'],
      ['log', 'commands', 'entry'],
      ['ls', 'commands'],
      ['tasks', 'add', 'commands', 'review/1', '5', '--agent', 'ada'],
      ['tasks', 'commands'],
      ['conflicts'],
      ['peers'],
    ]) {
      const { code, out, error } = await this.#cluster.skein(...words, ...node)
      if (code !== 0) this.problems.push(`skein ${words.join(' ')} at the earlier version:\n${out}${error}`)
    }
  }

  /** Writes to all nodes at once, again and again, and prints the longest time without a response. */
  async probe(isOver: () => boolean): Promise<void> {
    let answeredMs = performance.now()
    let longestMs = 0
    const body = { type: 'counter', op: 'incr', by: 1 }
    const write = async (member: Member): Promise<void> => {
      while (!isOver()) {
        const asked = await member.ask('POST', '/v1/spaces/probes/entries/probe/ops', { body })
        if (asked.kind === 'answer' && asked.status === 200) {
          longestMs = Math.max(longestMs, performance.now() - answeredMs)
          answeredMs = performance.now()
        }
        await sleep(100)
      }
    }
    await Promise.all(this.#cluster.members.map(write))
    this.tell(`the longest time without an answer of any node was ${Math.round(longestMs)} ms`)
  }

  async judge(): Promise<void> {
    const unequal = await this.#cluster.equalWithin(hangTimeoutMs)
    if (unequal !== undefined) this.problems.push(`the nodes are not equal:\n${unequal}`)
    const asks = this.#cluster.members.map(askerOf)
    const look = async (): Promise<readonly string[]> => {
      const [first, ...others] = await Promise.all(asks.map((ask) => answersOf(ask)))
      const isEqual = others.every((other) => isDeepStrictEqual(other, first))
      return [...(isEqual ? [] : ['the nodes answer differently']), ...(await this.#programs.findings(asks))]
    }
    let found = await look()
    // A node that lacked rights to pay tries again every two seconds.
    for (let turn = 0; found.length > 0 && turn < 30; turn++) {
      await sleep(2_000)
      found = await look()
    }
    this.problems.push(...found)
    for (const { index, crashes } of this.#cluster.members) {
      for (const crash of crashes) this.problems.push(`node ${index}: ${crash}, and nobody had asked for it`)
    }
  }
}

async function upgrade(before: Version, home: string): Promise<readonly string[]> {
  const chance = prng(1)
  const cluster = await Cluster.open({ count: nodes, home, chance: chance.fork(1) })
  const history = new History(join(home, 'history.jsonl'))
  const shared: Shared = { registers: [] }
  const [reader, ...clients] = Array.from(
    { length: nodes + 1 },
    (_, number) => new Client(number, cluster, history, chance.fork(10 + number), shared),
  ) as [Client, ...Client[]]
  const programs = new Programs()
  const run = new Upgrade(cluster, programs)
  let isOver = false
  try {
    for (const member of cluster.members) member.program = before.program
    await Promise.all(cluster.members.map(({ index }) => cluster.start(index)))
    const first = askerOf(cluster.member(0))
    await fill(first)
    for (const key of budgets) await reader.do({ f: 'grant', key, amount: 100 }, { node: 0 })
    await programs.open(cluster.members, [before, present])
    const working = [run.probe(() => isOver), ...clients.map((client) => client.run(() => isOver))]
    run.tell(`${nodes} nodes run ${before.number}, and programs work`)
    await run.command()
    await sleep(betweenMs)
    await run.change(0, present)
    await run.change(1, present)
    await run.change(1, before)
    await run.change(1, present)
    await run.change(2, present)
    isOver = true
    await Promise.all(working)
    await programs.end()
    run.tell('all writes are confirmed, and all tasks are over')
    await run.judge()
    await readAll(reader, nodes, shared.registers)
  } catch (error) {
    run.problems.push(`the run ended early: ${stackOf(error)}`)
  } finally {
    isOver = true
    await programs.close()
    await cluster.close()
    history.close()
  }
  const { anomalies, figures } = check(history.events, {
    nodes,
    spreadsWithinMs,
    clocksApartMs: history.wallMovedMs,
  })
  run.tell(`${figures['operations ok']} operations over HTTP, ${programs.figures}`)
  return [...run.problems, ...anomalies.map(({ check: name, what }) => `${name}: ${what}`)]
}

/** A node of this version writes one of everything. */
async function savePresent(home: string): Promise<void> {
  mkdirSync(savedDir, { recursive: true })
  const cluster = await Cluster.open({ count: 1, home, chance: prng(1) })
  const member = cluster.member(0)
  await cluster.start(0)
  const ask = askerOf(member)
  await fill(ask)
  const answers = await answersOf(ask)
  await cluster.end(0, 'SIGTERM')
  save(present.number, member.dir, answers)
  await cluster.close()
  say(`saved ${present.number}`)
}

async function main(): Promise<number> {
  const { from, keep, save: isSaving } = settings()
  const home = mkdtempSync(join(tmpdir(), 'skein-upgrade-'))
  let problems: readonly string[] = []
  try {
    if (isSaving) {
      await savePresent(home)
      return 0
    }
    const before = versionAt(from, join(home, 'earlier'))
    if (before === undefined) {
      say(
        `skipped: commit ${from} is not in this checkout. A clone with the whole history has it: git fetch --unshallow`,
      )
      return skippedExitCode
    }
    problems = await upgrade(before, home)
    for (const problem of problems.slice(0, mostShown)) say(`\nPROBLEM ${problem}`)
    say(`\n${problems.length} found`)
    return problems.length === 0 ? 0 : 1
  } finally {
    if (problems.length > 0 || keep) say(`kept ${home}`)
    else rmSync(home, { recursive: true, force: true })
  }
}

// Each start of a node reads the same sources.
process.env['NODE_COMPILE_CACHE'] ??= join(tmpdir(), 'skein-upgrade-cache')
for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, () => process.exit(130))
process.exit(await main())
