/** A few replicas that find conflicts, with deltas carried between them by hand: for the tests of merging. */
import { SkeinError } from '../../../src/base/errors.ts'
import { cellKey, type ChangeSet } from '../../../src/crdt/change.ts'
import type { Sibling } from '../../../src/crdt/merge-cell.ts'
import type { OriginId, Vector } from '../../../src/crdt/dot.ts'
import type { Delta } from '../../../src/crdt/delta.ts'
import type { CrdtType } from '../../../src/crdt/type.ts'
import { record } from '../../../src/crdt/types/record.ts'
import { typeOf } from '../../../src/crdt/types/all-types.ts'
import type { Choice } from '../../../src/conflicts/record/choice.ts'
import type { Conflict } from '../../../src/conflicts/decide/evidence.ts'
import type { WorkflowDeclaration } from '../../../src/conflicts/decide/policy.ts'
import { jobNames, roundOf, type ProposalInput } from '../../../src/conflicts/record/case-queue.ts'
import { declareRules, type RuleDeclaration } from '../../../src/conflicts/rule-set.ts'
import type { CustomFunctions, Meeting } from '../../../src/conflicts/rules/custom.ts'
import { caseIdOf } from '../../../src/conflicts/keys.ts'
import { joinRule, noCells } from '../../../src/replica/adoption.ts'
import { Conflicts, findingRows, type WorkflowEvent } from '../../../src/conflicts/conflicts.ts'
import type { ConflictEvent } from '../../../src/conflicts/record/case-events.ts'
import type { QueueChange } from '../../../src/conflicts/decide/space-cases.ts'
import type { ConflictCapabilities, ConflictJob } from '../../../src/conflicts/decide/conflict-jobs.ts'
import { taskEntry } from '../../../src/conflicts/decide/questions.ts'
import type { JobOutcome } from '../../../src/conflicts/record/marks.ts'
import { beginAttempt, endAttempt } from '../../../src/tasks/attempts.ts'
import { phaseOf } from '../../../src/tasks/phase.ts'
import { parseTask, type AttemptEnd } from '../../../src/tasks/task.ts'
import { entryKeyOf, spaceRange, table } from '../../../src/replica/row-keys.ts'
import type { Replica } from '../../../src/replica/replica.ts'
import { buildIndexes } from '../../../packages/testing/sim/indexes.ts'
import { MapRows, cellsOf, commit, openReplica } from '../replica/rows.test-kit.ts'
import type { Space } from '../../../src/replica/space.ts'
import { headOf, positionsOf } from '../../../src/replica/positions.ts'

export const startMs = 1_800_000_000_000

/** Every delta of a history, with all that its writer had seen. */
export interface Written {
  readonly delta: Delta
  readonly seen: Vector
}

/** The work of a site outside: it tells a target, asks a resolver about a revision, or runs an action under a key. */
export type Errand =
  | ({ readonly kind: 'notify' } & ConflictJob)
  | { readonly kind: 'ask' | 'run'; readonly name: string; readonly key: string }

export type ErrandOutcome =
  | JobOutcome
  | {
      readonly kind: 'proposed'
      readonly proposal: ProposalInput
      readonly agent: string
      readonly reason: string | undefined
    }

/** True where both changes put a status of `doing` somewhere. */
function areBothDoing({ changes }: Meeting): boolean {
  return changes.every(({ writes }) =>
    writes.some(({ path, value }) => JSON.stringify(path) === '["status"]' && value === 'doing'),
  )
}

/** As a node has them, without the room of their own. */
const functions: CustomFunctions = {
  has: (name, version) => ['both-doing', 'broken'].includes(name) && version === 1,
  run: (name, _, meetings) => {
    if (name === 'broken') throw new Error('it is broken')
    return meetings.map(areBothDoing)
  },
}

export class Site {
  readonly number: number
  readonly node: string
  rows: MapRows = new MapRows()
  replica: Replica
  space: Space
  conflicts: Conflicts
  readonly events: ConflictEvent[] = []
  readonly failures: string[] = []
  /** Why the last write was refused, if it was. */
  refused: SkeinError | undefined = undefined
  /** What it is to do outside. */
  readonly jobs: ConflictJob[] = []
  /** It is gone: nobody counts on it. */
  isDown: boolean = false
  #abilities: ConflictCapabilities | undefined
  #surveys = false
  readonly #history: History

  constructor(history: History, number: number) {
    this.number = number
    this.#history = history
    this.node = String.fromCharCode(97 + number).repeat(16)
    ;[this.replica, this.conflicts] = this.#open()
    this.space = this.replica.open('s')
  }

  #open(): [Replica, Conflicts] {
    const history = this.#history
    this.#abilities = history.abilities
    const replica: Replica = openReplica(this.rows, this.node, {
      changed: (event) => {
        if (event.kind !== 'applied') return
        if (event.own) {
          const seen = new Map(event.space.vector)
          history.written.push({ delta: event.delta, seen })
        }
        conflicts.applied(event, history.nowMs)
      },
    })
    const conflicts = new Conflicts({
      replica,
      rows: this.rows,
      node: this.node,
      holders: () => history.sites.filter((site) => site !== this && !site.isDown).map(({ node }) => node),
      event: (event) => this.events.push(event),
      abilities: history.abilities,
      workflow: (event) => this.#workflow(event),
      custom: functions,
      failed: (error) => this.failures.push(error.message),
    })
    return [replica, conflicts]
  }

  #workflow(event: WorkflowEvent): void {
    if (event.kind === 'job') this.jobs.push(event.job)
    if (event.kind === 'survey') this.#surveys = true
  }

  /** Looks at every case again, as a node does once rows have been read. */
  survey(): void {
    if (!this.#surveys) return
    this.#surveys = false
    this.buildIndexes()
    for (const id of this.ids()) this.conflicts.jobs.look(this.space, id, this.conflicts.cases(this.space).read(id))
  }

  buildIndexes(): void {
    buildIndexes(this.space, (range) => this.rows.list(range))
  }

  /** Comes back from everything that this site was to do outside. */
  back(outcome: (errand: Errand) => ErrandOutcome): Errand[] {
    const told = this.jobs.splice(0).map((job) => ({ kind: 'notify', ...job }) as const)
    const { nowMs } = this.#history
    for (const job of told) this.conflicts.jobs.back([job], outcome(job) as JobOutcome, nowMs)
    return [...told, ...this.#work(outcome)]
  }

  #can(what: string | undefined, name: string): boolean {
    const { actions, resolvers } = this.#abilities ?? {}
    return !this.isDown && (what === 'action' ? actions : resolvers)?.has(name) === true
  }

  /** Works on the tasks for its resolvers and actions, as `src/node/conflicts/outside-work.ts` does. The first site that is able gets a task. */
  #work(outcome: (errand: Errand) => ErrandOutcome): Errand[] {
    const done: Errand[] = []
    const { nowMs } = this.#history
    for (const entryKey of this.keys()) {
      const [, what, name = ''] = /^task\/skein:(action|resolver):([^/]+)/.exec(entryKey) ?? []
      const isFirst = this.#history.sites.find((site) => site.#can(what, name)) === this
      const task = isFirst && parseTask(record.read(this.space.entry(entryKey).cells(record.id)))
      const phase = task && phaseOf(task)
      if (!task || !phase || phase.kind !== 'open' || (phase.last?.end?.at ?? 0) + phase.waitMs > nowMs) continue
      const { conflict, key } = task.inputs[0] as { readonly conflict: string; readonly key: string }
      const errand = { kind: what === 'action' ? 'run' : 'ask', name, key } as const
      const came = outcome(errand)
      done.push(errand)
      const isGood = came.kind === 'done' || came.kind === 'proposed'
      const mark = errand.kind === 'run' ? jobNames.run(key) : jobNames.ask(name, key)
      const result = came.kind === 'proposed' ? null : (came.result ?? null)
      const by = came.kind === 'proposed' ? came : { agent: 'skein', reason: 'errand' }
      if (isGood || (came.kind === 'failed' && errand.kind === 'ask')) {
        const marking = { name: mark, state: isGood ? 'done' : 'failed', node: this.node, result } as const
        this.conflicts.cases(this.space).outcome(conflict, marking, { nowMs, ...by })
      }
      const error = { at: nowMs, error: typeof result === 'string' ? result : '' }
      const end: AttemptEnd =
        isGood || (came.kind === 'failed' && errand.kind === 'ask')
          ? { kind: 'done', at: nowMs, result }
          : { kind: errand.kind === 'run' ? 'unclear' : 'failed', ...error }
      this.replica.transact(this.space, { nowMs, agent: 'skein', reason: undefined }, (change) => {
        const entry = taskEntry(change, this.space, entryKey)
        const begun = beginAttempt(entry, { agent: 'skein', nowMs, unique: 'x', life: this.replica.origin })
        const id = begun?.attempt.id ?? ''
        endAttempt(entry, id, end)
        if (came.kind === 'failed') entry.set({ attempts: { [id]: { asks: true } } })
      })
    }
    return done
  }

  /** As after a crash right behind a commit. */
  restart(): void {
    commit(this.replica, this.rows)
    ;[this.replica, this.conflicts] = this.#open()
    this.space = this.replica.open('s')
    for (const [key, value] of this.rows.list(findingRows)) this.conflicts.load(key, value)
    this.conflicts.start()
  }

  commit(): void {
    commit(this.replica, this.rows)
  }

  /** Runs an operation; false where it was refused. */
  write(
    key: string,
    type: CrdtType,
    name: string,
    args: object = {},
    agent: string = `agent-${this.node[0]}`,
  ): boolean {
    return this.transact(agent, [[key, type, name, args]])
  }

  transact(agent: string, steps: readonly (readonly [string, CrdtType, string, object])[]): boolean {
    return this.change(agent, (change) => {
      for (const [key, type, name, args] of steps) {
        const operation = type.operations[name]
        if (operation === undefined) throw new Error(`no ${name}`)
        change.run(this.space.entry(key), type, operation, args as Record<string, unknown>)
      }
    })
  }

  /** As a program writes: an open conflict may hold an entry, and then the write is refused. */
  change(agent: string, work: (change: ChangeSet) => void): boolean {
    this.#history.nowMs++
    this.refused = undefined
    try {
      this.replica.transact(this.space, { nowMs: this.#history.nowMs, agent, reason: undefined }, (change) => {
        work(change)
        this.conflicts.admit(this.space, change)
      })
      return true
    } catch (error) {
      if (!(error instanceof SkeinError)) throw error
      this.refused = error
      return false
    }
  }

  /** Deletes an entry; false where that was refused. */
  remove(key: string): boolean {
    return this.change(`agent-${this.node[0]}`, (change) => change.delete(this.space.entry(key), typeOf))
  }

  declare(rules: readonly RuleDeclaration[], version?: number, beside?: WorkflowDeclaration): string {
    const set = declareRules(rules, version, beside)
    return this.conflicts.of(this.space).declare(set, ++this.#history.nowMs, 'owner').result
  }

  /** Takes over up to so many deltas of one origin that the other has. */
  takeFrom(other: Site, origin: OriginId, most: number): void {
    for (let left = most, seq = (this.space.vector.get(origin) ?? 0) + 1; left > 0; left--, seq++) {
      const entry = other.space.logs.get(origin)?.entry(seq)
      if (entry === undefined) return
      this.replica.receive(this.space, { origin, seq }, entry.body, this.#history.nowMs)
      this.conflicts.repair(this.#history.nowMs)
    }
  }

  takeAll(other: Site): void {
    for (const origin of other.space.vector.keys()) this.takeFrom(other, origin, Infinity)
  }

  /** Takes over what the other has as a snapshot, as where its log does not reach back. */
  merge(other: Site): void {
    const mine = new Map(this.space.vector)
    const { positions, vector } = other.space.state()
    // Through the form in which they are told: numbers of origins are each replica's own.
    const heads = positions.map((position, at) => headOf(other.space, position, positions[at - 1]?.context))
    const staged = new Map<string, Map<string, Sibling[]>>()
    other.commit()
    for (const [key, type, path, siblings] of cellsOf(other.rows, other.space)) {
      const cells = staged.get(key) ?? new Map<string, Sibling[]>()
      staged.set(key, cells.set(cellKey(type, path), siblings.map(plain)))
    }
    this.commit()
    const keys = new Set([...staged.keys(), ...cellsOf(this.rows, this.space).map(([key]) => key)])
    this.replica.merge(this.space, this.#history.nowMs, heads, () => {
      for (const key of keys) {
        this.space.mergeEntry(this.space.entry(key), staged.get(key) ?? noCells, joinRule(mine, vector))
      }
      this.space.history.raise(positionsOf(this.space, [heads]))
    })
    this.conflicts.merged(this.space, this.#history.nowMs)
    this.conflicts.repair(this.#history.nowMs)
  }

  /** Writes what is due, once so much time has passed. */
  due(): void {
    this.conflicts.due(this.#history.nowMs, this.#history.nowMs)
  }

  read(key: string, type: CrdtType): unknown {
    return type.read(this.space.entry(key).cells(type.id)).value
  }

  siblings(key: string, type: CrdtType, path: string): number {
    return this.space.entry(key).at(cellKey(type.id, path)).length
  }

  /** Ids of the cases in the space, and of what this node has found and not written. */
  ids(): string[] {
    this.commit()
    const ids = new Set(this.conflicts.cases(this.space).pending)
    for (const key of this.keys()) {
      const id = caseIdOf(key)
      if (id !== undefined) ids.add(id)
    }
    return [...ids].sort()
  }

  keys(): string[] {
    return this.rows.list(spaceRange(table.entry, this.space.number)).map(([rowKey]) => entryKeyOf(rowKey))
  }

  all(): Conflict[] {
    return this.ids().map((id) => this.conflicts.cases(this.space).evidence(id, this.#history.nowMs) as Conflict)
  }

  open(): Conflict[] {
    return this.all().filter(({ state }) => state === 'open')
  }

  /** Says something of the one case that there is; false where it said what holds already. */
  say(name: QueueChange['name'], args: object, agent: string = `agent-${this.node[0]}`, reason?: string): boolean {
    const [id = ''] = this.ids()
    const saying: QueueChange = { name, agent, reason, args: (known) => ({ round: roundOf(known), ...args }) }
    return this.conflicts.cases(this.space).changeQueue(id, saying, ++this.#history.nowMs).dot !== undefined
  }

  settle(id: string, choice: Choice, reason: string = 'a test', agent: string = `agent-${this.node[0]}`): string {
    const known = this.conflicts.cases(this.space).read(id)
    const revision = known?.revision ?? ''
    return this.conflicts.cases(this.space).resolve(id, { choice, revision, agent, reason }, ++this.#history.nowMs)
      .result
  }
}

export class History {
  nowMs: number = startMs
  readonly written: Written[] = []
  readonly sites: readonly Site[]
  /** Of sites that are opened from now on. */
  abilities: ConflictCapabilities | undefined

  constructor(sites: number, abilities?: ConflictCapabilities) {
    this.abilities = abilities
    const made: Site[] = []
    this.sites = made
    for (let number = 0; number < sites; number++) made.push(new Site(this, number))
  }

  /** Everybody gets everything. */
  exchange(): void {
    for (let moved = true; moved;) {
      moved = false
      for (const to of this.sites) {
        for (const from of this.sites) {
          if (from === to || from.isDown || to.isDown) continue
          const before = [...to.space.vector.values()].reduce((sum, seq) => sum + seq, 0)
          to.takeAll(from)
          moved ||= [...to.space.vector.values()].reduce((sum, seq) => sum + seq, 0) > before
        }
      }
    }
  }

  /** Until nobody has anything to write or to say. */
  heal(): void {
    for (let rounds = 0; rounds < 100; rounds++) {
      this.exchange()
      for (const site of this.sites) site.buildIndexes()
      if (this.sites.every((site) => site.conflicts.wakeAt === Infinity)) return
      for (const site of this.sites) site.due()
      this.exchange()
      for (const site of this.sites) site.commit()
      this.nowMs += 1_000
    }
    throw new Error('it does not come to rest')
  }

  /** So many seconds go by: everybody gets everything, does what is due and comes back from what he did outside. */
  pass(seconds: number, outcome: (errand: Errand, site: Site) => ErrandOutcome = () => ({ kind: 'done' })): Errand[] {
    const done: Errand[] = []
    for (let second = 0; second < seconds; second++) {
      this.exchange()
      for (const site of this.sites) {
        if (site.isDown) continue
        site.survey()
        site.due()
        done.push(...site.back((job) => outcome(job, site)))
        site.commit()
      }
      this.nowMs += 1_000
    }
    this.exchange()
    return done
  }
}

/** As it comes out of a snapshot. */
function plain({ origin, seq, time, agent, expires, value }: Sibling): Sibling {
  return { origin, seq, time, agent, expires, value }
}

export type Work = (site: Site) => void

export const set =
  (key: string, fields: object): Work =>
  (site) =>
    void site.write(key, record, 'set', { fields })

export const remove =
  (key: string): Work =>
  (site) =>
    void site.remove(key)

/** Before a partition. */
export interface Beginning {
  readonly rule: RuleDeclaration
  readonly before?: Work
}

/** Three sites with a rule, and what all of them know. */
export function begin({ rule, before }: Beginning): [History, Site, Site, Site] {
  const history = new History(3)
  const [left, right, third] = history.sites as [Site, Site, Site]
  third.declare([rule])
  before?.(third)
  history.heal()
  return [history, left, right, third]
}

export const fieldRule: Beginning = { rule: { rule: 'field' } }

/** Two values in one field, and everybody knows. */
export function clash(): [History, Site, Site, Site, string] {
  const [history, left, right, third] = begin(fieldRule)
  set('k', { a: 1 })(left)
  set('k', { a: 2 })(right)
  history.heal()
  return [history, left, right, third, left.ids()[0] as string]
}
