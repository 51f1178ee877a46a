/**
 * Asks resolvers and detectors, and runs the actions that undo something. All are tasks, which one node does for the whole fleet: see `conflicts/decide/outside-tasks.ts`.
 * A node works in a space from the first such task on.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { encodeValue } from '../../base/msgpack.ts'
import { fieldsIn, type Value } from '../../base/value.ts'
import { outsideName, type OutsideTask } from '../../conflicts/decide/outside-tasks.ts'
import { resolverAgent } from '../../conflicts/decide/policy.ts'
import { checkChoice } from '../../conflicts/decide/resolve.ts'
import { passagesOfCase } from '../../conflicts/meaning/passages.ts'
import { withFullValues } from '../../conflicts/meaning/writes.ts'
import { ruleView } from '../../conflicts/rules/space-view.ts'
import { jobNames } from '../../conflicts/record/case-queue.ts'
import type { Choice } from '../../conflicts/record/choice.ts'
import type { Space } from '../../replica/space.ts'
import { taskName, keyOfTask } from '../../tasks/task.ts'
import type { Outcome, TakenTask } from '../../tasks/task-operations.ts'
import { SpaceHandle } from '../api/space-handle.ts'
import type { SkeinNode } from '../node.ts'
import { usualCallBounds, type CallBounds } from '../outgoing/caller.ts'
import { RejectedForGood, callEndpoint, type Endpoint } from '../outgoing/endpoint.ts'
import { ChatModel } from './chat-model.ts'
import { Detection } from './detection.ts'
import { BudgetExhausted, TokenBudget, type BudgetHost } from './token-budget.ts'
import { cut } from './workflow-driver.ts'
import type {
  ActionBody,
  ChatEndpoint,
  DetectorBody,
  Endpoints,
  JobReport,
  ResolverAnswer,
  ResolverBody,
} from './workflow-driver.ts'

interface Callee extends Pick<OutsideTask, 'what' | 'name'> {
  readonly endpoint: Endpoint | ChatEndpoint
}

/** Concurrent calls in a space. A guess. */
const atOnce = 4
const pollMs = 30_000
const pauseMs = 1_000
/** How long a detector's task waits when the day's tokens are spent. Reservations of other calls may end meanwhile. */
const exhaustedPauseMs = 10 * 60_000
const jobKinds = { action: 'run', resolver: 'ask', detector: 'detect' } as const

export class OutsideWork {
  readonly #node: SkeinNode
  readonly #bounds: CallBounds
  /** By the name of their tasks. */
  readonly #callees: ReadonlyMap<string, Callee>
  readonly #spaces = new WeakSet<Space>()
  readonly #stop = new AbortController()
  readonly #told: (report: JobReport) => void
  readonly #detection: Detection
  /** By the name of the model. */
  readonly #budgets = new Map<string, TokenBudget>()

  constructor(
    node: SkeinNode,
    { resolvers, detectors, actions, bounds }: Endpoints,
    told: (report: JobReport) => void,
  ) {
    this.#node = node
    this.#bounds = { ...usualCallBounds, ...bounds }
    this.#told = told
    const all = (what: OutsideTask['what'], endpoints: ReadonlyMap<string, Callee['endpoint']>): [string, Callee][] =>
      [...endpoints].map(([name, endpoint]) => [outsideName(what, name), { what, name, endpoint }])
    this.#callees = new Map([...all('resolver', resolvers), ...all('detector', detectors), ...all('action', actions)])
    this.#detection = new Detection(node, this.#stop.signal)
  }

  begin(space: Space): void {
    if (this.#callees.size === 0 || this.#spaces.has(space)) return
    this.#spaces.add(space)
    // Detectors have workers of their own, so that a slow model cannot delay a compensation.
    const lanes = Map.groupBy(this.#callees.keys(), (name) => this.#callees.get(name)?.what === 'detector')
    for (const names of lanes.values()) for (let at = 0; at < atOnce; at++) void this.#work(space, names)
  }

  /** The space has groups of entries that wait for a detector. */
  detect(space: Space): void {
    this.begin(space)
    void this.#detection.run(space)
  }

  /** Others go on with what has begun, or this node after its next start. */
  stop(): void {
    this.#stop.abort(new SkeinError('closed', 'the node is closed'))
  }

  async #work(space: Space, names: readonly string[]): Promise<void> {
    const { signal } = this.#stop
    const { tasks } = new SpaceHandle(this.#node, space, undefined, { agent: 'skein' })
    // No call lasts as long as the lease, so nobody has to renew it.
    const taking = { waitMs: pollMs, leaseMs: 2 * this.#bounds.timeoutMs, signal }
    while (!signal.aborted && !space.deleted) {
      try {
        const taken = await tasks.next(names, taking)
        if (taken !== undefined) await tasks.finish(taken.id, taken.attempt, await this.#do(space, taken))
      } catch {
        // The node closes, its disk is full, or another node has the task by now.
        await sleep(pauseMs, undefined, { signal }).catch(() => undefined)
      }
    }
  }

  async #do(space: Space, { id, input, before }: TakenTask): Promise<Outcome> {
    const callee = this.#callees.get(taskName(keyOfTask(id))) as Callee
    const { conflict, key } = fieldsIn(input) as { readonly conflict: string; readonly key: string }
    const kind = jobKinds[callee.what]
    const startMs = performance.now()
    const tell = (outcome: JobReport['outcome'], why?: string): void => {
      const seconds = (performance.now() - startMs) / 1000
      this.#told({ kind, name: callee.name, outcome, count: 1, seconds, ...(why !== undefined && { why }) })
    }
    try {
      const result = await {
        run: () => this.#run(space, callee, conflict, key),
        ask: () => this.#ask(space, callee, conflict, key),
        detect: () =>
          this.#detection.judge(space, callee.name, input, (body) => this.#call(callee.endpoint, conflict, body)),
      }[kind]()
      tell(kind === 'ask' ? 'proposed' : 'done')
      return { result }
    } catch (error) {
      this.#stop.signal.throwIfAborted()
      const why = cut(error instanceof Error ? error.message : String(error), 500)
      const isExhausted = error instanceof BudgetExhausted
      if (isExhausted && kind === 'detect') {
        tell('given-up', why)
        return { laterMs: exhaustedPauseMs, error: why }
      }
      const tries = before.filter(({ end }) => end !== 'later').length + 1
      const isLast = error instanceof RejectedForGood || isExhausted || tries >= this.#bounds.attempts
      tell(isLast ? 'failed' : 'given-up', why)
      // A person decides about an action. Without the proposal of a resolver, people are told of the conflict itself.
      if (!isLast || kind === 'run') return { error: why, ...(isLast && { isUnknown: true }) }
      if (kind === 'detect') {
        this.#node.machine.conflicts.of(space).groups.missed++
        return { result: { failed: why } }
      }
      this.#note(space, conflict, jobNames.ask(callee.name, key), { state: 'failed', result: why })
      return { result: null }
    }
  }

  async #run(space: Space, { name, endpoint }: Callee, id: string, key: string): Promise<Value> {
    const body: ActionBody = { event: 'compensate', action: name, key, conflict: await this.#view(space, id) }
    const result = receiptOf(await this.#call(endpoint, key, body))
    this.#note(space, id, jobNames.run(key), { state: 'done', result })
    return result ?? null
  }

  async #ask(space: Space, { name, endpoint }: Callee, id: string, revision: string): Promise<null> {
    const conflict = await this.#view(space, id)
    const passages = passagesOfCase(ruleView(space), conflict)
    const body: ResolverBody = { event: 'resolve', resolver: name, conflict, passages }
    const { choice, confidence, reason } = answerOf(await this.#call(endpoint, `${id} ${revision}`, body))
    const known = this.#node.machine.conflicts.cases(space).read(id)
    if (known === undefined) throw new Error('the conflict is gone')
    // The conflict may have gained branches since. The choice stays valid, because none was removed.
    checkChoice(known, choice)
    const by = { agent: resolverAgent(name), reason, proposal: { choice, revision, confidence } }
    this.#note(space, id, jobNames.ask(name, revision), { state: 'done' }, by)
    return null
  }

  #call(endpoint: Callee['endpoint'], key: string, body: ActionBody | ResolverBody | DetectorBody): Promise<unknown> {
    const { timeoutMs } = this.#bounds
    const { signal } = this.#stop
    if (endpoint.kind !== 'chat')
      return callEndpoint(endpoint, { key, body, timeoutMs, signal, now: () => this.#node.now() })
    const model = new ChatModel(endpoint, this.#budgetOf(endpoint), timeoutMs)
    return body.event === 'detect' ? model.detect(body, signal) : model.resolve(body as ResolverBody, signal)
  }

  #budgetOf({ model, tokensPerDay }: ChatEndpoint): TokenBudget {
    const node = this.#node
    const host: BudgetHost = {
      now: () => node.now(),
      get: (key) => node.store.get(key),
      keep: (key, value) => {
        const { durability } = node.store.supports
        node.writable(durability)
        const batch = node.replica.keep(key, value)
        node.wrote(batch, durability)
        return node.whenStored(batch)
      },
    }
    const budget = this.#budgets.get(model) ?? new TokenBudget(host, model, tokensPerDay)
    this.#budgets.set(model, budget)
    return budget
  }

  async #view(space: Space, id: string): Promise<ResolverBody['conflict']> {
    const cases = this.#node.machine.conflicts.cases(space)
    const stored = cases.read(id)
    const found = stored && cases.evidence(id, this.#node.now(), withFullValues(ruleView(space), stored))
    if (found === undefined) throw new Error('the conflict is gone')
    return { ...found, history: await this.#node.conflicts.history(id, { space: space.name }) }
  }

  #note(
    space: Space,
    id: string,
    name: string,
    mark: { readonly state: 'done' | 'failed'; readonly result?: Value | undefined },
    by: { readonly agent: string; readonly reason: string | undefined } = { agent: 'skein', reason: 'errand' },
  ): void {
    const node = this.#node
    const cases = node.machine.conflicts.cases(space)
    node.wrote(cases.outcome(id, { name, node: node.id, ...mark }, { ...by, nowMs: node.now() }).batch, 'os')
  }
}

/** Validates the answer of a resolver, which is untrusted. */
function answerOf(answer: unknown): ResolverAnswer {
  if (typeof answer !== 'object' || answer === null) throw new Error('it proposed nothing')
  const { choice, confidence, reason } = answer as Partial<Record<keyof ResolverAnswer, unknown>>
  if (typeof choice !== 'object' || choice === null) throw new Error('it proposed nothing')
  if (confidence !== undefined && !(typeof confidence === 'number' && confidence >= 0 && confidence <= 1)) {
    throw new Error('its confidence is no number from 0 to 1')
  }
  return {
    choice: choice as Choice,
    ...(confidence !== undefined && { confidence: confidence as number }),
    ...(typeof reason === 'string' && reason !== '' && { reason: cut(reason, limits.reasonBytes / 4) }),
  }
}

/** The answer of an action, shortened if it is too large for a receipt. */
function receiptOf(answer: unknown): Value | undefined {
  if (answer === undefined) return undefined
  try {
    const bytes = encodeValue(answer as Value)
    if (bytes.length <= limits.caseValueBytes) return answer as Value
  } catch {
    // The answer is no valid value. Keep its text.
  }
  return cut(JSON.stringify(answer) ?? '', limits.caseValueBytes / 4)
}
