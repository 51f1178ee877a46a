/**
 * Escalates the differences that a reconciler cannot judge to an operator, once each and concisely, and reads the
 * decisions.
 */
import { digestOf } from '../../src/base/digest.ts'
import { SkeinError } from '../../src/base/errors.ts'
import { sentence } from '../../src/base/readable.ts'
import { driftAnswers, type AnswerOption } from '../../src/tasks/drift/answers.ts'
import type { Difference, DriftClass, RecordedState } from '../../src/tasks/drift/difference.ts'
import { fieldsIn } from '../../src/tasks/drift/known.ts'
import { shouldEscalate, type Drift, type RepairPolicy } from '../../src/tasks/drift/repair.ts'
import type { TaskDoor } from '../../src/tasks/task-operations.ts'
import type { Plan } from './reconciler.ts'
import type { Callable, TaskWriter } from './task.ts'
import type { World } from './world.ts'

/** The subject of an escalation. Many similar differences share one. */
interface EscalationSubject {
  readonly class: DriftClass
  readonly system: string
  readonly count: number
  /** A sample of the resource ids. */
  readonly ids: readonly string[]
  readonly since: number
  readonly why: string
  readonly does: readonly AnswerOption[]
  /** The total number of resources, if the reason for the escalation is that so many of them would change at once. */
  readonly all?: number
}

/**
 * Decisions by escalation id. The value is undefined while a decision is pending. An escalation that no longer exists
 * has no entry.
 */
export type RepairDecisions = ReadonlyMap<string, string | undefined>

interface Options {
  /** The prefix of the reconciler's task names. */
  readonly name: string
  readonly owner: string | undefined
  readonly policy: RepairPolicy
  readonly graceMs: number
  /** Records the differences of these resources. */
  readonly note: (records: readonly (readonly [id: string, drift: readonly Difference[]])[]) => Promise<void>
  /** Schedules an observation of one resource, or of all, for when the escalation has been decided. */
  readonly lookAfter: (question: string, id: string | undefined) => Promise<unknown>
}

/**
 * Maximum number of individual escalations about similar differences; any more share one. As with notifications, people
 * read five individually.
 */
const maxIndividualEscalations = 5
/** Maximum number of resources named in one escalation. Untuned: about one screen. */
const maxNamedResources = 10

export const differenceGoneReason = 'the difference has gone'

interface OpenEscalation {
  readonly id: string
  readonly about: Partial<EscalationSubject>
}

export class DriftEscalations<Tx extends TaskWriter> {
  readonly #options: Options
  readonly #name: string
  readonly #tasks: TaskDoor<Tx>
  readonly #escalation: Callable<EscalationSubject, unknown>

  constructor(worker: World<Tx>, tasks: TaskDoor<Tx>, options: Options) {
    const { name, owner } = options
    this.#options = options
    this.#tasks = tasks
    this.#name = `${name}:choice`
    this.#escalation = worker.question(this.#name, {
      key: keyOf,
      ask: escalationText,
      options: ({ does }) => Object.fromEntries(does.map((option) => [option.answer, sentence(option.does)])),
      ...(owner !== undefined && { owner }),
    })
  }

  /**
   * Escalates each difference once. Many similar differences share one escalation. `held` are those that are too
   * numerous to repair without approval.
   */
  async ask({ at: seenMs, looked, differences }: Plan, held?: ReadonlySet<Drift>): Promise<void> {
    const { graceMs, policy } = this.#options
    // The first observation of a difference never escalates it.
    const isOld = ({ since }: Drift): boolean => seenMs - since >= Math.max(graceMs, 1)
    const isHeld = (drift: Drift): boolean => held?.has(drift) === true
    const due = differences.filter(
      (drift) => drift.question === undefined && (isHeld(drift) || (isOld(drift) && shouldEscalate(drift, policy))),
    )
    if (due.length === 0) return
    const open = await this.open()
    const byId = Map.groupBy(differences, ({ id }) => id)
    const groupOf = (drift: Drift): string =>
      `${isHeld(drift)} ${drift.class} ${drift.system} ${drift.answers?.join(' ')}`
    for (const similar of Map.groupBy(due, groupOf).values()) {
      const [first] = similar as [Drift]
      if (isHeld(first)) {
        await this.#escalate(similar, byId, seenMs, looked)
        continue
      }
      const existing = open.filter(({ about }) => about.class === first.class && about.system === first.system)
      const isMany = existing.length + similar.length > maxIndividualEscalations
      // While a bulk escalation is open, further differences wait for the next one.
      if (isMany && existing.some(({ about }) => (about.count ?? 1) > 1)) continue
      for (const group of isMany ? [similar] : similar.map((drift) => [drift]))
        await this.#escalate(group, byId, seenMs)
    }
  }

  async #escalate(
    similar: readonly Drift[],
    byId: ReadonlyMap<string, readonly Drift[]>,
    observedMs: number,
    total?: number,
  ): Promise<void> {
    const [first] = similar as [Drift]
    const { policy, note, lookAfter } = this.#options
    const isSingle = similar.length === 1
    const ids = similar.slice(0, maxNamedResources).map(({ id }) => id)
    const choice: EscalationSubject = {
      class: first.class,
      system: first.system,
      why: first.why,
      count: similar.length,
      ids,
      since: isSingle ? first.since : observedMs,
      does: driftAnswers(first, (system, verb) => policy.can(system, verb), namesOf(ids, similar.length)),
      ...(total !== undefined && { all: total }),
    }
    const question = `${this.#name}/${keyOf(choice)}`
    const escalated = new Set(similar)
    // Write the records first: a difference that refers to a nonexistent escalation is escalated again.
    await note(
      similar.map(({ id }) => {
        const drift = (byId.get(id) ?? []).map((candidate) => {
          const { id: _, ...difference } = candidate
          return escalated.has(candidate) ? { ...difference, question } : difference
        })
        return [id, drift] as const
      }),
    )
    await this.#escalation.add(choice).catch((error: unknown) => {
      // A concurrent observation has just escalated this, with different wording.
      if (!(error instanceof SkeinError && error.code === 'idempotency_conflict')) throw error
    })
    // The escalation was withdrawn, but is needed after all.
    const isCancelled = (await this.#tasks.get(question))?.state === 'dropped'
    if (isCancelled) await this.#tasks.answer(question, 'retry', 'the difference is there')
    await lookAfter(question, isSingle ? first.id : undefined)
  }

  /**
   * Approves the repair of one difference, because an operator has decided `repair` on an escalation about it. The
   * escalation is any task with that difference as its input. A difference that may resolve by itself, is too recent,
   * or is dangerous to repair is not approved.
   */
  async approve(id: string, question: string, drift: readonly Difference[]): Promise<void> {
    const { input, decision } = (await this.#tasks.get(question)) ?? {}
    const { id: of, class: kind, system, since } = fieldsIn(input)
    const isTarget = (difference: Difference): boolean =>
      difference.class === kind &&
      difference.system === system &&
      difference.since === since &&
      mayBeApproved(difference)
    if (of !== id || decision?.answer !== 'repair' || !drift.some(isTarget)) return
    await this.#options.note([
      [id, drift.map((difference) => (isTarget(difference) ? { ...difference, question } : difference))],
    ])
  }

  async open(): Promise<readonly OpenEscalation[]> {
    // Version 0.2 had `:limit` escalations about how many resources may change at once. Nothing acts on those decisions
    // any more.
    const names = [this.#name, `${this.#options.name}:limit`]
    const all = await Promise.all(names.map((name) => this.#tasks.list({ name, state: 'asking' })))
    return all
      .flatMap(({ tasks }) => tasks)
      .map(({ id, input }) => ({ id, about: fieldsIn(input) as Partial<EscalationSubject> }))
  }

  /**
   * Withdraws the escalations whose differences have resolved by themselves. `open` are the escalations that existed
   * before the full observation, and `present` are all differences that it found.
   */
  async withdraw(open: readonly OpenEscalation[], present: readonly Difference[]): Promise<void> {
    const referenced = new Set(present.map(({ question }) => question))
    for (const { id } of open) {
      if (!referenced.has(id)) await this.#tasks.answer(id, 'drop', differenceGoneReason).catch(() => undefined)
    }
  }

  async answers(resources: Iterable<{ readonly known: RecordedState }>): Promise<RepairDecisions> {
    const questions = new Set<string>()
    for (const { known } of resources) {
      for (const { question } of known.drift) if (question !== undefined) questions.add(question)
    }
    const decisions = new Map<string, string | undefined>()
    for (const id of questions) {
      const { state, result, says = '' } = (await this.#tasks.get(id)) ?? {}
      if (state === 'done') decisions.set(id, typeof result === 'string' ? result : 'leave')
      else if (state === 'dropped' && !says.includes(differenceGoneReason)) decisions.set(id, 'leave')
      else if (state === 'asking') decisions.set(id, undefined)
    }
    return decisions
  }
}

const mayBeApproved = ({ triage, would, notBefore, question }: Difference): boolean =>
  triage === 'drift' && would !== undefined && notBefore === undefined && question === undefined

/**
 * Applies the decision on a difference's escalation. If the task no longer exists, the difference must be escalated
 * again, unless the decision is already recorded.
 */
export function withDecision(difference: Difference, decisions: RepairDecisions): Difference {
  const { question, answer: before, ...rest } = difference
  // Without an escalation, the decision came from `decide`, which is called at every observation.
  if (question === undefined) return rest
  if (before !== undefined && !decisions.has(question)) return difference
  const answer = decisions.get(question)
  return { ...rest, ...(decisions.has(question) && { question }), ...(answer !== undefined && { answer }) }
}

/**
 * Returns the task key, so that a difference is escalated only once. One that has changed or recurs later gets a new
 * key.
 */
function keyOf({ ids, count, class: kind, system, since, why }: EscalationSubject): string {
  return `${count === 1 ? ids[0] : '*'}/${kind}/${system}/${since}-${digestOf([why]).slice(0, 8)}`
}

function escalationText({ count, ids, why, all, system }: EscalationSubject): string {
  const others = `${count}${all === undefined ? '' : ` of ${all}`} things are like this: ${namesOf(ids, count)}. The first: `
  const caveat = all === undefined ? '' : `. They are so many that ${system} may have answered wrongly`
  return `${count === 1 ? '' : others}${why}${caveat}. What should happen to ${count === 1 ? 'it' : 'them'}?`
}

/** Formats a list of ids, for example `t-1, t-2 and 28 more`. */
function namesOf(ids: readonly string[], count: number): string {
  return `${ids.join(', ')}${count > ids.length ? ` and ${count - ids.length} more` : ''}`
}
