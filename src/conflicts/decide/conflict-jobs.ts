/**
 * What is done about a conflict besides recording it: a policy settles it, a resolver is asked, targets are notified, an action runs. Resolvers and
 * actions are tasks: see `outside-tasks.ts`. A notice is a job, which one node does for the whole fleet. The first by rendezvous hashing among the living
 * holders of the space takes it, and writes a mark beside the case. The mark later records the outcome. Another node takes over if no mark
 * appears, or if the node of the mark is gone or takes too long.
 *
 * So no notice is lost with its node. While no node crashes or is cut off, it is sent once; otherwise it may be sent twice, under the same name.
 */
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { none } from '../../base/short-lists.ts'
import { covers } from '../../crdt/dot.ts'
import type { Replica } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import { phaseOf } from '../../tasks/phase.ts'
import { graceMs, placeOf } from '../../tasks/rotation.ts'
import type { NodeId } from '../../wire/frame.ts'
import { queueKey } from '../keys.ts'
import { keysOf, type Case } from '../record/case.ts'
import { jobNames, queueType, roundOf, type Handling } from '../record/case-queue.ts'
import { markIn, markOperation, markPath, type JobMark, type JobOutcome, type Marking } from '../record/marks.ts'
import type { Severity } from '../rules/rule.ts'
import { groupOf } from './notice-groups.ts'
import { actionTask, addOutside, outsideKey, readOutside, type OutsideTask } from './outside-tasks.ts'
import type { PolicyStep } from './policy.ts'
import { isQuestion, taskEntry, taskOf } from './questions.ts'
import type { SpaceCases } from './space-cases.ts'

/** The endpoints outside of Skein that this node can call. */
export interface Abilities {
  /**
   * The number of targets. The first is notified of a conflict unless a policy settles it, the others one after the
   * other while it is overdue.
   */
  readonly targets: number
  readonly resolvers: ReadonlySet<string>
  readonly actions: ReadonlySet<string>
  readonly detectors?: ReadonlySet<string>
}

export const noAbilities: Abilities = { targets: 0, resolvers: new Set(), actions: new Set() }

/** Notify a target. Notices with the same `group` are sent together in a storm. */
export interface ConflictJob {
  readonly space: string
  /** Of the case. */
  readonly id: string
  /** Names it, and its mark, among the jobs of the case. */
  readonly name: string
  readonly level: number
  readonly rule: string
  readonly severity: Severity
  readonly group: string
}

interface Subject {
  readonly space: Space
  readonly id: string
  /** When this node began to wait for its turn, by the name of each job. */
  readonly waits: Map<string, number>
  /** Wall time of the first look at it. */
  seenMs: number | undefined
  /** When one of its entries last changed, or when it was first seen to have ended. */
  changedAtMs: number | undefined
  /** When to look at it again. */
  atMs: number
}

interface Due {
  readonly job: ConflictJob
  readonly atMs: number
}

interface Take {
  readonly subject: Subject
  readonly job: ConflictJob
}

interface ConflictJobsConfig {
  readonly replica: Replica
  readonly node: string
  readonly abilities: Abilities
  cases(space: Space): SpaceCases
  holders(space: Space): readonly string[]
  /** This node has taken a job: it is to be done once that batch is on the disk. */
  begin(job: ConflictJob, batch: number): void
  /** The space has tasks for resolvers or actions. */
  outside(space: Space): void
}

/** In the deltas that write marks. Earlier versions write the same, and histories show it. */
const writer = { agent: 'skein', reason: 'errand' }
/** Cases looked at in one step. A guess: some milliseconds. */
const looksAtOnce = 100
/** Later times are rounded up to this, so that cases that are due together are found together. */
const tickMs = 1_000
/** A case closes only after its entries were unchanged for this long, so a hot key keeps one case instead of making many. Untuned. */
const quietMs = 1_000
/** A living node that took a job has this long to finish it. Longer than all retries of a call. */
const deadlineMs = 30 * 60_000
/** An extra wait before taking over from a dead node: after a partition, its marks arrive before it counts as living again. */
const lostMs = 5_000
/** The longest time for which a node that starts or comes back waits to learn what others have done. A guess. */
const newsMs = 60_000
/** The pause after a job that did not work here. It doubles each time, up to the second value. */
const pauseMs = 30_000
const longestPauseMs = 5 * 60_000
/** After this time a node that has the resolver or action would have begun, even one that had paused. */
const missingMs = longestPauseMs + 60_000

/**
 * Targets are notified this long after a policy should have settled the conflict. That is enough for a resolver to answer, and for its
 * answer to arrive here.
 */
const patienceMs = 60_000

export class ConflictJobs {
  readonly #config: ConflictJobsConfig
  readonly #subjects = new Map<string, Subject>()
  readonly #ready = new Set<Subject>()
  /** When to look at the first of the others again. */
  #laterAt = Infinity
  /** Jobs that this run of the node has taken and not ended. */
  readonly #underway = new Map<string, ConflictJob>()
  readonly #pauses = new Map<string, { readonly forMs: number; readonly untilMs: number }>()
  /** Taken in this step, to be marked in one delta a space. */
  #takes: Take[] = []
  /** Since when this node waits for the news of others in a space; undefined once it has them. */
  #newsSince = new WeakMap<Space, number | undefined>()
  /** Wall time at which this node started or came back: jobs from before may be done. */
  #startedMs = Infinity
  /** The steady clock less the wall clock, which may go back. */
  #aheadMs = 0
  wakeAt: number = Infinity

  constructor(config: ConflictJobsConfig) {
    this.#config = config
  }

  get size(): number {
    return this.#subjects.size
  }

  /** Whether there is nothing that this node could do about cases of the space. */
  isIdle(space: Space): boolean {
    return this.#config.abilities.targets === 0 && this.#config.cases(space).workflow.policies.length === 0
  }

  /**
   * A case may need something. A decision to run an action is watched by every node, and every node can end a question.
   */
  look(space: Space, id: string, known?: Case): void {
    const cases = this.#config.cases(space)
    const isAsked = known?.state === 'open' && isQuestion(known)
    if (isAsked) cases.questions.open.set(id, [taskOf(known)])
    else if (known !== undefined) cases.openByKey.set(id, known.state === 'open' ? keysOf(known) : none)
    const hasWork = isAsked || !this.isIdle(space) || isToRun(known)
    if (hasWork || (known !== undefined && cases.endedBecause(known) !== undefined)) this.watch(space, id)
  }

  /** An entry of an open case has changed. The case is examined once the entry has been quiet for a while. */
  entryChanged(space: Space, id: string, nowMs: number): void {
    const subject = this.#subject(space, id)
    subject.changedAtMs = nowMs
    if (subject.atMs <= nowMs + quietMs + tickMs) return
    this.#put(subject, nowMs + quietMs)
    this.wakeAt = Math.min(this.wakeAt, this.#laterAt)
  }

  #subject(space: Space, id: string): Subject {
    let subject = this.#subjects.get(`${space.id} ${id}`)
    if (subject === undefined) {
      subject = { space, id, waits: new Map(), seenMs: undefined, changedAtMs: undefined, atMs: Infinity }
      this.#put(subject, Infinity)
    }
    return subject
  }

  /** The case may have jobs: look at it soon. */
  watch(space: Space, id: string): void {
    this.#ready.add(this.#subject(space, id))
    this.wakeAt = -Infinity
  }

  spaceEnded(space: Space): void {
    for (const subject of this.#subjects.values()) if (subject.space === space) this.#forget(subject)
  }

  /** The node was suspended. As after a start it lacks news, and other nodes may have notified the targets by now. */
  cameBack(wallMs: number): void {
    const { cut } = this.#config.replica
    for (const node of cut.roster) cut.forget(node)
    this.#newsSince = new WeakMap()
    this.#startedMs = wallMs
    this.#underway.clear()
    for (const subject of this.#subjects.values()) this.#ready.add(subject)
    this.wakeAt = -Infinity
  }

  /** Looks at the cases that are due. `nowMs` is the steady clock. */
  due(nowMs: number, wallMs: number): void {
    this.#startedMs = Math.min(this.#startedMs, wallMs)
    this.#aheadMs = nowMs - wallMs
    if (nowMs < this.wakeAt) return
    if (nowMs >= this.#laterAt) this.#recall(nowMs)
    this.#takes = []
    let left = looksAtOnce
    for (const subject of this.#ready) {
      if (left-- === 0) break
      this.#ready.delete(subject)
      const atMs = subject.space.deleted ? undefined : this.#look(subject, nowMs, wallMs)
      if (atMs === undefined) this.#forget(subject)
      else this.#put(subject, atMs)
    }
    const takes = Map.groupBy(this.#takes, ({ subject }) => subject.space)
    for (const [space, some] of takes) this.#take(space, some, nowMs, wallMs)
    this.wakeAt = this.#ready.size > 0 ? nowMs : this.#laterAt
  }

  /** When to look at a case again; undefined when nothing is left to do. */
  #look(subject: Subject, nowMs: number, wallMs: number): number | undefined {
    const { space, id } = subject
    const cases = this.#config.cases(space)
    const { workflow } = cases
    const known = cases.read(id)
    if (known === undefined || !cases.isOnRecord(id)) return undefined
    // This needs no news: a branch that arrives later opens the case again, and a concurrent decision takes precedence.
    const endedBecause = cases.endedBecause(known)
    if (endedBecause !== undefined) {
      const dueMs = (subject.changedAtMs ??= nowMs) + (isQuestion(known) ? 0 : quietMs)
      const atMs = this.#turn(subject, `end ${known.revision}`, id, dueMs, nowMs)
      if (atMs > nowMs) return atMs
      return refusalOf(() => cases.close(known, endedBecause, wallMs)) && nowMs + tickMs
    }
    const handling = cases.handling(known, wallMs)
    if (!this.#isCurrent(space, handling.raisedAt, nowMs)) return nowMs + tickMs
    const keys = keysOf(known)
    const step = cases.step(known, handling)
    const toSteady = this.#toSteady(subject, handling.raisedAt, nowMs, wallMs)
    let next = Infinity
    if (step.kind === 'settle') {
      const name = `settle ${known.revision}`
      const atMs = this.#turn(subject, name, id, step.atMs + toSteady, nowMs)
      if (atMs > nowMs) next = atMs
      else {
        const { policy, choice } = step
        const decision = { choice, revision: known.revision, agent: `policy:${policy}`, reason: `policy ${policy}` }
        // The choice may not fit this case. Then targets are notified as usual.
        const refusal = refusalOf(() => cases.resolve(id, { ...decision, automatic: true }, wallMs))
        if (refusal === undefined) return Infinity
        if (refusal.retryable) {
          // The disk is behind. Start the turns anew later, so that one node tries first.
          subject.waits.delete(name)
          next = nowMs + tickMs
        }
      }
    }
    const outside =
      step.kind === 'ask'
        ? ({ what: 'resolver', name: step.resolver, conflict: id, key: known.revision } as const)
        : actionTask(known)
    if (outside !== undefined) next = Math.min(next, this.#give(subject, outside, nowMs, wallMs))
    const dues = this.#dues(space, known, keys, handling, step, workflow.dueMs[known.severity])
    for (const due of dues) {
      next = Math.min(next, this.#attend(subject, { ...due, atMs: due.atMs + toSteady }, nowMs, wallMs))
    }
    if (known.state === 'settled' && next === Infinity) return undefined
    // When a snooze ends, the next target may be due, and policies look again.
    if (handling.snoozed !== undefined) next = Math.min(next, handling.snoozed.untilMs + nowMs - wallMs)
    return this.isIdle(space) && !isToRun(known) ? undefined : next
  }

  /** The jobs of a case, and the wall time at which each is due. */
  *#dues(
    space: Space,
    known: Case,
    keys: readonly string[],
    handling: Handling,
    step: PolicyStep,
    dueMs: number,
  ): Generator<Due> {
    const { targets } = this.#config.abilities
    const { id, rule, severity } = known
    const about = { space: space.name, id, rule, severity, group: groupOf(rule, keys) }
    if (known.state === 'settled') {
      const { key } = actionTask(known) ?? {}
      const isMissing = key !== undefined && this.#mark(space, id, jobNames.run(key))?.state === 'missing'
      // The decision is not carried out, so people must know. If the action fails, its task asks them.
      if (isMissing && targets > 0) yield { job: { ...about, name: jobNames.missing(key), level: 0 }, atMs: -Infinity }
      return
    }
    if (handling.snoozed !== undefined) return
    const round = roundOf(known)
    const waits = step.kind === 'nothing' ? 0 : Math.max(step.atMs - handling.raisedAt, 0) + patienceMs
    const firstAt = handling.raisedAt + waits
    // A target that cannot be reached does not keep later targets from being told.
    for (let level = 0; level < targets; level++) {
      yield {
        job: { ...about, name: jobNames.notify(level, round), level },
        atMs: level === 0 ? firstAt : Math.max(firstAt, handling.dueAt + (level - 1) * dueMs),
      }
    }
  }

  /**
   * Has a task done outside, which any node may add. If no living node works on it, the conflict says so. Returns when to look again, Infinity
   * for no set time.
   */
  #give(subject: Subject, task: OutsideTask, nowMs: number, wallMs: number): number {
    const { space, id } = subject
    const name = task.what === 'action' ? jobNames.run(task.key) : jobNames.ask(task.name, task.key)
    const known = readOutside(space, task)
    const phase = known && phaseOf(known).kind
    if (phase === 'open' || phase === 'running') this.#config.outside(space)
    const mark = this.#mark(space, id, name)
    if (isEnded(mark) || phase === 'done' || phase === 'dropped' || phase === 'asking') return Infinity
    if (phase === 'running') return nowMs + missingMs
    // Version 0.2 does it without a task.
    if (known === undefined && mark !== undefined && !this.#isLost(space, mark, wallMs)) return nowMs + graceMs
    const moreMs = known === undefined ? 0 : missingMs
    const turnMs = this.#turn(subject, `${name} ${known?.attempts.length}`, id, nowMs, nowMs) + moreMs
    if (turnMs > nowMs) return turnMs
    const refusal = refusalOf(() => {
      this.#config.replica.transact(space, { nowMs: wallMs, ...writer }, (change) => {
        if (known === undefined) addOutside(taskEntry(change, space, outsideKey(task)), task)
        // Nodes of version 0.2 leave it alone then.
        const marked =
          known === undefined ? ({ state: 'taken' } as const) : ({ state: 'missing', result: task.name } as const)
        const marking: Marking = { name, node: this.#config.node, ...marked }
        change.run(space.entry(queueKey(id)), queueType, markOperation, { marking })
      })
    })
    return refusal === undefined && known !== undefined ? Infinity : nowMs + tickMs
  }

  /** Takes a job when it is due and this node's turn. Returns when to look again, Infinity for no set time. */
  #attend(subject: Subject, { job, atMs }: Due, nowMs: number, wallMs: number): number {
    const { space, id, waits } = subject
    const { name } = job
    const { node } = this.#config
    const mark = this.#mark(space, id, name)
    if (isEnded(mark)) return Infinity
    const dueMs = Math.max(atMs, this.#pauses.get(jobKey(job))?.untilMs ?? -Infinity)
    if (dueMs > nowMs) return dueMs
    if (mark?.node === node) {
      // An earlier run of this node took it, and left no result.
      if (!this.#underway.has(jobKey(job))) this.#begin(job, 0)
      return Infinity
    }
    // The wait to take over from a lost node is counted separately.
    const wait = mark === undefined ? name : `${name} ${mark.node}`
    if (mark !== undefined && !this.#isLost(space, mark, wallMs)) {
      waits.delete(name)
      waits.delete(wait)
      return nowMs + graceMs
    }
    const rendezvous = `${space.name} ${job.level} ${job.group}`
    const turnMs = this.#turn(subject, wait, rendezvous, dueMs, nowMs) + (mark === undefined ? 0 : lostMs)
    if (turnMs > nowMs) return turnMs
    this.#takes.push({ subject, job })
    return Infinity
  }

  #isLost(space: Space, { at, node }: JobMark, wallMs: number): boolean {
    return at + deadlineMs <= wallMs || !this.#config.holders(space).includes(node)
  }

  /** When it is this node's turn: at once if it is the first by rendezvous, else `graceMs` later for each node before it. */
  #turn({ space, waits }: Subject, name: string, rendezvous: string, dueMs: number, nowMs: number): number {
    if (dueMs > nowMs) return dueMs
    let from = waits.get(name)
    if (from === undefined) waits.set(name, (from = nowMs))
    return from + graceMs * placeOf(this.#config.node, this.#config.holders(space), rendezvous)
  }

  /** What to add to a wall time to get a time of the steady clock. Times from a clock that is ahead count from the first look. */
  #toSteady(subject: Subject, sinceMs: number, nowMs: number, wallMs: number): number {
    return nowMs - wallMs - Math.max(0, sinceMs - (subject.seenMs ??= wallMs))
  }

  /** Does this node know what others did before its start? It waits for what the living members have, but not for ever. */
  #isCurrent(space: Space, sinceMs: number, nowMs: number): boolean {
    return sinceMs >= this.#startedMs || this.#hasNews(space, nowMs)
  }

  #hasNews(space: Space, nowMs: number): boolean {
    const fromMs = this.#newsSince.has(space) ? this.#newsSince.get(space) : nowMs
    if (fromMs === undefined) return true
    const { cut } = this.#config.replica
    const awaited = cut.waitedFor(space.id)
    const living = this.#config.holders(space).filter((node) => awaited.includes(node as NodeId))
    const isCovered = (node: string): boolean => {
      const theirs = cut.vectorOf(space.id, node as NodeId)
      return theirs !== undefined && [...theirs].every(([origin, seq]) => covers(space.vector, { origin, seq }))
    }
    const isOver = nowMs >= fromMs + newsMs || awaited.length === 0 || (living.length > 0 && living.every(isCovered))
    this.#newsSince.set(space, isOver ? undefined : fromMs)
    return isOver
  }

  /** Marks the outcome of jobs that are still this node's. Returns the last batch. */
  back(jobs: readonly ConflictJob[], { kind, result }: JobOutcome, wallMs: number): number {
    const { replica, node } = this.#config
    const state = kind === 'given-up' ? undefined : kind
    let batch = 0
    for (const [name, some] of Map.groupBy(jobs, ({ space }) => space)) {
      const space = replica.find(name)
      if (space === undefined) continue
      const own = some.filter((job) => this.#mark(space, job.id, job.name)?.node === node)
      if (state === undefined) this.#pause(own, wallMs + this.#aheadMs)
      for (let at = 0; at < own.length; at += limits.casesAtOnce) {
        const part = own.slice(at, at + limits.casesAtOnce)
        batch = this.#write(space, part, { state, node, result }, wallMs)
      }
      // Only now: a job whose result could not be written must not begin again.
      for (const job of some) {
        this.#underway.delete(jobKey(job))
        this.look(space, job.id)
      }
    }
    return batch
  }

  #write(space: Space, jobs: readonly ConflictJob[], marking: Omit<Marking, 'name'>, wallMs: number): number {
    const { batch } = this.#config.replica.transact(space, { nowMs: wallMs, ...writer }, (change) => {
      for (const { id, name } of jobs) {
        change.run(space.entry(queueKey(id)), queueType, markOperation, { marking: { name, ...marking } })
      }
    })
    return batch
  }

  #pause(jobs: readonly ConflictJob[], nowMs: number): void {
    for (const [key, { untilMs }] of this.#pauses) if (untilMs + longestPauseMs < nowMs) this.#pauses.delete(key)
    for (const key of jobs.map(jobKey)) {
      const forMs = Math.min(2 * (this.#pauses.get(key)?.forMs ?? pauseMs / 2), longestPauseMs)
      this.#pauses.set(key, { forMs, untilMs: nowMs + forMs })
    }
  }

  /** Is the job still this node's, to be done now? */
  isOwn(job: ConflictJob): boolean {
    const space = this.#config.replica.find(job.space)
    const mark = space && this.#mark(space, job.id, job.name)
    return mark?.state === 'taken' && mark.node === this.#config.node && this.#underway.has(jobKey(job))
  }

  #mark(space: Space, id: string, name: string): JobMark | undefined {
    return markIn(name, space.entry(queueKey(id)).cells(queueType.id).get(markPath(name)))
  }

  #take(space: Space, takes: readonly Take[], nowMs: number, wallMs: number): void {
    const jobs = takes.map(({ job }) => job)
    const refusal = refusalOf(() => {
      const batch = this.#write(space, jobs, { state: 'taken', node: this.#config.node }, wallMs)
      for (const job of jobs) this.#begin(job, batch)
    })
    if (refusal !== undefined) for (const { subject } of takes) this.#put(subject, nowMs + tickMs)
  }

  #begin(job: ConflictJob, batch: number): void {
    this.#underway.set(jobKey(job), job)
    this.#config.begin(job, batch)
  }

  #put(subject: Subject, atMs: number): void {
    this.#subjects.set(`${subject.space.id} ${subject.id}`, subject)
    subject.atMs = Math.ceil(atMs / tickMs) * tickMs
    this.#laterAt = Math.min(this.#laterAt, subject.atMs)
  }

  #recall(nowMs: number): void {
    this.#laterAt = Infinity
    for (const subject of this.#subjects.values()) {
      if (subject.atMs <= nowMs) this.#ready.add(subject)
      else this.#laterAt = Math.min(this.#laterAt, subject.atMs)
    }
  }

  #forget(subject: Subject): void {
    this.#subjects.delete(`${subject.space.id} ${subject.id}`)
    this.#ready.delete(subject)
  }
}

/** Returns the error if a write was refused, for example because the disk is behind. */
export function refusalOf(write: () => void): SkeinError | undefined {
  try {
    write()
    return undefined
  } catch (error) {
    if (error instanceof SkeinError) return error
    throw error
  }
}

export function jobKey({ space, id, name }: ConflictJob): string {
  return `${space} ${id} ${name}`
}

function isToRun(known: Case | undefined): boolean {
  return known?.state === 'settled' && known.decisions.at(-1)?.choice.kind === 'compensate'
}

/** It is done, has failed, or no node can do it. */
function isEnded(mark: JobMark | undefined): boolean {
  return mark !== undefined && mark.state !== 'taken'
}
