/**
 * Effects and crashes: a process is killed while each of its effects is at another step of the protocol. The same node is started again, or
 * another one follows. Then the record of each effect is compared with the book of the provider, which outlives all processes.
 */
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { prng } from '../../../../src/base/prng.ts'
import type { TaskView } from '../../../../packages/world/index.ts'
import { count, type Figures, type Job, type Progress, type Report, type Violation } from '../jobs.ts'
import { apart, followers, killed, lies, struck, type Case, type Follower } from './cases.ts'
import { judge } from './checker.ts'
import { Link } from './link.ts'
import { Provider } from './provider.ts'
import type { Commands, Life } from './child.ts'
import { Worker } from './worker.ts'

const program = new URL('child.ts', import.meta.url)
type Child = Worker<Commands>

/** A person answers a question again if the next attempt asks again. */
const rounds = 4
/** Both nodes must know the tasks by then, and no longer reach each other. */
const raceAfterMs = 3_000
/** The first node stays away for so long, which is enough for another one to count its attempts as lost and to act. */
const absentMs = 8_000
/** Every record is right by then. Attempts of a node that was away are counted as lost first, and the last of five attempts begins after 15 s of pauses. */
const rightWithinMs = 60_000

export async function runTasks(job: Job, progress: Progress): Promise<Report> {
  await using provider = new Provider(prng(job.seed))
  await using link = new Link()
  const run = new Run(job, provider, link, await provider.open(), await link.open())
  const report = await run.run()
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
  readonly #answered = new Set<string>()
  readonly #figures: Figures = {}
  readonly #violations: Violation[] = []

  constructor(job: Job, provider: Provider, link: Link, url: string, address: string) {
    this.#job = job
    this.#provider = provider
    this.#link = link
    this.#url = url
    this.#address = address
    this.#follower = followers[(job.number - 1) % followers.length] as Follower
    const chance = prng(job.seed)
    const mixed = killed.map((one) => ({ one, rank: chance.uint32() })).sort((a, b) => a.rank - b.rank)
    const chosen = mixed.slice(0, job.points).map(({ one }) => one)
    this.#cases = [...chosen.filter(({ id }) => job.case === undefined || id === job.case), struck]
  }

  async run(): Promise<Report> {
    const isAlone = this.#follower === 'same'
    const first = await this.#startFirst()
    const second = isAlone ? undefined : this.#start('bob', 'second', { join: this.#address })
    await first.call('add', idsOf(this.#cases))
    await second?.call('synced')
    this.#link.cut(this.#follower === 'cut')
    await this.#crash(first)
    if (second !== undefined) await this.#follow(second)
    const again = await this.#startFirst()
    this.#link.cut(false)
    if (second !== undefined) await Promise.all([again.call('synced'), second.call('synced')])
    await again.call('work')
    const cases = this.#follower === 'cut' ? [...this.#cases, ...apart] : this.#cases
    if (second !== undefined && this.#follower === 'cut') {
      await again.call('over', idsOf(this.#cases))
      await this.#race(again, second)
    }
    await this.#answer(again, cases, await this.#compare(again, cases, 'after all nodes were back'))
    await this.#compare(again, cases, 'after its questions were answered', true)
    await Promise.all([again.kill(), second?.kill()])
    return { figures: this.#figures, violations: this.#violations }
  }

  #start(agent: string, dir: string, place: { readonly join: string } | { readonly advertise: string }): Child {
    const life: Life = { dir: join(this.#job.dir, dir), agent, provider: this.#url, ...place }
    return new Worker(program, life)
  }

  async #startFirst(): Promise<Child> {
    const worker = this.#start('ann', 'first', { advertise: this.#address })
    this.#link.target = await worker.call('port')
    return worker
  }

  async #crash(worker: Child): Promise<void> {
    const missed = new Set(await worker.call('steps', idsOf(this.#cases)))
    // It kills itself.
    await worker.call('die').catch((error: unknown) => {
      if (!worker.isKilled) throw error
    })
    this.#provider.killed()
    this.#link.target = undefined
    for (const { id } of this.#cases) {
      count(this.#figures, missed.has(id) ? `missed its step: ${id}` : `covered ${id} ${this.#follower}`)
    }
  }

  /** The first node is away. */
  async #follow(second: Child): Promise<void> {
    await second.call('work')
    const absence = sleep(absentMs)
    if (this.#follower === 'other') await this.#compare(second, this.#cases, 'while the first node was away')
    else await second.call('over', idsOf(this.#cases))
    await absence
  }

  /** Both nodes do the same tasks at the same time, and cannot reach each other. */
  async #race(first: Child, second: Child): Promise<void> {
    await first.call('add', idsOf(apart), raceAfterMs)
    await second.call('synced')
    this.#link.cut(true)
    await Promise.all([first.call('over', idsOf(apart)), second.call('over', idsOf(apart))])
    this.#link.cut(false)
    await Promise.all([first.call('synced'), second.call('synced')])
  }

  /** Answers as a person does who has looked at the provider. */
  async #answer(worker: Child, cases: readonly Case[], tasks: readonly TaskView[]): Promise<void> {
    let asking = tasks.filter(({ state }) => state === 'asking')
    for (let round = 1; round <= rounds && asking.length > 0; round++) {
      for (const { id, question } of asking) {
        count(this.#figures, `questions answered: ${question?.why ?? ''}`)
        this.#answered.add(id)
        const [receipt] = this.#provider.made(id)
        const answer = receipt === undefined ? (round === 1 ? 'repeat' : 'drop') : `done ${receipt}`
        await worker.call('answer', id, question?.why === 'twice' ? 'keep' : answer)
      }
      const after = await worker.call('over', idsOf(cases))
      asking = after.filter(({ state }) => state === 'asking')
    }
  }

  async #compare(worker: Child, cases: readonly Case[], when: string, isLast = false): Promise<readonly TaskView[]> {
    for (const endMs = Date.now() + rightWithinMs; ; await sleep(500)) {
      const tasks = await worker.call('over', idsOf(cases))
      const byId = new Map(tasks.map((task) => [task.id, task]))
      const verdicts = cases.map((one) => {
        const isApart = this.#follower === 'cut'
        const circumstances = { isApart, isAnswered: this.#answered.has(one.id) }
        return [one, judge(one, byId.get(one.id), this.#provider.made(one.id), circumstances)] as const
      })
      const isRight = verdicts.every(([{ fault }, verdict]) => typeof verdict === 'string' || lies.includes(fault))
      if (!isRight && Date.now() < endMs) continue
      for (const [one, verdict] of verdicts) {
        const isLie = lies.includes(one.fault)
        if (isLast) {
          const outcome = typeof verdict === 'string' ? verdict : 'the record is wrong'
          count(this.#figures, `${isLie ? 'the provider lied' : 'effects'}: ${outcome}`)
        }
        if (isLie || typeof verdict === 'string') continue
        const attempts = byId.get(one.id)?.attempts.map(({ attempt, end, error = '' }) => `${attempt} ${end} ${error}`)
        this.#violate(one, `${when}: ${verdict.wrong}. Attempts: ${attempts?.join(', ')}`)
      }
      return tasks
    }
  }

  #violate({ id, kind, step, fault }: Case, what: string): void {
    const { phase, number } = this.#job
    const point = `${id}: kind "${kind}", killed after "${step}", fault "${fault}", follower "${this.#follower}"`
    this.#violations.push({ rule: 'effect', what, phase, job: number, point, case: id })
  }
}

function idsOf(cases: readonly Case[]): readonly string[] {
  return cases.map(({ id }) => id)
}
