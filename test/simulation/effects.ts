/**
 * Providers outside, the orders that programs write down for them, and people who answer questions and have things taken back. The tasks are
 * given out by the dispatcher that ships. Then the record is compared with the calls that the providers got.
 */
import { SkeinError } from '../../src/base/errors.ts'
import { prng, type Prng } from '../../src/base/prng.ts'
import type { MachineEvent } from '../../src/node/machine/input-output.ts'
import type { Space } from '../../src/replica/space.ts'
import { addTask, type TaskEntry } from '../../src/tasks/attempts.ts'
import { decideTask } from '../../src/tasks/decisions.ts'
import { lockName } from '../../src/tasks/dispatcher/exclusive-tasks.ts'
import { openTaskEntry } from '../../src/tasks/dispatcher/task-entry.ts'
import type { ArbiterId } from '../../src/replica/arbiter-record.ts'
import { phaseOf, type Escalation } from '../../src/tasks/phase.ts'
import type { Outcome, TakenTask } from '../../src/tasks/task-operations.ts'
import { idOfTask, keyOfTask, taskName, taskPrefix, undoId } from '../../src/tasks/task.ts'
import { Claimant, SimulatedArbiter } from './arbiter.ts'
import type { Checker, Scene } from '../../packages/testing/sim/checker.ts'
import { compareCharges } from './checkers/charges.ts'
import { compareWithBook, type Order as CheckedOrder } from './checkers/effects.ts'
import { isUndoUnknown, taskOf } from './entries.ts'
import { checkMarks, checkQuestions, jobs } from './jobs.ts'
import { Worker } from './worker.ts'
import type { Host, NodeRun } from '../../packages/testing/sim/host.ts'
import { kinds, leaseMs, Provider, spend, type Kind, type Thing } from './provider.ts'

/** Tasks of each kind. */
const ofKind = 2
const tickMs = 250
const retryMs = 1_000
/** As `reachTimeoutMs` on a real node. */
const announceMs = 10_000

/** An order that a program writes down, as a task. */
interface Order extends CheckedOrder {
  writers: number
  readonly accepted: Set<string>
}

/** With an arbiter, all effects are exclusive. */
export function simulatedEffects(hasArbiter = false): (scene: Scene) => Checker {
  const names = Object.keys(kinds).filter((name) => (kinds[name]?.exclusive === true) === hasArbiter)
  return (scene) => new Effects(scene, names)
}

export class Effects implements Checker {
  readonly scene: Scene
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
  /** Programs that have not written their order yet. */
  #unwritten = 0

  constructor(scene: Scene, kinds: readonly string[]) {
    this.scene = scene
    this.names = ['job', ...kinds, ...kinds.map((name) => `${name}:undo`)]
    const { options, spaceNames } = scene
    const chance = prng(options.seed).fork(60)
    const plan = (afterMs: number, run: () => void): void => scene.plan(scene.now + afterMs, run)
    this.provider = new Provider(chance.fork(1), () => scene.now, plan)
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
        const host = scene.hosts[chance.pick(holders)] as Host
        scene.plan(burstMs ?? chance.below(options.faultsMs), () => this.#write(order, host))
      }
    }
    this.isShort = chance.fork(300).chance(0.3)
    if (this.isShort) this.#grant(chance.fork(301))
    this.#operate()
    this.#decide(chance.fork(2), chance.chance(0.5), options.seed % 2 === 0)
    this.#chance = chance.fork(3)
    this.#arbiter = new SimulatedArbiter(chance.fork(4), scene)
    const replaced = chance.fork(302)
    if (replaced.chance(0.3)) {
      scene.plan(replaced.below(options.faultsMs / 2), () => {
        scene.count('effect: the arbiter was replaced')
        this.#arbiter.replace(replaced.pick(['empty', 'older']))
      })
    }
    for (let cuts = chance.fork(5).below(12); cuts > 0; cuts--) {
      const fork = chance.fork(5 + cuts)
      scene.plan(fork.below(options.faultsMs), () =>
        this.#arbiter.cut(fork.below(scene.hosts.length), 1_000 + fork.below(9_000)),
      )
    }
  }

  claimantOf(host: Host, life: NodeRun): Claimant {
    let claimant = this.#claimants.get(life)
    if (claimant !== undefined) return claimant
    claimant = new Claimant({
      arbiter: this.#arbiter,
      node: host.node as string,
      host: host.index,
      chance: this.#chance.fork(1),
      resume: (run) => this.resume(host, life, run),
      announce: (arbiter, reply) => this.#announce(arbiter, reply),
    })
    this.#claimants.set(life, claimant)
    return claimant
  }

  /** The claim to the task, as the arbiter has it. */
  claim(task: string): { readonly last?: string; readonly lastBy?: string } {
    return JSON.parse(this.#arbiter.peek(`claim/${task}`) ?? '{}') as { readonly last?: string }
  }

  /** Nodes learn of the arbiter one after another. Then each gets what the others have. */
  #announce(arbiter: ArbiterId, reply: (isCertain: boolean | Error) => void): void {
    const { scene } = this
    const untilMs = scene.now + announceMs
    const hosts = scene.hosts.filter((host) => !this.#isGone(host))
    const { accepted } = this.#arbiter
    const isUp = (host: Host): boolean => this.isAwake(host)
    const isTold = ({ index }: Host): boolean => accepted.get(index)?.id === arbiter.id
    const look = (): void => {
      const next = hosts.find((host) => !isTold(host))
      if (next !== undefined && isUp(next)) accepted.set(next.index, arbiter)
      if (next === undefined && hosts.every(isUp) && this.orders.every((order) => this.#isKnown(order)))
        return reply(true)
      if (scene.now > untilMs) return reply(new SkeinError('not_reached', 'a member is away'))
      scene.plan(scene.now + 100 + this.#chance.below(200), look)
    }
    look()
  }

  /** All nodes know the same attempts. */
  #isKnown({ key, space: name }: Order): boolean {
    const known = this.scene.holders(name).map(({ replica }) => {
      const space = replica?.find(name)
      const attempts = (space && taskOf(space, key)?.attempts) ?? []
      return JSON.stringify(attempts.map(({ id, end, isLost }) => [id, end, isLost]))
    })
    return new Set(known).size <= 1
  }

  /** The node may act for this order now. At most one may. */
  #checkOwners({ name, generation }: Space, key: string): void {
    const { scene } = this
    if (this.#claimants.size === 0) return
    const claim = lockName(name, generation, key)
    const nodes = scene.hosts.flatMap(({ index, node, current: life }) => {
      return life !== undefined && this.#claimants.get(life)?.has(claim) === true ? [{ index, node }] : []
    })
    // A copy of a directory that runs beside its original has the identity of the same node. Peers refuse one of them.
    if (scene.cloned || new Set(nodes.map(({ node }) => node)).size < 2) return
    scene.violate('effects', `${name} ${key}: nodes ${nodes.map(({ index }) => index).join(' and ')} have the claim`)
  }

  /** The tasks that may be there, with those that take something back. */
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
    const { scene } = this
    const order = `${space.id} ${key}`
    this.#checkOwners(space, key)
    const isCopied = scene.hosts.some((one) => one !== host && one.node === host.node)
    const highest = this.#fences.get(order) ?? 0
    if (fence < highest && !scene.cloned && !isCopied) {
      scene.violate('effects', `${order}: a call under fence ${fence} follows one under ${highest}`)
    }
    this.#fences.set(order, Math.max(fence, highest))
  }

  #write(order: Order, host: Host): void {
    const { effect, exclusive } = kinds[taskName(order.key)] as Kind
    if (this.isAwake(host) && host.replica?.find(order.space) === undefined) host.open(order.space)
    const task = { input: order.key, leaseMs, attempts: 5, effect, spend, undo: true, ...(exclusive && { exclusive }) }
    const isNew = this.#change(host, order, (entry) => addTask(entry, task))
    if (isNew === undefined && !this.#isGone(host)) {
      return this.scene.plan(this.scene.now + retryMs, () => this.#write(order, host))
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

  /** Somebody acts now and then, after at least so long. */
  #often(chance: Prng, leastMs: number, act: () => void): void {
    this.scene.plan(this.scene.now + leastMs + chance.below(3 * leastMs), () => {
      this.#often(chance, leastMs, act)
      act()
    })
  }

  /** Somebody gives money for a few tasks now and then, and enough for all of them at the end. */
  #grant(chance: Prng): void {
    const { scene } = this
    this.#often(chance, 5_000, () => {
      if (scene.healed && this.waitsFor() === undefined) return
      for (const name of scene.spaceNames) {
        const host: Host | undefined = chance.pick(scene.holders(name))
        if (host === undefined || !this.isAwake(host)) continue
        const amount = spend.amount * (scene.healed ? 20 : 1)
        this.#workerOf(host, name)?.write((tx) => tx.budget(spend.budget).grant(amount))
      }
    })
  }

  /** Frees claims of nodes whose last attempt was lost with their disks. */
  #operate(): void {
    const { scene } = this
    this.#often(prng(0), 3_000, () => {
      for (const name of scene.healed ? scene.spaceNames : []) {
        const [host] = scene.holders(name)
        const worker = host && this.#workerOf(host, name)
        for (const key of worker === undefined ? [] : this.keysIn(worker.space)) worker?.release(key)
      }
    })
  }

  /** A person answers questions after a look at the book of the provider, and has things taken back, at any node. */
  #decide(chance: Prng, answers: boolean, undoes: boolean): void {
    const { scene } = this
    this.#often(chance, 400, () => {
      const order = chance.pick(this.orders)
      const host = chance.pick(scene.hosts)
      const space = host.replica?.find(order.space)
      const task = space && taskOf(space, order.key)
      const phase = task && phaseOf(task)
      const name = `${order.space} ${order.key}`
      // The effect of a recent call may not show yet.
      const isAnswered = answers && phase?.kind === 'asking' && !this.provider.isBusy(name)
      const isUndone = undoes && phase?.kind === 'done' && chance.chance(0.3)
      if (scene.healed || (!isAnswered && !isUndone)) return
      const things = this.provider.shown(name)
      const answer = isAnswered ? answerTo(phase.question, things, chance) : 'undo'
      const decide = (entry: TaskEntry): true => (
        decideTask(entry, answer, { agent: 'person', nowMs: host.nowMs }),
        true
      )
      if (this.#change(host, order, decide) === undefined) return
      for (const { receipt } of isAnswered ? things : []) order.accepted.add(receipt)
      scene.count(`effect: somebody answered ${answer.split(' ')[0]}`)
    })
  }

  #workerOf(host: Host, name: string): Worker | undefined {
    const { current: life, replica } = host
    const space = replica?.find(name)
    if (life === undefined || space === undefined) return undefined
    const workers = this.#workers.get(host) ?? new Map<Space, Worker>()
    this.#workers.set(host, workers)
    let worker = workers.get(space)
    if (worker === undefined) workers.set(space, (worker = new Worker(this, host, life, space)))
    return worker
  }

  opened(host: Host): void {
    this.#workers.delete(host)
    this.#tick(host, host.current as NodeRun)
  }

  /** Nodes that never return do nothing outside either. */
  #isGone({ index }: Host): boolean {
    return this.scene.healed && this.scene.options.lost.some(({ node }) => node === index)
  }

  isAwake(host: Host): boolean {
    return host.current !== undefined && this.scene.now >= host.frozenUntil && !this.#isGone(host)
  }

  /** Continues in this process, unless it has ended. After it stood still, its timers run before it reads what arrived meanwhile. */
  resume(host: Host, life: NodeRun, run: () => void): void {
    if (host.current !== life || this.#isGone(host)) return
    const thawMs = host.frozenUntil - 1
    if (this.scene.now < thawMs) this.scene.plan(thawMs, () => this.resume(host, life, run))
    else run()
  }

  #tick(host: Host, life: NodeRun): void {
    const { scene } = this
    if (host.current !== life || this.#isGone(host)) return
    if (scene.now >= host.frozenUntil) {
      for (const name of scene.spaceNames) this.#workerOf(host, name)?.dispatcher.tick()
    }
    for (const { key } of this.orders) {
      for (const space of host.replica?.spaces ?? []) this.#checkOwners(space, key)
    }
    scene.plan(Math.max(scene.now + tickMs, host.frozenUntil), () => this.#tick(host, life))
  }

  applied(host: Host, _life: NodeRun, { space, delta }: Parameters<NonNullable<Checker['applied']>>[2]): void {
    const worker = this.#workers.get(host)?.get(space)
    if (worker === undefined) return
    const keys = new Set([...delta.writes, ...delta.clears].map(({ key }) => key))
    for (const key of keys) if (key.startsWith(taskPrefix)) worker.changed(key)
  }

  event(host: Host, event: MachineEvent): void {
    if (event.kind === 'word') this.#workers.get(host)?.get(event.report.space)?.told(event.report)
  }

  merged(host: Host, _life: NodeRun, space: Space): void {
    const worker = this.#workers.get(host)?.get(space)
    for (const key of worker === undefined ? [] : this.keysIn(space)) worker?.changed(key)
  }

  waitsFor(): string | undefined {
    if (this.#unwritten > 0) return `${this.#unwritten} orders are not written yet`
    for (const name of this.scene.spaceNames) {
      const space = this.scene.holders(name)[0]?.replica?.find(name)
      if (space === undefined) continue
      for (const key of this.keysIn(space)) {
        const task = taskOf(space, key)
        const kind = task && phaseOf(task).kind
        // A retry waits until the thing of the last attempt is taken back. A person may have to say whether it was.
        const isAsked = task !== undefined && isUndoUnknown(space, key, task)
        if ((kind === 'open' && !isAsked) || kind === 'running') return `${name}: ${key} is ${kind}`
        const isSettled = this.scene.holders(name).every((host) => this.#workerOf(host, name)?.isSettled(key) !== false)
        // A node that never returns delays the reservations of nodes that have restarted. A copy of a directory that ran may keep one for good.
        const { lost, faults } = this.scene.options
        const isCopied = faults.twin > 0 || this.scene.counts.has('fault: clone')
        if (!isSettled && lost.length === 0 && !isCopied) return `${name}: ${key} is not paid for, or not undone`
      }
    }
    return undefined
  }

  quiet(): void {
    const { scene } = this
    compareWithBook(scene, this.provider.book, this.orders)
    if (scene.cloned || scene.damaged) return
    const isComplete = !scene.rolledBack && scene.lostAt === 0 && scene.options.lost.length === 0
    if (isComplete) compareCharges(scene, this.provider.book, this.orders)
    for (const name of scene.spaceNames) {
      for (const host of scene.holders(name)) {
        const space = host.replica?.find(name)
        if (space === undefined) continue
        checkQuestions(scene, host, name, this.keysIn(space))
        for (const key of jobs) checkMarks(scene, space, key)
      }
    }
  }
}

function answerTo({ why, options }: Escalation, things: readonly Thing[], chance: Prng): string {
  const last = things.at(-1)
  if (why === 'unknown' && last !== undefined) return `done ${last.receipt}`
  return why === 'twice' ? 'keep' : chance.pick(options.slice(1))
}
