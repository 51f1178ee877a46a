/**
 * Refunds that all sides of a cut add, with a real server as arbiter. Three nodes do them while the network between them is cut, the way to
 * the arbiter fails, and processes are killed or stand still. PostgreSQL also fails over to a standby that is some seconds behind, and is
 * restored from a backup. In the end, each refund exists once, and the budget has paid for what exists.
 */
import { chmodSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { bucketKeys, postgres, postgresStandby, s3Server } from '../../../../bench/tasks/effects/servers.ts'
import { prng, type Prng } from '../../../../src/base/prng.ts'
import type { TaskView } from '../../../../packages/world/index.ts'
import { count, type Figures, type Job, type Progress, type Report, type Violation } from '../jobs.ts'
import { Link } from '../tasks/link.ts'
import { Worker } from '../tasks/worker.ts'
import type { Commands, Life } from './child.ts'
import { conditions, Gate } from './gate.ts'
import { names, Refunds } from './provider.ts'

const program = new URL('child.ts', import.meta.url)

/** Long enough for a busy machine, and short for a test. */
const sessionMs = 4_000
/** Refunds are added in groups of this size, and a fault follows each. */
const groupSize = 5
const faultMs = 2_000
/** After all is healed, each refund is done within this time. */
const overMs = 90_000

const agents = ['ann', 'bob', 'cat'] as const
type Agent = (typeof agents)[number]

const faults = ['killed', 'suspended', ...conditions.filter((one) => one !== 'open')] as const
/** What happens to PostgreSQL. */
const losses = ['failed over', 'restored'] as const
type Loss = (typeof losses)[number]

interface Side {
  readonly gate: Gate
  /** The way of the others to this node. */
  readonly link: Link
  readonly start: () => Worker<Commands>
  worker: Worker<Commands>
}

export async function runExclusive(job: Job, progress: Progress): Promise<Report> {
  // Jobs take turns with the two servers.
  const isBucket = job.number % 2 === 0
  const server = isBucket ? s3Server : postgres
  const missing = server.missing()
  if (missing !== undefined) return { figures: {}, violations: [], skipped: missing }
  const chance = prng(job.seed)
  // PostgreSQL runs as a user of its own, who cannot enter the directory of the job.
  await using place = temporary()
  const folder = (): string => mkdtempSync(join(place.dir, 'server-'))
  await using things = new AsyncDisposableStack()
  let running = await server.start(folder())
  things.defer(() => running[Symbol.asyncDispose]())
  await using provider = new Refunds(chance)
  const providerUrl = await provider.open()
  const links = { ann: things.use(new Link()), bob: things.use(new Link()), cat: things.use(new Link()) }
  const addresses = { ann: await links.ann.open(), bob: await links.bob.open(), cat: await links.cat.open() }
  const sideOf = async (agent: Agent): Promise<Side> => {
    const gate = things.use(new Gate(Number(new URL(running.url).port)))
    const url = new URL(running.url)
    url.port = String(await gate.open())
    const life: Life = {
      dir: join(job.dir, agent),
      agent,
      provider: providerUrl,
      arbiter: isBucket ? 's3://skein/refunds' : url.href,
      sessionMs,
      exclusive: job.plant !== 'ordinary',
      advertise: addresses[agent],
      join: agents.filter((one) => one !== agent).map((one) => addresses[one]),
    }
    const keys = { AWS_ACCESS_KEY_ID: bucketKeys.id, AWS_SECRET_ACCESS_KEY: bucketKeys.secret }
    const start = () => new Worker<Commands>(program, life, { ...keys, AWS_ENDPOINT_URL: url.origin })
    return { gate, link: links[agent], start, worker: start() }
  }
  const sides = { ann: await sideOf('ann'), bob: await sideOf('bob'), cat: await sideOf('cat') }
  const replace = async (loss: Loss): Promise<void> => {
    const copy = await postgresStandby(running.url, folder())
    await sleep(faultMs)
    await running[Symbol.asyncDispose]()
    running = await (loss === 'restored' ? copy.restore() : copy.takeOver())
    for (const agent of agents) sides[agent].gate.target = Number(new URL(running.url).port)
  }
  const run = new Run({ job, chance, provider, sides, ...(!isBucket && { replace }) })
  try {
    const report = await run.run(progress)
    if (report.violations.length === 0) rmSync(job.dir, { recursive: true, force: true })
    return report
  } finally {
    await Promise.all(agents.map((agent) => sides[agent].worker.kill()))
  }
}

function temporary(): { readonly dir: string } & AsyncDisposable {
  const dir = mkdtempSync(join(tmpdir(), 'skein-arbiter-'))
  chmodSync(dir, 0o755)
  return { dir, [Symbol.asyncDispose]: async () => rmSync(dir, { recursive: true, force: true }) }
}

interface Parts {
  readonly job: Job
  readonly chance: Prng
  readonly provider: Refunds
  readonly sides: Readonly<Record<Agent, Side>>
  /** Puts a copy of the arbiter in its place that lacks the last seconds. */
  readonly replace?: (loss: Loss) => Promise<void>
}

class Run {
  readonly #parts: Parts
  readonly #ids: readonly string[]
  /** When a process stood still. */
  readonly #stalls: { readonly agent: Agent; readonly fromMs: number; readonly toMs: number }[] = []
  /** Skein has asked what became of these. */
  readonly #asked = new Set<string>()
  /** These faults come first. */
  readonly #due: (Loss | (typeof faults)[number])[]
  readonly #figures: Figures = {}
  readonly #violations: Violation[] = []

  constructor(parts: Parts) {
    this.#parts = parts
    this.#due = parts.replace === undefined ? [] : [...losses, 'killed', 'suspended']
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
      // All sides add them, and none hears of it.
      await this.#all('add', group)
      if (this.#parts.chance.chance(0.5)) this.#cut(false)
      await this.#fault()
      this.#cut(false)
      progress({ refunds: group.length })
    }
    const tasks = await this.#settle()
    await this.#judge(tasks)
    return { figures: this.#figures, violations: this.#violations }
  }

  async #all<Name extends keyof Commands>(command: Name, ...args: Parameters<Commands[Name]>): Promise<void> {
    await Promise.all(agents.map((agent) => this.#parts.sides[agent].worker.call(command, ...args)))
  }

  async #listen(agent: Agent): Promise<void> {
    const { link, worker } = this.#parts.sides[agent]
    link.target = await worker.call('port')
  }

  #cut(isCut: boolean): void {
    for (const agent of agents) this.#parts.sides[agent].link.cut(isCut)
  }

  async #fault(): Promise<void> {
    const { chance, sides } = this.#parts
    const agent = chance.pick(agents)
    const side = sides[agent]
    const [kind = chance.pick(faults)] = this.#due.splice(chance.below(Math.max(1, this.#due.length)), 1)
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
        await sleep(chance.chance(0.5) ? faultMs : 2 * sessionMs)
        side.worker.suspend(false)
        // A program that stood still between its last look and its call goes on before it answers.
        await side.worker.call('port')
        this.#stalls.push({ agent, fromMs, toMs: Date.now() })
        return
      }
      case 'failed over':
        return this.#parts.replace?.(kind)
      case 'restored':
        return this.#restore(side)
      default:
        side.gate.set(kind)
        await sleep(faultMs)
        side.gate.set('open')
    }
  }

  /** As the guide says: exclusive work stops before, and goes on after `skein arbiter accept`. */
  async #restore({ worker }: Side): Promise<void> {
    await sleep(this.#parts.chance.below(faultMs))
    await this.#all('work', false)
    await this.#parts.replace?.('restored')
    this.#cut(false)
    // A node may still be away, or accept it by itself at the same time. Then the operator is told to repeat the command.
    for (let outcome = ''; outcome !== 'accepted';) {
      outcome = await worker.call('accept')
      count(this.#figures, `arbiter accept: ${outcome}`)
    }
    await this.#all('work', true)
  }

  /** All is healed. Waits until each refund is over, and answers questions as a person does who has looked at the provider. */
  async #settle(): Promise<readonly TaskView[]> {
    const { ann } = this.#parts.sides
    const endMs = Date.now() + overMs
    for (;;) {
      await this.#all('synced')
      const found = await ann.worker.call('tasks', this.#ids)
      const tasks = found.filter((task) => task !== undefined)
      const isDone = tasks.length === this.#ids.length && tasks.every(({ state }) => isOver(state))
      if (isDone || Date.now() > endMs) return tasks
      for (const { id, state, question } of tasks) {
        if (state !== 'asking') continue
        const why = question?.why ?? ''
        this.#asked.add(id)
        count(this.#figures, `questions: ${why}`)
        const [made] = this.#parts.provider.book.get(id) ?? []
        const answer = made === undefined ? 'repeat' : `done ${made.receipt}`
        await ann.worker.call('answer', id, why === 'twice' ? 'keep' : answer)
      }
      await sleep(1_000)
    }
  }

  async #judge(tasks: readonly TaskView[]): Promise<void> {
    const { provider, sides } = this.#parts
    const byId = new Map(tasks.map((task) => [task.id, task]))
    let things = 0
    for (const id of this.#ids) {
      const made = provider.book.get(id) ?? []
      const task = byId.get(id)
      things += made.length
      const tell = (what: string): void => this.#violate(id, `${what}. ${JSON.stringify({ made, task })}`)
      if (task === undefined) tell('the refund is lost')
      else if (!isOver(task.state)) tell(`the refund is stuck: ${task.says}`)
      else if (made.length === 0) tell('the refund was never made')
      else if (made.length > 1 && !this.#stalled(made)) tell('the refund was made twice')
      else if (made.length > 1 && !this.#asked.has(id)) tell('the refund was made twice, and nobody was told')
      count(this.#figures, made.length === 1 ? 'refunds: once' : `refunds: ${made.length} times`)
    }
    const spent = await sides.ann.worker.call('spent')
    if (spent !== things) this.#violate('the budget', `${spent} were spent, and ${things} refunds exist`)
  }

  /** One of the calls came from a program that stood still after it had begun. */
  #stalled(made: readonly { readonly agent: string; readonly begunMs: number; readonly atMs: number }[]): boolean {
    return made.some(({ agent, begunMs, atMs }) =>
      this.#stalls.some((one) => one.agent === agent && one.toMs >= begunMs && one.fromMs <= atMs + 100),
    )
  }

  #violate(point: string, what: string): void {
    const { phase, number, dir } = this.#parts.job
    this.#violations.push({ rule: 'exclusive', what, phase, job: number, point, kept: dir })
  }
}

function isOver(state: string): boolean {
  return state === 'done' || state === 'dropped'
}
