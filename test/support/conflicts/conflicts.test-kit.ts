/** In-memory replicas with conflict detection, between which a test delivers deltas by hand. */
import { SkeinError } from '../../../src/base/errors.ts'
import { cellKey, type ChangeSet } from '../../../src/crdt/change-set.ts'
import type { OriginId, Vector } from '../../../src/crdt/version-vector.ts'
import type { Delta } from '../../../src/crdt/delta.ts'
import type { CrdtType } from '../../../src/crdt/crdt-type-interface.ts'
import { record } from '../../../src/crdt/types/record.ts'
import { typeOf } from '../../../src/crdt/types/all-types.ts'
import type { Choice } from '../../../src/conflicts/record/choice.ts'
import type { Conflict } from '../../../src/conflicts/resolve/evidence.ts'
import type { EscalationDeclaration } from '../../../src/conflicts/resolve/escalation-policy.ts'
import { jobNames, roundOf, type ProposalInput } from '../../../src/conflicts/record/triage.ts'
import { declareRules, type RuleDeclaration } from '../../../src/conflicts/rule-set.ts'
import { caseIdOf } from '../../../src/conflicts/system-keys.ts'
import { LeafRanges, SnapshotStaging } from '../../../src/replica/snapshot-merge.ts'
import { encodeSnapshot } from '../../../src/crdt/canonical-snapshot.ts'
import { Conflicts, findingRows, type ConflictWorkEvent } from '../../../src/conflicts/replica-conflict-manager.ts'
import type { ConflictEvent } from '../../../src/conflicts/record/conflict-events.ts'
import type { QueueChange } from '../../../src/conflicts/resolve/space-cases.ts'
import type { ConflictCapabilities, ConflictJob } from '../../../src/conflicts/resolve/conflict-jobs.ts'
import { taskEntry } from '../../../src/conflicts/resolve/task-escalations.ts'
import type { JobOutcome } from '../../../src/conflicts/record/job-status.ts'
import { beginAttempt, endAttempt } from '../../../src/tasks/task-transitions.ts'
import { phaseOf } from '../../../src/tasks/task-state.ts'
import { parseTask, type AttemptEnd } from '../../../src/tasks/task-record.ts'
import { entryKeyOf, spaceRange, table } from '../../../src/replica/row-keys.ts'
import type { Replica } from '../../../src/replica/replica.ts'
import { buildIndexes } from '../../../packages/testing/sim/build-indexes.ts'
import { MapRows, cellsOf, commit, openReplica } from '../replica/rows.test-kit.ts'
import type { Space } from '../../../src/replica/space.ts'
import { headOf, positionsOf } from '../../../src/replica/origin-position-codec.ts'

export const startMs = 1_800_000_000_000

/** A delta of a history, with its writer's version vector. */
export interface Written {
  readonly delta: Delta
  readonly seen: Vector
}

/** External work by a site: notifying a target, calling a resolver for a revision, or running an action under a key. */
export type ExternalJob =
  | ({ readonly kind: 'notify' } & ConflictJob)
  | { readonly kind: 'ask' | 'run'; readonly name: string; readonly key: string }

export type ExternalJobOutcome =
  | JobOutcome
  | {
      readonly kind: 'proposed'
      readonly proposal: ProposalInput
      readonly agent: string
      readonly reason: string | undefined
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
  /** The error with which the last write was rejected, if any. */
  rejection: SkeinError | undefined = undefined
  /** The notification jobs that this site has claimed. */
  readonly jobs: ConflictJob[] = []
  /** True if the site is down: it exchanges nothing, and other sites do not count it as live. */
  isDown: boolean = false
  #capabilities: ConflictCapabilities | undefined
  #needsRescan = false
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
    this.#capabilities = history.capabilities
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
      livePeers: () => history.sites.filter((site) => site !== this && !site.isDown).map(({ node }) => node),
      event: (event) => this.events.push(event),
      capabilities: history.capabilities,
      requestWork: (event) => this.#onWork(event),
      failed: (error) => this.failures.push(error.message),
    })
    return [replica, conflicts]
  }

  #onWork(event: ConflictWorkEvent): void {
    if (event.kind === 'job') this.jobs.push(event.job)
    if (event.kind === 'rescan') this.#needsRescan = true
  }

  /** Re-examines every case if a rescan was requested, as the node's driver does. */
  rescan(): void {
    if (!this.#needsRescan) return
    this.#needsRescan = false
    this.buildIndexes()
    for (const id of this.ids()) this.conflicts.jobs.examine(this.space, id, this.conflicts.cases(this.space).read(id))
  }

  buildIndexes(): void {
    buildIndexes(this.space, (range) => this.rows.list(range))
  }

  /** Runs all external work of this site, with the given outcomes, and returns it. */
  runJobs(outcome: (job: ExternalJob) => ExternalJobOutcome): ExternalJob[] {
    const notifications = this.jobs.splice(0).map((job) => ({ kind: 'notify', ...job }) as const)
    const { nowMs } = this.#history
    for (const job of notifications) this.conflicts.jobs.finish([job], outcome(job) as JobOutcome, nowMs)
    return [...notifications, ...this.#work(outcome)]
  }

  #can(kind: string | undefined, name: string): boolean {
    const { actions, resolvers } = this.#capabilities ?? {}
    return !this.isDown && (kind === 'action' ? actions : resolvers)?.has(name) === true
  }

  /**
   * Executes resolver and action tasks, like `src/node/conflicts/conflict-task-worker.ts`. The first capable site gets each
   * task.
   */
  #work(outcome: (job: ExternalJob) => ExternalJobOutcome): ExternalJob[] {
    const done: ExternalJob[] = []
    const { nowMs } = this.#history
    for (const entryKey of this.keys()) {
      const [, kind, name = ''] = /^\.skein\/task\/skein:(action|resolver):([^/]+)/.exec(entryKey) ?? []
      const isFirst = this.#history.sites.find((site) => site.#can(kind, name)) === this
      const task = isFirst && parseTask(record.read(this.space.entry(entryKey).cells(record.id)))
      const phase = task && phaseOf(task)
      if (!task || !phase || phase.kind !== 'open' || (phase.last?.end?.at ?? 0) + phase.waitMs > nowMs) continue
      const { conflict, key } = task.inputs[0] as { readonly conflict: string; readonly key: string }
      const job = { kind: kind === 'action' ? 'run' : 'ask', name, key } as const
      const response = outcome(job)
      done.push(job)
      const isSuccess = response.kind === 'done' || response.kind === 'proposed'
      const jobName = job.kind === 'run' ? jobNames.run(key) : jobNames.ask(name, key)
      const result = response.kind === 'proposed' ? null : (response.result ?? null)
      const by = response.kind === 'proposed' ? response : { agent: 'skein', reason: 'conflict job' }
      if (isSuccess || (response.kind === 'failed' && job.kind === 'ask')) {
        const update = { name: jobName, state: isSuccess ? 'done' : 'failed', node: this.node, result } as const
        this.conflicts.cases(this.space).outcome(conflict, update, { nowMs, ...by })
      }
      const error = { at: nowMs, error: typeof result === 'string' ? result : '' }
      const end: AttemptEnd =
        isSuccess || (response.kind === 'failed' && job.kind === 'ask')
          ? { kind: 'done', at: nowMs, result }
          : { kind: job.kind === 'run' ? 'unknown' : 'failed', ...error }
      this.replica.transact(this.space, { nowMs, agent: 'skein', reason: undefined }, (change) => {
        const entry = taskEntry(change, this.space, entryKey)
        const begun = beginAttempt(entry, { agent: 'skein', nowMs, unique: 'x', nodeRun: this.replica.origin })
        const id = begun?.attempt.id ?? ''
        endAttempt(entry, id, end)
        if (response.kind === 'failed') entry.set({ attempts: { [id]: { requestsEscalation: true } } })
      })
    }
    return done
  }

  /** Restarts as if after a crash immediately following a commit. */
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

  /** Runs an operation. Returns false if it was rejected. */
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

  /** Writes as an application does, subject to held entries and invariants. Returns false if the write was rejected. */
  change(agent: string, work: (change: ChangeSet) => void): boolean {
    this.#history.nowMs++
    this.rejection = undefined
    try {
      this.replica.transact(this.space, { nowMs: this.#history.nowMs, agent, reason: undefined }, (change) => {
        work(change)
        this.conflicts.admit(this.space, change)
      })
      return true
    } catch (error) {
      if (!(error instanceof SkeinError)) throw error
      this.rejection = error
      return false
    }
  }

  /** Deletes an entry. Returns false if that was rejected. */
  remove(key: string): boolean {
    return this.change(`agent-${this.node[0]}`, (change) => change.delete(this.space.entry(key), typeOf))
  }

  declare(rules: readonly RuleDeclaration[], version?: number, escalation?: EscalationDeclaration): string {
    const set = declareRules(rules, version, escalation)
    return this.conflicts.of(this.space).declare(set, ++this.#history.nowMs, 'owner').result
  }

  /** Receives up to `max` deltas of one origin from the other site. */
  pullFrom(other: Site, origin: OriginId, max: number): void {
    for (let left = max, seq = (this.space.vector.get(origin) ?? 0) + 1; left > 0; left--, seq++) {
      const entry = other.space.logs.get(origin)?.entry(seq)
      if (entry === undefined) return
      this.replica.receive(this.space, { origin, seq }, entry.body, this.#history.nowMs)
      this.conflicts.repair(this.#history.nowMs)
    }
  }

  pullAll(other: Site): void {
    for (const origin of other.space.vector.keys()) this.pullFrom(other, origin, Infinity)
  }

  /** Merges the other site's snapshot, as when its log has been pruned. */
  merge(other: Site): void {
    const mine = new Map(this.space.vector)
    const { positions, vector } = other.space.state()
    // Convert through the wire form, because origin numbers are local to each replica.
    const heads = positions.map((position, at) => headOf(other.space, position, positions[at - 1]?.context))
    other.commit()
    const { space } = this
    const cells = cellsOf(other.rows, other.space)
    const lastKeys = cells.slice(-1).map(([key]) => key)
    space.staging = new SnapshotStaging(space.number)
    if (cells.length > 0) space.staging.add(encodeSnapshot(vector, cells))
    space.touch()
    this.commit()
    const localKeys = new Set(cellsOf(this.rows, space).map(([key]) => key))
    const ranges = new LeafRanges(new Uint8Array(0))
    this.replica.merge(space, this.#history.nowMs, heads, () => {
      space.commitSnapshot(
        { mine, theirs: vector, ranges, lastKeys, expectedSum: undefined, rule: 'join' },
        positionsOf(space, [heads]),
      )
      space.snapshotMerge?.feed([...localKeys], true)
      space.snapshotMerge?.advance(Infinity)
      space.finishSnapshotMerge()
    })
    this.conflicts.merged(this.space, this.#history.nowMs)
    this.conflicts.repair(this.#history.nowMs)
  }

  /** Performs the work that is due at the current time. */
  due(): void {
    this.conflicts.due(this.#history.nowMs, this.#history.nowMs)
  }

  read(key: string, type: CrdtType): unknown {
    return type.read(this.space.entry(key).cells(type.id)).value
  }

  siblings(key: string, type: CrdtType, path: string): number {
    return this.space.entry(key).at(cellKey(type.id, path)).length
  }

  /** Returns the ids of the cases in the space and of this node's pending findings. */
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

  /** Applies a triage operation to the only case. Returns false if it changed nothing. */
  triage(name: QueueChange['name'], args: object, agent: string = `agent-${this.node[0]}`, reason?: string): boolean {
    const [id = ''] = this.ids()
    const queueChange: QueueChange = {
      name,
      agent,
      reason,
      args: (conflict) => ({ round: roundOf(conflict), ...args }),
    }
    return this.conflicts.cases(this.space).changeQueue(id, queueChange, ++this.#history.nowMs).dot !== undefined
  }

  resolve(id: string, choice: Choice, reason: string = 'a test', agent: string = `agent-${this.node[0]}`): string {
    const conflict = this.conflicts.cases(this.space).read(id)
    const revision = conflict?.revision ?? ''
    return this.conflicts.cases(this.space).resolve(id, { choice, revision, agent, reason }, ++this.#history.nowMs)
      .result
  }
}

export class History {
  nowMs: number = startMs
  readonly written: Written[] = []
  readonly sites: readonly Site[]
  /** The capabilities of sites opened from now on. */
  capabilities: ConflictCapabilities | undefined

  constructor(sites: number, capabilities?: ConflictCapabilities) {
    this.capabilities = capabilities
    const created: Site[] = []
    this.sites = created
    for (let number = 0; number < sites; number++) created.push(new Site(this, number))
  }

  /** Replicates all deltas between all live sites. */
  exchange(): void {
    for (let moved = true; moved;) {
      moved = false
      for (const to of this.sites) {
        for (const from of this.sites) {
          if (from === to || from.isDown || to.isDown) continue
          const before = [...to.space.vector.values()].reduce((sum, seq) => sum + seq, 0)
          to.pullAll(from)
          moved ||= [...to.space.vector.values()].reduce((sum, seq) => sum + seq, 0) > before
        }
      }
    }
  }

  /** Exchanges deltas and advances time until no site has work left. */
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
    throw new Error('the sites did not reach quiescence')
  }

  /** Advances time by `seconds`. Each second, the sites exchange deltas and run their due and external work. */
  pass(
    seconds: number,
    outcome: (job: ExternalJob, site: Site) => ExternalJobOutcome = () => ({ kind: 'done' }),
  ): ExternalJob[] {
    const done: ExternalJob[] = []
    for (let second = 0; second < seconds; second++) {
      this.exchange()
      for (const site of this.sites) {
        if (site.isDown) continue
        site.rescan()
        site.due()
        done.push(...site.runJobs((job) => outcome(job, site)))
        site.commit()
      }
      this.nowMs += 1_000
    }
    this.exchange()
    return done
  }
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

/** The rule and the initial state before a partition. */
export interface InitialState {
  readonly rule: RuleDeclaration
  readonly before?: Work
}

/** Returns three sites that have replicated the rule and the initial state. */
export function begin({ rule, before }: InitialState): [History, Site, Site, Site] {
  const history = new History(3)
  const [left, right, third] = history.sites as [Site, Site, Site]
  third.declare([rule])
  before?.(third)
  history.heal()
  return [history, left, right, third]
}

export const fieldRule: InitialState = { rule: { rule: 'field' } }

/** Returns three sites that have replicated a conflict over one field. */
export function clash(): [History, Site, Site, Site, string] {
  const [history, left, right, third] = begin(fieldRule)
  set('k', { a: 1 })(left)
  set('k', { a: 2 })(right)
  history.heal()
  return [history, left, right, third, left.ids()[0] as string]
}
