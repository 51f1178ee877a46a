/**
 * Simulates external providers, the orders that applications place with them, and operators who decide escalations and
 * request compensation. The production dispatcher assigns the tasks. At the end, the task records are compared with the
 * calls that the providers received.
 */
import { taskPrefix, idOfTask, keyOfTask, taskName } from '../../src/base/reserved-keys.ts'
import { SkeinError } from '../../src/base/errors.ts'
import { prng, type Prng } from '../../src/base/prng.ts'
import type { MachineEvent } from '../../src/node/machine/input-output.ts'
import type { Space } from '../../src/replica/space.ts'
import { addTask, type TaskEntry } from '../../src/tasks/task-transitions.ts'
import { decideTask } from '../../src/tasks/decisions.ts'
import { lockName } from '../../src/tasks/dispatcher/exclusive-tasks.ts'
import { openTaskEntry } from '../../src/tasks/dispatcher/open-task-record.ts'
import type { ArbiterId } from '../../src/tasks/exclusive/arbiter-record.ts'
import { phaseOf, type Escalation } from '../../src/tasks/task-state.ts'
import type { Outcome, TakenTask } from '../../src/tasks/task-queue-interface.ts'
import { undoId } from '../../src/tasks/task-record.ts'
import { Claimant, SimulatedArbiter } from './arbiter.ts'
import type { Checker, CheckerContext } from '../../packages/testing/sim/checker-interface.ts'
import { compareCharges } from './checkers/charges.ts'
import { compareWithLedger, type Order as CheckedOrder } from './checkers/effects.ts'
import { isUndoUnknown, taskOf } from './entries.ts'
import { checkMarks, checkEscalations, jobs } from './jobs.ts'
import { Worker } from './worker.ts'
import type { Host, NodeRun } from '../../packages/testing/sim/node-driver.ts'
import { kinds, leaseMs, Provider, spend, type Kind, type Resource } from './provider.ts'

const tickMs = 250
const retryMs = 1_000
/** As `reachTimeoutMs` on a real node. */
const announceMs = 10_000
/** The arbiter loses requests for this long after the other faults. No time bounds a task for as long as it does. */
const lossyArbiterMs = 30_000

/** An order that an application places, as a task. */
interface Order extends CheckedOrder {
  writers: number
  readonly accepted: Set<string>
}

/** With an arbiter, all effects are exclusive. */
export function simulatedEffects(hasArbiter = false): (context: CheckerContext) => Checker {
  const names = Object.keys(kinds).filter((name) => (kinds[name]?.exclusive === true) === hasArbiter)
  return (context) => new Effects(context, names)
}

export class Effects implements Checker {
  readonly context: CheckerContext
  readonly provider: Provider
  readonly orders: readonly Order[]
  /** Effects wait for money. */
  readonly isShort: boolean
  /** The tasks that workers do. */
  readonly names: readonly string[]
  readonly #chance: Prng
  readonly #arbiter: SimulatedArbiter
  readonly #claimants = new Map<NodeRun, Claimant>()
  /** By order: the highest fence under which its provider was called. */
  readonly #fences = new Map<string, number>()
  readonly #workers = new Map<Host, Map<Space, Worker>>()
  /** Applications that have not placed their order yet. */
  #unwritten = 0

  constructor(context: CheckerContext, kinds: readonly string[]) {
    this.context = context
    this.names = ['job', ...kinds, ...kinds.map((name) => `${name}:undo`)]
    const { options, spaceNames } = context
    const chance = prng(options.seed).fork(60)
    const plan = (afterMs: number, run: () => void): void => context.plan(context.now + afterMs, run)
    this.provider = new Provider(chance.fork(1), () => context.now, plan)
    // Crowded runs reach the outcomes that few orders have. A stream of its own leaves the other runs as they are.
    const ofKind = prng(options.seed).fork(797).chance(0.5) ? 4 : 2
    this.orders = kinds.flatMap((name) =>
      Array.from({ length: ofKind }, (_, at) => {
        return { key: keyOfTask(`${name}/${at}`), space: chance.pick(spaceNames), writers: 0, accepted: new Set() }
      }),
    )
    // Sometimes all at once, so that some wait while nodes come and go.
    const burstMs = chance.chance(0.4) ? chance.below(options.faultsMs / 2) : undefined
    for (const order of this.orders) {
      const holders = options.holders[spaceNames.indexOf(order.space)] ?? []
      for (let writers = chance.chance(0.2) ? 2 : 1; writers > 0; writers--) {
        this.#unwritten++
        const host = context.hosts[chance.pick(holders)] as Host
        context.plan(burstMs ?? chance.below(options.faultsMs), () => this.#write(order, host))
      }
    }
    this.isShort = chance.fork(300).chance(0.3)
    if (this.isShort) this.#grant(chance.fork(301))
    this.#operate()
    this.#decide(chance.fork(2), chance.chance(0.5), options.seed % 2 === 0)
    this.#chance = chance.fork(3)
    this.#arbiter = new SimulatedArbiter(chance.fork(4), context)
    context.plan(options.faultsMs + lossyArbiterMs, () => this.#arbiter.heal())
    const replaced = chance.fork(302)
    if (replaced.chance(0.3)) {
      context.plan(replaced.below(options.faultsMs / 2), () => {
        context.count('effect: the arbiter was replaced')
        this.#arbiter.replace(replaced.pick(['empty', 'older']))
      })
    }
    for (let cuts = chance.fork(5).below(12); cuts > 0; cuts--) {
      const fork = chance.fork(5 + cuts)
      context.plan(fork.below(options.faultsMs), () =>
        this.#arbiter.cut(fork.below(context.hosts.length), 1_000 + fork.below(9_000)),
      )
    }
  }

  claimantOf(host: Host, nodeRun: NodeRun): Claimant {
    let claimant = this.#claimants.get(nodeRun)
    if (claimant !== undefined) return claimant
    claimant = new Claimant({
      arbiter: this.#arbiter,
      node: host.node as string,
      host: host.index,
      chance: this.#chance.fork(1),
      resume: (run) => this.resume(host, nodeRun, run),
      announce: (arbiter, reply) => this.#announce(arbiter, reply),
    })
    this.#claimants.set(nodeRun, claimant)
    return claimant
  }

  /** The claim to the task, as the arbiter has it. */
  claim(task: string): { readonly last?: string; readonly lastBy?: string } {
    return JSON.parse(this.#arbiter.peek(`claim/${task}`) ?? '{}') as { readonly last?: string }
  }

  /** Nodes learn of the arbiter one after another. Then each gets what the others have. */
  #announce(arbiter: ArbiterId, reply: (isCertain: boolean | Error) => void): void {
    const { context } = this
    const untilMs = context.now + announceMs
    const hosts = context.hosts.filter((host) => !this.#isGone(host))
    const { accepted } = this.#arbiter
    const isUp = (host: Host): boolean => this.isAwake(host)
    const hasAccepted = ({ index }: Host): boolean => accepted.get(index)?.id === arbiter.id
    const look = (): void => {
      const next = hosts.find((host) => !hasAccepted(host))
      if (next !== undefined && isUp(next)) accepted.set(next.index, arbiter)
      if (next === undefined && hosts.every(isUp) && this.orders.every((order) => this.#isKnown(order)))
        return reply(true)
      if (context.now > untilMs) return reply(new SkeinError('replication_timeout', 'a member is away'))
      context.plan(context.now + 100 + this.#chance.below(200), look)
    }
    look()
  }

  /** All nodes know the same attempts. */
  #isKnown({ key, space: name }: Order): boolean {
    const known = this.context.holders(name).map(({ replica }) => {
      const space = replica?.find(name)
      const attempts = (space && taskOf(space, key)?.attempts) ?? []
      return JSON.stringify(attempts.map(({ id, end, isLost }) => [id, end, isLost]))
    })
    return new Set(known).size <= 1
  }

  /** The node may act for this order now. At most one may. */
  #checkOwners({ name, generation }: Space, key: string): void {
    const { context } = this
    if (this.#claimants.size === 0) return
    const claim = lockName(name, generation, key)
    const nodes = context.hosts.flatMap(({ index, node, current: nodeRun }) => {
      return nodeRun !== undefined && this.#claimants.get(nodeRun)?.has(claim) === true ? [{ index, node }] : []
    })
    // A copy of a directory that runs beside its original has the identity of the same node. Peers reject one of them.
    if (context.cloned || new Set(nodes.map(({ node }) => node)).size < 2) return
    context.violate('effects', `${name} ${key}: nodes ${nodes.map(({ index }) => index).join(' and ')} have the claim`)
  }

  /** The tasks that may exist, including compensation tasks. */
  keysIn(space: Space): readonly string[] {
    const known = [...this.orders.filter((one) => one.space === space.name).map(({ key }) => key), ...jobs]
    const undone = known.flatMap((key) => {
      const undos = taskOf(space, key)?.attempts.flatMap(({ undo }) => undo ?? []) ?? []
      return undos.map((undo) => keyOfTask(undoId(idOfTask(key), undo)))
    })
    return [...known, ...new Set(undone)]
  }

  /** The outcome of an ordinary task. */
  outcomeOf({ attempt }: TakenTask): { readonly afterMs: number; readonly outcome: Outcome } {
    const chance = this.#chance.fork(2)
    const afterMs = chance.below(2_000)
    const fate = chance.below(8)
    if (fate === 0) return { afterMs, outcome: { error: 'by chance' } }
    return { afterMs, outcome: fate === 1 ? { laterMs: 500 } : { result: attempt } }
  }

  /** The provider of an exclusive task is called. */
  called(host: Host, space: Space, key: string, fence: number): void {
    const { context } = this
    const order = `${space.id} ${key}`
    this.#checkOwners(space, key)
    const isCopied = context.hosts.some((one) => one !== host && one.node === host.node)
    const highest = this.#fences.get(order) ?? 0
    if (fence < highest && !context.cloned && !isCopied) {
      context.violate('effects', `${order}: a call under fence ${fence} follows one under ${highest}`)
    }
    this.#fences.set(order, Math.max(fence, highest))
  }

  #write(order: Order, host: Host): void {
    const { effect, exclusive } = kinds[taskName(order.key)] as Kind
    if (this.isAwake(host) && host.replica?.find(order.space) === undefined) host.open(order.space)
    const task = { input: order.key, leaseMs, attempts: 5, effect, spend, undo: true, ...(exclusive && { exclusive }) }
    const isNew = this.#change(host, order, (entry) => addTask(entry, task))
    if (isNew === undefined && !this.#isGone(host)) {
      return this.context.plan(this.context.now + retryMs, () => this.#write(order, host))
    }
    this.#unwritten--
    if (isNew === true) order.writers++
  }

  /** Undefined if the node cannot write now. */
  #change<T>(host: Host, { key, space }: Order, work: (entry: TaskEntry) => T): T | undefined {
    return this.isAwake(host)
      ? this.#workerOf(host, space)?.write((tx) => work(openTaskEntry(tx, key)))?.result
      : undefined
  }

  /** Runs an action periodically, with at least this interval. */
  #often(chance: Prng, minMs: number, act: () => void): void {
    this.context.plan(this.context.now + minMs + chance.below(3 * minMs), () => {
      this.#often(chance, minMs, act)
      act()
    })
  }

  /** An operator periodically grants the budget for a few tasks, and at the end enough for all of them. */
  #grant(chance: Prng): void {
    const { context } = this
    this.#often(chance, 5_000, () => {
      if (context.healed && this.pendingWork() === undefined) return
      for (const name of context.spaceNames) {
        const host: Host | undefined = chance.pick(context.holders(name))
        if (host === undefined || !this.isAwake(host)) continue
        const amount = spend.amount * (context.healed ? 20 : 1)
        this.#workerOf(host, name)?.write((tx) => tx.budget(spend.budget).grant(amount))
      }
    })
  }

  /** Frees claims of nodes whose last attempt was lost with their disks. */
  #operate(): void {
    const { context } = this
    this.#often(prng(0), 3_000, () => {
      for (const name of context.healed ? context.spaceNames : []) {
        const [host] = context.holders(name)
        const worker = host && this.#workerOf(host, name)
        for (const key of worker === undefined ? [] : this.keysIn(worker.space)) worker?.release(key)
      }
    })
  }

  /** An operator decides escalations after inspecting the provider's ledger, and requests compensation, at any node. */
  #decide(chance: Prng, answers: boolean, undoes: boolean): void {
    const { context } = this
    this.#often(chance, 400, () => {
      const order = chance.pick(this.orders)
      const host = chance.pick(context.hosts)
      const space = host.replica?.find(order.space)
      const task = space && taskOf(space, order.key)
      const phase = task && phaseOf(task)
      const name = `${order.space} ${order.key}`
      // The effect of a recent call may not show yet.
      const isAnswered = answers && phase?.kind === 'escalated' && !this.provider.isBusy(name)
      const isUndone = undoes && phase?.kind === 'done' && chance.chance(0.3)
      if (context.healed || (!isAnswered && !isUndone)) return
      const resources = this.provider.shown(name)
      const answer = isAnswered ? answerTo(phase.escalation, resources, chance) : 'undo'
      const decide = (entry: TaskEntry): true => (
        decideTask(entry, answer, { agent: 'person', nowMs: host.nowMs }),
        true
      )
      if (this.#change(host, order, decide) === undefined) return
      for (const { receipt } of isAnswered ? resources : []) order.accepted.add(receipt)
      context.count(`effect: an operator decided ${answer.split(' ')[0]}`)
    })
  }

  #workerOf(host: Host, name: string): Worker | undefined {
    const { current: nodeRun, replica } = host
    const space = replica?.find(name)
    if (nodeRun === undefined || space === undefined) return undefined
    const workers = this.#workers.get(host) ?? new Map<Space, Worker>()
    this.#workers.set(host, workers)
    let worker = workers.get(space)
    if (worker === undefined) workers.set(space, (worker = new Worker(this, host, nodeRun, space)))
    return worker
  }

  opened(host: Host): void {
    this.#workers.delete(host)
    this.#tick(host, host.current as NodeRun)
  }

  /** Nodes that never return cause no external effects either. */
  #isGone({ index }: Host): boolean {
    return this.context.healed && this.context.options.lost.some(({ node }) => node === index)
  }

  isAwake(host: Host): boolean {
    return host.current !== undefined && this.context.now >= host.frozenUntil && !this.#isGone(host)
  }

  /** Continues in this process, unless it has ended. After it was paused, its timers run before it reads what arrived meanwhile. */
  resume(host: Host, nodeRun: NodeRun, run: () => void): void {
    if (host.current !== nodeRun || this.#isGone(host)) return
    const thawMs = host.frozenUntil - 1
    if (this.context.now < thawMs) this.context.plan(thawMs, () => this.resume(host, nodeRun, run))
    else run()
  }

  #tick(host: Host, nodeRun: NodeRun): void {
    const { context } = this
    if (host.current !== nodeRun || this.#isGone(host)) return
    if (context.now >= host.frozenUntil) {
      for (const name of context.spaceNames) this.#workerOf(host, name)?.dispatcher.tick()
    }
    for (const { key } of this.orders) {
      for (const space of host.replica?.spaces ?? []) this.#checkOwners(space, key)
    }
    context.plan(Math.max(context.now + tickMs, host.frozenUntil), () => this.#tick(host, nodeRun))
  }

  applied(host: Host, _life: NodeRun, { space, delta }: Parameters<NonNullable<Checker['applied']>>[2]): void {
    const worker = this.#workers.get(host)?.get(space)
    if (worker === undefined) return
    const keys = new Set([...delta.writes, ...delta.clears].map(({ key }) => key))
    for (const key of keys) if (key.startsWith(taskPrefix)) worker.changed(key)
  }

  event(host: Host, event: MachineEvent): void {
    if (event.kind === 'peer-report') this.#workers.get(host)?.get(event.report.space)?.onPeerReport(event.report)
  }

  merged(host: Host, _life: NodeRun, space: Space): void {
    const worker = this.#workers.get(host)?.get(space)
    for (const key of worker === undefined ? [] : this.keysIn(space)) worker?.changed(key)
  }

  pendingWork(): string | undefined {
    if (this.#unwritten > 0) return `${this.#unwritten} orders are not written yet`
    for (const name of this.context.spaceNames) {
      const space = this.context.holders(name)[0]?.replica?.find(name)
      if (space === undefined) continue
      for (const key of this.keysIn(space)) {
        const task = taskOf(space, key)
        const kind = task && phaseOf(task).kind
        // A retry waits until the effect of the last attempt is compensated. An operator may have to decide whether it
        // was.
        const isAsked = task !== undefined && isUndoUnknown(space, key, task)
        if ((kind === 'open' && !isAsked) || kind === 'running') return `${name}: ${key} is ${kind}`
        const isSettled = this.context
          .holders(name)
          .every((host) => this.#workerOf(host, name)?.isSettled(key) !== false)
        // A node that never returns delays the reservations of nodes that have restarted. A copy of a directory that ran may keep one permanently.
        const { lost, faults } = this.context.options
        const isCopied = faults.twin > 0 || this.context.counts.has('fault: clone')
        if (!isSettled && lost.length === 0 && !isCopied) return `${name}: ${key} is not paid for, or not undone`
      }
    }
    return undefined
  }

  quiescent(): void {
    const { context } = this
    compareWithLedger(context, this.provider.book, this.orders)
    if (context.cloned || context.corrupt) return
    const isComplete = !context.rolledBack && context.lostAt === 0 && context.options.lost.length === 0
    if (isComplete) compareCharges(context, this.provider.book, this.orders)
    for (const name of context.spaceNames) {
      for (const host of context.holders(name)) {
        const space = host.replica?.find(name)
        if (space === undefined) continue
        checkEscalations(context, host, name, this.keysIn(space))
        for (const key of jobs) checkMarks(context, space, key)
      }
    }
  }
}

function answerTo({ reason, options }: Escalation, resources: readonly Resource[], chance: Prng): string {
  const last = resources.at(-1)
  if (reason === 'unknown' && last !== undefined) return `done ${last.receipt}`
  return reason === 'duplicate_effect' ? 'keep' : chance.pick(options.slice(1))
}
