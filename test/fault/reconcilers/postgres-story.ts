/**
 * The reconciler of examples/postgres-roles, on daemons with a worker process each, against a real PostgreSQL. Whether
 * a phase ends well is judged by the server's catalog alone. The story makes no decision.
 */
import { fork, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import connectToPostgres, { type Sql } from 'postgres'
import { reconcileRoles } from '../../../examples/postgres-roles/roles.ts'
import type { SkeinClient } from '../../../packages/client/index.ts'
import { cluster, type Cluster } from '../../../packages/testing/cluster/index.ts'
import { prng } from '../../../src/base/prng.ts'
import { postgres } from '../../support/postgres.ts'
import { quickTiming } from './messages.ts'

export interface StoryOptions {
  readonly nodes: number
  readonly seed: number
  /** Rounds start for this long. There is always one. */
  readonly minutes: number
  /** Leaves out what takes minutes: a listing hangs only briefly, and a worker is killed while it is idle. */
  readonly isShort: boolean
}

interface Role {
  readonly login: boolean
  /** Sorted. */
  readonly groups: readonly string[]
}

const groups = ['audit', 'payroll', 'readers']
const fullAccess: Role = { login: true, groups }
/** What the larger and the smaller side of a partition make of one role with full access, and what must remain. */
const sharedChanges: readonly (readonly [larger: Role, smaller: Role | undefined, merged: Role])[] = [
  [
    { login: true, groups: ['audit', 'readers'] },
    { login: false, groups },
    { login: false, groups: ['audit', 'readers'] },
  ],
  [
    { login: true, groups: ['audit'] },
    { login: true, groups: ['payroll', 'readers'] },
    { login: true, groups: [] },
  ],
  [{ login: false, groups }, undefined, { login: false, groups: [] }],
]
/** Exceeds the default limit of repairs, so that an empty list is escalated. */
const roleCount = 12
const revocationTargetMs = 5_000
/** Covers the lease of a killed worker, twice. */
const settleMs = 75_000
const listTimeoutMs = 120_000
/** Long enough for a side to observe a change, wait out its grace period, and undo it. */
const undoMs = quickTiming.everyMs + quickTiming.graceMs + 1_500

/** Returns the violations, of which the first ends the story. */
export async function postgresStory(options: StoryOptions): Promise<readonly string[]> {
  await using stack = new AsyncDisposableStack()
  const dir = mkdtempSync(join(tmpdir(), 'skein-roles-'))
  stack.defer(() => rmSync(dir, { recursive: true, force: true }))
  const { url } = stack.use(await postgres.start(dir))
  const sql = connectToPostgres(url, { onnotice: () => undefined })
  stack.defer(() => sql.end({ timeout: 0 }))
  const fleet = stack.use(await cluster(options.nodes, { processes: true }))
  const story = stack.use(new Story(options, fleet, sql, url))
  try {
    await story.run()
    return []
  } catch (error) {
    return [`${options.nodes} daemons, seed ${options.seed}: ${error instanceof Error ? error.message : String(error)}`]
  }
}

class Story implements Disposable {
  readonly #options: StoryOptions
  readonly #fleet: Cluster<SkeinClient>
  readonly #sql: Sql
  readonly #url: string
  readonly #random: ReturnType<typeof prng>
  readonly #workers: ChildProcess[] = []
  readonly #desired = new Map<string, Role>()
  /** The server processes that are stopped in the middle of a listing. */
  readonly #frozen: number[] = []
  #names = 0

  constructor(options: StoryOptions, fleet: Cluster<SkeinClient>, sql: Sql, url: string) {
    this.#options = options
    this.#fleet = fleet
    this.#sql = sql
    this.#url = url
    this.#random = prng(options.seed * 10 + options.nodes)
  }

  async run(): Promise<void> {
    const endMs = Date.now() + this.#options.minutes * 60_000
    await this.#sql.unsafe(`
      ${groups.map((group) => `create role ${group};`).join(' ')}
      create role stranger login in role payroll;
      create schema fault;
      create table fault.state as select false as is_hidden;
      create view fault.pg_roles as select * from pg_catalog.pg_roles where not (select is_hidden from fault.state)`)
    this.#desired.set('stranger', { login: true, groups: ['payroll'] })
    // Daemons that create a space at the same moment are another suite's subject.
    for (const space of ['quick', 'defaults']) await this.#node(0).space(space).record('about').set({ space })
    await this.#fleet.converged()
    await Promise.all(this.#fleet.nodes.map((_, at) => this.#startWorker(at)))
    let rounds = 0
    do {
      await this.#hire()
      await this.#partition()
      await this.#changeByHand()
      await this.#emptyList()
      if (rounds === 0) await this.#revokeWithDefaults()
      await this.#hangingList()
      await this.#killWorker()
      rounds += 1
    } while (Date.now() < endMs)
    await this.#fleet.converged()
    await this.#settle('the story')
    await this.#checkEscalations()
    this.#report(`after ${rounds} rounds, pg_roles equals the desired state of ${this.#desired.size} roles`)
  }

  /** Restores the number of roles and their access, in batches that need no approval. */
  async #hire(): Promise<void> {
    for (const name of this.#staff()) await this.#want(this.#below(this.#options.nodes), name, fullAccess)
    while (this.#staff().length < roleCount) {
      const count = Math.min(roleCount / 2, roleCount - this.#staff().length)
      for (let at = 0; at < count; at++) await this.#want(0, `staff_${this.#names++}`, fullAccess)
      await this.#settle('hiring')
    }
    await this.#settle('hiring')
    await this.#fleet.converged()
  }

  /** Each side of a partition revokes a grant, deletes a role and creates one. Both change some others. */
  async #partition(): Promise<void> {
    const ids = await Promise.all(this.#fleet.nodes.map(async (node) => (await node.status()).node))
    // Of two hosts, the one with the higher id is the smaller side.
    const smaller = ids.length === 2 ? ids.indexOf(ids.toSorted()[1] ?? '') : this.#below(ids.length)
    const larger = (smaller + 1) % ids.length
    const mode = this.#below(2) === 0 ? 'reset' : 'blackhole'
    const staff = this.#shuffled(this.#staff())
    await this.#fleet.partition([smaller], { mode })
    const changed = new Map<string, number>()
    for (const side of [smaller, larger]) {
      const [revoked = '', deleted = ''] = staff.splice(0, 2)
      const created = `staff_${this.#names++}`
      await this.#want(side, revoked, this.#lesserAccess())
      await this.#want(side, deleted, undefined)
      await this.#want(side, created, fullAccess)
      for (const name of [revoked, deleted, created]) changed.set(name, side)
    }
    for (const [atLarger, atSmaller, merged] of sharedChanges) {
      const name = staff.pop() ?? ''
      await this.#want(larger, name, atLarger)
      await this.#want(smaller, name, atSmaller)
      this.#desired.set(name, merged)
    }
    const applied = new Set<string>()
    const undone = new Set<string>()
    const watch = async (): Promise<void> => {
      const wrong = await this.#wrongRoles()
      for (const [name, side] of changed) {
        if (!wrong.has(name) && undone.has(name)) throw new Error(`the sides undid each other in turn: ${name}`)
        if (!wrong.has(name)) applied.add(name)
        else if (applied.has(name) && side === larger) throw new Error(`the smaller side undid ${wrong.get(name)}`)
        else if (applied.has(name)) undone.add(name)
      }
    }
    await until(settleMs, async () => {
      await watch()
      return [...changed.keys()].flatMap((name) => (applied.has(name) ? [] : `in a partition, ${name} was not changed`))
    })
    const endMs = Date.now() + (this.#options.isShort ? 1 : 3) * undoMs
    for (; Date.now() < endMs; await sleep(100)) await watch()
    await this.#fleet.heal()
    const tookMs = await this.#settle('a partition')
    await this.#fleet.converged()
    this.#report(
      `partition (${mode}): the larger side undid ${undone.size} of 3 changes; right ${tookMs} ms after healing`,
    )
  }

  async #changeByHand(): Promise<void> {
    const whole = this.#staff().filter((name) => this.#desired.get(name) === fullAccess)
    const [dropped = '', locked = ''] = this.#shuffled(whole)
    const granted = this.#staff().find((name) => this.#desired.get(name) !== fullAccess) ?? ''
    await this.#sql.unsafe(`drop role ${dropped}; alter role ${locked} nologin; grant payroll to ${granted}`)
    this.#report(`3 changes by hand were reverted in ${await this.#settle('changes by hand')} ms`)
    // The third change by hand to one role would rightly be escalated, so these roles are replaced.
    for (const name of [dropped, locked, granted]) {
      await this.#want(this.#below(this.#options.nodes), name, undefined)
      await this.#want(this.#below(this.#options.nodes), `staff_${this.#names++}`, fullAccess)
    }
    await this.#settle('replacing roles')
  }

  async #emptyList(): Promise<void> {
    await this.#sql`update fault.state set is_hidden = true`
    await until(settleMs, async () => ((await this.#escalated()).length > 0 ? [] : ['an empty list was not escalated']))
    const wrong = await this.#wrongRoles()
    if (wrong.size > 0) throw new Error(`an empty list changed ${[...wrong.values()].join('; ')}`)
    await this.#sql`update fault.state set is_hidden = false`
    await this.#checkEscalations()
    this.#report('an empty list was escalated, changed nothing, and needed no decision once it had ended')
  }

  /** Stops the server process of a listing, so that its query neither answers nor fails. */
  async #hangingList(): Promise<void> {
    await this.#sql.begin(async (tx) => {
      await tx`lock table fault.state`
      // The next sweep must be among the listings that wait.
      await sleep(quickTiming.everyMs + 500)
      await until(settleMs, async () => {
        const waiting = await this.#sql<{ pid: number }[]>`
          select pid from pg_locks where relation = 'fault.state'::regclass and not granted`
        this.#frozen.push(...waiting.map(({ pid }) => pid))
        return waiting.length > 0 ? [] : ['no sweep listed the roles']
      })
      for (const pid of this.#frozen) process.kill(pid, 'SIGSTOP')
    })
    const [revoked = '', locked = ''] = this.#shuffled(
      this.#staff().filter((name) => this.#desired.get(name) === fullAccess),
    )
    await this.#want(0, revoked, this.#lesserAccess())
    // Only a sweep finds this change.
    await this.#sql.unsafe(`alter role ${locked} nologin`)
    if (this.#options.isShort) this.#thaw()
    const tookMs = await this.#settle('a hanging list', listTimeoutMs + settleMs)
    this.#thaw()
    await this.#want(0, locked, undefined)
    await this.#settle('a deletion')
    this.#report(`a listing hung; right ${tookMs} ms later`)
  }

  async #killWorker(): Promise<void> {
    const { nodes, isShort } = this.#options
    const victim = this.#below(nodes)
    const kill = async (): Promise<void> => {
      const worker = this.#workers[victim] as ChildProcess
      worker.kill('SIGKILL')
      await once(worker, 'exit')
    }
    if (isShort) await sleep(1_000).then(kill)
    for (const name of this.#shuffled(this.#staff()).slice(0, 6))
      await this.#want(this.#below(nodes), name, this.#below(4) === 0 ? undefined : this.#lesserAccess())
    // The repairs begin half a second after the changes.
    if (!isShort) await sleep(400 + this.#below(400)).then(kill)
    this.#report(`a worker was killed; right ${await this.#settle('a killed worker')} ms later`)
    if (!isShort) await this.#startWorker(victim)
  }

  async #revokeWithDefaults(): Promise<void> {
    const times: number[] = []
    const steps = [fullAccess, this.#lesserAccess(), fullAccess, this.#lesserAccess(), undefined]
    for (const role of this.#options.isShort ? steps.slice(2) : steps) {
      if (role === undefined) times.push(await this.#revokeDuringGrant('contractor'))
      const startMs = Date.now()
      await this.#want(this.#below(this.#options.nodes), 'contractor', role, 'defaults')
      await this.#settle('a change with the default settings')
      if (role !== fullAccess) times.push(Date.now() - startMs)
    }
    this.#report(`with the default settings, revocations reached PostgreSQL in ${times.join(', ')} ms`)
    if (Math.max(...times) > revocationTargetMs) throw new Error(`a revocation took over ${revocationTargetMs} ms`)
  }

  /** Takes back a grant while PostgreSQL is executing it, and returns for how long it was in force. */
  async #revokeDuringGrant(name: string): Promise<number> {
    const before = this.#desired.get(name)
    const lock = 'lock table pg_auth_members in share mode'
    await this.#sql.begin(async (tx) => {
      await tx.unsafe(lock)
      await this.#want(this.#below(this.#options.nodes), name, fullAccess, 'defaults')
      await until(settleMs, async () => {
        const waiting =
          await this.#sql`select from pg_locks where relation = 'pg_auth_members'::regclass and not granted`
        return waiting.length > 0 ? [] : ['no repair made the grant']
      })
      await this.#want(this.#below(this.#options.nodes), name, before, 'defaults')
      // The observation of this change begins after half a second, and must find the grant still absent.
      await sleep(1_500)
    })
    // This lock is granted once the repair has committed.
    await this.#sql.begin((tx) => tx.unsafe(lock))
    return this.#settle('a revocation during a repair')
  }

  async #want(node: number, name: string, role: Role | undefined, space = 'quick'): Promise<void> {
    const { roles } = reconcileRoles(this.#node(node).space(space), this.#sql, space === 'quick' ? quickTiming : {})
    if (role === undefined) {
      this.#desired.delete(name)
      return roles.deleteDesired(name)
    }
    this.#desired.set(name, role)
    const grants = Object.fromEntries(role.groups.map((group) => [group, true]))
    await roles.setDesired(name, { login: role.login, ...(role.groups.length > 0 && { grants }) })
  }

  /** Describes each role that differs from its desired state, by name. */
  async #wrongRoles(): Promise<ReadonlyMap<string, string>> {
    const rows = await this.#sql<(Role & { name: string })[]>`
      select rolname as name, rolcanlogin as login,
        array(select roleid::regrole::text from pg_auth_members where member = r.oid order by 1) as groups
      from pg_catalog.pg_roles r where rolname !~ '^pg_' and rolname <> all(${['postgres', ...groups]})`
    const found = new Map(rows.map(({ name, ...role }) => [name, role]))
    const wrong = new Map<string, string>()
    for (const name of new Set([...found.keys(), ...this.#desired.keys()])) {
      const [actual, desired] = [found.get(name) ?? null, this.#desired.get(name) ?? null]
      if (!isDeepStrictEqual(actual, desired))
        wrong.set(name, `${name}: it is ${JSON.stringify(actual)}, and should be ${JSON.stringify(desired)}`)
    }
    return wrong
  }

  /** Waits until `pg_roles` equals the desired state, and returns how long that took. */
  async #settle(phase: string, timeoutMs = settleMs): Promise<number> {
    const startMs = Date.now()
    await until(timeoutMs, async () =>
      [...(await this.#wrongRoles()).values()].map((text) => `after ${phase}, ${text}`),
    )
    return Date.now() - startMs
  }

  async #escalated(): Promise<readonly string[]> {
    const pages = ['quick', 'defaults'].map((space) => this.#node(0).space(space).tasks.list({ state: 'escalated' }))
    return (await Promise.all(pages)).flatMap(({ tasks }) =>
      tasks.map(({ id, summary }) => `${id} awaits a decision: ${summary}`),
    )
  }

  #checkEscalations(): Promise<void> {
    return until(settleMs, () => this.#escalated())
  }

  async #startWorker(at: number): Promise<void> {
    const args = [this.#fleet.url(at), this.#fleet.token(at), this.#url]
    const worker = fork(join(import.meta.dirname, 'postgres-worker.ts'), args)
    this.#workers[at] = worker
    await once(worker, 'message', { signal: AbortSignal.timeout(60_000) })
  }

  #staff(): string[] {
    return [...this.#desired.keys()].filter((name) => name.startsWith('staff_'))
  }

  /** Returns access without `payroll`. */
  #lesserAccess(): Role {
    return { login: this.#below(3) > 0, groups: groups.filter((group) => group !== 'payroll' && this.#below(2) === 0) }
  }

  #node(at: number): SkeinClient {
    return this.#fleet.nodes[at] as SkeinClient
  }

  #below(count: number): number {
    return this.#random.uint32() % count
  }

  #shuffled(names: readonly string[]): string[] {
    const ranked = names.map((name) => [this.#random.uint32(), name] as const)
    return ranked.sort(([a], [b]) => a - b).map(([, name]) => name)
  }

  #report(line: string): void {
    process.stdout.write(`  ${Math.round(performance.now() / 1_000)} s, ${this.#options.nodes} daemons: ${line}\n`)
  }

  #thaw(): void {
    for (const pid of this.#frozen.splice(0)) process.kill(pid, 'SIGCONT')
  }

  [Symbol.dispose](): void {
    this.#thaw()
    for (const worker of this.#workers) worker.kill('SIGKILL')
  }
}

/** Waits until `problems` returns none. Throws them after the timeout. */
async function until(timeoutMs: number, problems: () => Promise<readonly string[]>): Promise<void> {
  for (const endMs = Date.now() + timeoutMs; ; await sleep(100)) {
    const left = await problems()
    if (left.length === 0) return
    if (Date.now() > endMs) throw new Error(left.join('\n'))
  }
}
