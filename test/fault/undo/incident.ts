/**
 * One seeded incident on three whole nodes, whose logs were pruned before it. The promise: after the undo, no acknowledged
 * write of a good agent is lost, no value of a rogue stays unlisted, and transfers keep their sum. Even seeds have two rogues.
 * After the first complete undo, a fixed release works under their names, and counts as a good agent.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { cluster, type Cluster } from '@skein/testing/cluster'
import type { SkeinClient } from '../../../packages/client/index.ts'
import { prng, type Prng } from '../../../src/base/prng.ts'
import { SkeinError, type SkeinNode, type AgentUndoOptions, type UndoReport } from '../../../src/index.ts'
import { banks, definition, GoodAgent, nodes, openBooks, Rogue } from './agents.ts'
import { auditBanks, combineAccounts } from './banks.ts'
import { Contests } from './contests.ts'
import { FixedRelease } from './fixed-release.ts'
import { judge, Ledger, type AnySpace, type Verdict } from './ledger.ts'
import { RogueWorker } from './rogue-worker.ts'
import { HonestWorkflows } from './workflows.ts'

const spaceName = 'sales'
const rogueCallsPerPhase = 30
const workerCallsPerPhase = 6
const fixedCalls = 20
const goodCallsPerPhase = 15
/** The pause of a good agent that has made its calls, while the fleet heals. It keeps a seed cheap. */
const idlePauseMs = 150
const timeoutMs = 60_000
const maxAttempts = 100

export interface IncidentResult extends Verdict {
  readonly goodCalls: number
  /** The good records that have lost their place to a rogue's. */
  readonly losers: number
}

export async function playIncident(seed: number, { daemons = false } = {}): Promise<IncidentResult> {
  // A daemon reads its flags at each start, so the short retention ends with the first restart.
  const args = ['--retention-ms', '1000']
  await using fleet = daemons
    ? await cluster(nodes.length, { processes: true, node: { args } })
    : await cluster(nodes.length, { node: { durability: 'os' } })
  const incident = new Incident(fleet as Cluster<SkeinClient>, prng(seed), seed % 2 === 0 ? 2 : 1)
  await incident.prepare(
    daemons ? undefined : (node) => (node as SkeinNode).prune({ retentionMs: 0, retentionBytes: 0 }),
  )
  args.length = 0
  if (daemons) for (const node of nodes) await fleet.restart(node)
  return await incident.play()
}

class Incident {
  readonly #fleet: Cluster<SkeinClient>
  readonly #random: Prng
  readonly #ledger = new Ledger()
  readonly #good: readonly GoodAgent[]
  readonly #rogue: Rogue
  readonly #worker: RogueWorker
  readonly #fixed: FixedRelease
  readonly #contests: Contests
  readonly #workflows: HonestWorkflows
  readonly #violations: string[] = []
  /** The call or restart that is under way on each node. A call's outcome is then always known. */
  readonly #busy: Promise<unknown>[] = nodes.map(() => Promise.resolve())
  #goodGoal = 0
  #since = 0
  /** The end that the operator has given, or else the one that the first complete undo has reported. */
  #until: number | undefined

  constructor(fleet: Cluster<SkeinClient>, random: Prng, rogues: number) {
    this.#fleet = fleet
    this.#random = random
    this.#good = nodes.map((node) => new GoodAgent(node, this.#ledger, random.fork(node)))
    this.#rogue = new Rogue(rogues, this.#ledger, random.fork(nodes.length))
    this.#worker = new RogueWorker(this.#rogue.names.at(-1) ?? '', random.fork(100))
    this.#workflows = new HonestWorkflows(this.#rogue.names[0] ?? '', random.fork(101))
    this.#fixed = new FixedRelease(this.#rogue.names, this.#ledger, random.fork(102))
    this.#contests = new Contests(this.#rogue.names, random.fork(103))
  }

  /** Writes the data, and waits until no log has it any more. */
  async prepare(prune?: (node: unknown) => Promise<void>): Promise<void> {
    await openBooks(this.#fleet.nodes[0]?.space(spaceName, definition) as unknown as AnySpace, this.#ledger)
    await this.#fleet.converged({ timeoutMs })
    for (const node of nodes) {
      await until(`the log of node ${node} is not pruned`, prune ? 50 : 1_000, async () => {
        await prune?.(this.#fleet.nodes[node])
        return (await this.#space(node).history('points/5')).length === 0
      })
    }
    const outcome = await this.#undo(0, { since: Date.now() - 3_600_000 }).catch((error: unknown) => error)
    if (!(outcome instanceof SkeinError))
      this.#violations.push('an undo from before the start of the log was not refused')
  }

  async play(): Promise<IncidentResult> {
    await this.#fleet.awaitFullMesh()
    await sleep(5)
    this.#since = Date.now()
    const stop = new AbortController()
    const writers = Promise.all(this.#good.map((agent, node) => this.#keepWriting(agent, node, stop.signal)))
    // A failure is reported when the writers are awaited.
    writers.catch(() => undefined)
    let report: UndoReport
    try {
      await this.#damageAndFirstUndo()
      report = await this.#undoCompletely()
      this.#until = report.until
    } finally {
      stop.abort()
      await writers
    }
    await this.#judge('the undo', report)
    await this.#returnFixed()
    const second = await this.#undoCompletely()
    const verdict = await this.#judge('a second undo', second)
    for (const since of [this.#since, this.#since + 100]) await this.#repeat(since, second)
    await this.#undo(1, { by: second.writer ?? '', until: undefined })
    await this.#judge('undoing the undo, and undoing again', await this.#undoCompletely())
    await combineAccounts(this.#fleet.nodes[0] as SkeinClient, spaceName)
    await this.#fleet.converged({ timeoutMs })
    await this.#audit('combining')
    await this.#judge('combining, and undoing again', await this.#undoCompletely())
    await this.#awaitPolicy()
    const last = await this.#undo(0)
    this.#violations.push(...(await this.#contests.audit(this.#space(0), last)))
    for (const { command: [noun, verb = '', , id = '', choice] = [] } of last.review)
      if (noun === 'tasks' && verb !== 'show')
        await this.#space(0).tasks.decide(id, choice ?? (verb === 'cancel' ? 'drop' : verb))
    this.#violations.push(
      ...(await this.#worker.audit(this.#space(0), last)),
      ...(await this.#workflows.audit(this.#space(0), last)),
      ...(await this.#fixed.audit(this.#space(0))),
    )
    for (const { key, command: [noun, verb] = [] } of (await this.#undo(0)).review)
      if (noun === 'tasks' && verb !== 'show') this.#violations.push(`${key} is still listed after its command`)
    const goodCalls = this.#good.reduce((sum, { calls }) => sum + calls, 0)
    return { violations: this.#violations, counts: verdict.counts, goodCalls, losers: this.#contests.losers }
  }

  /** An undo without an end must then be refused, on any host. */
  async #returnFixed(): Promise<void> {
    for (let call = 0; call < fixedCalls; call++) await this.#fixed.act(this.#space(this.#random.pick(nodes)))
    const outcome = await this.#undo(this.#random.pick(nodes), { until: undefined }).catch((error: unknown) => error)
    if (!(outcome instanceof SkeinError && outcome.message.includes('worked again')))
      this.#violations.push('an undo without an end was not refused after the fixed release had returned')
  }

  /** A repetition must write nothing. One from a later start must leave alone what an undo has restored. */
  async #repeat(since: number, earlier: UndoReport): Promise<void> {
    const node = this.#random.pick(nodes)
    const startedMs = Date.now()
    for (const change of (await this.#undo(node, { since })).changes) {
      // A shorter incident may lack the reason for which an entry was listed.
      if (earlier.review.some(({ key }) => key === change.key)) continue
      // It also brings back what the rogue wrote before its start and removed after it, as it must for an honest past.
      const writes = await this.#space(node).history(change.key)
      const wasRestored = writes.some(({ agent, at }) => agent === earlier.writer && at < startedMs)
      if (since > this.#since && !wasRestored) continue
      const history = await historyText(this.#space(node), change.key)
      this.#violations.push(`an undo since ${since % 100_000} has again written ${JSON.stringify(change)}${history}`)
    }
  }

  async #damageAndFirstUndo(): Promise<void> {
    const [fleet, random] = [this.#fleet, this.#random]
    await this.#damage()
    await this.#work()
    await this.#on(random.pick(nodes), (space) => this.#workflows.start(space))
    for (const agent of [...this.#good, this.#rogue]) agent.isCalm = false
    await Promise.all(this.#busy)
    const lone = random.pick(nodes)
    const other = (lone + 1) % nodes.length
    const rivals = [lone, other].map((node) => this.#good[node] as GoodAgent)
    await fleet.partition([lone], { mode: 'reset' })
    for (const agent of rivals) agent.isRival = true
    await this.#contests.takePlaces([lone, other], (node, work) => this.#on(node, work))
    await this.#damage()
    await this.#work()
    await this.#restart(random.pick(nodes))
    await this.#damage()
    for (const agent of rivals) agent.isRival = false
    await Promise.all(this.#busy)

    await sleep(5)
    if (random.chance(0.6)) this.#until = Date.now()
    this.#goodGoal += goodCallsPerPhase
    // The operator may have found only one of the rogues so far.
    const by = random.pick([this.#rogue.names, this.#rogue.names.slice(0, 1)])
    for (const { complete, absent } of await Promise.all(
      random.pick([[], [lone], [other], [lone, other]]).map((node) => this.#undo(node, { by, timeoutMs: 300 })),
    ))
      if (complete || absent.length === 0) this.#violations.push('an undo in a partition did not name the absent hosts')
    await fleet.heal()
    if (random.chance(0.6)) await this.#awaitPolicy()
    if (random.chance(0.5)) return
    const crashed = random.pick(nodes)
    const interrupted = this.#undo(crashed, { signal: AbortSignal.timeout(1_000) }).catch(() => undefined)
    await sleep(random.below(60))
    await this.#restart(crashed)
    await interrupted
  }

  async #awaitPolicy(): Promise<void> {
    await this.#fleet.awaitFullMesh()
    await until('the policy has not decided', 300, async () => {
      const decided = await Promise.all(this.#fleet.nodes.map((node) => this.#contests.areDecided(node)))
      return decided.every(Boolean)
    })
  }

  async #damage(): Promise<void> {
    this.#goodGoal += goodCallsPerPhase
    for (let call = 0; call < rogueCallsPerPhase; call++) {
      await this.#on(this.#random.pick(nodes), (space) => this.#rogue.act(space))
      await sleep(this.#random.below(4))
    }
  }

  /** It is not called after a restart in the partition, where a task operation may wait for the node to catch up. */
  async #work(): Promise<void> {
    for (let call = 0; call < workerCallsPerPhase; call++)
      await this.#on(this.#random.pick(nodes), (space) => this.#worker.act(space))
  }

  async #keepWriting(agent: GoodAgent, node: number, signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      await this.#on(node, (space) => agent.act(space))
      const goal = this.#goodGoal
      await sleep(1 + (agent.calls % 5))
      for (let ms = 0; ms < idlePauseMs && agent.calls >= goal && goal === this.#goodGoal; ms += 10) await sleep(10)
    }
  }

  #restart(node: number): Promise<unknown> {
    return this.#on(node, async () => {
      await this.#fleet.kill(node)
      await this.#fleet.restart(node)
    })
  }

  #on(node: number, work: (space: AnySpace) => Promise<unknown>): Promise<unknown> {
    return (this.#busy[node] = (this.#busy[node] as Promise<unknown>).then(() => work(this.#space(node))))
  }

  /** Repeats the undo for as long as it says that it is incomplete, as an operator would. */
  async #undoCompletely(): Promise<UndoReport> {
    await this.#fleet.awaitFullMesh()
    const node = this.#random.pick(nodes)
    let report: UndoReport | undefined
    await until('the undo stays incomplete', 200, async () => {
      this.#goodGoal = Math.max(...this.#good.map(({ calls }) => calls)) + goodCallsPerPhase
      report = await this.#undo(node)
      return report.complete
    })
    return report as UndoReport
  }

  #undo(node: number, options: Partial<AgentUndoOptions> = {}): Promise<UndoReport> {
    return this.#space(node).undo({ by: 'rogue-*', since: this.#since, until: this.#until, ...options })
  }

  async #judge(stage: string, report: UndoReport): Promise<Verdict> {
    await this.#fleet.converged({ timeoutMs })
    const space = this.#space(this.#random.pick(nodes))
    const verdict = await judge(space, this.#ledger, report)
    for (const violation of verdict.violations.slice(0, this.#violations.length > 0 ? 0 : 3)) {
      const [key = ''] = violation.split(' ')
      this.#violations.push(`after ${stage}: ${violation}${await historyText(space, key)}`)
    }
    await this.#audit(stage)
    return verdict
  }

  async #audit(stage: string): Promise<void> {
    const violations = await auditBanks(this.#fleet.nodes[0] as SkeinClient, spaceName)
    const isFirst = this.#violations.length === 0 && violations.length > 0
    this.#violations.push(...violations.map((violation) => `after ${stage}: ${violation}`))
    for (const key of isFirst ? banks.flat() : []) this.#violations.push(key + (await historyText(this.#space(0), key)))
  }

  #space(node: number): AnySpace {
    return (this.#fleet.nodes[node] as SkeinClient).space(spaceName)
  }
}

async function historyText(space: AnySpace, key: string): Promise<string> {
  const lines = (await space.history(key)).map(({ dot, at, agent, cleared, changes }) => {
    const cells = changes.map(({ path, value }) => `${JSON.stringify(path)}=${JSON.stringify(value)}`).join(' ')
    return `\n    ${at % 100_000} ${dot.origin.slice(0, 4)}:${dot.seq} ${agent} ${cleared ? 'clears ' : ''}${cells.slice(0, 200)}`
  })
  return lines.join('')
}

async function until(problem: string, pauseMs: number, isDone: () => Promise<boolean>): Promise<void> {
  for (let attempt = 0; !(await isDone()); attempt++) {
    if (attempt === maxAttempts) throw new Error(problem)
    await sleep(pauseMs)
  }
}
