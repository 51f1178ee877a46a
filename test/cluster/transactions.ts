/**
 * Twenty agents with one name run transactions on three nodes, through the TypeScript client and both of Python's.
 * Porcupine must reject their histories while they read outside their transactions, and accept them otherwise. Then they
 * make transfers through a partition and a crash, after which each account must add up, or be in a conflict.
 */
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from '../../packages/client/index.ts'
import { prng, type Prng } from '../../src/base/prng.ts'
import { rendezvousWeight } from '../../src/base/rendezvous.ts'
import { PythonProcess, pythonForms } from '../support/python-proxy.ts'
import { hasPython } from '../support/python.test-kit.ts'
import { Connection } from './agent.ts'
import { missedTurnLine } from './alterations.ts'
import { bankOf, checkBooks, hasWrites, keysInConflict } from './books.ts'
import { stackOf, type Campaign } from './campaign.ts'
import { isOk, of, operationsOf, type Of } from './checks/operations.ts'
import { TestCluster } from './cluster.ts'
import { Findings } from './findings.ts'
import { defaultSpace as space, History } from './history.ts'
import { healthyTimeoutMs } from './http.ts'
import type { LinearizabilitySettings } from './linearizability.ts'
import { Porcupine, type PorcupineResult } from './porcupine.ts'
import { Teller, workloads, type Workload } from './teller.ts'

const nodes = [0, 1, 2]
const agents = 20
/** Each round has new records, so that a stall spoils only its own history. */
const stepsPerRound = 2
/** Each kind of client on each node. To reject a history, Porcupine must try every order of its concurrent calls. */
const untrackedAgents = 9
/** What each running node must acknowledge before the next fault begins or ends. */
const transactionsPerPhase = 10
/** Under faults, the maximum pause of an agent. It leaves a restarting node some processor time. */
const maxThinkMs = 400
const pollMs = 50
/** Only ends a hang: the time after which a run that proves nothing further is given up. */
const progressTimeoutMs = 300_000

export async function checkTransactions(settings: LinearizabilitySettings): Promise<Campaign> {
  const { seed, histories, home, transport } = settings
  mkdirSync(home, { recursive: true })
  const random = prng(seed)
  const history = new History(join(home, 'history.jsonl'))
  const alteration = ['logged-misses', settings.alteration ?? []].flat().join()
  const cluster = await TestCluster.open({ count: nodes.length, home, random: random.fork(1), alteration, transport })
  using python = hasPython ? new PythonProcess() : undefined
  const tellers = Array.from({ length: agents }, (_, at) => createTeller(at, python, history, random.fork(100 + at)))
  const findings = new Findings()
  try {
    const [porcupine] = await Promise.all([Porcupine.build(home), cluster.startAll()])
    await cluster.awaitFullMesh()
    await Promise.all(tellers.map(({ connection }) => connection.open(cluster)))
    const context = { cluster, history, tellers, findings }
    const rounds = new Rounds(context, porcupine)
    for (const workload of workloads) await rounds.requireRejected(workload)
    await rounds.requireAccepted(histories)
    if (findings.anomalies.length === 0)
      await checkBooks(cluster, space, await transferUnderFaults(context, random.fork(2)), findings)
  } catch (error) {
    findings.problems.push(`the run ended early: ${stackOf(error)}`)
  } finally {
    findings.problems.push(...cluster.crashes)
    await Promise.all(tellers.map(({ connection }) => connection.close()))
    await cluster.close()
    history.close()
  }
  const { anomalies, problems, stats } = findings
  const faults = history.events.flatMap((event) => (event.type === 'fault' ? `${event.ms} ms: ${event.message}` : []))
  return { anomalies, problems, stats, faults }
}

/** Every node gets each kind of client. Half of the agents move to another node if theirs fails. */
function createTeller(number: number, python: PythonProcess | undefined, history: History, random: Prng): Teller {
  const form = python && [undefined, ...pythonForms][Math.floor(number / nodes.length) % (1 + pythonForms.length)]
  const order = nodes.map((node) => (number + node) % nodes.length)
  const connection = new Connection({
    number,
    name: 'teller',
    connect: (options) => (python && form ? python.connect(form, options) : connect(options)),
    nodes: number < agents / 2 ? order.slice(0, 1) : order,
    timeoutMs: healthyTimeoutMs,
  })
  return new Teller(`${form ?? 'typescript'}-${number}`, connection, history, random)
}

interface Context {
  readonly cluster: TestCluster
  readonly history: History
  readonly tellers: readonly Teller[]
  readonly findings: Findings
}

interface Round {
  readonly prefix: string
  readonly transactions: readonly Of<'transact'>[]
  readonly result: PorcupineResult | 'missed turn'
}

class Rounds {
  readonly #context: Context
  readonly #porcupine: Porcupine
  #number = 0

  constructor(context: Context, porcupine: Porcupine) {
    this.#context = context
    this.#porcupine = porcupine
  }

  async requireRejected(workload: Workload): Promise<void> {
    await this.#setLinks(true)
    await this.#runUntil(['Illegal'], workload, false)
  }

  async requireAccepted(histories: number): Promise<void> {
    const { cluster, findings } = this.#context
    const accepted: string[] = []
    for (let isSlow = true; accepted.length < histories && findings.anomalies.length === 0; isSlow = !isSlow) {
      await this.#setLinks(isSlow)
      for (const workload of workloads) {
        const { prefix, transactions, result } = await this.#runUntil(['Ok', 'Illegal'], workload, true)
        for (const op of transactions) findings.count(`checked: ${hasWrites(op) ? workload : 'audits and declines'}`)
        if (result === 'Ok') accepted.push(prefix)
        else findings.report('serializable', `Porcupine rejects a history; see ${this.#htmlFile(prefix)}`, transactions)
      }
    }
    for (const key of await keysInConflict(cluster, space)) {
      if (accepted.some((prefix) => key.startsWith(prefix)))
        findings.report('serializable', `${key} has a conflict, although all its transactions had their turn`)
    }
  }

  /** On slow links, replicas lag behind the turns. */
  #setLinks(isSlow: boolean): Promise<void> {
    return this.#context.cluster.delay(isSlow ? 1 : 0, { jitterMs: isSlow ? 8 : 0 })
  }

  async #runUntil(results: readonly Round['result'][], workload: Workload, tracksReads: boolean): Promise<Round> {
    const { history, findings } = this.#context
    const kind = tracksReads ? 'tracked' : 'untracked'
    for (const endMs = history.nowMs + progressTimeoutMs; history.nowMs < endMs;) {
      const round = await this.#run(workload, tracksReads)
      findings.count(`${kind} histories: ${round.result}`)
      if (results.includes(round.result)) return round
    }
    throw new Error(`no history of ${workload} with ${kind} reads was judged ${results.join(' or ')}`)
  }

  async #run(workload: Workload, tracksReads: boolean): Promise<Round> {
    const { cluster, history, tellers } = this.#context
    const prefix = `${workload}-${this.#number++}/`
    const [start, missedTurns] = [history.events.length, cluster.countLogged(missedTurnLine)]
    const work = async (teller: Teller): Promise<void> => {
      for (let step = 0; step < stepsPerRound; step++) await teller.work(workload, prefix, tracksReads)
    }
    await Promise.all(tellers.slice(0, tracksReads ? agents : untrackedAgents).map(work))
    if (tracksReads) await Promise.all(tellers.slice(0, nodes.length).map((teller) => teller.audit(prefix)))
    const transactions = transactionsSince(history, start)
    const failed = transactions.find((op) => !isOk(op))
    if (failed !== undefined) throw new Error(`${failed.work.stamp} failed with ${failed.reason}, without a fault`)
    // The guarantee has an exception for a node that is slow to answer, which a busy machine can cause.
    if (cluster.countLogged(missedTurnLine) > missedTurns) return { prefix, transactions, result: 'missed turn' }
    // A stale audit must not be the reason why the control is rejected.
    const checked = tracksReads ? transactions : transactions.filter(hasWrites)
    return { prefix, transactions, result: await this.#porcupine.check(checked, this.#htmlFile(prefix)) }
  }

  #htmlFile(prefix: string): string {
    return join(this.#context.cluster.dir, prefix.replace('/', '.html'))
  }
}

async function transferUnderFaults(context: Context, random: Prng): Promise<Of<'transact'>[]> {
  const { history, tellers } = context
  const start = history.events.length
  const stop = new AbortController()
  let begun = 0
  const work = async (teller: Teller): Promise<void> => {
    for (; !stop.signal.aborted; await sleep(random.below(maxThinkMs)))
      await teller.work('transfers', bankOf(begun++), true)
  }
  const tasks = [injectFaults(context, random.pick(nodes), stop.signal), ...tellers.map(work)]
  await Promise.all(tasks.map((task) => task.finally(() => stop.abort())))
  return transactionsSince(history, start)
}

/** Cuts one node off, and then kills the home of the space. */
async function injectFaults({ cluster, history }: Context, isolated: number, signal: AbortSignal): Promise<void> {
  const phase = async (message: string, begin: () => Promise<unknown>): Promise<void> => {
    history.fault(message)
    await begin()
    const [start, endMs] = [history.events.length, history.nowMs + progressTimeoutMs]
    const acknowledged = (node: number): number =>
      history.events.slice(start).filter((event) => event.type === 'ok' && event.node === node).length
    while (cluster.members.some(({ index, isRunning }) => isRunning && acknowledged(index) < transactionsPerPhase)) {
      if (history.nowMs > endMs) throw new Error(`a node acknowledges no transactions after: ${message}`)
      await sleep(pollMs, undefined, { signal })
    }
  }
  await phase('links are slow', () => cluster.delay(5))
  await phase(`node ${isolated} is cut off`, () => cluster.partition([isolated]))
  await phase('the partition heals', () => cluster.heal())
  const weights = cluster.members.map(({ id }) => rendezvousWeight(id, space))
  const home = weights.indexOf(Math.min(...weights))
  await phase(`node ${home} is killed`, () => cluster.kill(home))
  await phase(`node ${home} restarts`, () => cluster.restart(home))
}

function transactionsSince({ events }: History, start: number): Of<'transact'>[] {
  return of(operationsOf(events.slice(start)), 'transact')
}
