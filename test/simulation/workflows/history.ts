/**
 * One generated history: callers, workers and a careful operator use three workflows that share up to three effects, on
 * complete nodes under partitions and crashes. The process must be in virtual time.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { divergentSpaces } from '../../../packages/testing/cluster/convergence.ts'
import { createWorker, RejectedError } from '../../../packages/worker/index.ts'
import { SkeinError } from '../../../src/base/errors.ts'
import type { Prng } from '../../../src/base/prng.ts'
import { keyOfTask, taskPrefix } from '../../../src/base/reserved-keys.ts'
import type { SpaceHandle, TaskView } from '../../../src/index.ts'
import type { Spend } from '../../../src/tasks/task-spec.ts'
import { VirtualDeployment } from '../aged/deployment.ts'
import { openings, type Opening } from './openings.ts'
import { amount, Oracle, type Act, type Delivery } from './oracle.ts'
import { hasKeys, kindOf, kinds, Provider, receiptOf, timeoutMs, type Resource } from './provider.ts'

type Call = ((key: string) => Promise<unknown>) & { add(key: string): Promise<unknown> }

const spaceName = 'shop'
const child = 'flow/child'
const leaseMs = 5_000
/** Longer than the time for which the last node leaves a compensation to the others. */
const restMs = 8_000
const maxSettleMs = 900_000
const maxAnswers = 60

/** The actions, by their weights. A history leaves out some of them, so that the others meet more often. */
const weights = {
  start: 1.5,
  call: 0.8,
  callChild: 0.8,
  add: 0.4,
  answer: 7,
  cancel: 3,
  cancelEffect: 4,
  retry: 1,
  undo: 1.5,
  undoStep: 0.6,
  cancelCompensation: 5,
  reopen: 0.3,
  purge: 0.3,
  killWorker: 0.3,
  release: 0.5,
  grant: 0.2,
  partition: 0.6,
  crash: 0.15,
}
export type Action = keyof typeof weights

/** What often comes next, because most faults need an operator or a caller who repeats or takes back an action. */
const sequels: Partial<Record<Action, readonly Action[]>> = {
  start: ['call', 'callChild', 'cancel', 'cancelEffect', 'undoStep', 'undo'],
  call: ['cancel', 'cancelEffect', 'undoStep', 'undo', 'call'],
  callChild: ['cancel', 'undo', 'undoStep'],
  cancel: ['retry', 'start', 'cancelCompensation'],
  retry: ['cancel', 'answer'],
  undo: ['start', 'cancelCompensation'],
  undoStep: ['cancelCompensation', 'cancelCompensation', 'call'],
  cancelCompensation: ['undoStep', 'undoStep', 'retry'],
  partition: ['cancel', 'call', 'start'],
}

const never = (): Promise<never> => new Promise(() => undefined)
const isOpen = ({ state }: TaskView): boolean => state !== 'done' && state !== 'cancelled'
const isWorkflow = ({ id }: TaskView): boolean => id.startsWith('flow/')
/** Returns the id of the task that a compensation is for. */
const originalOf = (id: string): string | undefined => /^(\w+):undo(\/\w+)/.exec(id)?.slice(1).join('')

export class History {
  readonly transcript: string[] = []
  readonly counts: Record<string, number> = {}
  readonly #random: Prng
  readonly #opening: Opening | undefined
  readonly #fleet: VirtualDeployment
  readonly #provider: Provider
  readonly #oracle: Oracle
  readonly #effects: readonly string[]
  readonly #costly: ReadonlySet<string>
  /** By workflow, the ids of its steps, `ask` and `sleep`. */
  readonly #plans = new Map<string, readonly string[]>()
  readonly #actions: readonly Action[]
  readonly #workers = new Map<number, { stop: AbortController; calls: Map<string, Call>; release: number }>()
  readonly #startMs = performance.now()
  #isPartitioned = false
  #lastAction: Action | undefined

  constructor(random: Prng, dir: string) {
    this.#random = random
    const opening = random.chance(0.4) ? random.pick(openings) : undefined
    this.#opening = opening
    const hasSides = opening?.moves.some(([action]) => action === 'partition') === true
    const hosts = random.pick(hasSides ? [2, 2, 3] : [1, 2, 2, 2, 3])
    this.#fleet = new VirtualDeployment(opening?.hosts ?? hosts, dir, random.fork(1))
    this.#provider = new Provider(random.fork(2), (action, detail) => this.#log(action, detail), opening?.faults)
    this.#oracle = new Oracle(this.#provider)
    this.#effects = random
      .pick(opening === undefined ? [[0], [0], [0, 1], [0, 1, 2]] : [[0]])
      .map((index) => `${random.pick([...kinds, 'keyed', 'keyed'])}/e${index}`)
    this.#costly = new Set(this.#effects.filter(() => random.chance(0.5)))
    const some = (steps: readonly string[], count: number): string[] => [
      ...new Set(Array.from({ length: count }, () => random.pick(steps))),
    ]
    const perhaps = (step: string, probability: number): string[] => (random.chance(probability) ? [step] : [])
    this.#plans.set(child, [...some(this.#effects, 2), ...perhaps('ask', 0.25)])
    for (const id of ['flow/a', 'flow/b'])
      this.#plans.set(id, [
        ...some([...this.#effects, child, child], 3),
        ...perhaps('sleep', 0.2),
        ...perhaps('ask', 0.75),
      ])
    if (opening !== undefined)
      this.#plans
        .set(child, this.#effects)
        .set('flow/a', [...this.#effects, 'ask'])
        .set('flow/b', [child])
    this.#actions = (Object.keys(weights) as Action[]).filter(
      (action) => ['start', 'answer', 'partition'].includes(action) || random.chance(0.55),
    )
  }

  /** Returns the violations. */
  async play(): Promise<readonly string[]> {
    const { hosts } = this.#fleet
    this.#log(
      'plans',
      `${hosts.length} hosts, ${JSON.stringify([...this.#plans])}, costly: ${[...this.#costly].join()}`,
    )
    for (const host of hosts) await this.#fleet.start(host)
    for (const host of hosts) this.#grant(host, this.#random.pick([1, 10, 10]))
    for (const host of hosts) this.#startWorker(host, this.#random.pick([1, 1, 2]))
    if (this.#opening !== undefined) await this.#open(this.#opening)
    else if (this.#random.chance(0.4)) this.#togglePartition(0)
    // In a short history, no later action repairs or excuses a fault.
    for (
      let rounds = this.#random.pick(this.#opening === undefined ? [6, 9, 14, 28] : [0, 0, 3, 9]);
      rounds > 0;
      rounds--
    ) {
      await sleep(this.#random.below(this.#random.pick([30, 400, 2_000, 4_000])))
      const host = this.#random.pick(hosts)
      const tasks = await this.#tasks(host)
      // An action that finds no task does nothing, and another is drawn.
      const { length } = this.transcript
      let action: Action
      do {
        action = tasks.length === 0 ? 'start' : this.#drawAction()
        await this.#act(action, host, tasks).catch(this.#refused)
      } while (this.transcript.length === length)
      this.#lastAction = action
    }
    this.#log('end', '')
    this.#provider.faultRate = 0
    this.#fleet.network.clear()
    this.#isPartitioned = false
    for (const host of hosts) this.#grant(host, 100)
    const release = Math.max(...Array.from(this.#workers.values(), (worker) => worker.release))
    for (const [host, worker] of this.#workers) if (worker.release < release) this.#startWorker(host, release)
    await this.#finish()
    for (const { stop } of this.#workers.values()) stop.abort()
    for (const host of hosts) await this.#fleet.crash(host)
    await this.#fleet.network.close()
    return [...this.#oracle.violations]
  }

  async #open({ moves }: Opening): Promise<void> {
    for (const [action, host = 0, id] of moves) {
      await sleep(this.#random.below(this.#random.pick([30, 400, 2_000])))
      for (let tries = 0; tries < 40; tries++) {
        const tasks = await this.#tasks(host)
        const { length } = this.transcript
        const acted =
          action === 'start' && id !== undefined
            ? this.#request(action, host, tasks, id)
            : this.#act(
                action,
                host,
                tasks.filter((task) => id === undefined || task.id === id),
              )
        await acted.catch(this.#refused)
        if (this.transcript.length > length) break
        // An effect in doubt, or one that needs an approval, waits for the operator.
        await this.#act(
          'answer',
          host,
          tasks.filter((task) => this.#effects.includes(task.id)),
        ).catch(this.#refused)
        await sleep(250)
      }
    }
  }

  #log(action: string, detail: string): void {
    this.counts[action] = (this.counts[action] ?? 0) + 1
    this.transcript.push(`${((performance.now() - this.#startMs) / 1000).toFixed(2).padStart(7)}  ${action} ${detail}`)
  }

  readonly #refused = (error: unknown): void => {
    if (!(error instanceof SkeinError)) throw error
    this.#log('refused', error.message)
  }

  #space(host: number): SpaceHandle {
    return this.#fleet.handle(host).space(spaceName)
  }

  #actOn(host: number, task: string): Act {
    return { task, knew: new Map(this.#fleet.handle(host).replica.find(spaceName)?.vector) }
  }

  #grant(host: number, effects: number): void {
    void this.#space(host)
      .budget('money')
      .grant(effects * amount)
  }

  async #tasks(host: number): Promise<readonly TaskView[]> {
    return (await this.#space(host).tasks.list({ limit: 1_000 })).tasks
  }

  /** Replaces the host's worker. The earlier one is killed: none of its calls returns, and it makes no further one. */
  #startWorker(host: number, release: number): void {
    this.#workers.get(host)?.stop.abort()
    const stop = new AbortController()
    const whileAlive = async <T>(call: () => T): Promise<Awaited<T>> => {
      if (stop.signal.aborted) return never()
      try {
        return await call()
      } finally {
        if (stop.signal.aborted) await never()
      }
    }
    const space = this.#space(host)
    const tasks = new Proxy(space.tasks, {
      get:
        (queue, name) =>
        (...args: unknown[]) =>
          whileAlive(() => Reflect.apply(Reflect.get(queue, name) as () => unknown, queue, args) as unknown),
    })
    const worker = createWorker({ tasks } as SpaceHandle)
    const provider = this.#provider
    const calls = new Map<string, Call>()
    for (const kind of new Set(this.#effects.map(kindOf))) {
      const remove = ({ receipt = '' }: { readonly receipt?: string | undefined }) =>
        whileAlive(() => provider.remove(receipt, release))
      const effect = worker.task<string, string>(kind, {
        key: (key) => key,
        leaseMs,
        timeoutMs,
        attempts: 3,
        version: release,
        approve: () => kind === 'approved',
        spend: (key) => this.#costOf(`${kind}/${key}`) as Spend,
        once: {
          receipt: (receipt) => receipt,
          ...(hasKeys(kind) && { idempotencyWindowMs: 86_400_000 }),
          ...(kind === 'named' && { idempotencyWindowMs: Infinity }),
          ...(kind === 'found' && {
            visibilityDelayMs: 200,
            find: async (key) => provider.find(`${kind}/${key}`, release),
          }),
        },
        run: async (_, { id, idempotencyKey }) => {
          const receipt = await whileAlive(() => provider.create(id, idempotencyKey, release))
          provider.markKnown(receipt)
          return receipt
        },
        ...(kind !== 'mail' && { undo: kind === 'plain' ? remove : { run: remove, repeat: true } }),
      })
      calls.set(kind, effect)
    }
    const flow = worker.task<string, number[]>('flow', {
      leaseMs,
      version: release,
      run: async (_, attempt) => {
        const plan = this.#plans.get(attempt.id) ?? []
        const isTask = (step: string): boolean => step.includes('/')
        // The second release requests the same steps in another order.
        const steps = release === 1 ? plan : [...plan.filter(isTask).reverse(), ...plan.filter((step) => !isTask(step))]
        const deliveries: Delivery[] = []
        for (const step of steps) {
          if (step === 'sleep') await attempt.sleep('pause', 1_500)
          else if (step === 'ask') {
            if ((await attempt.ask('go', 'Go on?', ['ok', 'fail'])) === 'fail') throw new RejectedError('declined')
          } else {
            const [name = '', key = ''] = step.split('/')
            const request = { ...this.#actOn(host, step), workflow: attempt.id }
            this.#oracle.workflows.getOrInsert(step, new Set()).add(attempt.id)
            deliveries.push(...this.#deliveriesOf(request, await attempt.do(calls.get(name) as typeof flow, key)))
            this.#oracle.stepRequests.push(request)
          }
        }
        this.#log('returns', `${attempt.id} at ${host}: ${deliveries.map(({ receipt }) => receipt).join()}`)
        const end = this.#actOn(host, attempt.id)
        return deliveries.map(
          ({ receipt, requests }) => this.#oracle.deliveries.push({ receipt, requests: [...requests, end] }) - 1,
        )
      },
    })
    calls.set('flow', flow)
    void worker.work({ concurrency: 2, signal: stop.signal })
    this.#workers.set(host, { stop, calls, release })
  }

  /** Effects of one kind share a definition, and only some of them have a cost. */
  #costOf(effect: string): Spend | undefined {
    return this.#costly.has(effect) ? { budget: 'money', amount } : undefined
  }

  #deliveriesOf(request: Act, result: unknown): Delivery[] {
    if (!request.task.startsWith('flow/'))
      return [{ receipt: (result as { receipt: string }).receipt, requests: [request] }]
    return (result as number[]).map((index) => {
      const { receipt, requests } = this.#oracle.deliveries[index] as Delivery
      return { receipt, requests: [...requests, request] }
    })
  }

  #drawAction(): Action {
    const likely = this.#lastAction && sequels[this.#lastAction]
    if (likely !== undefined && this.#random.chance(0.5)) return this.#random.pick(likely)
    for (;;) {
      const action = this.#random.pick(this.#actions)
      if (this.#random.chance(weights[action] / weights.answer)) return action
    }
  }

  async #act(action: Action, host: number, tasks: readonly TaskView[]): Promise<void> {
    const random = this.#random
    const pick = (matches: (task: TaskView) => boolean): TaskView | undefined => random.pick(tasks.filter(matches))
    const decide = async (choice: string, matches: (task: TaskView) => boolean): Promise<void> => {
      const task = pick(matches)
      if (task !== undefined) await this.#decide(action, host, task, choice)
    }
    const isEffect = ({ id }: TaskView): boolean => this.#effects.includes(id)
    const isCompensation = ({ id }: TaskView): boolean => originalOf(id) !== undefined
    // An operator who is asked looks at the provider first. One who is not does not.
    const isUnasked = (task: TaskView): boolean => isOpen(task) && task.state !== 'escalated'
    switch (action) {
      case 'start':
        return this.#request(action, host, tasks, random.pick(['flow/a', 'flow/b']))
      case 'call':
      case 'add':
        return this.#request(action, host, tasks, random.pick(this.#effects))
      case 'callChild':
        return this.#request(action, host, tasks, child)
      case 'answer': {
        const task = pick(({ state }) => state === 'escalated')
        return task && this.#answer(host, task)
      }
      case 'cancel':
        return decide('drop', (task) => isWorkflow(task) && isUnasked(task))
      case 'cancelEffect':
        return decide('drop', (task) => isEffect(task) && isUnasked(task))
      case 'cancelCompensation':
        return decide('drop', (task) => isCompensation(task) && isUnasked(task))
      case 'retry':
        return decide('retry', ({ state }) => state === 'cancelled')
      case 'undo':
        return decide('undo', (task) => isWorkflow(task) && task.state === 'done')
      case 'undoStep':
        return decide('undo', (task) => isEffect(task) && task.state === 'done')
      case 'reopen':
        return decide('reopen', (task) => !isCompensation(task) && task.state === 'done')
      case 'purge':
        return this.#purge(host, tasks)
      case 'grant':
        this.#log(action, `at ${host}`)
        return this.#grant(host, 2)
      case 'killWorker':
      case 'release':
      case 'crash':
        this.#log(action, `at ${host}`)
        return this.#restart(host, action)
      case 'partition':
        return this.#togglePartition(host)
    }
  }

  async #request(action: Action, host: number, before: readonly TaskView[], id: string): Promise<void> {
    const [name = '', key = ''] = id.split('/')
    const call = this.#workers.get(host)?.calls.get(name) as Call
    const request = this.#actOn(host, id)
    this.#log(action, `${id} at ${host}`)
    const wasCancelled = before.some((task) => task.id === id && task.state === 'cancelled')
    await call.add(key)
    if ((await this.#space(host).tasks.get(id))?.state !== 'cancelled')
      this.#oracle.requests.push(this.#actOn(host, id))
    else if (wasCancelled && before.some(({ steps }) => steps?.includes(id)))
      this.#oracle.violations.add(`a request for the cancelled step ${id} was accepted`)
    if (action === 'add') return
    // The call requests the task once more, perhaps only after its node has caught up.
    call(key).then((result) => {
      const deliveries = this.#deliveriesOf(request, result)
      this.#log('told', `${id} at ${host}: ${deliveries.map(({ receipt }) => receipt).join()}`)
      this.#oracle.told.push(...deliveries)
    }, this.#refused)
  }

  async #restart(host: number, cause: Action): Promise<void> {
    const { stop, release = 1 } = this.#workers.get(host) ?? {}
    stop?.abort()
    if (cause === 'crash') {
      await this.#fleet.crash(host)
      await sleep(this.#random.below(8_000))
      await this.#fleet.start(host)
    }
    this.#startWorker(host, cause === 'release' ? 2 : release)
  }

  #togglePartition(host: number): void {
    const { network, hosts } = this.#fleet
    if (hosts.length === 1) return
    this.#log(this.#isPartitioned ? 'heal' : 'partition', `${host}`)
    this.#isPartitioned = !this.#isPartitioned
    if (!this.#isPartitioned) return network.clear()
    const partition = this.#random.pick(['reset', 'blackhole'] as const)
    for (const other of hosts.filter((each) => each !== host)) {
      network.set(host, other, { partition })
      network.set(other, host, { partition })
    }
  }

  async #purge(host: number, tasks: readonly TaskView[]): Promise<void> {
    const selected = this.#random.chance(0.2) ? tasks : tasks.filter(() => this.#random.chance(0.3))
    // The guarantees exclude a purge while a node that is cut off writes to the task.
    if (selected.length === 0 || this.#isPartitioned || !(await this.#isConverged())) return
    const force = this.#random.chance(0.5)
    const selection =
      selected === tasks ? { prefixes: [taskPrefix] } : { keys: selected.map(({ id }) => keyOfTask(id)) }
    await this.#space(host).purge(selection, { force, timeoutMs: 1_000 })
    this.#log('purge', `${force ? 'by force ' : ''}at ${host}: ${selected.map(({ id }) => id).join()}`)
    for (const { id } of selected.filter(isOpen)) this.#oracle.cancellations.push(this.#actOn(host, id))
  }

  async #decide(action: string, host: number, task: TaskView, choice: string): Promise<void> {
    const oracle = this.#oracle
    const { id, escalation } = task
    const others = action === 'undoStep' ? await this.#tasks(host) : []
    const waiting = others.filter((other) => isOpen(other) && other.steps?.includes(id))
    await this.#space(host).tasks.decide(id, choice, `action ${this.transcript.length}`)
    this.#log(action, `${id} at ${host}: ${choice}`)
    const act = this.#actOn(host, id)
    const original = originalOf(id)
    const isAboutLoss = escalation?.reason === 'compensated' || escalation?.reason === 'duplicate_effect'
    if (choice === 'undo') oracle.undos.push(act)
    if (choice === 'undo' && task.receipt !== undefined) this.#provider.markUnwanted(task.receipt)
    if (choice === 'reopen' || isAboutLoss) oracle.waivers.push(act)
    if (choice === 'drop' || choice === 'no') oracle.cancellations.push(act)
    if (['retry', 'keep'].includes(choice) && (task.state === 'cancelled' || isAboutLoss)) oracle.wishes.push(act)
    if (choice === 'drop' && original !== undefined) {
      oracle.sparings.push(this.#actOn(host, original))
      oracle.spared.add(original)
      // The operator keeps a duplicate.
      const standing = this.#provider.standing(original)
      if (standing.length > 1) for (const { receipt } of standing) oracle.kept.add(receipt)
    }
    if (waiting.some(({ summary }) => !summary.includes('purged')))
      oracle.violations.add(`the undo of ${id} was accepted, although a replay will run it again`)
  }

  /** Answers an escalation as a careful operator does, after a look at the provider. */
  async #answer(host: number, task: TaskView): Promise<void> {
    const { id, input, escalation } = task
    const { reason, options = [], choices = [] } = escalation ?? {}
    const [random, provider] = [this.#random, this.#provider]
    const original = originalOf(id)
    const standing = provider.standing(original ?? id)
    const { receipt } = Object(input) as { readonly receipt?: string }
    const isReceiptPurged = receipt === undefined || receipt.startsWith('purged')
    const offered = (...preferred: string[]): string => preferred.find((choice) => options.includes(choice)) ?? 'drop'
    let choice: string
    if (reason === 'ask' && original !== undefined) {
      for (const resource of standing) provider.removeByHand(resource.receipt)
      choice = 'done'
    } else if (reason === 'ask') choice = random.chance(0.45) ? 'ok' : 'fail'
    else if (reason === 'approve') choice = random.chance(0.8) ? 'yes' : 'no'
    else if (reason === 'unknown' && original !== undefined) {
      const stands = isReceiptPurged ? standing.length > 0 : provider.has(receipt)
      choice = stands ? offered(random.pick(['repeat', 'repeat', 'drop'])) : 'done'
    } else if (reason === 'unknown') {
      // Among several resources, the operator finds the one that no task mentions.
      const last = standing.findLast(({ isKnown }) => !isKnown) ?? standing.at(-1)
      if (last !== undefined) provider.markKnown(last.receipt)
      choice = last === undefined ? offered(random.pick(['repeat', 'repeat', 'drop'])) : `done ${receiptOf(last, 1)}`
    } else if (reason === 'duplicate_effect' && !isWorkflow(task)) {
      const advice = choices.find(({ isRecommended }) => isRecommended === true)?.choice
      choice = advice ?? 'keep'
      this.#checkDuplicate(task, advice)
      if (advice === undefined)
        for (const resource of standing.length > 1 ? standing : []) this.#oracle.kept.add(resource.receipt)
    } else choice = random.pick([...options, ...options.slice(0, 1)])
    await this.#decide(`answer ${reason}`, host, task, choice)
  }

  /** On one host, nothing is concurrent, so only a purge, which hides receipts, leaves a reason to suspect a duplicate. */
  #checkDuplicate({ id, summary }: TaskView, advice: string | undefined): void {
    const standing = this.#provider.standing(id)
    if (standing.length > 1 || this.#isPartitioned) return
    if (advice !== undefined && standing.some(({ receipt }) => advice === `undo ${receipt}`))
      this.#oracle.violations.add(`the advice ${advice} destroys the only resource`)
    if (this.#fleet.hosts.length === 1 && !summary.includes('purged'))
      this.#oracle.violations.add(`${id} is no duplicate: ${summary}`)
  }

  /** Lets the operator answer until no conflict is left, and judges whenever only questions and approvals are. */
  async #finish(): Promise<void> {
    const { violations } = this.#oracle
    for (let answers = 0; violations.size === 0; answers++) {
      const tasks = await this.#awaitRest()
      const escalated = tasks.filter(({ state }) => state === 'escalated')
      await this.#checkConflicts(escalated)
      // An effect may await its approval after an attempt, if it was approved and cancelled concurrently.
      const isAboutEffect = ({ id, escalation, attempts }: TaskView): boolean =>
        originalOf(id) !== undefined ||
        attempts.length > 0 ||
        (escalation?.reason !== 'ask' && escalation?.reason !== 'approve')
      if (!escalated.some(isAboutEffect)) this.#judge(tasks)
      const stuck = escalated.length === 0 || answers === maxAnswers ? tasks.filter(isOpen) : []
      for (const { id, summary } of stuck) violations.add(`${id} does not finish: ${summary}`)
      if (escalated.length === 0 || violations.size > 0) break
      for (const { id } of escalated) {
        const task = await this.#space(0).tasks.get(id)
        if (task?.state === 'escalated') await this.#answer(0, task).catch(this.#refused)
      }
    }
    for (const { id, state, summary } of await this.#tasks(0)) this.transcript.push(`${id} is ${state}: ${summary}`)
  }

  /** Returns the tasks once the replicas are equal, no task is due, and nothing has changed for a while. */
  async #awaitRest(): Promise<readonly TaskView[]> {
    const endMs = performance.now() + maxSettleMs
    for (let before = ''; ; await sleep(restMs)) {
      const now = JSON.stringify([...this.#actOn(0, '').knew])
      const tasks = now === before ? await this.#tasks(0) : undefined
      const isBusy = tasks?.some(({ state }) => ['ready', 'waiting', 'running'].includes(state))
      if (tasks !== undefined && !isBusy && (await this.#isConverged())) return tasks
      if (performance.now() > endMs) {
        this.#oracle.violations.add('the fleet does not come to rest')
        return this.#tasks(0)
      }
      before = now
    }
  }

  async #isConverged(): Promise<boolean> {
    const replicas = this.#fleet.hosts.map((index) => ({ index, handle: this.#fleet.handle(index), spaces: undefined }))
    return (await divergentSpaces(replicas)).length === 0
  }

  async #checkConflicts(escalated: readonly TaskView[]): Promise<void> {
    for (const host of this.#fleet.hosts) {
      const named = (await Array.fromAsync(this.#fleet.handle(host).conflicts.list())).flatMap(({ keys }) => keys)
      for (const { id } of escalated.filter((task) => !named.includes(keyOfTask(task.id))))
        this.#oracle.violations.add(`${id} is escalated without an open conflict`)
    }
  }

  #judge(tasks: readonly TaskView[]): void {
    const oracle = this.#oracle
    oracle.judge(new Map(tasks.map((task) => [task.id, task])), this.#effects, (effect) => this.#costly.has(effect))
    const paidFor = [...this.#costly].map((effect) => this.#provider.standing(effect).length)
    const { spent, held } = this.#space(0).budget('money').get().value
    // The guarantees exclude a duplicate that an operator keeps without telling Skein its receipt.
    const isBillable = ({ receipt, isKnown }: Resource): boolean => isKnown || !oracle.kept.has(receipt)
    const min = [...this.#costly].filter((effect) => this.#provider.standing(effect).some(isBillable)).length
    const max = paidFor.reduce((sum, count) => sum + count, 0)
    if (spent < min * amount || spent > max * amount || (held > 0 && !tasks.some(isOpen)))
      oracle.violations.add(`${max} effects with a cost stand, but ${spent} are spent and ${held} reserved`)
  }
}
