/**
 * The promise: an effect stands exactly once, or it was compensated and no caller relies on it, or an open conflict names
 * it. It is judged by the provider's ledger, by what callers were told, and by what operators decided. Of Skein it reads
 * only what `tasks show` and the budget show.
 */
import type { TaskView } from '../../../src/index.ts'
import type { ReadonlyVector } from '../../../src/crdt/version-vector.ts'
import { kindOf, type Provider } from './provider.ts'

export const amount = 10

/** A request for a task or a decision on it, with all that its node knew. */
export interface Act {
  readonly task: string
  readonly knew: ReadonlyVector
  /** The workflow that has made this request. */
  readonly workflow?: string
}

/** A receipt that was passed to a caller, with each request for a task and each end of a workflow on its way. */
export interface Delivery {
  readonly receipt: string
  readonly requests: readonly Act[]
}

export class Oracle {
  /** Workflows return indexes into this list. */
  readonly deliveries: Delivery[] = []
  /** What direct callers were told. */
  readonly told: Delivery[] = []
  /** The accepted requests of direct callers. */
  readonly requests: Act[] = []
  /** An operator chose to have or to keep the task's result. */
  readonly wishes: Act[] = []
  /** An operator cancelled the task's compensation. */
  readonly sparings: Act[] = []
  /** The requests for steps that workflows have had answered. Each ends the wishes for that step that it knew of. */
  readonly stepRequests: Act[] = []
  /** An operator gave up the task's result, or was told that a caller may have lost it. */
  readonly waivers: Act[] = []
  /** An operator undid the task. */
  readonly undos: Act[] = []
  /** An operator cancelled the task, or forced its purge. */
  readonly cancellations: Act[] = []
  /** The receipts of the resources that an operator has chosen to keep beside or without a task. */
  readonly kept: Set<string> = new Set()
  /** By task, the workflows that have requested it. */
  readonly workflows: Map<string, Set<string>> = new Map()
  /** The tasks whose compensation an operator has cancelled. */
  readonly spared: Set<string> = new Set()
  readonly violations: Set<string> = new Set()
  readonly #provider: Provider

  constructor(provider: Provider) {
    this.#provider = provider
  }

  /** Judges a fleet that is at rest, and in which no conflict is about an effect or a workflow. */
  judge(tasks: ReadonlyMap<string, TaskView>, effects: readonly string[], hasCost: (effect: string) => boolean): void {
    const stored = [...tasks.values()].filter(({ id, state }) => id.startsWith('flow/') && state === 'done')
    for (const delivery of this.told) this.#checkDelivery('a direct caller', delivery)
    for (const { id, result } of stored)
      for (const index of (result ?? []) as number[]) this.#checkDelivery(id, this.deliveries[index] as Delivery)

    for (const effect of effects) {
      const { state = 'absent', receipt, isResultPurged } = tasks.get(effect) ?? {}
      const all = this.#provider.standing(effect)
      const standing = all.filter((resource) => !this.kept.has(resource.receipt))
      const hasUndo = kindOf(effect) !== 'mail'
      if (standing.length > 1) this.violations.add(`${effect} stands twice`)
      if (state === 'done' && !all.some((resource) => isResultPurged === true || resource.receipt === receipt))
        this.violations.add(`${effect} is done with ${receipt}, which is gone`)
      if (standing.length > 0 && state !== 'done' && (hasUndo || hasCost(effect)))
        this.violations.add(`${effect} is ${state}, but stands`)
      if (standing.some(({ isUnwanted }) => isUnwanted) && !this.spared.has(effect))
        this.violations.add(`${effect} stands, although its removal was requested`)
      if (standing.length > 0 && hasUndo && !this.#isWanted(effect, tasks))
        this.violations.add(`${effect} stands, although all its workflows were cancelled`)
      const isDropped = (request: Act): boolean =>
        request.task === effect && !follows([...this.cancellations, ...this.undos, ...this.waivers], request)
      if (state === 'cancelled' && !this.#provider.refused.has(effect) && this.requests.some(isDropped))
        this.violations.add(`a request for ${effect} was accepted, and then dropped`)
    }
  }

  #checkDelivery(caller: string, { receipt, requests }: Delivery): void {
    if (this.#provider.has(receipt)) return
    if (requests.some((request) => follows(this.waivers, request))) return
    // An undo takes back the requests that it knew of. The workflow above keeps its result, but no other may then use it.
    const isPassedOn = (undo: Act): boolean =>
      requests.some((later) => later.workflow !== undefined && isAfter(later, undo))
    if (this.undos.some((undo) => requests.some((request) => this.#covers(undo, request)) && !isPassedOn(undo))) return
    this.violations.add(`${caller} relies on ${receipt}, which is gone`)
  }

  /** A concurrent repetition of a request that the undo knew of is the same request. All direct callers count as one. */
  #covers(undo: Act, request: Act): boolean {
    if (knows(undo, request)) return true
    const isRepeated = (earlier: Act): boolean => earlier.workflow === request.workflow && knows(undo, earlier)
    return follows([undo], request) && [...this.requests, ...this.stepRequests].some(isRepeated)
  }

  #isWanted(id: string, tasks: ReadonlyMap<string, TaskView>): boolean {
    const isInForce = (request: Act): boolean => request.task === id && !this.undos.some((undo) => knows(undo, request))
    const wishes = this.wishes.filter((wish) => !this.stepRequests.some((request) => knows(request, wish)))
    if ([...this.requests, ...this.sparings, ...wishes].some(isInForce)) return true
    return [...(this.workflows.get(id) ?? [])].some(
      (workflow) =>
        this.spared.has(workflow) ||
        (tasks.get(workflow)?.state !== 'cancelled' &&
          (!this.workflows.has(workflow) || tasks.get(workflow)?.state !== 'done' || this.#isWanted(workflow, tasks))),
    )
  }
}

/** Reports whether both concern one task, and the node of `later` knew of `earlier`. */
function knows(later: Act, earlier: Act): boolean {
  return later.task === earlier.task && isAfter(later, earlier)
}

function isAfter(later: Act, earlier: Act): boolean {
  return [...earlier.knew].every(([origin, seq]) => (later.knew.get(origin) ?? 0) >= seq)
}

/** Reports whether one of the decisions on the task came after the request, or was concurrent with it. */
function follows(decisions: readonly Act[], request: Act): boolean {
  return decisions.some((decision) => decision.task === request.task && !knows(request, decision))
}
