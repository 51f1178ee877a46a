/**
 * Twenty agents contend for a few entries on three nodes, without faults, and Porcupine checks the history of each entry.
 * First they write with `local: true`, which must send no message of the feature and must fail the check.
 */
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { connect, type SkeinClient } from '../../packages/client/index.ts'
import { prng } from '../../src/base/prng.ts'
import { turnMessageLine } from './alterations.ts'
import { stackOf, type Campaign } from './campaign.ts'
import { byKey, isOk, of, operationsOf, type Of } from './checks/operations.ts'
import { availability, isRejection, rejections } from './checks/winners.ts'
import { TestCluster, type TransportKind } from './cluster.ts'
import { Contender } from './contender.ts'
import { Findings } from './findings.ts'
import { defaultSpace as space, History } from './history.ts'
import { healthyTimeoutMs } from './http.ts'
import { Porcupine, type PorcupineResult } from './porcupine.ts'

const nodes = 3
const agents = 20
/** Each round has new entries, so that a stall spoils only its own histories. */
const stepsPerRound = 10
/** Only ends a hang: the time after which rounds that proved nothing are no longer repeated. */
const retryTimeoutMs = 300_000
const convergenceTimeoutMs = 60_000

export interface LinearizabilitySettings {
  readonly seed: number
  /** The number of histories that Porcupine must judge with the feature on. */
  readonly histories: number
  readonly home: string
  readonly alteration?: string | undefined
  readonly transport: TransportKind
}

export async function checkLinearizability(settings: LinearizabilitySettings): Promise<Campaign> {
  const { seed, histories, home, alteration, transport } = settings
  mkdirSync(home, { recursive: true })
  const random = prng(seed)
  const history = new History(join(home, 'history.jsonl'))
  const cluster = await TestCluster.open({
    count: nodes,
    home,
    random: random.fork(1),
    alteration: ['logged-turns', alteration ?? []].flat().join(),
    transport,
  })
  const clients: SkeinClient[] = []
  const findings = new Findings()
  try {
    const [porcupine] = await Promise.all([Porcupine.build(home), cluster.startAll()])
    await cluster.awaitFullMesh()
    const contenders: Contender[] = []
    for (let number = 0; number < agents; number++) {
      const [agent, node] = [`agent-${number}`, number % nodes]
      const client = await connect({ node: cluster.url(node), agent, timeoutMs: healthyTimeoutMs })
      clients.push(client)
      contenders.push(new Contender(agent, node, client, history, random.fork(100 + number)))
    }
    const rounds = new Rounds({ cluster, history, contenders, porcupine, findings })
    await usePlainCalls(cluster)
    await rounds.runLocally()
    const sent = cluster.countLogged(turnMessageLine)
    if (sent > 0) findings.report('plain calls', `plain and local calls caused ${sent} messages about turns`)
    await rounds.runInTurns(histories)
    findings.stats['messages about turns'] = cluster.countLogged(turnMessageLine)
    if (cluster.countLogged(turnMessageLine) === 0)
      findings.problems.push('no message about turns was logged, so none was counted')
    findings.problems.push(...cluster.crashes)
  } catch (error) {
    findings.problems.push(`the run ended early: ${stackOf(error)}`)
  } finally {
    await Promise.allSettled(clients.map((client) => client.close({ timeoutMs: 0 })))
    await cluster.close()
    history.close()
  }
  const { anomalies, problems, stats } = findings
  return { anomalies, problems, stats, faults: [] }
}

interface RoundContext {
  readonly cluster: TestCluster
  readonly history: History
  readonly contenders: readonly Contender[]
  readonly porcupine: Porcupine
  readonly findings: Findings
}

class Rounds {
  readonly #context: RoundContext
  #number = 0

  constructor(context: RoundContext) {
    this.#context = context
  }

  /** Runs until Porcupine has rejected a history of a record and one of a claim. */
  async runLocally(): Promise<void> {
    const { history, findings } = this.#context
    const unrefuted = new Set(['record', 'claim'])
    for (const endMs = history.nowMs + retryTimeoutMs; unrefuted.size > 0 && history.nowMs < endMs;) {
      for (const [key, swaps] of byKey(await this.#run(true))) {
        const result = await this.#judge(key, swaps.filter(mustBeLinearizable))
        findings.count(`histories with local: ${result}`)
        if (result === 'Illegal') unrefuted.delete(key.endsWith('claim') ? 'claim' : 'record')
      }
    }
    for (const type of unrefuted) findings.problems.push(`Porcupine rejected no history of a ${type} with local: true`)
  }

  /** Runs until Porcupine has accepted so many histories, or anything has been found. */
  async runInTurns(histories: number): Promise<void> {
    const { history, findings } = this.#context
    const accepted: string[] = []
    let endMs = history.nowMs + retryTimeoutMs
    while (accepted.length < histories && findings.anomalies.length === 0) {
      if (history.nowMs > endMs) return void findings.problems.push('nearly all histories had a write without its turn')
      const all = await this.#run(false)
      findings.anomalies.push(...rejections(all), ...availability(all, findings.count))
      for (const [key, swaps] of byKey(all)) {
        if (!(await this.#isAccepted(key, swaps))) continue
        accepted.push(key)
        endMs = history.nowMs + retryTimeoutMs
      }
    }
    await this.#requireNoConflicts(accepted)
  }

  async #isAccepted(key: string, swaps: readonly Of<'swap'>[]): Promise<boolean> {
    const { findings, cluster } = this.#context
    // The guarantee has an exception for a node that is slow to answer, which a busy machine can cause.
    if (swaps.some(({ result }) => result.withoutTurn === true)) {
      findings.count('histories with a write without its turn')
      return false
    }
    const checked = swaps.filter(mustBeLinearizable)
    const result = await this.#judge(key, checked)
    findings.count(`histories: ${result}`)
    findings.count('rejections checked', checked.filter(isRejection).length)
    findings.count('rejections left out', swaps.length - checked.length)
    for (const { work } of checked.filter(isOk)) findings.count(`writes checked: ${work.via}`)
    if (result === 'Illegal') {
      const message = `Porcupine rejects the history of ${key}; see ${join(cluster.dir, `${key}.html`)}`
      findings.report('linearizable', message, checked.filter(isOk))
    }
    return result === 'Ok'
  }

  async #requireNoConflicts(keys: readonly string[]): Promise<void> {
    const { cluster, findings } = this.#context
    await cluster.converged({ timeoutMs: convergenceTimeoutMs })
    for await (const conflict of cluster.member(0).handle.conflicts.list({ space })) {
      for (const key of conflict.keys.filter((each) => keys.includes(each)))
        findings.report('linearizable', `${key} has a conflict, although all its writes had their turn`)
    }
  }

  /** Returns the writes of a new round. Every other round has slow links, on which replicas lag behind the turns. */
  async #run(local: boolean): Promise<Of<'swap'>[]> {
    const { cluster, history, contenders } = this.#context
    const prefix = `round-${this.#number}-`
    const isSlow = this.#number++ % 2 === 0
    await cluster.delay(isSlow ? 1 : 0, { jitterMs: isSlow ? 8 : 0 })
    const start = history.events.length
    await Promise.all(contenders.map((contender) => contender.contend(prefix, stepsPerRound, local)))
    return of(operationsOf(history.events.slice(start)), 'swap').filter(({ outcome }) => outcome !== 'info')
  }

  #judge(key: string, swaps: readonly Of<'swap'>[]): Promise<PorcupineResult> {
    const { porcupine, cluster } = this.#context
    return porcupine.check(swaps, join(cluster.dir, `${key}.html`))
  }
}

/**
 * A node rejects a creation or an acquisition from its own replica, which may lack a deletion or a release. Such a
 * rejection is a stale read. It is left out if the value that it names may have been removed by its end.
 */
function mustBeLinearizable(op: Of<'swap'>, _at: number, swaps: readonly Of<'swap'>[]): boolean {
  if (!isRejection(op) || op.work.from !== null) return true
  const earlier = swaps.filter((other) => isOk(other) && other.ms < op.endMs)
  const named = earlier.find(({ work }) => work.to === op.result.found)
  return named === undefined || !earlier.some(({ work, endMs }) => work.to === null && endMs > named.ms)
}

/** Makes, on every node, the calls that need no turn. */
async function usePlainCalls(cluster: TestCluster): Promise<void> {
  for (const member of cluster.members) {
    const plain = member.handle.space(space)
    await plain.record('plain').set({ node: member.index })
    await plain.as({ basedOn: '*', allowRaces: true }).record('plain').set({ exists: true })
    await plain.transact((tx) => void tx.counter('plain-count').incr(1))
    await member.request('POST', `/v1/spaces/${space}/entries/plain-count/ops`, {
      body: { type: 'counter', op: 'incr', by: 1 },
      timeoutMs: healthyTimeoutMs,
    })
    await plain.record('plain').get()
    await Array.fromAsync(plain.entries())
    await plain.delete('plain-count')
  }
}
