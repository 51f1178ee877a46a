/**
 * A worker in the process of a simulated node. It gets tasks from the dispatcher and runs them as the worker library
 * does. Only the provider, the time and the network between them are simulated.
 */
import { covers, type Dot } from '../../src/crdt/version-vector.ts'
import type { Space } from '../../src/replica/space.ts'
import { isUnbalanced } from '../../src/tasks/dispatcher/budget-charges.ts'
import type { WritingSpace } from '../../src/tasks/dispatcher/input-output.ts'
import { workerRetryMs, AttemptProtocol, type WorkStep } from '../../packages/worker/attempt-machine.ts'
import { holderOf, phaseOf } from '../../src/tasks/task-state.ts'
import type { Outcome, TakenTask } from '../../src/tasks/task-queue-interface.ts'
import { meetsRequirements } from '../../packages/worker/worker.ts'
import type { Host, NodeRun } from '../../packages/testing/sim/node-driver.ts'
import type { Transaction } from '../../src/node/api/transaction.ts'
import { beginningOf, DispatcherDriver } from './dispatcher-driver.ts'
import type { Effects } from './effects.ts'
import { drive, type Carry } from './drive.ts'
import { markOf } from './jobs.ts'
import { kinds, type Beginning, type Caller, type Kind } from './provider.ts'
import { taskOf } from './entries.ts'
import { keyOfTask, taskName } from '../../src/base/reserved-keys.ts'

/** The timeout of a call. */
const timeoutMs = 4_000
/** How long a worker waits for a task, until it asks again. */
const waitMs = 5_000
/** Compensation is idempotent. */
const ofUndo = { effect: { idempotencyWindowMs: Number.MAX_SAFE_INTEGER } }

export class Worker extends DispatcherDriver<Effects> {
  readonly #writing: WritingSpace<Transaction>

  constructor(stage: Effects, host: Host, nodeRun: NodeRun, space: Space) {
    super(stage, host, nodeRun, space)
    this.#writing = this.writing(`worker-${host.index}`)
    this.after(0, () => this.#next())
  }

  #next(): void {
    this.perform(
      this.dispatcher.next(this.#writing, this.stage.names, { waitMs }),
      (taken) => (taken === undefined ? this.after(0, () => this.#next()) : this.#begin(taken)),
      () => this.after(workerRetryMs, () => this.#next()),
    )
  }

  #begin(taken: TakenTask): void {
    const { context } = this.stage
    const key = keyOfTask(taken.id)
    const name = taskName(key)
    const task = taskOf(this.space, key)
    const holder = task && holderOf(task)?.id
    if (holder !== taken.attempt) {
      context.violate(
        'tasks',
        `${key}: a worker gets attempt ${taken.attempt}, and its node knows that ${holder} has it`,
      )
    }
    const working = new AttemptProtocol(taken, () => context.now)
    const over = (): void => {
      if (!working.isOver) this.after(0, () => this.#next())
      working.isOver = true
    }
    const carryOut = this.#carryOut(taken, over)
    const end = (outcome: Outcome): void => drive(working.end(outcome), carryOut, over)
    drive(working.renew(), carryOut)
    this.after(timeoutMs, () => {
      if (working.isOver) return
      this.perform(this.dispatcher.finish(this.#writing, taken.id, taken.attempt, { error: 'it took too long' }))
      over()
    })
    const kind = kinds[name]
    if (kind !== undefined) {
      const visibilityDelayMs = taken.settings?.effect?.visibilityDelayMs ?? 0
      return drive(working.act({ ...kind, visibilityDelayMs }), carryOut, end)
    }
    if (name.endsWith(':undo')) {
      if (!meetsRequirements(ofUndo, taken.settings ?? {})) return end({ laterMs: 0, settings: ofUndo })
      return drive(working.act({ canFind: false, isKeyed: true, visibilityDelayMs: 0 }), carryOut, end)
    }
    const { afterMs, outcome } = this.stage.outcomeOf(taken)
    this.after(afterMs, () => end(outcome))
  }

  #carryOut(taken: TakenTask, over: () => void): Carry<WorkStep> {
    const { id, attempt } = taken
    return (step, reply, fail) => {
      const failed = (error: { readonly code: string }): void => {
        if (error.code === 'stale_fence') over()
        fail(error)
      }
      switch (step.kind) {
        case 'time':
          return this.after(step.ms, reply)
        case 'heartbeat':
          return this.perform(this.dispatcher.heartbeat(this.#writing, id, attempt), reply, failed)
        case 'find':
          return this.stage.provider.find(this.#callerOf(taken), (found) => this.resume(() => reply(found)))
        case 'call':
          return this.#call(taken, (outcome) => this.resume(() => reply(outcome)))
        case 'end': {
          const isMarked = 'result' in step.outcome && taken.isDoubtful === undefined
          const mark = (tx: Transaction): void => (isMarked ? this.#mark(tx, taken) : undefined)
          const finish = this.dispatcher.finish(this.#writing, id, attempt, step.outcome, mark)
          return this.perform(finish, () => (over(), reply()), failed)
        }
      }
    }
  }

  #mark(tx: Transaction, { id, attempt, fence }: TakenTask): void {
    const key = keyOfTask(id)
    const { context } = this.stage
    // An independent check. In a fork, a dot may stand for two writes, so it proves nothing.
    const later = taskOf(this.space, key)?.attempts.find((one) => one.fence > fence)
    if (later !== undefined && !context.cloned) {
      context.violate('tasks', `${key}: attempt ${fence} wrote after attempt ${later.fence} was known`)
    }
    tx.record(markOf(key)).set({ [attempt]: true })
  }

  #callerOf({ id, attempt, idempotencyKey }: TakenTask): Caller {
    const key = keyOfTask(id)
    const kind = kinds[taskName(key)] as Kind
    const order = `${this.space.name} ${key}`
    return { kind, order, idempotencyKey, ...this.#beginningOf(key, attempt), host: this.host.index }
  }

  #beginningOf(key: string, attempt: string): Beginning {
    return { dot: beginningOf(this.space, key, attempt) as Dot, space: this.space.id }
  }

  #call(taken: TakenTask, answer: (outcome: Outcome) => void): void {
    const { provider, context } = this.stage
    const key = keyOfTask(taken.id)
    if (taskName(key).endsWith(':undo'))
      return provider.remove(taken.input, this.#beginningOf(key, taken.attempt), answer)
    const caller = this.#callerOf(taken)
    // In a fork, a node may lose what it had on its disk.
    if (!context.cloned && !covers(this.host.disk.reach.get(caller.space) ?? new Map(), caller.dot)) {
      context.violate('effects', `${key}: a provider is called before the attempt is on the disk`)
    }
    if (taken.settings?.exclusive === true) this.stage.called(this.host, this.space, key, taken.fence)
    provider.call(caller, answer)
  }

  /** Whether this node has no charge or refund left to post. */
  isSettled(key: string): boolean {
    const task = taskOf(this.space, key)
    if (task === undefined) return true
    const isLate = phaseOf(task).kind === 'done' && task.decision?.choice === 'undo'
    return !isLate && !isUnbalanced(task, this.host.node as string)
  }
}
