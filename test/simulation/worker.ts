/**
 * A worker in the process of a simulated node. It gets tasks from the dispatcher, and works on them as the library for workers does: only the
 * provider, the time and the ways between them are simulated.
 */
import { covers, type Dot } from '../../src/crdt/dot.ts'
import type { Space } from '../../src/replica/space.ts'
import { isUnbalanced } from '../../src/tasks/dispatcher/charges.ts'
import type { WritingSpace } from '../../src/tasks/dispatcher/dispatcher-host.ts'
import { workerRetryMs, AttemptProtocol, type WorkStep } from '../../packages/world/calls.ts'
import { holderOf, phaseOf } from '../../src/tasks/phase.ts'
import type { Outcome, TakenTask } from '../../src/tasks/task-operations.ts'
import { keyOfTask, taskName } from '../../src/tasks/task.ts'
import { meetsRequirements } from '../../packages/world/demands.ts'
import type { Host, NodeRun } from '../../packages/testing/sim/host.ts'
import type { Transaction } from '../../src/node/api/transaction.ts'
import { beginningOf, DispatcherDriver } from './dispatcher-driver.ts'
import type { Effects } from './effects.ts'
import { drive, type Carry } from './drive.ts'
import { markOf } from './jobs.ts'
import { kinds, type Beginning, type Caller, type Kind } from './provider.ts'
import { taskOf } from './entries.ts'

/** A call is given up after this time. */
const timeoutMs = 4_000
/** How long a worker waits for a task, until it asks again. */
const waitMs = 5_000
/** To take something back a second time changes nothing. */
const ofUndo = { effect: { keyForMs: Number.MAX_SAFE_INTEGER } }

export class Worker extends DispatcherDriver {
  readonly #writing: WritingSpace<Transaction>

  constructor(stage: Effects, host: Host, life: NodeRun, space: Space) {
    super(stage, host, life, space)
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
    const { scene } = this.stage
    const key = keyOfTask(taken.id)
    const name = taskName(key)
    const task = taskOf(this.space, key)
    const holder = task && holderOf(task)?.id
    if (holder !== taken.attempt) {
      scene.violate('tasks', `${key}: a worker gets attempt ${taken.attempt}, and its node knows that ${holder} has it`)
    }
    const working = new AttemptProtocol(taken, () => scene.now)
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
      const findAfterMs = taken.settings?.effect?.findAfterMs ?? 0
      return drive(working.act({ ...kind, findAfterMs }), carryOut, end)
    }
    if (name.endsWith(':undo')) {
      if (!meetsRequirements(ofUndo, taken.settings ?? {})) return end({ laterMs: 0, settings: ofUndo })
      return drive(working.act({ canFind: false, isKeyed: true, findAfterMs: 0 }), carryOut, end)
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
        case 'keep':
          return this.perform(this.dispatcher.keep(this.#writing, id, attempt), reply, failed)
        case 'look':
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
    const { scene } = this.stage
    // An independent check. In a fork, a dot may stand for two writes, so it proves nothing.
    const later = taskOf(this.space, key)?.attempts.find((one) => one.fence > fence)
    if (later !== undefined && !scene.cloned) {
      scene.violate('tasks', `${key}: attempt ${fence} wrote after attempt ${later.fence} was known`)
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
    const { provider, scene } = this.stage
    const key = keyOfTask(taken.id)
    if (taskName(key).endsWith(':undo'))
      return provider.remove(taken.input, this.#beginningOf(key, taken.attempt), answer)
    const caller = this.#callerOf(taken)
    // In a fork, a node may lose what it had on its disk.
    if (!scene.cloned && !covers(this.host.disk.reach.get(caller.space) ?? new Map(), caller.dot)) {
      scene.violate('effects', `${key}: a provider is called before the attempt is on the disk`)
    }
    if (taken.settings?.exclusive === true) this.stage.called(this.host, this.space, key, taken.fence)
    provider.call(caller, answer)
  }

  /** Whether nothing is left to pay or to get back by this node. */
  isSettled(key: string): boolean {
    const task = taskOf(this.space, key)
    if (task === undefined) return true
    const isLate = phaseOf(task).kind === 'done' && task.decision?.answer === 'undo'
    return !isLate && !isUnbalanced(task, this.host.node as string)
  }
}
