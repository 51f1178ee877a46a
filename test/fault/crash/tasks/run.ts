/**
 * Effects under crashes: a process is killed while each of its effects is at a different step of the protocol. The same
 * node restarts, or another one takes over. The record of each effect is then compared with the ledger of the provider,
 * which outlives all processes.
 */
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { prng } from '../../../../src/base/prng.ts'
import type { TaskView } from '../../../../packages/worker/index.ts'
import { count, type Counters, type Job, type Progress, type Report, type Violation } from '../jobs.ts'
import { apart, followers, killed, lies, struck, type Case, type Follower } from './cases.ts'
import { checkEffect } from './checker.ts'
import { Link } from '../../../cluster/link.ts'
import { Provider } from './provider.ts'
import type { Commands, ChildConfig } from './child.ts'
import { Worker } from './worker.ts'

const program = new URL('child.ts', import.meta.url)
type Child = Worker<Commands>

/** The maximum number of decisions per task, since the next attempt may be escalated again. */
const rounds = 4
/** By then, both nodes must know the tasks and be partitioned. */
const raceAfterMs = 3_000
/** How long the first node stays down. This is enough for another node to declare its attempts lost and to act. */
const absentMs = 8_000
/**
 * Every record must be correct within this time. The attempts of a node that was down must first be declared lost, and
 * the last of five attempts starts after 15 s of backoff.
 */
const rightWithinMs = 60_000

export async function runTasks(job: Job, progress: Progress): Promise<Report> {
  await using provider = new Provider(prng(job.seed))
  await using link = new Link()
  const run = new Run(job, provider, link, await provider.open(), `ws://127.0.0.1:${await link.open()}`)
  let report: Report
  try {
    report = await run.run()
  } finally {
    await run.killAll()
  }
  progress({ tasks: job.points })
  if (report.violations.length === 0) rmSync(job.dir, { recursive: true, force: true })
  return report
}

class Run {
  readonly #job: Job
  readonly #provider: Provider
  readonly #link: Link
  readonly #url: string
  readonly #address: string
  readonly #follower: Follower
  readonly #cases: readonly Case[]
  readonly #decided = new Set<string>()
  readonly #children: Child[] = []
  readonly #figures: Counters = {}
  readonly #violations: Violation[] = []

  constructor(job: Job, provider: Provider, link: Link, url: string, address: string) {
    this.#job = job
    this.#provider = provider
    this.#link = link
    this.#url = url
    this.#address = address
    this.#follower = followers[(job.number - 1) % followers.length] as Follower
    const random = prng(job.seed)
    const mixed = killed.map((testCase) => ({ testCase, rank: random.uint32() })).sort((a, b) => a.rank - b.rank)
    const sample = mixed.slice(0, job.points).map(({ testCase }) => testCase)
    this.#cases = [...(job.case === undefined ? sample : killed.filter(({ id }) => id === job.case)), struck]
  }

  async run(): Promise<Report> {
    const isAlone = this.#follower === 'same'
    const first = await this.#startFirst()
    const second = isAlone ? undefined : this.#start('bob', 'second', { join: this.#address })
    await first.call('add', idsOf(this.#cases))
    await second?.call('synced')
    this.#link.set(this.#follower === 'cut' ? 'cut' : 'open')
    await this.#crash(first)
    if (second !== undefined) await this.#follow(second)
    const restarted = await this.#startFirst()
    this.#link.set('open')
    if (second !== undefined) await Promise.all([restarted.call('synced'), second.call('synced')])
    await restarted.call('work')
    const cases = this.#follower === 'cut' ? [...this.#cases, ...apart] : this.#cases
    if (second !== undefined && this.#follower === 'cut') {
      await restarted.call('over', idsOf(this.#cases))
      await this.#race(restarted, second)
    }
    const tasks = await this.#compare(restarted, cases, 'after all nodes were back')
    // An unexpected escalation may offer other choices, and the error of deciding it would hide the violations.
    if (this.#violations.length === 0) {
      await this.#decide(restarted, cases, tasks)
      await this.#compare(restarted, cases, 'after its escalations were decided', true)
    }
    return { figures: this.#figures, violations: this.#violations }
  }

  async killAll(): Promise<void> {
    await Promise.all(this.#children.map((child) => child.kill()))
  }

  #start(agent: string, dir: string, addresses: { readonly join: string } | { readonly advertise: string }): Child {
    const config: ChildConfig = { dir: join(this.#job.dir, dir), agent, provider: this.#url, ...addresses }
    const child: Child = new Worker(program, config)
    this.#children.push(child)
    return child
  }

  async #startFirst(): Promise<Child> {
    const worker = this.#start('ann', 'first', { advertise: this.#address })
    this.#link.forward(await worker.call('port'))
    return worker
  }

  async #crash(worker: Child): Promise<void> {
    const missed = new Set(await worker.call('steps', idsOf(this.#cases)))
    // It kills itself.
    await worker.call('die').catch((error: unknown) => {
      if (!worker.isKilled) throw error
    })
    this.#provider.killed()
    this.#link.forward(undefined)
    for (const { id } of this.#cases) {
      count(this.#figures, missed.has(id) ? `missed its step: ${id}` : `covered ${id} ${this.#follower}`)
    }
  }

  /** Lets the second node take over while the first is down. */
  async #follow(second: Child): Promise<void> {
    await second.call('work')
    const absence = sleep(absentMs)
    if (this.#follower === 'other') await this.#compare(second, this.#cases, 'while the first node was down')
    else await second.call('over', idsOf(this.#cases))
    await absence
  }

  /** Both nodes run the same tasks concurrently while they are partitioned. */
  async #race(first: Child, second: Child): Promise<void> {
    await first.call('add', idsOf(apart), raceAfterMs)
    await second.call('synced')
    this.#link.set('cut')
    await Promise.all([first.call('over', idsOf(apart)), second.call('over', idsOf(apart))])
    this.#link.set('open')
    await Promise.all([first.call('synced'), second.call('synced')])
  }

  /** Decides escalations like an operator who has checked the provider. */
  async #decide(worker: Child, cases: readonly Case[], tasks: readonly TaskView[]): Promise<void> {
    let escalated = tasks.filter(({ state }) => state === 'escalated')
    for (let round = 1; round <= rounds && escalated.length > 0; round++) {
      for (const { id, escalation } of escalated) {
        count(this.#figures, `escalations decided: ${escalation?.reason ?? ''}`)
        this.#decided.add(id)
        const [receipt] = this.#provider.made(id)
        const choice = receipt === undefined ? (round === 1 ? 'repeat' : 'drop') : `done ${receipt}`
        await worker.call('decide', id, escalation?.reason === 'duplicate_effect' ? 'keep' : choice)
      }
      const after = await worker.call('over', idsOf(cases))
      escalated = after.filter(({ state }) => state === 'escalated')
    }
  }

  async #compare(worker: Child, cases: readonly Case[], when: string, isLast = false): Promise<readonly TaskView[]> {
    for (const endMs = Date.now() + rightWithinMs; ; await sleep(500)) {
      const tasks = await worker.call('over', idsOf(cases))
      const byId = new Map(tasks.map((task) => [task.id, task]))
      const verdicts = cases.map((testCase) => {
        const isPartitioned = this.#follower === 'cut'
        const circumstances = { isPartitioned, isDecided: this.#decided.has(testCase.id) }
        return [
          testCase,
          checkEffect(testCase, byId.get(testCase.id), this.#provider.made(testCase.id), circumstances),
        ] as const
      })
      const isRight = verdicts.every(([{ fault }, verdict]) => typeof verdict === 'string' || lies.includes(fault))
      if (!isRight && Date.now() < endMs) continue
      for (const [testCase, verdict] of verdicts) {
        const isLie = lies.includes(testCase.fault)
        if (isLast) {
          const outcome = typeof verdict === 'string' ? verdict : 'the record is wrong'
          count(this.#figures, `${isLie ? 'the provider lied' : 'effects'}: ${outcome}`)
        }
        if (isLie || typeof verdict === 'string') continue
        const attempts = byId
          .get(testCase.id)
          ?.attempts.map(({ attempt, end, error = '' }) => `${attempt} ${end} ${error}`)
        this.#violate(testCase, `${when}: ${verdict.wrong}. Attempts: ${attempts?.join(', ')}`)
      }
      return tasks
    }
  }

  #violate({ id, kind, step, fault }: Case, message: string): void {
    const { phase, number } = this.#job
    const point = `${id}: kind "${kind}", killed after "${step}", fault "${fault}", follower "${this.#follower}"`
    this.#violations.push({ rule: 'effect', message, phase, job: number, point, case: id })
  }
}

function idsOf(cases: readonly Case[]): readonly string[] {
  return cases.map(({ id }) => id)
}
