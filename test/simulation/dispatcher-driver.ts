/**
 * Drives the task dispatcher of one space on a simulated node, as `src/tasks/driver/dispatcher-driver.ts` does on a real one. The dispatcher is the code that ships.
 * Only the disk, the time, the network and the arbiter are simulated.
 */
import { SkeinError } from '../../src/base/errors.ts'
import { shortfallsOf } from '../../src/budgets/escrow-transfer.ts'
import { covers, type Dot, type ReadonlyVector } from '../../src/crdt/version-vector.ts'
import { pathOf } from '../../src/crdt/cell-model-and-merge.ts'
import { record } from '../../src/crdt/types/record.ts'
import { rendezvousRank } from '../../src/base/rendezvous.ts'
import type { PlannedWrite } from '../../src/node/hooks.ts'
import type { MachineEvent } from '../../src/node/machine/input-output.ts'
import type { ReplicaMember } from '../../src/node/machine/replica-sets.ts'
import type { Space } from '../../src/replica/space.ts'
import { taskShares } from '../../src/tasks/task-shares.ts'
import { addTask } from '../../src/tasks/task-transitions.ts'
import { lockHistoryOf } from '../../src/tasks/exclusive/locks.ts'
import type {
  DispatcherOperation,
  DispatcherOutput,
  TurnRequest,
  WritingSpace,
  AppliedTransaction,
} from '../../src/tasks/dispatcher/input-output.ts'
import { lockName } from '../../src/tasks/dispatcher/exclusive-tasks.ts'
import { TaskDispatcher } from '../../src/tasks/dispatcher/task-dispatcher.ts'
import type { NodeId } from '../../src/wire/frame-types.ts'
import { stage as staged, type Transaction } from '../../src/node/api/transaction.ts'
import { extensionOf, prepareSimulatedTurn, simulateTurn } from '../../packages/testing/sim/conditional-writes.ts'
import { spaceOf } from '../../packages/testing/simulated-program.ts'
import type { Claimant } from './arbiter.ts'
import { drive, type Carry } from './drive.ts'
import type { Effects } from './effects.ts'
import { taskOf } from './entries.ts'
import type { Host, NodeRun } from '../../packages/testing/sim/node-driver.ts'
import { spend } from './provider.ts'
import { idOfTask } from '../../src/base/reserved-keys.ts'

/** As on a real node: `newsMs` in src/node/node.ts. */
const newsMs = 3_000
const askAgainMs = 300
/**
 * For this long, a node leaves a task that it could not pay for to other nodes. The dispatcher waits a little longer.
 */
const unpaidForMs = 9_000
/** The polling interval for events of which a real node would be notified. */
const lookMs = 20
/** More than all tasks cost. */
const plenty = 1_000_000

export type PeerReport = Extract<MachineEvent, { readonly kind: 'peer-report' }>['report']

type Reply = (input?: unknown) => void

/** What a driver needs of its simulation. */
export type DispatcherStage = Pick<Effects, 'context' | 'isShort' | 'keysIn' | 'resume' | 'claim' | 'claimantOf'>

export class DispatcherDriver<Stage extends DispatcherStage = DispatcherStage> {
  readonly dispatcher: TaskDispatcher<Transaction>
  readonly host: Host
  readonly space: Space
  readonly stage: Stage
  readonly #life: NodeRun
  /** Keys of tasks that a step of the machine has changed. */
  readonly #changed = new Set<string>()
  readonly #waits = new Map<object, Reply>()
  /** By claim: when the money for its task was missing. Cleared once the node has received enough rights. */
  readonly #unpaid = new Map<string, number>()
  /** The claim that this node took last. An attempt follows at once, or fails. */
  #taken: string | undefined
  /** What members have reported as durable since this node last requested a sync. */
  readonly #peerVectors = new Map<NodeId, ReadonlyVector>()
  #news: { readonly absence: number; isHere: boolean } | undefined
  #hasMoney: boolean

  constructor(stage: Stage, host: Host, nodeRun: NodeRun, space: Space) {
    const { context } = stage
    this.stage = stage
    this.host = host
    this.#life = nodeRun
    this.space = space
    this.#hasMoney = stage.isShort
    const node = host.node as string
    this.dispatcher = new TaskDispatcher({
      space: this.writing('worker'),
      generation: space.generation,
      get origin() {
        return nodeRun.machine.replica.origin
      },
      run: nodeRun.machine.replica.origin,
      shares: taskShares({
        node,
        replicas: () => nodeRun.machine.replicaSets?.includingUnreachable(space) ?? [],
        member: (other) => nodeRun.machine.membership?.member(other),
        nowMs: () => host.nowMs,
      }),
      clocks: () => ({ monotonicMs: context.now, wallMs: host.nowMs }),
      read: (key) => taskOf(space, key),
      rank: (key) =>
        rendezvousRank(
          node,
          this.#members.map((one) => one.node),
          key,
        ),
      isMember: () => true,
      hasPeers: () => nodeRun.machine.hasPeers === true,
      prepareTurn: (key) => prepareSimulatedTurn(host, space, takeOf(key)),
      locks: () => this.#claimant.use(),
      isStoredEverywhere: (dot) =>
        context.hosts.every((one) => one.node === node || this.#has(one.node as NodeId, [dot])),
      pauseOf: () => undefined,
      isOutnumbered: () => false,
      add: (entry, task) => addTask(entry, task),
      runsInMs: () => undefined,
      addRuns: () => undefined,
      start: (operation) => this.after(0, () => this.perform(operation)),
      wake: (waiter) => this.#waits.get(waiter)?.(),
      seen: () => undefined,
      ended: (_, end) => context.count(`effect: an attempt ended: ${end}`),
      taken: () => context.count('effect: a worker got a task'),
    })
    this.dispatcher.load()
    for (const key of stage.keysIn(space)) this.dispatcher.loaded(key, taskOf(space, key))
    this.dispatcher.hasLoaded()
  }

  get #claimant(): Claimant {
    return this.stage.claimantOf(this.host, this.#life)
  }

  /** Members that hold the space and seem alive to this node. */
  get #members(): readonly ReplicaMember[] {
    return this.#life.machine.replicaSets?.of(this.space) ?? []
  }

  /** Those that this node can ask. */
  get #within(): readonly NodeId[] {
    const { replicaSets: holders } = this.#life.machine
    return this.#members.filter((member) => holders?.reaches(member)).map(({ node }) => node)
  }

  /** Whether this node has the rights to pay for one task. */
  get #canPay(): boolean {
    const { rights } = this.writing('worker').budget(spend.budget).get().value
    return (rights[this.#life.machine.replica.origin] ?? 0) >= spend.amount
  }

  /** The member has reported that these dots are on its disk. */
  #has(node: NodeId, dots: readonly Dot[]): boolean {
    const { frontier } = this.#life.machine.replica
    return dots.every(({ origin, seq }) => frontier.storedBy(this.space.id, node, origin) >= seq)
  }

  /** The space, acting as an agent. */
  writing(agent: string): WritingSpace<Transaction> {
    const seen = spaceOf(this.host, this.space.name) as Transaction
    return {
      name: this.space.name,
      agent,
      has: () => false,
      record: (key) => seen.record(key),
      budget: (key) => seen.budget(key),
      atomically: (work) => this.transact(agent, work),
    }
  }

  /** Throws if the node cannot write now. If a budget has too few rights here, others are asked for theirs. */
  transact<T>(agent: string, work: (tx: Transaction) => T): AppliedTransaction<T> {
    const { host, space } = this
    const nodeRun = this.#life
    if (host.current !== nodeRun) throw new SkeinError('closed', 'the node has ended')
    if (this.stage.context.now < host.disk.fullUntil) throw new SkeinError('store_full', 'the disk is full')
    const rejections: unknown[] = []
    let thrown: unknown
    const write = (tx: Transaction): T => {
      if (!this.#hasMoney) tx.budget(spend.budget).grant(plenty)
      try {
        return work(tx)
      } catch (error) {
        if (error instanceof SkeinError) throw error
        // The host would take it for a crash, but a dry run ends in this way.
        thrown = error
        throw new SkeinError('aborted', 'the transaction was rolled back')
      }
    }
    try {
      const made = host.transact(({ machine: { replica } }): AppliedTransaction<T> => {
        const { nowMs, at } = host
        const by = { nowMs, agent, reason: undefined }
        const { result, dot } = replica.transact(space, by, (change) =>
          staged({ space, change, rejections, extensionOf }, write, { allowReserved: true }),
        )
        const chain = space.history.chainOf(replica.origin).slice()
        this.stage.context.ledger.wrote({
          host,
          nodeRun,
          space,
          dot,
          fences: [],
          summary: 'an effect',
          chain,
          at,
        })
        return { result, dot, changed: dot !== undefined }
      })
      if (made === undefined) throw new SkeinError('store_failed', 'the node cannot write')
      this.#hasMoney = true
      this.#taken = undefined
      if (made.dot !== undefined) host.wrote()
      this.#tell()
      return made
    } catch (error) {
      throw thrown ?? error
    } finally {
      for (const [key, { details }] of shortfallsOf(rejections)) {
        this.stage.context.count('effect: money was missing')
        if (this.#taken !== undefined) this.#unpaid.set(this.#taken, this.stage.context.now)
        host.requestRights(space, key, Number(details['asked']))
      }
    }
  }

  /** Undefined if the node cannot write now, or may not write this. */
  write<T>(work: (tx: Transaction) => T): AppliedTransaction<T> | undefined {
    try {
      return this.transact('worker', work)
    } catch (error) {
      if (!(error instanceof SkeinError)) throw error
      return undefined
    }
  }

  /** A step of the machine changed this task. The dispatcher may write, so it is notified after the step. */
  changed(key: string): void {
    if (this.#changed.size === 0) this.after(0, () => this.#tell())
    this.#changed.add(key)
  }

  #tell(): void {
    if (this.#changed.size === 0) return
    const keys = [...this.#changed]
    this.#changed.clear()
    this.dispatcher.changed(keys)
  }

  /** Continues in this process after some time, unless it has ended by then. */
  after(ms: number, run: () => void): void {
    this.stage.context.plan(this.stage.context.now + ms, () => this.resume(run))
  }

  resume(run: () => void): void {
    this.stage.resume(this.host, this.#life, () => (this.space.deleted ? undefined : run()))
  }

  /** With `ask`, the request to peers is repeated. */
  #until(isTrue: () => boolean, timeoutMs: number, then: () => void, ask?: () => void): void {
    const untilMs = this.stage.context.now + timeoutMs
    let askMs = this.stage.context.now
    const look = (): void => {
      const { now } = this.stage.context
      if (ask !== undefined && now >= askMs && now < untilMs && !isTrue()) {
        askMs = now + askAgainMs
        ask()
      }
      if (isTrue() || now >= untilMs) then()
      else this.after(lookMs, look)
    }
    look()
  }

  perform<T>(
    operation: DispatcherOperation<T>,
    then: (result: T) => void = () => undefined,
    failed: (error: SkeinError) => void = () => undefined,
  ): void {
    const carryOut: Carry<DispatcherOutput> = (output, reply, fail) =>
      this.#carryOut(output, (input) => this.resume(() => (input instanceof Error ? fail(input) : reply(input))))
    drive(operation, carryOut, then, failed)
  }

  #carryOut(output: DispatcherOutput, reply: Reply): void {
    if (this.#unpaid.size > 0 && this.#canPay) this.#unpaid.clear()
    switch (output.kind) {
      case 'stored': {
        const change = this.host.requestCommit(this.#life)
        return this.#until(() => this.#life.acknowledged >= change, Infinity, reply)
      }
      case 'replicated': {
        const { dot } = output.write
        if (dot === undefined) return reply()
        const isThere = (): boolean => this.#within.every((node) => this.#has(node, [dot]))
        const ask = (): void => this.host.ask({ kind: 'request-stored', space: this.space, vector: [dot] })
        return this.#until(isThere, output.timeoutMs, reply, ask)
      }
      case 'turn':
        return this.#writeInTurn(output, reply)
      case 'time':
        return this.after(output.ms, reply)
      case 'majority':
        throw new Error('the simulation has no reconcilers')
      case 'catch-up':
        return this.#askForNews(output.absence, reply)
      case 'wake': {
        const wake = (): void => {
          if (this.#waits.delete(output.waiter)) reply()
        }
        this.#waits.set(output.waiter, wake)
        return this.after(output.timeoutMs, wake)
      }
      case 'read':
      case 'write':
        return this.#claimant.carryOut(output, (came) => {
          const claim = output.kind === 'write' ? takenIn(output) : undefined
          if (claim !== undefined && typeof came === 'string') this.#checkUse(claim)
          reply(came)
        })
    }
  }

  #writeInTurn(request: TurnRequest, reply: Reply): void {
    const write = (): boolean => {
      this.after(0, reply)
      return request.write()
    }
    const isAbandoned = (): boolean => {
      if (this.space.deleted) return true
      this.#tell()
      if (request.isWanted()) return false
      this.after(0, reply)
      return true
    }
    const start = (): void =>
      simulateTurn(this.stage.context, this.host, this.space, takeOf(request.key), write, isAbandoned)
    this.after(0, start)
  }

  /** Each owner costs requests to the arbiter, so nodes that cannot pay for a task do not pass it back and forth. */
  #checkUse(claim: string): void {
    const { now } = this.stage.context
    this.stage.context.count('effect: a claim was taken')
    const unpaidMs = this.#unpaid.get(claim) ?? -Infinity
    if (now < unpaidMs + unpaidForMs) {
      this.stage.context.violate('effects', `a node takes a task that it could not pay for ${now - unpaidMs} ms ago`)
    }
    this.#taken = claim
  }

  /** As in `Fleet.synced` of a real node. */
  #askForNews(absence: number, reply: Reply): void {
    if (this.#news?.absence !== absence) this.#beginNews(absence)
    const news = this.#news
    this.#until(() => news?.isHere === true, Infinity, reply)
  }

  #beginNews(absence: number): void {
    const { space } = this
    const news = { absence, isHere: false }
    this.#news = news
    const dots = Array.from(space.vector, ([origin, seq]) => ({ origin, seq }))
    this.#peerVectors.clear()
    const isInStep = (node: NodeId): boolean => {
      const theirs = this.#peerVectors.get(node)
      const isCovered =
        theirs !== undefined && [...theirs].every(([origin, seq]) => covers(space.vector, { origin, seq }))
      return isCovered && this.#has(node, dots)
    }
    const ask = (): void => {
      const open = dots.filter((dot) => this.#within.some((node) => !this.#has(node, [dot])))
      for (const asked of open.length > 0 ? [open, []] : [[]]) {
        this.host.ask({ kind: 'request-stored', space, vector: asked })
      }
      this.host.ask({ kind: 'compare', space })
    }
    this.#until(
      () => this.#within.some(isInStep),
      newsMs,
      () => (news.isHere = true),
      ask,
    )
  }

  onPeerReport(report: PeerReport): void {
    if (report.kind === 'stored') this.#peerVectors.set(report.peer, new Map(report.vector))
    else if (report.found === 'equal' && report.durable)
      this.#peerVectors.set(report.peer, new Map(report.space.vector))
  }

  /** The operator frees the claim of a node whose last attempt was lost with its disk. */
  release(key: string): void {
    const { last, lastBy } = this.stage.claim(lockName(this.space.name, this.space.generation, key))
    if (last === undefined || lastBy === undefined) return
    const knows = ({ replica }: Host): boolean => {
      const space = replica?.find(this.space.name)
      return space !== undefined && lockHistoryOf(taskOf(space, key)).has(last)
    }
    if (this.stage.context.holders(this.space.name).some(knows)) return
    const released = (): void => this.stage.context.count('effect: a claim was released')
    this.perform(this.dispatcher.release(idOfTask(key), lastBy), released)
  }
}

function takeOf(key: string): PlannedWrite {
  return { operations: [], versions: undefined, announced: [key], agent: 'worker' }
}

/** The task whose claim is taken with this write. */
function takenIn({ key, value }: Extract<DispatcherOutput, { readonly kind: 'write' }>): string | undefined {
  return key.startsWith('claim/') && !value.includes('"by":null') ? key.slice('claim/'.length) : undefined
}

/** The delta in which the attempt began. */
export function beginningOf(space: Space, key: string, attempt: string): Dot | undefined {
  return space
    .entry(key)
    .cells(record.id)
    .get(pathOf(['attempts', attempt, 'start']))[0]
}
