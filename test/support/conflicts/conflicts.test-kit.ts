/** In-memory replicas with conflict detection, between which a test delivers deltas by hand. */
import { deepStrictEqual } from 'node:assert'
import { SkeinError } from '../../../src/base/errors.ts'
import { rendezvousRank } from '../../../src/base/rendezvous.ts'
import { cellKey, type ChangeSet } from '../../../src/crdt/change-set.ts'
import type { OriginId, Vector } from '../../../src/crdt/version-vector.ts'
import type { Delta } from '../../../src/crdt/delta.ts'
import type { CrdtType } from '../../../src/crdt/crdt-type-interface.ts'
import { record } from '../../../src/crdt/types/record.ts'
import { requireOperation, typeOf } from '../../../src/crdt/types/all-types.ts'
import type { Choice } from '../../../src/conflicts/record/choice.ts'
import type { Conflict } from '../../../src/conflicts/resolve/evidence.ts'
import { keepWhole } from '../../../src/crdt/whole-transaction.ts'
import { noteConditionalWrites } from '../../../src/crdt/based-on.ts'
import { summarizeEntry } from '../../../src/crdt/entry-summary.ts'
import { versionOf } from '../../../src/crdt/entry-version.ts'
import type { ProposalInput, TriageChange } from '../../../src/conflicts/record/triage.ts'
import { declareRules, type RuleDeclaration, type RuleSetOptions } from '../../../src/conflicts/rule-set.ts'
import type { SpaceConflicts } from '../../../src/conflicts/space-conflicts.ts'
import { recordIdOf } from '../../../src/conflicts/system-keys.ts'
import { LeafRanges, SnapshotStaging } from '../../../src/replica/snapshots/snapshot-merge.ts'
import { encodeSnapshot } from '../../../src/crdt/canonical-snapshot.ts'
import {
  Conflicts,
  conflictRowRanges,
  type ConflictWorkEvent,
} from '../../../src/conflicts/replica-conflict-manager.ts'
import type { ConflictEvent } from '../../../src/conflicts/record/conflict-events.ts'
import type { ConflictCapabilities, ConflictJob } from '../../../src/conflicts/resolve/conflict-jobs.ts'
import { taskEntry } from '../../../src/conflicts/resolve/external-tasks.ts'
import { isCallWanted } from '../../../src/conflicts/resolve/resolver-calls.ts'
import type { DerivedConflict } from '../../../src/conflicts/record/derived-conflict.ts'
import { jobNames } from '../../../src/conflicts/record/job-names.ts'
import type { JobOutcome } from '../../../src/conflicts/record/job-status.ts'
import { beginAttempt, endAttempt } from '../../../src/tasks/task-transitions.ts'
import { phaseOf } from '../../../src/tasks/task-state.ts'
import { parseTask, type AttemptEnd } from '../../../src/tasks/task-record.ts'
import { entryKeyOf, spaceRange, table } from '../../../src/replica/rows/row-keys.ts'
import type { Replica } from '../../../src/replica/replica.ts'
import { buildIndexes } from '../../../packages/testing/sim/node-driver.ts'
import { MapRows, cellsOf, commit, openReplica } from '../replica/rows.test-kit.ts'
import type { Space } from '../../../src/replica/space.ts'
import { headOf, positionsOf } from '../../../src/replica/log/origin-position-codec.ts'
import { sharedPartOf } from './shared-part.ts'
import { storedRules } from './stored-rules.test-kit.ts'

export const startMs = 1_800_000_000_000

/** A delta of a history, with its writer's version vector. */
export interface Written {
  readonly delta: Delta
  readonly seen: Vector
}

/** External work by a site: notifying a target, or calling a resolver or running an action under a key. */
export type ExternalJob =
  | ({ readonly kind: 'notify' } & ConflictJob)
  | { readonly kind: 'ask' | 'run'; readonly name: string; readonly key: string }

export type ExternalJobOutcome =
  | JobOutcome
  | {
      readonly kind: 'proposed'
      readonly proposal: Pick<ProposalInput, 'choice' | 'confidence'>
      readonly agent: string
      readonly reason: string | undefined
    }

type TriageInput =
  | Exclude<TriageChange, { readonly kind: 'proposed' }>
  | ({ readonly kind: 'proposed' } & Pick<ProposalInput, 'choice' | 'confidence'>)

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
  /** True to leave marked rows unevaluated, as a node does between applying a change and the end of its step. */
  isPaused: boolean = false
  /** True while the site has yet to fetch the space from its fleet, as after a restore. */
  isJoining: boolean = false
  /** True to leave the indexes as they are, as a node does that has yet to scan its entries. */
  isBuilding: boolean = false
  readonly #askedPeers = new Set<string>()
  #capabilities: ConflictCapabilities | undefined
  #needsRescan = false
  readonly #duePolicies: { readonly space: Space; readonly id: string }[] = []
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
      node: this.node,
      rank: (_, name) =>
        rendezvousRank(
          this.node,
          this.#peers.map(({ node }) => node),
          name,
        ),
      livePeers: () => this.#peers.map(({ node }) => node),
      isJoining: () => this.isJoining,
      reachablePeers: () => new Map(this.isDown ? [] : this.#peers.map(({ node }) => [node, 0])),
      requestVector: (_, peer) => this.#askedPeers.add(peer),
      catchUpSteps: () => 0,
      event: (event) => this.events.push(event),
      capabilities: history.capabilities,
      requestWork: (event) => this.#onWork(event),
      failed: (error) => this.failures.push(error.message),
    })
    return [replica, conflicts]
  }

  get #peers(): readonly Site[] {
    return this.#history.sites.filter((site) => site !== this && !site.isDown)
  }

  #onWork(event: ConflictWorkEvent): void {
    if (event.kind === 'job') this.jobs.push(event.job)
    if (event.kind === 'policy') this.#duePolicies.push(event)
    if (event.kind === 'rescan') this.#needsRescan = true
  }

  /** The conflict handling of the site's space. */
  get layer(): SpaceConflicts {
    return this.conflicts.of(this.space)
  }

  /** Evaluates recent changes, as a node does at the end of each step. */
  step(): void {
    if (!this.isPaused) this.conflicts.step(this.#history.nowMs, this.#history.nowMs)
  }

  /** Builds the indexes and revisits every record if a rescan was requested, as the node's driver does. */
  rescan(): void {
    if (!this.#needsRescan || this.space.deleted || this.isBuilding) return
    this.#needsRescan = false
    this.buildIndexes()
    for (const id of this.recordIds()) this.layer.revisit(id, this.#history.nowMs)
    this.layer.revisited()
    this.step()
  }

  /** Runs scans and evaluations until none is pending. Policies and notifications need `due`. */
  settle(): void {
    for (let steps = 0; steps === 0 || this.#needsRescan || this.layer.pending > 0; steps++) {
      if (steps === 1_000) throw new Error('the evaluation does not finish')
      if (this.isPaused || this.space.deleted) return
      if (this.isBuilding) return this.step()
      this.rescan()
      this.buildIndexes()
      this.step()
    }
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
   * Executes resolver and action tasks, like `src/conflicts/driver/conflict-task-worker.ts`. The first capable site gets each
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
      const asked = this.layer.index.open(conflict)
      const isWanted = (now: DerivedConflict | undefined): boolean =>
        job.kind === 'run' || (now !== undefined && isCallWanted(now, { resolver: name, key }))
      if (!isWanted(asked)) continue
      // `outcome` may write, as agents do during a call.
      const seen = asked && { revision: this.layer.decisions.revision(asked) }
      const response = outcome(job)
      done.push(job)
      const isSuccess = response.kind === 'done' || response.kind === 'proposed'
      const jobName = job.kind === 'run' ? jobNames.run(key) : jobNames.ask(name, key)
      const result = response.kind === 'proposed' ? null : (response.result ?? null)
      const by = response.kind === 'proposed' ? response : { agent: 'skein', reason: 'conflict job' }
      if (
        (isSuccess || (response.kind === 'failed' && job.kind === 'ask')) &&
        isWanted(this.layer.index.open(conflict))
      ) {
        const update = { name: jobName, state: isSuccess ? 'done' : 'failed', node: this.node, result } as const
        const { decisions } = this.layer
        const proposal =
          response.kind === 'proposed' && seen !== undefined ? { ...response.proposal, ...seen } : undefined
        decisions.outcome(conflict, update, { nowMs, agent: by.agent, reason: by.reason }, proposal)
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

  /** Restarts as if after a crash immediately following a checkpoint, or else the append of this record to the redo log. */
  restart(redoRecord?: Uint8Array): void {
    if (redoRecord === undefined) commit(this.replica, this.rows)
    this.#reopen()
    if (redoRecord !== undefined) this.replica.replay(redoRecord, this.#history.nowMs)
    this.step()
  }

  #reopen(): void {
    ;[this.replica, this.conflicts] = this.#open()
    this.space = this.replica.open('s')
    for (const range of conflictRowRanges)
      for (const [key, value] of this.rows.list(range)) this.conflicts.load(key, value)
    this.conflicts.start()
  }

  /** Returns a copy of the site's rows. */
  backup(): MapRows {
    this.commit()
    return this.rows.clone()
  }

  /** Starts from a backup. The site then has yet to join, and reaches no other. */
  restore(backup: MapRows): void {
    this.commit()
    this.rows = backup.clone()
    this.isJoining = this.isDown = true
    this.#reopen()
    this.step()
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

  /** Sets fields of a record in a write that is based on the present versions of the entries in `read`. */
  writeBasedOn(read: readonly string[], key: string, fields: object, agent: string = `agent-${this.node[0]}`): boolean {
    const work = (change: ChangeSet): void =>
      void change.run(this.space.entry(key), record, requireOperation(record, 'set'), { fields })
    return this.change(agent, work, read)
  }

  /** Sets fields of a record, without reading it, in a transaction that also changes another entry. */
  writeWhole(key: string, fields: object): boolean {
    return this.change(`agent-${this.node[0]}`, (change) => {
      const setFields = requireOperation(record, 'set')
      change.run(this.space.entry(key), record, setFields, { fields })
      change.run(this.space.entry(this.node), record, setFields, { fields: { at: change.nowMs } })
      keepWhole(change)
    })
  }

  /**
   * Writes as an application does, subject to held entries and invariants. `read` lists the entries on whose present
   * versions the write is based. Returns false if the write was rejected.
   */
  change(agent: string, work: (change: ChangeSet) => void, read: readonly string[] = []): boolean {
    this.#history.nowMs++
    this.rejection = undefined
    const { space } = this
    const versions = read.map((key) => [key, versionOf(summarizeEntry(space.entry(key)).heads)] as const)
    try {
      this.replica.transact(space, { nowMs: this.#history.nowMs, agent, reason: undefined }, (change) => {
        for (const key of read) change.markRead(key)
        work(change)
        if (read.length > 0) noteConditionalWrites(change, Object.fromEntries(versions), (key) => space.entry(key))
        this.layer.admit(change)
      })
      this.step()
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

  declare(rules: readonly RuleDeclaration[], version?: number, options?: RuleSetOptions): string {
    const { result } = this.layer.declare(declareRules(rules, version, options), ++this.#history.nowMs, 'owner')
    this.step()
    return result
  }

  /** Receives up to `max` deltas of one origin from the other site. */
  pullFrom(other: Site, origin: OriginId, max: number): void {
    for (let left = max, seq = (this.space.vector.get(origin) ?? 0) + 1; left > 0; left--, seq++) {
      const entry = other.space.logs.get(origin)?.entry(seq)
      if (entry === undefined) return
      this.replica.receive(this.space, { origin, seq }, entry.body, this.#history.nowMs)
      this.step()
    }
  }

  pullAll(other: Site): void {
    for (const origin of other.space.vector.keys()) this.pullFrom(other, origin, Infinity)
  }

  /** Merges the other site's snapshot, as when its log has been pruned. `meanwhile` runs before the merge finishes. */
  merge(other: Site, meanwhile?: () => void): void {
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
    })
    meanwhile?.()
    space.finishSnapshotMerge()
    this.conflicts.merged(this.space, this.#history.nowMs)
    this.step()
  }

  /** Performs the work that is due at the current time. A policy gets its turn at once, and peers report their vectors. */
  due(wallMs: number = this.#history.nowMs): void {
    this.conflicts.due(this.#history.nowMs, wallMs)
    for (const { node, space } of this.#peers)
      if (this.#askedPeers.delete(node)) this.layer.view.reported(node, new Map(space.vector))
    for (const { space, id } of this.#duePolicies.splice(0)) this.conflicts.jobs.decideInTurn(space, id, wallMs)
    this.step()
  }

  /** Prunes the logs as far as they can be. */
  prune(): void {
    this.commit()
    while (this.replica.prune(this.#history.nowMs + 1e12, { retentionMs: 0, retentionBytes: 0 }).more) this.commit()
    this.commit()
  }

  read(key: string, type: CrdtType): unknown {
    return type.read(this.space.entry(key).cells(type.id)).value
  }

  siblings(key: string, type: CrdtType, path: string): number {
    return this.space.entry(key).at(cellKey(type.id, path)).length
  }

  /** Returns the ids of the conflicts that are open, or closed by a decision that is still on record. */
  ids(): string[] {
    this.settle()
    const { index } = this.layer
    return [...new Set([...index.rows.sortedIds, ...this.recordIds()])].filter((id) => index.read(id)).sort()
  }

  recordIds(): string[] {
    this.commit()
    return this.keys().flatMap((key) => recordIdOf(key) ?? [])
  }

  keys(): string[] {
    return this.rows.list(spaceRange(table.entry, this.space.number)).map(([rowKey]) => entryKeyOf(rowKey))
  }

  /** Returns a conflict with its details. */
  get(id: string): Conflict | undefined {
    const conflict = this.layer.index.read(id)
    return conflict && this.layer.decisions.evidence(conflict, this.#history.nowMs, { hasDetails: true })
  }

  all(): Conflict[] {
    return this.ids().map((id) => this.get(id) as Conflict)
  }

  open(): Conflict[] {
    return this.all().filter(({ state }) => state === 'open')
  }

  /** Returns the open conflict, and throws unless there is exactly one. */
  only(): Conflict {
    const open = this.open()
    if (open.length === 1) return open[0] as Conflict
    throw new Error(`expected one open conflict, but found ${JSON.stringify(open.map(({ summary }) => summary))}`)
  }

  /** Returns the conflicts without what comes from this site's clock or log, so that equal replicas give equal results. */
  shared(): ReturnType<typeof sharedPartOf>[] {
    return this.all().map(sharedPartOf)
  }

  /** Changes the triage of the only conflict. A proposal is on its present revision. Returns false if nothing changed. */
  triage(change: TriageInput, agent: string = `agent-${this.node[0]}`, reason?: string): boolean {
    const [id = ''] = this.ids()
    const { decisions } = this.layer
    const { dot } = decisions.changeTriage(
      id,
      (conflict) => (change.kind === 'proposed' ? { ...change, revision: decisions.revision(conflict) } : change),
      { agent, reason, nowMs: ++this.#history.nowMs },
    )
    this.step()
    return dot !== undefined
  }

  /** Decides a conflict at its present revision, and returns its state afterwards. */
  resolve(
    id: string,
    choice: Choice,
    reason: string = 'a test',
    agent: string = `agent-${this.node[0]}`,
  ): 'open' | 'closed' {
    const { index, decisions } = this.layer
    const conflict = index.read(id)
    const revision = conflict === undefined ? '' : decisions.revision(conflict)
    decisions.resolve(id, { choice, revision, agent, reason }, ++this.#history.nowMs)
    this.step()
    return index.open(id) === undefined ? 'closed' : 'open'
  }

  /** Picks a side of the only open conflict. */
  pick(side: string, agent?: string): 'open' | 'closed' {
    return this.resolve(this.only().id, { kind: 'pick', side }, undefined, agent)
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

  /** Exchanges deltas and advances time until no live site has work left. */
  heal(): void {
    for (let rounds = 0; rounds < 100; rounds++) {
      this.exchange()
      const written = this.written.length
      const live = this.sites.filter((site) => !site.isDown)
      for (const site of live) site.settle()
      for (const site of live) site.commit()
      if (this.written.length > written) continue
      if (live.every((site) => site.conflicts.jobs.wakeAt === Infinity)) return
      for (const site of live) site.due()
      this.nowMs += 1_000
    }
    throw new Error('the sites did not reach quiescence')
  }

  /** Every site merges the others' snapshots, and then they heal. */
  healBySnapshots(): void {
    for (const to of this.sites) for (const from of this.sites) if (to !== from) to.merge(from)
    this.heal()
  }

  /** Returns the conflicts of the first live site, and throws unless the other live sites have the same. */
  agreed(): Conflict[] {
    const [first, ...others] = this.sites.filter((site) => !site.isDown) as [Site, ...Site[]]
    for (const other of others) deepStrictEqual(other.shared(), first.shared())
    return first.all()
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
        site.settle()
        site.due()
        done.push(...site.runJobs((job) => outcome(job, site)))
        site.step()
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

export const unset =
  (key: string, ...paths: readonly unknown[]): Work =>
  (site) =>
    void site.write(key, record, 'unset', { paths })

/** Sets fields of a record that expire after a minute. */
export const setExpiring =
  (key: string, fields: object): Work =>
  (site) =>
    void site.change(`agent-${site.node[0]}`, (change) => {
      change.run(site.space.entry(key), record, requireOperation(record, 'set'), { fields }, 60_000)
    })

/** The ways in which sites can end a partition. All of them must lead to the same conflicts. */
export const syncMethods: readonly (readonly [name: string, synchronize: (history: History) => void])[] = [
  ['through the log', (history) => history.heal()],
  [
    'with restarts',
    (history) => {
      for (const site of history.sites) site.restart()
      history.exchange()
      for (const site of history.sites) site.restart()
      history.heal()
    },
  ],
  [
    'with one log pruned',
    (history) => {
      const [left, right] = history.sites as [Site, Site]
      left.prune()
      left.pullAll(right)
      history.healBySnapshots()
    },
  ],
  [
    'by snapshots',
    (history) => {
      for (const site of history.sites) site.prune()
      history.healBySnapshots()
    },
  ],
]

/** The rules and the initial state before a partition. The default rules apply too. */
export interface InitialState {
  readonly rule?: RuleDeclaration | readonly RuleDeclaration[]
  readonly options?: RuleSetOptions
  /** Like `options`, but as an earlier release has declared them. */
  readonly stored?: RuleSetOptions
  readonly before?: Work
}

/** Returns three sites that have replicated the rules and the initial state. */
export function begin({ rule, options, stored, before }: InitialState = {}): [History, Site, Site, Site] {
  const history = new History(3)
  const [left, right, third] = history.sites as [Site, Site, Site]
  if (stored !== undefined) third.layer.declare(storedRules([rule ?? []].flat(), 1, stored), ++history.nowMs, 'owner')
  else if ((rule ?? options) !== undefined) third.declare([rule ?? []].flat(), 1, options)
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
