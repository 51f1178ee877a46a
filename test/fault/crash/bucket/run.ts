/**
 * Members that never connect to each other write through a real S3 server, while the server is partitioned or loses
 * responses, and processes are killed or suspended. Afterwards every member must have all writes that the bucket
 * acknowledged. Then every host is destroyed, and a new host must recover them too.
 */
import { mkdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { bucketKeys, s3Server } from '../../../../bench/tasks/effects/servers.ts'
import { prng, type Prng } from '../../../../src/base/prng.ts'
import { newFleetKey } from '../../../../src/node/security/fleet-key.ts'
import { conditions, FaultyProxy } from '../exclusive/faulty-proxy.ts'
import { count, type Counters, type Job, type Progress, type Report, type Violation } from '../jobs.ts'
import { Worker } from '../tasks/worker.ts'
import type { Commands, Content, MemberOptions } from './child.ts'

const program = new URL('child.ts', import.meta.url)

/** The number of concurrent members. */
const lanes = 3
const writes = 4
const faultMs = 1_500
/** After the faults end, all members must converge within this time. */
const equalMs = 90_000

const ends = [
  'closed',
  'killed',
  'killed when sure',
  'killed when sure',
  'suspended',
  ...conditions.filter((condition) => condition !== 'open'),
] as const

export async function runBucket(job: Job, progress: Progress): Promise<Report> {
  const server = s3Server
  const missing = server.missing()
  if (missing !== undefined) return { figures: {}, violations: [], skipped: missing }
  const dir = join(job.dir, 'bucket')
  mkdirSync(dir)
  await using running = await server.start(dir)
  const run = new Run(job, Number(new URL(running.url).port))
  try {
    const report = await run.run(progress)
    if (report.violations.length === 0) rmSync(job.dir, { recursive: true, force: true })
    return report
  } finally {
    await run.end()
  }
}

class Run {
  readonly #job: Job
  readonly #port: number
  readonly #fleetKey = newFleetKey()
  readonly #workers = new Set<Worker<Commands>>()
  /** The entries that were attempted, and those that the bucket acknowledged. */
  readonly #tried = new Set<string>()
  readonly #reached = new Set<string>()
  readonly #figures: Counters = {}
  readonly #violations: Violation[] = []

  constructor(job: Job, port: number) {
    this.#job = job
    this.#port = port
  }

  async run(progress: Progress): Promise<Report> {
    const host = this.#start(this.#port, join(this.#job.dir, 'host'))
    let left = this.#job.points
    const lane = async (_: unknown, at: number): Promise<void> => {
      const chance = prng(this.#job.seed + at)
      await using gate = new FaultyProxy(this.#port)
      const port = await gate.open()
      while (left-- > 0) {
        await this.#live(chance, gate, port, left)
        progress({ members: 1 })
      }
    }
    await Promise.all(Array.from({ length: lanes }, lane))
    const last = this.#start(this.#port)
    const [first, second] = await this.#equal(host, last)
    this.#check('a host', first)
    this.#check('a late member', second)
    if (first.root !== second.root) this.#violate('the end', `roots differ: ${first.root} and ${second.root}`)
    await this.end()
    const returned = await this.#start(this.#port, join(this.#job.dir, 'new-host')).call('content')
    this.#check('a new host after all others are gone', returned)
    if (returned.root !== second.root) this.#violate('the return', `another root: ${returned.root}, not ${second.root}`)
    this.#figures['most writers'] = returned.writers
    return { figures: this.#figures, violations: this.#violations }
  }

  async end(): Promise<void> {
    await Promise.all([...this.#workers].map((worker) => this.#kill(worker)))
  }

  #start(port: number, dir?: string): Worker<Commands> {
    const life: MemberOptions = {
      bucket: 's3://skein/prod',
      fleetKey: this.#fleetKey,
      ...(dir !== undefined && { dir }),
    }
    const keys = { AWS_ACCESS_KEY_ID: bucketKeys.id, AWS_SECRET_ACCESS_KEY: bucketKeys.secret }
    const worker = new Worker<Commands>(program, life, { ...keys, AWS_ENDPOINT_URL: `http://127.0.0.1:${port}` })
    this.#workers.add(worker)
    return worker
  }

  async #kill(worker: Worker<Commands>): Promise<void> {
    this.#workers.delete(worker)
    await worker.kill()
  }

  /** Runs one member, and injects a fault while it writes. */
  async #live(chance: Prng, gate: FaultyProxy, port: number, member: number): Promise<void> {
    const worker = this.#start(port)
    const end = chance.pick(ends)
    count(this.#figures, `members: ${end}`)
    // The fault may strike during startup, during a write, or just after one.
    const fault = sleep(300 + chance.below(1_500)).then(() => this.#fault(end, worker, gate))
    for (let at = 0; at < writes && !worker.isKilled; at++) {
      const id = `${member}-${at}`
      this.#tried.add(id)
      const isReached = await worker.call('write', id).then(
        () => true,
        (error: unknown) => {
          if (!worker.isKilled) this.#violate(id, `the write failed: ${String(error)}`)
          return false
        },
      )
      if (!isReached) break
      this.#reached.add(id)
      // The worst case: the member dies right after the acknowledgement.
      if (end === 'killed when sure' && chance.chance(1 / writes)) await worker.kill()
      else await sleep(chance.below(200))
    }
    await fault
    if (!worker.isKilled) await worker.call('close')
    await this.#kill(worker)
  }

  async #fault(kind: (typeof ends)[number], worker: Worker<Commands>, gate: FaultyProxy): Promise<void> {
    switch (kind) {
      case 'closed':
      case 'killed when sure':
        return
      case 'killed':
        return worker.kill()
      case 'suspended':
        worker.suspend(true)
        await sleep(faultMs)
        return worker.suspend(false)
      default:
        gate.set(kind)
        await sleep(faultMs)
        gate.set('open')
    }
  }

  async #equal(...workers: readonly [Worker<Commands>, Worker<Commands>]): Promise<readonly [Content, Content]> {
    const endMs = Date.now() + equalMs
    for (;;) {
      const [first, second] = await Promise.all([workers[0].call('content'), workers[1].call('content')])
      if (first.root === second.root || Date.now() > endMs) return [first, second]
      await sleep(200)
    }
  }

  #check(who: string, { ids, total }: Content): void {
    const found = new Set(ids)
    const lost = [...this.#reached].filter((id) => !found.has(id))
    const unknown = ids.filter((id) => !this.#tried.has(id))
    if (lost.length > 0) this.#violate(who, `${lost.join(', ')} reached the bucket, but are missing`)
    if (unknown.length > 0) this.#violate(who, `${unknown.join(', ')} exist, but were never written`)
    if (total !== ids.length) this.#violate(who, `${ids.length} entries were counted as ${total}`)
    this.#figures['entries in the bucket'] = ids.length
  }

  #violate(point: string, message: string): void {
    const { phase, number, dir } = this.#job
    this.#violations.push({ rule: 'bucket', message, phase, job: number, point, kept: dir })
  }
}
