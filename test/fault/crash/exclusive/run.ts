/**
 * Exclusive refunds that all sides of a partition add. Three nodes run them while they are partitioned, their
 * connections to the arbiter fail, and processes are killed or stalled. The arbiter is PostgreSQL, which also fails over
 * to a standby that lags by some seconds and is restored from a backup, or a fourth node, which is also killed and
 * stalled. In the end, each refund must exist once, and the budget must have paid for exactly those that exist.
 */
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { postgres } from '../../../support/postgres.ts'
import { prng, type Prng } from '../../../../src/base/prng.ts'
import type { TaskView } from '../../../../packages/worker/index.ts'
import { count, type Counters, type Job, type Progress, type Report, type Violation } from '../jobs.ts'
import { Link } from '../../../cluster/link.ts'
import { Worker } from '../tasks/worker.ts'
import { faultMs, sessionMs, startHost, startPostgres, type ArbiterFault, type TestArbiter } from './arbiters.ts'
import type { Commands, ChildConfig } from './child.ts'
import { conditions, type FaultyProxy } from './faulty-proxy.ts'
import { names, Refunds } from './provider.ts'

const program = new URL('child.ts', import.meta.url)

/** Refunds are added in groups of this size, and a fault follows each. */
const groupSize = 5
/** After all faults have healed, each refund must be done within this time. */
const overMs = 90_000

const agents = ['ann', 'bob', 'cat'] as const
type Agent = (typeof agents)[number]

const faults = ['killed', 'suspended', ...conditions.filter((condition) => condition !== 'open')] as const

interface Side {
  readonly proxy: FaultyProxy
  /** The proxy through which the other nodes reach this one. */
  readonly link: Link
  readonly start: () => Worker<Commands>
  worker: Worker<Commands>
}

export async function runExclusive(job: Job, progress: Progress): Promise<Report> {
  // Jobs alternate between the two arbiters.
  const isHosted = job.number % 2 === 0
  const missing = isHosted ? undefined : postgres.missing()
  if (missing !== undefined) return { figures: {}, violations: [], skipped: missing }
  const random = prng(job.seed)
  await using resources = new AsyncDisposableStack()
  const arbiter = isHosted ? await startHost(resources, join(job.dir, 'arbiter')) : await startPostgres(resources)
  await using provider = new Refunds(random)
  const providerUrl = await provider.open()
  const links = { ann: resources.use(new Link()), bob: resources.use(new Link()), cat: resources.use(new Link()) }
  const open = async (link: Link): Promise<string> => `ws://127.0.0.1:${await link.open()}`
  const addresses = { ann: await open(links.ann), bob: await open(links.bob), cat: await open(links.cat) }
  const sideOf = async (agent: Agent): Promise<Side> => {
    const route = await arbiter.route()
    const config: ChildConfig = {
      dir: join(job.dir, agent),
      agent,
      provider: providerUrl,
      arbiter: route.arbiter,
      sessionMs,
      exclusive: job.inject !== 'ordinary',
      advertise: addresses[agent],
      join: [...route.join, ...agents.filter((peer) => peer !== agent).map((peer) => addresses[peer])],
    }
    const start = () => new Worker<Commands>(program, config)
    return { proxy: route.proxy, link: links[agent], start, worker: start() }
  }
  const sides = { ann: await sideOf('ann'), bob: await sideOf('bob'), cat: await sideOf('cat') }
  const run = new Run({ job, random, provider, sides, arbiter })
  try {
    const report = await run.run(progress)
    if (report.violations.length === 0) rmSync(job.dir, { recursive: true, force: true })
    return report
  } finally {
    await Promise.all(agents.map((agent) => sides[agent].worker.kill()))
  }
}

interface Parts {
  readonly job: Job
  readonly random: Prng
  readonly provider: Refunds
  readonly sides: Readonly<Record<Agent, Side>>
  readonly arbiter: TestArbiter
}

class Run {
  readonly #parts: Parts
  readonly #ids: readonly string[]
  /** The periods in which a process was suspended. */
  readonly #stalls: { readonly agent: Agent; readonly fromMs: number; readonly toMs: number }[] = []
  /** The ids of the tasks that stayed escalated until the operator decided them. */
  readonly #escalated = new Set<string>()
  /** These faults come first. */
  readonly #due: (ArbiterFault | (typeof faults)[number])[]
  readonly #figures: Counters = {}
  readonly #violations: Violation[] = []

  constructor(parts: Parts) {
    this.#parts = parts
    this.#due = [...(Object.keys(parts.arbiter.faults) as ArbiterFault[]), 'killed', 'suspended']
    this.#ids = Array.from({ length: parts.job.points }, (_, at) => `${names[at % names.length] ?? ''}/${at}`)
  }

  async run(progress: Progress): Promise<Report> {
    await Promise.all(agents.map((agent) => this.#listen(agent)))
    // Each side can pay for all of them.
    await this.#all('grant', this.#ids.length * 2)
    await this.#all('synced')
    for (let at = 0; at < this.#ids.length; at += groupSize) {
      const group = this.#ids.slice(at, at + groupSize)
      this.#cut(true)
      // All sides add the same tasks without knowing of each other.
      await this.#all('add', group)
      if (this.#parts.random.chance(0.5)) this.#cut(false)
      await this.#fault()
      this.#cut(false)
      progress({ refunds: group.length })
    }
    const tasks = await this.#settle()
    await this.#check(tasks)
    return { figures: this.#figures, violations: this.#violations }
  }

  async #all<Name extends keyof Commands>(command: Name, ...args: Parameters<Commands[Name]>): Promise<void> {
    await Promise.all(agents.map((agent) => this.#parts.sides[agent].worker.call(command, ...args)))
  }

  async #listen(agent: Agent): Promise<void> {
    const { link, worker } = this.#parts.sides[agent]
    link.forward(await worker.call('port'))
  }

  #cut(isCut: boolean): void {
    for (const agent of agents) this.#parts.sides[agent].link.set(isCut ? 'cut' : 'open')
  }

  async #fault(): Promise<void> {
    const { random, sides } = this.#parts
    const agent = random.pick(agents)
    const side = sides[agent]
    const [kind = random.pick(faults)] = this.#due.splice(random.below(Math.max(1, this.#due.length)), 1)
    count(this.#figures, `fault: ${kind}`)
    switch (kind) {
      case 'killed':
        await side.worker.kill()
        await sleep(faultMs / 2)
        side.worker = side.start()
        await this.#listen(agent)
        return
      case 'suspended': {
        const fromMs = Date.now()
        side.worker.suspend(true)
        // Often longer than the session, so that the other node takes over.
        await sleep(random.chance(0.5) ? faultMs : 2 * sessionMs)
        side.worker.suspend(false)
        // A worker that was suspended just before its call makes that call before it responds to this command.
        await side.worker.call('port')
        this.#stalls.push({ agent, fromMs, toMs: Date.now() })
        return
      }
      case 'failed over':
      case 'arbiter killed':
      case 'arbiter suspended':
        return this.#parts.arbiter.faults[kind]?.()
      case 'restored':
        return this.#restore(side)
      default:
        side.proxy.set(kind)
        await sleep(faultMs)
        side.proxy.set('open')
    }
  }

  /** Follows the guide: exclusive tasks stop before the restore, and resume after `skein arbiter accept`. */
  async #restore({ worker }: Side): Promise<void> {
    await sleep(this.#parts.random.below(faultMs))
    await this.#all('work', false)
    await this.#parts.arbiter.faults.restored?.()
    this.#cut(false)
    // A node may still be unreachable, or run the recovery concurrently. The operator is then told to retry the
    // command.
    for (let outcome = ''; outcome !== 'accepted';) {
      outcome = await worker.call('accept')
      count(this.#figures, `arbiter accept: ${outcome}`)
    }
    await this.#all('work', true)
  }

  /**
   * After healing, waits until each refund has finished. Decides escalations like an operator who has checked the
   * provider.
   */
  async #settle(): Promise<readonly TaskView[]> {
    const { ann } = this.#parts.sides
    const endMs = Date.now() + overMs
    for (;;) {
      await this.#all('synced')
      const views = await ann.worker.call('tasks', this.#ids)
      const tasks = views.filter((task) => task !== undefined)
      const isDone = tasks.length === this.#ids.length && tasks.every(({ state }) => isOver(state))
      if (isDone || Date.now() > endMs) return tasks
      for (const { id, state, escalation } of tasks) {
        if (state !== 'escalated') continue
        const reason = escalation?.reason ?? ''
        count(this.#figures, `escalations: ${reason}`)
        const [refund] = this.#parts.provider.ledger.get(id) ?? []
        const choice = refund === undefined ? 'repeat' : `done ${refund.receipt}`
        const outcome = await ann.worker.call('decide', id, reason === 'duplicate_effect' ? 'keep' : choice)
        if (outcome === 'decided') this.#escalated.add(id)
        count(this.#figures, `escalations ${outcome}`)
      }
      await sleep(1_000)
    }
  }

  async #check(tasks: readonly TaskView[]): Promise<void> {
    const { provider, sides } = this.#parts
    const byId = new Map(tasks.map((task) => [task.id, task]))
    let total = 0
    for (const id of this.#ids) {
      const refunds = provider.ledger.get(id) ?? []
      const task = byId.get(id)
      total += refunds.length
      const report = (message: string): void =>
        this.#violate(id, `${message}. ${JSON.stringify({ made: refunds, task })}`)
      if (task === undefined) report('the refund is lost')
      else if (!isOver(task.state)) report(`the refund is stuck: ${task.summary}`)
      else if (refunds.length === 0) report('the refund was never made')
      else if (refunds.length > 1 && !this.#stalled(refunds)) report('the refund was made twice')
      else if (refunds.length > 1 && !this.#escalated.has(id)) report('the refund was made twice without an escalation')
      count(this.#figures, refunds.length === 1 ? 'refunds: once' : `refunds: ${refunds.length} times`)
    }
    const spent = await sides.ann.worker.call('spent')
    if (spent !== total) this.#violate('the budget', `${spent} were spent, and ${total} refunds exist`)
  }

  /** Reports whether one of the calls came from a worker that was suspended after it had started the call. */
  #stalled(refunds: readonly { readonly agent: string; readonly begunMs: number; readonly atMs: number }[]): boolean {
    return refunds.some(({ agent, begunMs, atMs }) =>
      this.#stalls.some((stall) => stall.agent === agent && stall.toMs >= begunMs && stall.fromMs <= atMs + 100),
    )
  }

  #violate(point: string, message: string): void {
    const { phase, number, dir } = this.#parts.job
    this.#violations.push({ rule: 'exclusive', message, phase, job: number, point, kept: dir })
  }
}

function isOver(state: string): boolean {
  return state === 'done' || state === 'cancelled'
}
