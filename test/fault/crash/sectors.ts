/**
 * Bad sectors in the tables of a node that has one peer, and a store too large to be verified at a start. The damage
 * happens while the node runs or is stopped, and one of its readers is the first to meet it. All readers then follow,
 * with enough writes to make LevelDB merge its tables. Finally an operator restarts the node, and quarantines it.
 *
 * The process may abort only before the damage is known: at an agent's read, or while it starts.
 */
import { fork, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, existsSync, readdirSync, rmSync, statSync, truncateSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { isDeepStrictEqual } from 'node:util'
import { prng, type Prng } from '../../../src/base/prng.ts'
import { openNode, type SkeinNode } from '../../../src/index.ts'
import { Findings } from './findings.ts'
import { flipBit, overwriteBytes } from './harm.ts'
import { count, type Counters, type Job, type Progress, type Report, type Violation } from './jobs.ts'
import type { Answer, Bodies, Orders } from './sectors-child.ts'

const sectorBytes = 4096
const spaces = ['random', 'text'] as const
const recordsPerSpace = 1_000
/** Each verifies the tables before it reads. */
const ownReaders = ['scrub', 'verify', 'backup', 'cleanUp'] as const
const firstReaders = [...ownReaders, 'agent'] as const
const harms = ['zeros', 'zeros', 'zeros', 'noise', 'a flipped bit', 'zeros near the end', 'a truncation'] as const
/** Generous, because the machine may be busy. */
const orderMs = 120_000
const reportMs = 30_000

class Death extends Error {}

/** The process of the damaged node. */
class Victim implements AsyncDisposable {
  readonly #child: ChildProcess
  readonly #ended: Promise<string>

  constructor() {
    this.#child = fork(fileURLToPath(new URL('sectors-child.ts', import.meta.url)), {
      execArgv: ['--import', new URL('../../support/store/large-store.ts', import.meta.url).href],
      stdio: ['ignore', 'ignore', 'pipe', 'ipc'],
    })
    let output = ''
    this.#child.stderr?.on('data', (data) => (output += String(data)))
    this.#ended = new Promise((resolve) => {
      this.#child.on('close', (code, signal) => resolve(`${signal ?? code}: ${output.slice(-1000)}`))
    })
  }

  /** Throws `Death` if the process ends instead of answering. */
  async ask<Order extends keyof Orders>(
    order: Order,
    ...[argument]: Parameters<Orders[Order]>
  ): Promise<Pick<Answer, 'error'> & { readonly result?: Awaited<ReturnType<Orders[Order]>> }> {
    this.#child.send([order, argument], () => undefined)
    const answered = once(this.#child, 'message', { signal: AbortSignal.timeout(orderMs) })
    const outcome = await Promise.race([answered, this.#ended])
    if (typeof outcome === 'string') throw new Death(`during ${order}, the node ended with ${outcome}`)
    return outcome[0] as object
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#child.kill('SIGKILL')
    await this.#ended
  }
}

function noise(chance: Prng, length: number): Buffer {
  return Buffer.from(Array.from({ length }, () => chance.below(256)))
}

/** Creates the directories of both nodes. LevelDB compresses the blocks of one space, and stores the other's as they are. */
async function createFleet(dir: string, chance: Prng): Promise<Bodies> {
  const bodies: Record<string, string> = {}
  await using peer = await openNode({ dir: join(dir, 'peer'), listen: 'ws://127.0.0.1:0' })
  await using node = await openNode({ dir: join(dir, 'victim'), join: peer.status().addresses })
  for (const space of spaces) {
    for (let at = 0; at < recordsPerSpace; at++) {
      const words = Array.from({ length: 150 }, () => chance.pick(['paid', 'shipped', 'open', 'refunded', `${at}`]))
      const body = space === 'text' ? words.join(' ') : noise(chance, 600).toString('base64')
      bodies[`${space} k/${at}`] = body
      void node.space(space).record(`k/${at}`).set({ body })
    }
    await node.flush()
  }
  await node.synced({ peers: 1, timeoutMs: orderMs })
  await node.cleaner.run()
  return bodies
}

class Trial {
  readonly findings = new Findings()
  /** What has happened so far. */
  readonly story: string[] = []
  readonly #dir: string
  readonly #peer: SkeinNode
  readonly #chance: Prng
  readonly #figures: Counters
  /** The acknowledged writes. */
  readonly #ledger: Record<string, string>
  #file = ''
  #hasStarted = false

  constructor(dir: string, peer: SkeinNode, bodies: Bodies, chance: Prng, figures: Counters) {
    this.#dir = dir
    this.#peer = peer
    this.#ledger = { ...bodies }
    this.#chance = chance
    this.#figures = figures
  }

  async run(first: (typeof firstReaders)[number]): Promise<void> {
    const harm = this.#chance.pick(harms)
    // The tables are mapped into memory, so any access to the lost end of one kills a running process.
    const isStopped = harm === 'a truncation' || this.#chance.chance(0.25)
    if (isStopped) this.#damage(harm)
    this.story.push(isStopped ? 'while stopped' : 'while running', `${first} reads first`)
    let mayAbort = isStopped
    try {
      await using victim = new Victim()
      const { error } = await this.#open(victim)
      if (error === undefined) {
        await victim.ask('synced')
        this.#hasStarted = true
        if (!isStopped) await victim.ask('cleanUp')
        // A clean-up does nothing unless there is a change.
        await this.#write(victim, 1, 10)
        if (!isStopped) this.#damage(harm)
        mayAbort = first === 'agent'
        if (first === 'agent') await victim.ask('get', Object.keys(this.#ledger))
        await victim.ask(first === 'agent' ? 'scrub' : first)
        mayAbort = false
        await this.#keepUsing(victim, harm)
      }
    } catch (error) {
      if (!(error instanceof Death)) throw error
      if (!mayAbort) return this.findings.add('sector', error.message)
      this.story.push('aborted')
      count(this.#figures, 'sector: aborted before it was known')
    }
    await this.#recover()
  }

  #open(victim: Victim, onCorruption: 'fail' | 'quarantine' = 'fail'): ReturnType<typeof victim.ask<'open'>> {
    return victim.ask('open', { dir: this.#dir, join: this.#peer.status().addresses, onCorruption })
  }

  #damage(harm: (typeof harms)[number]): void {
    const chance = this.#chance
    const sizeOf = (file: string): number => statSync(join(this.#dir, file)).size
    const tables = readdirSync(join(this.#dir, 'db')).flatMap((name) => (name.endsWith('.ldb') ? `db/${name}` : []))
    this.#file = chance.pick(tables.filter((file) => sizeOf(file) > 16 * sectorBytes).sort())
    const path = join(this.#dir, this.#file)
    const size = sizeOf(this.#file)
    const sectors = Math.floor(size / sectorBytes)
    // The filter and the index are at the end.
    const draw = (): number => (harm === 'zeros near the end' ? sectors - 1 - chance.below(4) : chance.below(sectors))
    const offsets = [...new Set(Array.from({ length: 1 + chance.below(3) }, () => sectorBytes * draw()))]
    if (harm === 'a truncation') truncateSync(path, chance.below(size))
    else if (harm === 'a flipped bit') for (const at of offsets) flipBit(path, at + chance.below(4000), chance.below(8))
    else
      for (const at of offsets)
        overwriteBytes(path, at, harm === 'noise' ? noise(chance, sectorBytes) : new Uint8Array(sectorBytes))
    this.story.push(`${harm} in ${this.#file} at ${offsets.join(', ')} of ${size}`)
  }

  async #write(victim: Victim, records: number, length: number): Promise<void> {
    const prefix = `later k/${Object.keys(this.#ledger).length}-`
    const bodies = Object.fromEntries(
      Array.from({ length: records }, (_, at) => [prefix + at, noise(this.#chance, length).toString('base64')]),
    )
    const { result = [] } = await victim.ask('set', bodies)
    for (const name of result) this.#ledger[name] = bodies[name] as string
  }

  async #keepUsing(victim: Victim, harm: (typeof harms)[number]): Promise<void> {
    // A merge may since have left the damage to the checksums of the rows.
    if (existsSync(join(this.#dir, this.#file))) await this.#expectReport(victim)
    const steps = [
      ...ownReaders.map((reader) => () => victim.ask(reader)),
      () => this.#write(victim, 30, 30_000),
      () => this.#servePeer(victim),
      // A row whose key has changed reads as absent until the check of the rows has found it.
      () => this.#read(victim, harm !== 'a flipped bit'),
    ]
    while (steps.length > 0) await steps.splice(this.#chance.below(steps.length), 1)[0]?.()
    await victim.ask('verify')
    if (this.#chance.chance(0.5)) await victim.ask('close')
  }

  /** An empty node joins through the damaged one. It must get all records, if only from the other. */
  async #servePeer(victim: Victim): Promise<void> {
    const { result: addresses = [] } = await victim.ask('addresses')
    await using newcomer = await openNode({ memory: true, join: addresses, observer: {} })
    const isComplete = (): boolean =>
      spaces.every((space) => (newcomer.replica.find(space)?.entries.count ?? 0) >= recordsPerSpace)
    for (const endMs = Date.now() + orderMs; !isComplete(); await sleep(100)) {
      await victim.ask('addresses')
      if (Date.now() > endMs) return this.findings.add('spread', 'a new node does not catch up')
    }
  }

  async #read(victim: Victim, isJudged: boolean): Promise<void> {
    const { result: bodies = {} } = await victim.ask('get', Object.keys(this.#ledger))
    count(this.#figures, 'records read beside a bad sector', Object.keys(bodies).length)
    for (const [name, body] of Object.entries(bodies))
      if (isJudged && body !== this.#ledger[name]) this.findings.add('silent', `${name} reads as "${body}"`)
    for (const space of spaces) {
      const { result } = await victim.ask('list', space)
      count(this.#figures, 'listings beside a bad sector', Number(result !== undefined))
      const written = Object.entries(this.#ledger).filter(([name]) => name.startsWith(`${space} `))
      if (isJudged && result !== undefined && !isDeepStrictEqual(result, Object.fromEntries(written)))
        this.findings.add('silent', `the listing of ${space} differs from the ledger`)
    }
  }

  async #expectReport(victim: Victim): Promise<void> {
    for (const endMs = Date.now() + reportMs; Date.now() < endMs; await sleep(100)) {
      if ((await victim.ask('hasReported', this.#file)).result === true) return
      if (!existsSync(join(this.#dir, this.#file))) return
    }
    this.findings.add('sector', `the node does not report ${this.#file}`)
  }

  /** Starts the node as it is. It must name a file that was masked, or that has aborted the last process. */
  async #restart(): Promise<void> {
    // If only its filter was corrupt, a merge may have replaced the table since.
    const wasMasked = [this.#file, `${this.#file}.corrupt`].every((file) => existsSync(join(this.#dir, file)))
    await using victim = new Victim()
    const { error } = await this.#open(victim)
    if (error === undefined) {
      if (this.story.includes('aborted')) await this.#expectReport(victim)
      else if (wasMasked) this.findings.add('sector', 'a start forgets the damage')
      return
    }
    // A wrong row in a well-formed block is known by its own checksum, and not by its file.
    const isNamed = [this.#file.replace('db/', ''), 'mismatch in a row'].some((text) => error.text.includes(text))
    if (!isNamed || !error.text.includes('--quarantine'))
      this.findings.add('sector', `a start does not name the file and the remedy: ${error.text}`)
  }

  async #recover(): Promise<void> {
    try {
      await this.#restart().catch((error: unknown) => {
        // The rows that a start loads may be those at which an agent's read has aborted.
        if (!(error instanceof Death) || !this.story.includes('aborted') || !this.#hasStarted) throw error
        count(this.#figures, 'sector: aborted twice')
        return this.#restart()
      })
      await using victim = new Victim()
      const { result, error } = await this.#open(victim, 'quarantine')
      if (result === undefined) return this.findings.add('sector', `a quarantine fails: ${error?.text}`)
      count(this.#figures, result.isNew ? 'sector: quarantined' : 'sector: repaired by rows')
      await victim.ask('scrub')
      await this.#expectLedger(victim)
    } catch (error) {
      if (!(error instanceof Death)) throw error
      this.findings.add('sector', error.message)
    }
  }

  async #expectLedger(victim: Victim): Promise<void> {
    const names = Object.keys(this.#ledger)
    count(this.#figures, 'acknowledged writes checked', names.length)
    for (const endMs = Date.now() + reportMs; ; await sleep(200)) {
      const { result = {} } = await victim.ask('get', names)
      const missing = names.filter((name) => result[name] !== this.#ledger[name])
      if (missing.length === 0) return
      if (Date.now() > endMs) return this.findings.add('acknowledged', `${missing.length} lack, such as ${missing[0]}`)
    }
  }
}

export async function runSectors(job: Job, progress: Progress): Promise<Report> {
  const figures: Counters = {}
  const violations: Violation[] = []
  const original = join(job.dir, 'original')
  const bodies = await createFleet(original, prng(job.seed))
  for (let point = 0; point < job.points; point++) {
    const dir = join(job.dir, `sector-${point}`)
    cpSync(original, dir, { recursive: true, preserveTimestamps: true })
    const peer = await openNode({ dir: join(dir, 'peer'), listen: 'ws://127.0.0.1:0', observer: {} })
    const trial = new Trial(join(dir, 'victim'), peer, bodies, prng(job.seed).fork(point), figures)
    try {
      await trial.run(firstReaders[point % firstReaders.length] as (typeof firstReaders)[number])
    } finally {
      await peer.close()
    }
    count(figures, 'bad sectors')
    progress({ 'bad sectors': 1 })
    for (const finding of trial.findings.list)
      violations.push({ ...finding, phase: job.phase, job: job.number, point: trial.story.join('; '), kept: dir })
    if (trial.findings.list.length === 0) rmSync(dir, { recursive: true, force: true })
  }
  rmSync(violations.length === 0 ? job.dir : original, { recursive: true, force: true })
  return { figures, violations }
}
