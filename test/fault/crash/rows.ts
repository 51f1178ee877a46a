/**
 * Wrong rows in a fleet of three. Rows of one table are altered on a stopped node, or a bit flips in a table of a
 * running one, while every running node is being written. All replicas must then come to equal the writers' ledgers,
 * and the other two must never report damage.
 *
 * The phase stands in for the timers of the scrub and the clean-up. It acts as an operator only where a derived row
 * is wrong under a valid checksum, which no check finds: it then rebuilds them as `skein doctor` does.
 */
import { readdirSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import { Level } from 'level'
import { retryWhileBusy } from '../../../src/base/async/timers.ts'
import { binaryString, fromBinaryString } from '../../../src/base/encoding/bytes.ts'
import { prng, type Prng } from '../../../src/base/prng.ts'
import type { RowRange } from '../../../src/base/row-interfaces.ts'
import { openNode, SkeinError, type SkeinNode, type SpaceHandle } from '../../../src/index.ts'
import { localKey, prefixRange, spaceRange, table } from '../../../src/replica/rows/row-keys.ts'
import type { Space } from '../../../src/replica/space.ts'
import { openLevelStore } from '../../../src/store/level.ts'
import { Findings } from './findings.ts'
import { flipBit } from './harm.ts'
import { count, type Counters, type Job, type Progress, type Report } from './jobs.ts'

const kinds = ['entry', 'flip', 'chunk', 'leaf', 'index', 'flip', 'branch', 'conflict', 'expiry', 'log'] as const
type Kind = Exclude<(typeof kinds)[number], 'flip'>
const derivedKinds: readonly Kind[] = ['index', 'conflict', 'expiry']
const alterations = ['gone back', 'vanished', 'unreadable'] as const

const recordsPerWriter = 40
/** Enough items of 1 kB for the directory of the log to have branches. */
const initialItems = 300
const expiringRecords = 5
/** Generous, because a repair backs off, and the machine may be busy. */
const healMs = 90_000

type Card = { status: string; body: string }
type Rows = Map<string, Uint8Array>

class Host {
  readonly dir: string
  node!: SkeinNode
  isUp = false
  /** The integrity events and halts that it has reported. */
  readonly alarms: string[] = []
  /** The ledger of its writer. Only acknowledged writes enter it. */
  readonly cards = new Map<string, Card>()
  readonly items: string[] = []
  added = 0
  writing: Promise<void> = Promise.resolve()
  #port = 0

  constructor(dir: string) {
    this.dir = dir
  }

  async start(seed?: Host): Promise<void> {
    this.node = await openNode({
      dir: this.dir,
      agent: `writer-${this.dir.at(-1)}`,
      listen: `ws://127.0.0.1:${this.#port}`,
      ...(seed && { join: seed.node.status().addresses }),
      observer: {
        broken: (error) => this.alarms.push(`halted: ${String(error)}`),
        event: (event) => {
          if (event.kind === 'sync' && event.event.kind === 'integrity') this.alarms.push(event.event.message)
        },
      },
    })
    this.#port = Number(new URL(this.node.status().addresses[0] as string).port)
    this.isUp = true
  }

  async stop(): Promise<void> {
    this.isUp = false
    await this.writing
    await this.node.close()
  }

  get space(): SpaceHandle {
    return this.node.space('s')
  }

  get stored(): Space {
    return this.node.replica.open('s')
  }

  rangeOf(kind: Kind): RowRange {
    const { number } = this.stored
    return kind === 'conflict' ? prefixRange(localKey(`conflict/${number}/`)) : spaceRange(table[kind], number)
  }

  async rows(kind: Kind): Promise<Rows> {
    await this.node.flush()
    const pages = await Array.fromAsync(this.node.store.range(this.rangeOf(kind)))
    return new Map(pages.flat().map(([key, row]) => [binaryString(key), row]))
  }
}

class Trial {
  readonly hosts: readonly [Host, Host, Host]
  readonly figures: Counters = {}
  readonly findings = new Findings()
  readonly #chance: Prng
  readonly #job: Job
  #victim: Host | undefined

  constructor(job: Job) {
    this.#job = job
    this.#chance = prng(job.seed)
    this.hosts = [0, 1, 2].map((at) => new Host(join(job.dir, `node-${at}`))) as [Host, Host, Host]
  }

  /** Random, so that compression leaves it as it is. */
  #text(length: number): string {
    return Buffer.from(Array.from({ length: 0.75 * length }, () => this.#chance.below(256))).toString('base64')
  }

  async setUp(): Promise<void> {
    const [first, second] = this.hosts
    await first.start()
    await first.space.createIndex({ prefix: 'card/', fields: ['status'] })
    first.items.push(...Array.from({ length: initialItems }, () => this.#text(1000)))
    await Promise.all(first.items.map((item) => first.space.log('log').append(item)))
    for (let n = 0; n < expiringRecords; n++) await first.space.record(`expiring/${n}`).set({ n }, { ttlMs: 1e9 })
    for (const host of this.hosts.slice(1)) await host.start(first)
    await this.#synced()
    await Promise.all([first, second].map(({ space }, owner) => space.record('disputed').set({ owner })))
    for (const host of this.hosts) for (let n = 0; n < recordsPerWriter; n++) await this.#write(host)
  }

  async #synced(): Promise<void> {
    for (const { node } of this.hosts) await node.synced({ peers: 2, timeoutMs: healMs })
  }

  async #count(host: Host): Promise<void> {
    await host.space.counter('total').incr(1)
    host.added++
  }

  async #write(host: Host): Promise<void> {
    const chance = this.#chance
    const key = `card/${this.hosts.indexOf(host)}/${chance.below(recordsPerWriter)}`
    const roll = chance.below(8)
    try {
      if (roll === 0) {
        const item = this.#text(1000)
        await host.space.log('log').append(item)
        host.items.push(item)
      } else if (roll >= 6) await this.#count(host)
      else if (roll === 1 && host !== this.#victim) {
        // Until a vanished row is noticed, its node takes a deletion of the entry for one that changes nothing.
        await host.space.delete(key)
        host.cards.delete(key)
      } else {
        const card = { status: chance.pick(['todo', 'done']), body: this.#text(200) }
        await host.space.record(key).set(card)
        host.cards.set(key, card)
      }
      count(this.figures, 'acknowledged writes checked')
    } catch (error) {
      if (isRefusal(error) && host === this.#victim) count(this.figures, 'writes refused until a repair')
      else this.findings.add('heal', `a write of ${key} failed: ${String(error)}`)
    }
  }

  /** Damages one node and waits for its repair. Returns what was done. */
  async strike(kind: (typeof kinds)[number]): Promise<string> {
    const victim = this.#chance.pick(this.hosts)
    const over = new AbortController()
    const writers = this.hosts.map(async (host) => {
      while (!over.signal.aborted) {
        if (host.isUp) await (host.writing = this.#write(host))
        await sleep(20)
      }
    })
    let action: string
    try {
      action = kind === 'flip' ? await this.#flip(victim) : await this.#alter(victim, kind)
      if (this.#job.inject !== 'no-scrub') await victim.node.scrub()
      await this.#eventually(async () => (victim.stored.damage.isPresent ? ['the repair does not end'] : []))
    } finally {
      over.abort()
      await Promise.all(writers)
    }
    await this.#eventually(async () => (await Promise.all(this.hosts.map((host) => this.#differences(host)))).flat())
    await retryWhileBusy(() => victim.node.cleaner.run())
    for (const { message } of (await victim.node.scrub()).corruptions)
      this.findings.add('heal', `it remains: ${message}`)
    for (const host of this.hosts) {
      for (const alarm of host.alarms.splice(0))
        if (host !== victim || alarm.startsWith('halted')) this.findings.add('spread', `${host.dir}: ${alarm}`)
    }
    this.#victim = undefined
    return `${action} on ${victim.dir}`
  }

  async #flip(victim: Host): Promise<string> {
    const chance = this.#chance
    await victim.node.flush()
    await retryWhileBusy(() => victim.node.cleaner.run())
    const texts = this.hosts.flatMap(({ cards, items }) => [
      ...items.slice(-20),
      ...[...cards.values()].map(({ body }) => body),
    ])
    const db = join(victim.dir, 'db')
    const tables = readdirSync(db).flatMap((name) => (name.endsWith('.ldb') ? join(db, name) : []))
    const places = tables.flatMap((path) => {
      const bytes = readFileSync(path)
      const offsets = texts.flatMap((text) => [
        bytes.indexOf(text.slice(90, 130)),
        bytes.lastIndexOf(text.slice(90, 130)),
      ])
      return offsets.filter((at) => at >= 0).map((at) => ({ path, at }))
    })
    this.#victim = victim
    for (let left = 3; left > 0; left--) {
      const { path, at } = chance.pick(places)
      flipBit(path, at + chance.below(40), chance.below(8))
    }
    const isCleanedUp = chance.chance(0.5)
    if (isCleanedUp) await retryWhileBusy(() => victim.node.cleaner.run())
    return `flipped bits${isCleanedUp ? ' and a clean-up' : ''}`
  }

  async #alter(victim: Host, kind: Kind): Promise<string> {
    const chance = this.#chance
    const other = this.hosts.find((host) => host !== victim) as Host
    const account = `account/${chance.uint32()}`
    await other.space.record(account).set({ balance: 100 })
    await this.#count(victim)
    await this.#synced()
    const old = await victim.rows(kind)
    await other.space.record(account).set({ balance: 40 })
    await this.#count(victim)
    await sleep(300)
    await this.#synced()
    const now = await victim.rows(kind)
    await victim.stop()
    this.#victim = victim

    // Going back includes the rows that have since been added or removed.
    const changed = [...new Set([...old.keys(), ...now.keys()])].filter(
      (key) => !isDeepStrictEqual(old.get(key), now.get(key)),
    )
    const how = chance.pick(alterations.slice(changed.length > 0 ? 0 : 1))
    const keys = Array.from({ length: 1 + chance.below(3) }, () =>
      chance.pick(how === 'gone back' ? changed : [...now.keys()]),
    )
    if (how === 'unreadable') await garble(victim.dir, keys)
    else await overwrite(victim.dir, keys, how === 'gone back' ? old : new Map())
    if (kind === 'entry')
      await overwrite(
        victim.dir,
        [...old.keys()].filter((key) => key.endsWith(account) || key.endsWith('total')),
        old,
      )

    await victim.start()
    if (derivedKinds.includes(kind) && how !== 'unreadable' && this.#job.inject !== 'no-scrub')
      await victim.node.integrity.rebuild(victim.stored)
    if (kind === 'entry') {
      await this.#addOne(victim, account)
      await this.#count(victim).catch((error: unknown) => {
        if (!isRefusal(error)) throw error
      })
    }
    return `${keys.length} ${kind} rows ${how}`
  }

  /** The accounts to which a node has added 1, by reading a row that had gone back from 40 to 100. */
  readonly #accounts: string[] = []

  async #addOne({ space }: Host, account: string): Promise<void> {
    try {
      const { balance } = space.record(account).get().value as { balance: number }
      await space.record(account).set({ balance: balance + 1 })
      this.#accounts.push(account)
      count(this.figures, 'values computed from a wrong row', Number(balance === 100))
    } catch (error) {
      if (!isRefusal(error) && !(error instanceof TypeError)) throw error
    }
  }

  async #differences(host: Host): Promise<string[]> {
    const { space, dir } = host
    const differences: string[] = []
    const expectEqual = (what: string, found: unknown, wanted: unknown): void => {
      if (!isDeepStrictEqual(found, wanted)) differences.push(`${dir}: ${what} differs from the ledgers`)
    }
    const cards = this.hosts.flatMap((each) => [...each.cards])
    const query = async (where?: { status: string }): Promise<unknown> => {
      const { rows } = await space.query({ prefix: 'card/', ...(where && { where }), limit: 1000 })
      return new Map(rows.map(({ key, value }) => [key, { ...(value as Card) }]))
    }
    expectEqual('the listing', await query(), new Map(cards))
    for (const status of ['todo', 'done'])
      expectEqual('the index', await query({ status }), new Map(cards.filter(([, card]) => card.status === status)))
    expectEqual(
      'the log',
      space.log('log').get().value.map(String).sort(),
      this.hosts.flatMap(({ items }) => items).sort(),
    )
    const added = this.hosts.reduce((sum, each) => sum + each.added, 0)
    expectEqual('the counter', space.counter('total').get().value, added)
    expectEqual('the number of expiry rows', (await host.rows('expiry')).size, expiringRecords)
    const isDisputed = (key: string): boolean => host.node.conflictsOn(host.stored, key).length > 0
    expectEqual('the conflict', isDisputed('disputed'), true)
    for (const account of this.#accounts) {
      const { balance } = space.record(account).get().value as { balance: number }
      expectEqual(`${account}, which has no conflict,`, isDisputed(account) ? 41 : balance, 41)
    }
    // History may lack the deltas whose rows were lost, but must not fail.
    await host.node.history(host.stored, 'log')
    if (differences.length > 0) return differences
    const { spaces } = await host.node.verify({ timeoutMs: 1000 })
    return spaces.flatMap(({ equal }) => (equal ? [] : `${dir}: verify does not say equal`))
  }

  async #eventually(problems: () => Promise<readonly string[]>): Promise<void> {
    const endMs = Date.now() + (this.#job.inject === undefined ? healMs : 5_000)
    for (; ; await sleep(200)) {
      const found = await problems().catch((error: unknown) => [String(error)])
      if (found.length === 0) return
      if (Date.now() > endMs) return found.forEach((problem) => this.findings.add('heal', problem))
    }
  }
}

function isRefusal(error: unknown): boolean {
  return error instanceof SkeinError && error.retryable
}

/** Gives rows the values that they have in `rows`, with valid checksums. */
async function overwrite(dir: string, keys: readonly string[], rows: Rows): Promise<void> {
  await using store = await openLevelStore({ dir })
  const batch = store.batch()
  for (const key of keys) {
    const row = rows.get(key)
    if (row === undefined) batch.del(fromBinaryString(key))
    else batch.put(fromBinaryString(key), row)
  }
  await store.write(batch)
}

/** Leaves rows with wrong checksums in valid files, as a merge of tables does after a bit has flipped. */
async function garble(dir: string, keys: readonly string[]): Promise<void> {
  await using db = new Level<Uint8Array, Uint8Array>(join(dir, 'db'), { keyEncoding: 'view', valueEncoding: 'view' })
  for (const key of new Set(keys)) {
    const row = await db.get(fromBinaryString(key))
    if (row !== undefined) await db.put(fromBinaryString(key), row.with(0, (row[0] as number) ^ 1))
  }
}

export async function runRows(job: Job, progress: Progress): Promise<Report> {
  const trial = new Trial(job)
  let point = 'the start'
  try {
    await trial.setUp()
    for (let at = 0; at < job.points && trial.findings.list.length === 0; at++) {
      point = await trial.strike(kinds[at % kinds.length] as (typeof kinds)[number])
      count(trial.figures, 'damaged nodes')
      progress({ 'damaged nodes': 1 })
    }
  } finally {
    for (const host of trial.hosts) if (host.isUp) await host.stop()
  }
  const violations = trial.findings.list.map((finding) => ({
    ...finding,
    phase: job.phase,
    job: job.number,
    point,
    kept: job.dir,
  }))
  if (violations.length === 0) rmSync(job.dir, { recursive: true, force: true })
  return { figures: trial.figures, violations }
}
