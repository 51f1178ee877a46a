/**
 * Stops an agent that keeps failing from consuming tasks. There is one circuit breaker per task name. After several
 * consecutive failures, this node pauses the agent: it assigns it no tasks of that name for a while. Agents that have
 * not failed still get these tasks, so one faulty agent cannot block the rest.
 *
 * Each failed attempt may cost money, so retries are kept rare. All agents that fail at the same task name share one
 * pause. When it ends, only one trial attempt is made, and each further pause is longer. After several pauses, the task
 * of the last attempt is escalated.
 */
import { repairSuffix } from '../drift/resource-keys.ts'
import type { Breaker } from '../task-queue-interface.ts'
import type { TaskView } from '../task-view.ts'

/** Consecutive failures that open the breaker. */
const failureThreshold = 5
/** The first pause. Each further pause is four times as long: 30 s, 2 min, 8 min, then 30 min. */
const initialPauseMs = 30_000
const maxPauseMs = 1_800_000
/**
 * The number of pauses after which a further failure escalates the task. That happens about three minutes after the
 * first failure.
 */
const pausesBeforeEscalation = 2
/** Limits on the tracked task names, and on the agents per name. The oldest are evicted first. */
const maxNames = 1_000
const maxAgents = 100

interface Failure {
  /** The key of the task. */
  readonly key: string
  readonly error: string
  /**
   * True if failures of this task neither lengthen the pauses nor escalate the task. It is set for effects, whose
   * provider may simply be down for hours. It is also set for Skein's system tasks, because a user could not fix their
   * code anyway.
   */
  readonly isTolerant: boolean
}

/** The failure history of one task name. */
interface Streak {
  /** Failures since the last success of any agent. */
  consecutive: number
  /** For each agent, the failures since its last success. */
  readonly agents: Map<string, number>
  /** The first error. Later errors may be mere consequences of it. */
  readonly error: string
  pauses: number
  /**
   * The monotonic time at which the pause ends. It is reset to 0 once the method `returned` has reported the end of the
   * pause.
   */
  untilMs: number
  isTolerant: boolean
  /**
   * The key of the task that was tried first after a pause. The other paused agents wait for the outcome of this trial.
   */
  trial: string | undefined
  /** The key of the task that this breaker escalated to an operator, if any. */
  escalatedKey: string | undefined
}

export class CircuitBreakers {
  /** The failure history of each task name. */
  readonly #streaks = new Map<string, Streak>()

  mayTake(agent: string, name: string, nowMs: number): boolean {
    const streak = this.#streaks.get(name)
    return streak === undefined || !isPaused(streak, agent) || streak.untilMs <= nowMs
  }

  /**
   * Records the start of an attempt. The first attempt after a pause is the trial, and the other paused agents wait for
   * its outcome.
   */
  began(agent: string, name: string, nowMs: number, key: string): void {
    const streak = this.#streaks.get(name)
    if (streak === undefined || !isPaused(streak, agent)) return
    pause(streak, nowMs)
    streak.trial = key
  }

  /**
   * Records that an attempt put its task back in the queue. This counts as neither success nor failure, because a
   * workflow may legitimately wait for months. Returns true if the attempt was the single trial allowed after a pause.
   * Another trial may then begin at once.
   */
  requeued(key: string, name: string): boolean {
    const streak = this.#streaks.get(name)
    if (streak?.trial !== key) return false
    streak.trial = undefined
    streak.pauses -= 1
    streak.untilMs = 0
    return true
  }

  /**
   * Records a success. Returns whether it closed the breaker, so that the other paused agents get tasks of the name
   * again.
   */
  succeeded(agent: string, name: string): boolean {
    const streak = this.#streaks.get(name)
    if (streak === undefined) return false
    const isOver = isPaused(streak, agent)
    streak.agents.delete(agent)
    streak.consecutive = 0
    if (isOver || streak.agents.size === 0) this.#streaks.delete(name)
    return isOver
  }

  /** Records a failure. Returns whether the task should be escalated. */
  failed(agent: string, name: string, nowMs: number, { key, error, isTolerant }: Failure): boolean {
    // Never pause an agent for failed repair tasks. A repair usually fails because of one particular external resource,
    // and this may be the only agent that can repair the other resources.
    if (name.endsWith(repairSuffix)) return false
    const streak: Streak = this.#streaks.get(name) ?? {
      consecutive: 0,
      agents: new Map(),
      error,
      pauses: 0,
      untilMs: 0,
      isTolerant,
      trial: undefined,
      escalatedKey: undefined,
    }
    this.#streaks.delete(name)
    setBounded(this.#streaks, name, streak, maxNames)
    streak.isTolerant = isTolerant
    streak.consecutive += 1
    const count = Math.max((streak.agents.get(agent) ?? 0) + 1, Math.min(streak.consecutive, failureThreshold))
    streak.agents.delete(agent)
    setBounded(streak.agents, agent, count, maxAgents)
    if (count < failureThreshold) return false
    const shouldEscalate = !isTolerant && streak.escalatedKey === undefined && streak.pauses > pausesBeforeEscalation
    if (shouldEscalate) streak.escalatedKey = key
    if (streak.untilMs <= nowMs) pause(streak, nowMs)
    return shouldEscalate
  }

  /**
   * Reports whether the breaker escalated this task to an operator. The caller uses this to recognize the operator's
   * decision when the task changes.
   */
  hasEscalated(key: string, name: string): boolean {
    return this.#streaks.get(name)?.escalatedKey === key
  }

  /** Closes the breaker after an operator has decided the escalated task. */
  decided(name: string): void {
    this.#streaks.delete(name)
  }

  /** Extends the description of an open task with the agents that are currently paused for its name. */
  explain(name: string, view: TaskView, nowMs: number): TaskView {
    const streak = this.#streaks.get(name)
    if (streak === undefined || streak.untilMs <= nowMs) return view
    const agents = pausedAgents(streak).join(', ')
    const reason = `After consecutive failures, this node has paused tasks of this name for ${agents}. First error: ${streak.error}`
    return { ...view, summary: `${view.summary} ${reason}` }
  }

  /** Returns the breaker state of each paused agent, for the task names that start with `prefix`. */
  breakers(prefix: string, nowMs: number): readonly Breaker[] {
    return [...this.#streaks].flatMap(([name, streak]) => {
      const leftMs = Math.ceil(streak.untilMs - nowMs)
      const state = leftMs > 0 ? ({ state: 'open', leftMs } as const) : ({ state: 'half_open' } as const)
      return name.startsWith(prefix) ? pausedAgents(streak).map((agent) => ({ name, agent, ...state })) : []
    })
  }

  /** Yields each task name whose pause has ended. Each ended pause is reported only once. */
  *returned(nowMs: number): Generator<string, void, void> {
    for (const [name, streak] of this.#streaks) {
      if (streak.untilMs === 0 || streak.untilMs > nowMs) continue
      streak.untilMs = 0
      yield name
    }
  }
}

function isPaused({ agents }: Streak, agent: string): boolean {
  return (agents.get(agent) ?? 0) >= failureThreshold
}

function pausedAgents(streak: Streak): readonly string[] {
  return [...streak.agents.keys()].filter((agent) => isPaused(streak, agent))
}

function pause(streak: Streak, nowMs: number): void {
  const growth = streak.isTolerant ? 1 : 4 ** streak.pauses
  streak.untilMs = nowMs + Math.min(initialPauseMs * growth, maxPauseMs)
  streak.pauses += 1
}

function setBounded<T>(map: Map<string, T>, key: string, value: T, maxSize: number): void {
  const [oldest] = map.size >= maxSize ? map.keys() : []
  if (oldest !== undefined) map.delete(oldest)
  map.set(key, value)
}
