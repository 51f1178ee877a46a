/**
 * Calls resolvers and detectors, and runs compensating actions. All are tasks, each executed by one node for the whole
 * fleet; see `conflicts/decide/outside-tasks.ts`. A node starts its workers for a space when the first such task
 * appears there.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { encodeValue } from '../../base/msgpack.ts'
import { asFields, type Value } from '../../base/value.ts'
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
import { defaultCallLimits, type CallLimits } from '../outgoing/caller.ts'
import { NonRetryableError, callEndpoint, type Endpoint } from '../outgoing/endpoint.ts'
import { ChatModel } from './chat-model.ts'
import { Detection } from './detection.ts'
import { BudgetExhausted, TokenBudget, type BudgetHost } from './token-budget.ts'
import { truncateText } from './workflow-driver.ts'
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

/** Concurrent calls per space. Untuned. */
const workersPerPool = 4
const pollMs = 30_000
const pauseMs = 1_000
/** How long a detector's task waits when the day's tokens are spent. Reservations of other calls may end meanwhile. */
const exhaustedPauseMs = 10 * 60_000
const jobKinds = { action: 'run', resolver: 'ask', detector: 'detect' } as const

export class ConflictTaskWorker {
  readonly #node: SkeinNode
  readonly #bounds: CallLimits
  /** By the name of their tasks. */
  readonly #callees: ReadonlyMap<string, Callee>
  readonly #spaces = new WeakSet<Space>()
  readonly #stop = new AbortController()
  readonly #onReport: (report: JobReport) => void
  readonly #detection: Detection
  /** By the name of the model. */
  readonly #budgets = new Map<string, TokenBudget>()

  constructor(
    node: SkeinNode,
    { resolvers, detectors, actions, bounds }: Endpoints,
    onReport: (report: JobReport) => void,
  ) {
    this.#node = node
    this.#bounds = { ...defaultCallLimits, ...bounds }
    this.#onReport = onReport
    const all = (what: OutsideTask['what'], endpoints: ReadonlyMap<string, Callee['endpoint']>): [string, Callee][] =>
      [...endpoints].map(([name, endpoint]) => [outsideName(what, name), { what, name, endpoint }])
    this.#callees = new Map([...all('resolver', resolvers), ...all('detector', detectors), ...all('action', actions)])
    this.#detection = new Detection(node, this.#stop.signal)
  }

  begin(space: Space): void {
    if (this.#callees.size === 0 || this.#spaces.has(space)) return
    this.#spaces.add(space)
    // Detectors have workers of their own, so that a slow model cannot delay a compensation.
    const pools = Map.groupBy(this.#callees.keys(), (name) => this.#callees.get(name)?.what === 'detector')
    for (const names of pools.values()) for (let at = 0; at < workersPerPool; at++) void this.#work(space, names)
  }

  /** Starts detection for a space that has groups of entries waiting for a detector. */
  detect(space: Space): void {
    this.begin(space)
    void this.#detection.run(space)
  }

  /** Stops all work. Other nodes continue unfinished tasks, or this node after its next start. */
  stop(): void {
    this.#stop.abort(new SkeinError('closed', 'the node is closed'))
  }

  async #work(space: Space, names: readonly string[]): Promise<void> {
    const { signal } = this.#stop
    const { tasks } = new SpaceHandle(this.#node, space, undefined, { agent: 'skein' })
    // The lease outlasts any call, so it never needs renewal.
    const nextOptions = { waitMs: pollMs, leaseMs: 2 * this.#bounds.timeoutMs, signal }
    while (!signal.aborted && !space.deleted) {
      try {
        const task = await tasks.next(names, nextOptions)
        if (task !== undefined) await tasks.finish(task.id, task.attempt, await this.#execute(space, task))
      } catch {
        // The node is closing, its disk is full, or another node has taken over the task.
        await sleep(pauseMs, undefined, { signal }).catch(() => undefined)
      }
    }
  }

  async #execute(space: Space, { id, input, before }: TakenTask): Promise<Outcome> {
    const callee = this.#callees.get(taskName(keyOfTask(id))) as Callee
    const { conflict, key } = asFields(input) as { readonly conflict: string; readonly key: string }
    const kind = jobKinds[callee.what]
    const startMs = performance.now()
    const report = (outcome: JobReport['outcome'], why?: string): void => {
      const seconds = (performance.now() - startMs) / 1000
      this.#onReport({ kind, name: callee.name, outcome, count: 1, seconds, ...(why !== undefined && { why }) })
    }
    try {
      const result = await {
        run: () => this.#run(space, callee, conflict, key),
        ask: () => this.#callResolver(space, callee, conflict, key),
        detect: () =>
          this.#detection.judge(space, callee.name, input, (body) => this.#call(callee.endpoint, conflict, body)),
      }[kind]()
      report(kind === 'ask' ? 'proposed' : 'done')
      return { result }
    } catch (error) {
      this.#stop.signal.throwIfAborted()
      const why = truncateText(error instanceof Error ? error.message : String(error), 500)
      const isExhausted = error instanceof BudgetExhausted
      if (isExhausted && kind === 'detect') {
        report('given-up', why)
        return { laterMs: exhaustedPauseMs, error: why }
      }
      const attempts = before.filter(({ end }) => end !== 'later').length + 1
      const isLast = error instanceof NonRetryableError || isExhausted || attempts >= this.#bounds.attempts
      report(isLast ? 'failed' : 'given-up', why)
      // A failed action is escalated to a human. If a resolver fails, approvers are notified of the conflict itself.
      if (!isLast || kind === 'run') return { error: why, ...(isLast && { isUnknown: true }) }
      if (kind === 'detect') {
        this.#node.machine.conflicts.of(space).groups.missed++
        return { result: { failed: why } }
      }
      this.#recordOutcome(space, conflict, jobNames.ask(callee.name, key), { state: 'failed', result: why })
      return { result: null }
    }
  }

  async #run(space: Space, { name, endpoint }: Callee, id: string, key: string): Promise<Value> {
    const body: ActionBody = { event: 'compensate', action: name, key, conflict: await this.#view(space, id) }
    const result = receiptOf(await this.#call(endpoint, key, body))
    this.#recordOutcome(space, id, jobNames.run(key), { state: 'done', result })
    return result ?? null
  }

  async #callResolver(space: Space, { name, endpoint }: Callee, id: string, revision: string): Promise<null> {
    const conflict = await this.#view(space, id)
    const passages = passagesOfCase(ruleView(space), conflict)
    const body: ResolverBody = { event: 'resolve', resolver: name, conflict, passages }
    const { choice, confidence, reason } = parseResolverResponse(await this.#call(endpoint, `${id} ${revision}`, body))
    const stored = this.#node.machine.conflicts.cases(space).read(id)
    if (stored === undefined) throw new Error('the conflict is gone')
    // The conflict may have gained branches since. The choice stays valid, because none was removed.
    checkChoice(stored, choice)
    const by = { agent: resolverAgent(name), reason, proposal: { choice, revision, confidence } }
    this.#recordOutcome(space, id, jobNames.ask(name, revision), { state: 'done' }, by)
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
    const conflict = stored && cases.evidence(id, this.#node.now(), withFullValues(ruleView(space), stored))
    if (conflict === undefined) throw new Error('the conflict is gone')
    return { ...conflict, history: await this.#node.conflicts.history(id, { space: space.name }) }
  }

  #recordOutcome(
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

/** Validates a resolver's response, which is untrusted. */
function parseResolverResponse(response: unknown): ResolverAnswer {
  if (typeof response !== 'object' || response === null) throw new Error('it proposed nothing')
  const { choice, confidence, reason } = response as Partial<Record<keyof ResolverAnswer, unknown>>
  if (typeof choice !== 'object' || choice === null) throw new Error('it proposed nothing')
  if (confidence !== undefined && !(typeof confidence === 'number' && confidence >= 0 && confidence <= 1)) {
    throw new Error('its confidence is no number from 0 to 1')
  }
  return {
    choice: choice as Choice,
    ...(confidence !== undefined && { confidence: confidence as number }),
    ...(typeof reason === 'string' && reason !== '' && { reason: truncateText(reason, limits.reasonBytes / 4) }),
  }
}

/** Returns an action's response, truncated if it is too large for a receipt. */
function receiptOf(response: unknown): Value | undefined {
  if (response === undefined) return undefined
  try {
    const bytes = encodeValue(response as Value)
    if (bytes.length <= limits.caseValueBytes) return response as Value
  } catch {
    // The response is not a valid value, so store it as text.
  }
  return truncateText(JSON.stringify(response) ?? '', limits.caseValueBytes / 4)
}
