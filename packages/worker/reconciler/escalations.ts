/**
 * Escalates to an operator the differences that a reconciler may not repair on its own, and reads the operator's
 * decisions. Each difference is escalated only once, and many similar differences share one escalation.
 */
import { digestOf } from '@skein/core/codecs'
import { asFields, sentence, type Value } from '@skein/core/base'
import { decisionOptions, differenceGoneReason } from './decisions.ts'
import { shouldEscalate, type RepairPolicy } from './repair-policy.ts'
import { choiceSuffix, type Difference, type Drift, type DriftClass } from '@skein/core/tasks'
import type { TaskQueue } from '@skein/core'
import type { Plan } from './reconciler.ts'
import type { Callable, TaskRegistry, TaskWriter } from '../task-definition.ts'
import { desiredSource, type RecordedState } from './resource-types.ts'

/** The input of an escalation task. Many similar differences can share one escalation. */
interface EscalationSubject {
  readonly class: DriftClass
  readonly adapter: string
  readonly count: number
  /** A sample of the resource ids. */
  readonly ids: readonly string[]
  readonly since: number
  readonly reason: string
  /** The available decisions, each with its effect. */
  readonly options: readonly { readonly decision: string; readonly description: string }[]
  /**
   * The total number of resources of this kind. Set only if the escalation is raised because too many of them would be
   * repaired at once.
   */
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
  /** The adapter that decides whether a resource should exist, or `want`. */
  readonly existenceAuthority: string
  /** Records the differences of these resources. */
  readonly record: (records: readonly (readonly [id: string, drift: readonly Difference[]])[]) => Promise<void>
  /**
   * Schedules an observation that runs once an operator has decided the escalation. It covers the resource `id`, or all
   * resources if `id` is undefined.
   */
  readonly observeAfter: (escalation: string, id: string | undefined) => Promise<unknown>
}

/**
 * Maximum number of individual escalations about similar differences. Beyond this number, the new differences share one
 * escalation. Five is about as many as an operator will read one by one.
 */
const maxIndividualEscalations = 5
/** Maximum number of resources named in one escalation. They fill about one screen. */
const maxNamedResources = 10

interface OpenEscalation {
  readonly id: string
  readonly about: Partial<EscalationSubject>
}

export class DriftEscalations<Tx extends TaskWriter> {
  readonly #options: Options
  readonly #name: string
  readonly #tasks: TaskQueue<Tx>
  readonly #escalation: Callable<EscalationSubject, unknown>

  constructor(worker: TaskRegistry<Tx>, tasks: TaskQueue<Tx>, options: Options) {
    const { name, owner, existenceAuthority } = options
    this.#options = options
    this.#tasks = tasks
    this.#name = name + choiceSuffix
    this.#escalation = worker.question(this.#name, {
      key: keyOf,
      ask: (subject) => escalationText(subject, existenceAuthority),
      options: ({ options: offered }) =>
        Object.fromEntries(offered.map(({ decision, description }) => [decision, sentence(description)])),
      ...(owner !== undefined && { owner }),
    })
  }

  /**
   * Escalates each difference once. Many similar differences share one escalation. `held` contains the differences
   * whose repairs were held back, because there are too many to make without approval.
   */
  async escalate({ at: observedMs, resourceCount, differences }: Plan, held?: ReadonlySet<Drift>): Promise<void> {
    const { graceMs, policy } = this.#options
    // Escalate a difference only after the grace period. The minimum of 1 ms ensures that at least two observations
    // have seen the difference.
    const isOld = ({ since }: Drift): boolean => observedMs - since >= Math.max(graceMs, 1)
    const isHeld = (drift: Drift): boolean => held?.has(drift) === true
    const due = differences.filter(
      (drift) => drift.escalation === undefined && (isHeld(drift) || (isOld(drift) && shouldEscalate(drift, policy))),
    )
    if (due.length === 0) return
    const open = await this.open()
    const byId = Map.groupBy(differences, ({ id }) => id)
    const groupOf = (drift: Drift): string =>
      `${isHeld(drift)} ${drift.class} ${drift.adapter} ${drift.options?.join(' ')}`
    for (const similar of Map.groupBy(due, groupOf).values()) {
      const [first] = similar as [Drift]
      if (isHeld(first)) {
        await this.#add(similar, byId, observedMs, resourceCount)
        continue
      }
      const existing = open.filter(({ about }) => about.class === first.class && about.adapter === first.adapter)
      const isMany = existing.length + similar.length > maxIndividualEscalations
      // There are too many similar differences to escalate one by one, and a shared escalation for that class and
      // provider is already open. Do not open a second shared one. A later sweep will escalate these differences.
      if (isMany && existing.some(({ about }) => (about.count ?? 1) > 1)) continue
      for (const group of isMany ? [similar] : similar.map((drift) => [drift])) await this.#add(group, byId, observedMs)
    }
  }

  async #add(
    similar: readonly Drift[],
    byId: ReadonlyMap<string, readonly Drift[]>,
    observedMs: number,
    total?: number,
  ): Promise<void> {
    const [first] = similar as [Drift]
    const { policy, record, observeAfter } = this.#options
    const isSingle = similar.length === 1
    const ids = similar.slice(0, maxNamedResources).map(({ id }) => id)
    const options = decisionOptions(
      first,
      (adapter, action) => policy.can(adapter, action),
      namesOf(ids, similar.length),
    )
    const choice: EscalationSubject = {
      class: first.class,
      adapter: first.adapter,
      reason: first.reason,
      count: similar.length,
      ids,
      since: isSingle ? first.since : observedMs,
      options: options.map(({ decision, description }) => ({ decision, description })),
      ...(total !== undefined && { all: total }),
    }
    const escalation = `${this.#name}/${keyOf(choice)}`
    const escalated = new Set(similar)
    // Write the records before adding the escalation task. A crash in between is harmless, because a difference that
    // refers to a nonexistent escalation is escalated again.
    await record(
      similar.map(({ id }) => {
        const drift = (byId.get(id) ?? []).map((candidate) => {
          const { id: _, ...difference } = candidate
          return escalated.has(candidate) ? { ...difference, escalation } : difference
        })
        return [id, drift] as const
      }),
    )
    await this.#escalation.add(choice)
    // If the same escalation was withdrawn earlier, reopen it.
    const isCancelled = (await this.#tasks.get(escalation))?.state === 'cancelled'
    if (isCancelled) await this.#tasks.decide(escalation, 'retry', 'the difference has recurred')
    await observeAfter(escalation, isSingle ? first.id : undefined)
  }

  /**
   * Approves the repair of one difference at an operator's request. `escalation` is the id of a task on which the
   * operator decided `repair`. This can be any task whose input identifies the difference. The method stores that id in
   * the difference's `escalation` field, and the next comparison reads the decision from the task.
   *
   * Does nothing if the difference may resolve by itself, is too recent, or is dangerous to repair.
   */
  async approve(id: string, escalation: string, drift: readonly Difference[]): Promise<void> {
    const { input, decision } = (await this.#tasks.get(escalation)) ?? {}
    const { id: resourceId, class: kind, adapter, since } = asFields(input)
    const isTarget = (difference: Difference): boolean =>
      difference.class === kind &&
      difference.adapter === adapter &&
      difference.since === since &&
      mayBeApproved(difference)
    if (resourceId !== id || decision?.choice !== 'repair' || !drift.some(isTarget)) return
    await this.#options.record([
      [id, drift.map((difference) => (isTarget(difference) ? { ...difference, escalation } : difference))],
    ])
  }

  async open(): Promise<readonly OpenEscalation[]> {
    const { tasks } = await this.#tasks.list({ name: this.#name, state: 'escalated' })
    return tasks.map(({ id, input }) => ({ id, about: asFields(input) as Partial<EscalationSubject> }))
  }

  /**
   * Withdraws the escalations whose differences have resolved by themselves. `open` lists the escalations that existed
   * before a sweep of all resources, and `present` lists all differences that the sweep found.
   */
  async withdraw(open: readonly OpenEscalation[], present: readonly Difference[]): Promise<void> {
    const referenced = new Set(present.map(({ escalation }) => escalation))
    for (const { id } of open) {
      if (!referenced.has(id)) await this.#tasks.decide(id, 'drop', differenceGoneReason).catch(() => undefined)
    }
  }

  async decisions(resources: Iterable<{ readonly recorded: RecordedState }>): Promise<RepairDecisions> {
    const escalations = new Set<string>()
    for (const { recorded } of resources) {
      for (const { escalation } of recorded.drift) if (escalation !== undefined) escalations.add(escalation)
    }
    const decisions = new Map<string, string | undefined>()
    for (const id of escalations) {
      const { state, result, summary = '' } = (await this.#tasks.get(id)) ?? {}
      if (state === 'done') decisions.set(id, typeof result === 'string' ? result : 'leave')
      else if (state === 'cancelled' && !summary.includes(differenceGoneReason)) decisions.set(id, 'leave')
      else if (state === 'escalated') decisions.set(id, undefined)
    }
    return decisions
  }
}

const mayBeApproved = ({ triage, plannedAction, notBefore, escalation }: Difference): boolean =>
  triage === 'drift' && plannedAction !== undefined && notBefore === undefined && escalation === undefined

/**
 * Returns the difference with the operator's decision on its escalation filled in. If the escalation task no longer
 * exists and no decision was recorded, the reference to the task is dropped, so that the difference is escalated again.
 */
export function withDecision(difference: Difference, decisions: RepairDecisions): Difference {
  const { escalation, decision: before, ...rest } = difference
  // A difference without an escalation can only have a decision from the reconciler's `decide` option. Drop that
  // decision, because `decide` is called again at every observation.
  if (escalation === undefined) return rest
  if (before !== undefined && !decisions.has(escalation)) return difference
  const decision = decisions.get(escalation)
  return { ...rest, ...(decisions.has(escalation) && { escalation }), ...(decision !== undefined && { decision }) }
}

/**
 * Returns the key of the escalation task. The key is deterministic, so that a difference is escalated only once. A
 * difference that has changed, or that recurs later, gets a new key. The digest covers the whole input, so nodes that
 * add the same task write the same input.
 */
function keyOf(subject: EscalationSubject): string {
  const { ids, count, class: kind, adapter, since } = subject
  const digest = digestOf(subject as unknown as Value).slice(0, 8)
  return `${count === 1 ? ids[0] : '*'}/${kind}/${adapter}/${since}-${digest}`
}

function escalationText(
  { class: kind, count, ids, reason, all, adapter }: EscalationSubject,
  existenceAuthority: string,
): string {
  const others = `${count}${all === undefined ? '' : ` of ${all}`} resources are affected: ${namesOf(ids, count)}. The first: `
  const suspect = kind === 'extra' ? existenceAuthority : adapter
  const doubt = suspect === desiredSource ? 'the desired state may be wrong' : `${suspect} may have returned wrong data`
  const caveat = all === undefined ? '' : `. With so many affected, ${doubt}`
  return `${count === 1 ? '' : others}${reason}${caveat}. What should happen to ${count === 1 ? 'it' : 'them'}?`
}

/** Formats a list of ids, for example `t-1, t-2 and 28 more`. */
function namesOf(ids: readonly string[], count: number): string {
  return `${ids.join(', ')}${count > ids.length ? ` and ${count - ids.length} more` : ''}`
}
