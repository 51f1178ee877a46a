/**
 * A circuit breaker for each task name. After several consecutive failures, this node stops assigning tasks of that
 * name to the agent for a while, since the fault may lie with the agent. Other agents still get them, so one agent
 * cannot block the rest by failing.
 *
 * A failed attempt may already have spent money. Agents that fail at the same task name therefore share their pauses,
 * each pause is followed by a single trial attempt, and the pauses grow. After several pauses, the task of the last
 * attempt is escalated.
 */
import { repairSuffix } from '../drift/repair.ts'
import type { Breaker } from '../task-operations.ts'
import type { TaskView } from '../view.ts'

/** Consecutive failures that open the breaker. The constants in this file are untuned. */
const failureThreshold = 5
/** The first pause. Each further pause is four times as long: 30 s, 2 min, 8 min, then 30 min. */
const initialPauseMs = 30_000
const maxPauseMs = 1_800_000
/** The task is escalated when the attempt after the second pause fails, about three minutes after the first failure. */
const pausesBeforeEscalation = 2
/** Limits on the tracked task names, and on the agents per name. The oldest are evicted first. */
const maxNames = 1_000
const maxAgents = 100

interface Failure {
  /** The key of the task. */
  readonly key: string
  readonly error: string
  /**
   * Set for effects, whose provider may be down for hours, and for system tasks, which have no author. Their pauses do
   * not grow, and they are not escalated.
   */
  readonly isPatient: boolean
}

/** The failure history of one task name. */
interface Streak {
  /** Failures since the last success of any agent. */
  inRow: number
  /** For each agent, the failures since its last success. */
  readonly agents: Map<string, number>
  /** The first error. Later errors may be mere consequences of it. */
  readonly error: string
  pauses: number
  /** The monotonic time at which the pause ends. 0 once the pause is over and `returned` has reported the name. */
  untilMs: number
  isPatient: boolean
  /** The key of the trial task, whose outcome the other paused agents wait for. */
  trial: string | undefined
  /** The key of the escalated task. */
  question: string | undefined
}

export class FailingAgents {
  /** By task name. */
  readonly #streaks = new Map<string, Streak>()

  mayTake(agent: string, name: string, nowMs: number): boolean {
    const streak = this.#streaks.get(name)
    return streak === undefined || !isPaused(streak, agent) || streak.untilMs <= nowMs
  }

  /**
   * Records the start of an attempt. After a pause it is the trial, and the other paused agents wait for its outcome.
   */
  began(agent: string, name: string, nowMs: number, key: string): void {
    const streak = this.#streaks.get(name)
    if (streak === undefined || !isPaused(streak, agent)) return
    pause(streak, nowMs)
    streak.trial = key
  }

  /**
   * Records that an attempt was requeued, which is neither a success nor a failure: a workflow may wait for months.
   * Returns whether it was the trial, in which case the next attempt may begin.
   */
  putBack(key: string, name: string): boolean {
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
    streak.inRow = 0
    if (isOver || streak.agents.size === 0) this.#streaks.delete(name)
    return isOver
  }

  /** Records a failure. Returns whether the task should be escalated. */
  failed(agent: string, name: string, nowMs: number, { key, error, isPatient }: Failure): boolean {
    // A failed repair is caused by one external resource, and this may be the only agent that can repair the others.
    if (name.endsWith(repairSuffix)) return false
    const streak: Streak = this.#streaks.get(name) ?? {
      inRow: 0,
      agents: new Map(),
      error,
      pauses: 0,
      untilMs: 0,
      isPatient,
      trial: undefined,
      question: undefined,
    }
    this.#streaks.delete(name)
    setBounded(this.#streaks, name, streak, maxNames)
    streak.isPatient = isPatient
    streak.inRow += 1
    const count = Math.max((streak.agents.get(agent) ?? 0) + 1, Math.min(streak.inRow, failureThreshold))
    streak.agents.delete(agent)
    setBounded(streak.agents, agent, count, maxAgents)
    if (count < failureThreshold) return false
    const shouldEscalate = !isPatient && streak.question === undefined && streak.pauses > pausesBeforeEscalation
    if (shouldEscalate) streak.question = key
    if (streak.untilMs <= nowMs) pause(streak, nowMs)
    return shouldEscalate
  }

  /** Reports whether the breaker escalated this task, so that a change to it may be the decision. */
  hasAsked(key: string, name: string): boolean {
    return this.#streaks.get(name)?.question === key
  }

  /** Closes the breaker after an operator has decided the escalated task. */
  answered(name: string): void {
    this.#streaks.delete(name)
  }

  /** Extends the description of an open task with the agents that are currently paused for its name. */
  explain(name: string, view: TaskView, nowMs: number): TaskView {
    const streak = this.#streaks.get(name)
    if (streak === undefined || streak.untilMs <= nowMs) return view
    const agents = pausedAgents(streak).join(', ')
    const reason = `For a while, this node gives no tasks of this name to ${agents}, after failures in a row. The first error: ${streak.error}`
    return { ...view, says: `${view.says} ${reason}` }
  }

  /** Returns the breaker state of each paused agent, for the task names that start with `prefix`. */
  breakers(prefix: string, nowMs: number): readonly Breaker[] {
    return [...this.#streaks].flatMap(([name, streak]) => {
      const leftMs = Math.ceil(streak.untilMs - nowMs)
      const state = leftMs > 0 ? ({ state: 'open', leftMs } as const) : ({ state: 'half_open' } as const)
      return name.startsWith(prefix) ? pausedAgents(streak).map((agent) => ({ name, agent, ...state })) : []
    })
  }

  /** Yields each name whose pause has ended, once. */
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
  const growth = streak.isPatient ? 1 : 4 ** streak.pauses
  streak.untilMs = nowMs + Math.min(initialPauseMs * growth, maxPauseMs)
  streak.pauses += 1
}

function setBounded<T>(map: Map<string, T>, key: string, value: T, maxSize: number): void {
  const [oldest] = map.size >= maxSize ? map.keys() : []
  if (oldest !== undefined) map.delete(oldest)
  map.set(key, value)
}
