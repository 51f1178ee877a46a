/**
 * The public API for a node's conflicts: list them with their evidence, watch for changes, and decide them. Cases are
 * read from their entries on demand, so even a hundred thousand take no memory.
 */
import { rejectReservedKey } from '../../base/reserved-keys.ts'
import { compareUtf8 } from '../../base/encoding/bytes.ts'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { checkOptions } from '../../base/check-options.ts'
import { sameDot } from '../../crdt/cell-model-and-merge.ts'
import { timeToMs } from '../../crdt/hybrid-clock.ts'
import type { Dot } from '../../crdt/version-vector.ts'
import { caseType } from '../../conflicts/record/case-crdt-type.ts'
import { isCaseFinished, closingDecision, type CaseDecision } from '../../conflicts/record/case.ts'
import type { Choice } from '../../conflicts/record/choice.ts'
import { selectTopBranches, type Conflict } from '../../conflicts/resolve/evidence.ts'
import { isReservedAgent, type EscalationDeclaration } from '../../conflicts/resolve/escalation-policy.ts'
import type { Purge } from '../../replica/purge-record.ts'
import { roundOf } from '../../conflicts/record/case-triage.ts'
import { checkChoice, checkRevision } from '../../conflicts/resolve/stage-decision.ts'
import type { Durability } from '../../base/row-interfaces.ts'
import { isSameRuleSet, type RuleDeclaration, type RuleSet } from '../../conflicts/rule-set.ts'
import { caseIdOf, caseKey } from '../../conflicts/system-keys.ts'
import { AuditVerifier, auditHead, auditLines, auditPages, pageLines } from '../../conflicts/record/audit-log.ts'
import type { AuditLine, AuditReport } from '../../conflicts/record/audit-log.ts'
import type { ConflictEvent } from '../../conflicts/record/case-events.ts'
import type { Conflicts } from '../../conflicts/replica-conflict-manager.ts'
import type { QueueChange } from '../../conflicts/resolve/space-cases.ts'
import { escalationReason } from '../../conflicts/resolve/task-escalations.ts'
import type { StoredEntry } from '../../replica/entry.ts'
import type { Committed } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import type { HistoryItem } from '../../crdt/handles/access-interface.ts'
import type { StoreSnapshot } from '../../store/store-interface.ts'
import { nextTurn } from '../driver/group-commit.ts'
import { Receipt, type ReceiptHost } from '../api/receipt.ts'
import { checkKey, checkName, checkSettings } from '../../crdt/handles/write-settings.ts'
import type { NodeCore } from '../node-core-interface.ts'
import type { EntryScans } from '../api/entry-scans.ts'
import type { HistoryPage } from '../api/entry-history.ts'
import { byDueTime, filterOf, requestedState, type ConflictOptions } from './conflict-filter.ts'
import { OpenConflictIndex } from './open-conflict-index.ts'
import { EventReader } from '../../base/async/event-reader.ts'
import { raiseSchema, type RaiseArguments } from './raise-options.ts'
import { raiseCase } from '../../conflicts/meaning/raise-case.ts'
import { agentRaisedRule } from '../../conflicts/rules/meaning.ts'
import { check, listOf, object, string, integer, type ValueOf } from '../../base/schema.ts'
import { asFields } from '../../base/encoding/value.ts'

interface ConflictScan {
  readonly after?: { readonly space: string; readonly id: string } | undefined
  readonly id?: string | undefined
  /** Spaces for which this returns false are left out. */
  readonly isSpaceVisible?: (space: string) => boolean
}

/** Options of every call on one conflict. */
export interface ConflictCallOptions {
  /** The space of the conflict. Without it, all spaces are searched. */
  readonly space?: string
  readonly agent?: string
  readonly reason?: string
  readonly durability?: Durability
}

export interface AssignOptions extends ConflictCallOptions {
  /** The new owner; null for none. */
  readonly to: string | null
}

/** Either an end time or a duration. A time in the past ends the snooze. */
export type SnoozeOptions = ConflictCallOptions & ({ readonly untilMs: number } | { readonly forMs: number })

export interface ResolveOptions extends ConflictCallOptions {
  /** The revision that the decision is based on. The decision fails if the conflict has changed since. */
  readonly revision: string
  readonly choice: Choice
}

export interface ProposeOptions extends ResolveOptions {
  /** The proposer's confidence, from 0 to 1. */
  readonly confidence?: number
}

export interface RaiseOptions extends RaiseArguments, Pick<ConflictCallOptions, 'agent' | 'durability'> {}

/** A change of an entry that is involved in a conflict. */
export interface ConflictHistoryItem extends HistoryItem {
  readonly key: string
  /** True if this change is one of the conflicting writes (branches). */
  readonly isBranch: boolean
  /**
   * The conflicting writes (branches) whose writers had seen this change. At most `maxHistoryBranches` of them are
   * checked.
   */
  readonly seenBy: readonly Dot[]
}

/** A conflict, together with the changes made to its entries shortly before and after it. */
export type ConflictView = Conflict & { readonly history: readonly ConflictHistoryItem[] }

/**
 * Events were skipped, because the reader was too slow or a snapshot delivered many conflicts at once. List the
 * conflicts to catch up.
 */
export interface ConflictGap {
  readonly change: 'gap'
}

export const conflictStats = object({
  space: string,
  open: integer,
  closed: integer,
  pending: { ...integer, description: 'Detected on this node, but not yet replicated as a case.' },
  missed: { ...integer, description: 'Comparisons that had to be skipped.' },
  rulesVersion: integer,
  rules: listOf(string),
  notEvaluated: {
    ...listOf(string),
    description:
      'Rules that this node cannot evaluate: they need a newer version, or a detector that this node does not have.',
  },
  'closedBy?': {
    ...object({ policy: integer, person: integer, agent: integer }),
    description: 'With `since`: the number of conflicts closed by policies, persons and agents.',
  },
})
export interface ConflictStats extends ValueOf<typeof conflictStats> {}

type Decider = NonNullable<ConflictEvent['by']>

/** An action that can compensate for an external effect. */
export interface ActionStatus {
  readonly name: string
  /**
   * Whether this node can run the action. If false, the action is known only because a policy names it, and another
   * node may be able to run it.
   */
  readonly isLocal: boolean
}

export interface StatsOptions {
  readonly space?: string
  /** Also counts conflicts closed since this wall-clock time in milliseconds, by kind of decider. */
  readonly since?: number
}

export interface AuditOptions {
  /** Only lines after the line with this number. */
  readonly after?: number
  readonly space?: string
  /** Only lines about this conflict. */
  readonly id?: string
}

/** The rules that raise conflicts in a space, and the escalation policy that resolves them. */
export interface SpaceRules extends EscalationDeclaration {
  /** 0 if no rules were declared, so that the default rules apply. */
  readonly version: number
  readonly rules: readonly RuleDeclaration[]
  /** The names of the rules that this node does not evaluate, because they need a newer version of Skein. */
  readonly notEvaluated: readonly string[]
}

/** A stream of conflict events. Leaving a `for await` loop closes it. */
class ConflictWatch extends EventReader<ConflictEvent | ConflictGap> {
  readonly #all: Set<ConflictWatch>

  constructor(all: Set<ConflictWatch>, signal: AbortSignal | undefined) {
    super(signal)
    this.#all = all.add(this)
    this.begin()
  }

  publish(event: ConflictEvent): void {
    this.push(event, { change: 'gap' })
  }

  skip(): void {
    this.queue = []
    this.push({ change: 'gap' })
  }

  override close(): void {
    this.#all.delete(this)
    super.close()
  }
}

const callOptions = ['space', 'agent', 'reason', 'durability'] as const
const raiseOptions = [...callOptions, 'keys', 'dots', 'severity'] as const
/**
 * A conflict's history has at most `itemsAround` items, of which at most `itemsBefore` precede the first branch. That
 * gives enough context and still fits on one screen. Untuned.
 */
const itemsBefore = 10
const itemsAround = 50
/**
 * Limits on the work for a conflict's history: the number of entries whose history is read, and the number of branches
 * for which `seenBy` is computed. Each entry costs one log scan, and each branch costs up to one scan per origin.
 * Untuned.
 */
const maxHistoryKeys = 8
const maxHistoryBranches = 8
/** Open conflicts read per event loop tick. Untuned: a few milliseconds of work. */
const conflictsPerTick = 64

interface ConflictsHost
  extends
    ReceiptHost,
    Pick<
      NodeCore,
      | 'id'
      | 'settings'
      | 'replica'
      | 'machine'
      | 'store'
      | 'now'
      | 'checkReadable'
      | 'checkWritable'
      | 'requestCommit'
      | 'batchToAwait'
      | 'flush'
      | 'yieldToScheduler'
    > {
  readonly scans: Pick<EntryScans, 'entries'>
  history(space: Space, key: string): Promise<HistoryPage>
}

export class NodeConflicts {
  readonly #node: ConflictsHost
  readonly #conflicts: Conflicts
  readonly #watches = new Set<ConflictWatch>()
  /** @internal The open conflicts, for metrics. */
  readonly openIndex: OpenConflictIndex = new OpenConflictIndex()

  constructor(node: ConflictsHost) {
    this.#node = node
    this.#conflicts = node.machine.conflicts
  }

  /** Lists conflicts with their evidence, ordered by space name and then id unless `sort` is given. */
  async *list(options: ConflictOptions = {}): AsyncGenerator<Conflict, void, void> {
    const matches = filterOf(options)
    const sorted: Conflict[] = []
    for await (const conflict of this.scan(options)) {
      if (!matches(conflict)) continue
      if (options.sort === undefined) yield conflict
      else sorted.push(conflict)
    }
    yield* sorted.sort(byDueTime)
  }

  /**
   * @internal Yields all conflicts that may match the options, ordered by space name and then id, starting after the
   * cursor `after`. `id` may be an id prefix.
   */
  async *scan(
    options: ConflictOptions,
    { after, id = '', isSpaceVisible = () => true }: ConflictScan = {},
  ): AsyncGenerator<Conflict, void, void> {
    const isOpen = requestedState(options) === 'open'
    const spaces = this.#spaces(options.space).toSorted((a, b) => compareUtf8(a.name, b.name))
    for (const space of spaces) {
      if (!isSpaceVisible(space.name)) continue
      const order = after === undefined ? 1 : compareUtf8(space.name, after.space)
      if (order < 0) continue
      const from = order === 0 ? after?.id : undefined
      const ids = isOpen ? this.#open(space, from) : this.#ids(space, from, { id })
      for await (const conflict of this.#all(space, ids, from)) if (conflict.id.startsWith(id)) yield conflict
    }
  }

  get(id: string, options: { readonly space?: string } = {}): Conflict | undefined {
    for (const space of this.#spaces(checkOptions(options, ['space']).space)) {
      const conflict = this.#conflicts
        .cases(this.#node.replica.read(space))
        .evidenceWithPassages(checkId(id), this.#node.now())
      if (conflict !== undefined) return conflict
    }
    return undefined
  }

  /**
   * Returns the changes to the conflict's entries around the time of the conflict, oldest first, as far back as this
   * node's log reaches. Each item lists the branches that had seen it.
   */
  async history(id: string, options: { readonly space?: string } = {}): Promise<readonly ConflictHistoryItem[]> {
    const conflict = this.get(id, options)
    return conflict === undefined ? [] : this.#historyAround(conflict)
  }

  async #historyAround({ space: name, keys, branches }: Conflict): Promise<readonly ConflictHistoryItem[]> {
    const [space] = this.#spaces(name) as [Space]
    const isBranch = (dot: Dot): boolean => branches.some((branch) => sameDot(branch.dot, dot))
    const all: (HistoryItem & { readonly key: string })[] = []
    for (const key of keys.slice(0, maxHistoryKeys)) {
      const { items } = await this.#node.history(space, key)
      for (const item of items) all.push({ key, ...item })
    }
    all.sort((a, b) => a.at - b.at)
    const first = all.findIndex(({ dot }) => isBranch(dot))
    const from = first < 0 ? Math.max(0, all.length - itemsAround) : Math.max(0, first - itemsBefore)
    const items = all.slice(from, from + itemsAround)
    const origins = [...new Set(items.map(({ dot }) => dot.origin))]
    const branchContexts = selectTopBranches(branches, maxHistoryBranches).map(({ dot }) => {
      const upTo = new Map(origins.map((origin) => [origin, this.#conflicts.of(space).sawUpTo(dot, origin)]))
      return { dot, saw: ({ origin, seq }: Dot): boolean => seq <= (upTo.get(origin) ?? 0) }
    })
    return items.map((item) => ({
      ...item,
      isBranch: isBranch(item.dot),
      seenBy: branchContexts.filter(({ saw }) => saw(item.dot)).map(({ dot }) => dot),
    }))
  }

  /**
   * Reports a contradiction that no rule detected, and returns a receipt whose result is the conflict id. The id is
   * derived from the entries and their writes, so a repeated report on any node only adds its reason to the same
   * conflict. The conflict does not block writes to its entries. A policy resolves it only if the policy names the rule
   * `raised`.
   */
  raise(options: RaiseOptions): Receipt<string> {
    const { space: name, keys: named, dots, severity, ...settings } = checkOptions(options, raiseOptions)
    check(raiseSchema, { space: name, keys: named, dots, severity, reason: settings.reason })
    const keys = [...new Set(named.map(checkKey))].sort()
    // A decision on the conflict would write to its entries.
    keys.forEach(rejectReservedKey)
    const [space] = this.#spaces(name) as [Space]
    const node = this.#node
    const { agent, durability } = this.#writer(settings)
    const head = {
      rule: agentRaisedRule.name,
      kind: agentRaisedRule.name,
      severity: severity ?? agentRaisedRule.severity,
      decides: agentRaisedRule.decides,
    }
    const report = { ...head, keys, dots, agent, verdict: { reason: settings.reason } }
    const cases = this.#conflicts.cases(node.replica.read(space))
    return this.#receipt(space, raiseCase(node.replica, space, cases, report, node.now()), durability)
  }

  /**
   * Decides a conflict in one delta, for the revision that was read. Repeating the same decision has no effect. Throws
   * `version_mismatch` if the conflict has gained a branch or decision since, or if one of its entries has been
   * written.
   */
  resolve(id: string, options: ResolveOptions): Receipt {
    const { revision, choice, ...rest } = checkOptions(options, ['revision', 'choice', ...callOptions])
    checkDecision(revision, choice)
    return this.#write(id, rest, (space, agent, reason, nowMs) =>
      this.#conflicts.cases(space).resolve(id, { choice, revision, agent, reason }, nowMs),
    )
  }

  /**
   * Acknowledges a conflict, which shows others that it has been seen and stops policies from resolving it. The
   * acknowledgement ends with the next decision, so it does not apply if the conflict reopens.
   */
  ack(id: string, options: ConflictCallOptions = {}): Receipt {
    return this.#updateTriage(id, checkOptions(options, callOptions), 'acknowledge', (stored) => ({
      round: roundOf(stored),
    }))
  }

  /** Assigns the conflict to an owner. While it has one, no policy resolves it. */
  assign(id: string, options: AssignOptions): Receipt {
    const { to, ...rest } = checkOptions(options, ['to', ...callOptions])
    if (to !== null) checkName(to, 'agent name', limits.agentBytes)
    return this.#updateTriage(id, rest, 'assign', () => ({ to: to ?? undefined }))
  }

  /**
   * Postpones the conflict. Until the snooze ends, it is not overdue, sends no notifications, and no policy resolves
   * it.
   */
  snooze(id: string, options: SnoozeOptions): Receipt {
    const { untilMs, forMs, ...rest } = checkOptions(
      options as ConflictCallOptions & Partial<Record<'untilMs' | 'forMs', number>>,
      ['untilMs', 'forMs', ...callOptions],
    )
    const nowMs = this.#node.now()
    const until = untilMs ?? nowMs + (forMs ?? Number.NaN)
    if ((untilMs === undefined) === (forMs === undefined) || !Number.isSafeInteger(until) || until < 0) {
      throw new SkeinError(
        'invalid_argument',
        'exactly one of untilMs and forMs must be set, to a non-negative integer',
      )
    }
    if (until > nowMs + limits.ttlMs)
      throw new SkeinError('invalid_argument', `snooze: the end time must be at most ${limits.ttlMs} ms from now`)
    return this.#updateTriage(id, rest, 'snooze', (stored) => ({ until, round: roundOf(stored) }))
  }

  /** Proposes a decision. The proposal is recorded, and nothing else changes. */
  propose(id: string, options: ProposeOptions): Receipt {
    const { revision, choice, confidence, ...rest } = checkOptions(options, [
      'revision',
      'choice',
      'confidence',
      ...callOptions,
    ])
    checkDecision(revision, choice)
    if (confidence !== undefined && !(confidence >= 0 && confidence <= 1)) {
      throw new SkeinError('invalid_argument', 'confidence must be a number from 0 to 1')
    }
    return this.#updateTriage(id, rest, 'propose', (stored) => {
      checkRevision(stored, revision)
      checkChoice(stored, choice)
      return { proposal: { choice, revision, confidence } }
    })
  }

  #updateTriage(id: string, call: ConflictCallOptions, name: QueueChange['name'], args: QueueChange['args']): Receipt {
    return this.#write(id, call, (space, agent, reason, nowMs) =>
      this.#conflicts.cases(space).changeQueue(id, { name, args, agent, reason }, nowMs),
    )
  }

  #write(
    id: string,
    { space, ...settings }: ConflictCallOptions,
    write: (space: Space, agent: string, reason: string | undefined, nowMs: number) => Committed<unknown>,
  ): Receipt {
    const node = this.#node
    const { agent, reason, durability } = this.#writer(settings)
    const target = this.#spaces(space).find((candidate) =>
      this.#conflicts.cases(node.replica.read(candidate)).read(checkId(id)),
    )
    if (target === undefined) throw new SkeinError('not_found', `conflict ${id} does not exist`, { id })
    return this.#receipt(target, { ...write(target, agent, reason, node.now()), result: undefined }, durability)
  }

  /** Validates the write settings, and checks that the node accepts writes. */
  #writer(settings: Omit<ConflictCallOptions, 'space'>): {
    agent: string
    reason: string | undefined
    durability: Durability
  } {
    const node = this.#node
    const { agent = node.settings.agent, reason, durability = node.settings.durability } = checkSettings(settings)
    if (isReservedAgent(agent)) {
      throw new SkeinError('invalid_argument', `the agent name ${agent} is reserved for the system`)
    }
    node.checkWritable(durability)
    return { agent, reason, durability }
  }

  #receipt<Result>(space: Space, { result, dot, batch }: Committed<Result>, durability: Durability): Receipt<Result> {
    const node = this.#node
    if (dot === undefined) return new Receipt(node, result, undefined, dot, node.batchToAwait(space, durability))
    node.requestCommit(batch, durability)
    return new Receipt(node, result, space, dot, batch)
  }

  /** Watches conflict events from now on. The queue is bounded: a slow reader gets a gap event. */
  watch(options: { readonly signal?: AbortSignal } = {}): ConflictWatch {
    this.#node.checkReadable()
    return new ConflictWatch(this.#watches, checkOptions(options, ['signal']).signal)
  }

  /** The actions that a decision to `compensate` can name, as far as this node knows them. */
  actions(): readonly ActionStatus[] {
    const { actions: own } = this.#conflicts
    const named = this.#spaces(undefined).flatMap((space) =>
      this.#conflicts.of(space).rules.set.escalation.policies.flatMap(({ action = [] }) => action),
    )
    return [...new Set([...own, ...named])].sort().map((name) => ({ name, isLocal: own.has(name) }))
  }

  /** Counts conflicts, and lists the rules that are not evaluated. This reads all conflicts. */
  async stats(options: StatsOptions = {}): Promise<readonly ConflictStats[]> {
    const statuses: ConflictStats[] = []
    const { space: only, since } = checkOptions(options, ['space', 'since'])
    for (const space of this.#spaces(only)) {
      // Collect the ids of all open conflicts, starting with those that were detected here but have no case yet. If
      // such a case is written in the meantime, the loop below lists its id again, and the set removes the duplicate.
      const open = new Set(
        this.#conflicts.cases(space).pending.filter((id) => this.#conflicts.cases(space).read(id)?.state === 'open'),
      )
      for await (const id of this.#open(space)) open.add(id)
      let closed = 0
      for await (const id of this.#ids(space)) if (!open.has(id)) closed++
      const { rules, version } = this.#conflicts.of(space).rules.set
      statuses.push({
        space: space.name,
        open: open.size,
        closed,
        ...this.#conflicts.of(space).stats,
        rulesVersion: version,
        rules: rules.map(({ name }) => name),
        ...(since !== undefined && { closedBy: await this.#decided(space, since) }),
      })
    }
    return statuses
  }

  async #decided(space: Space, sinceMs: number): Promise<Readonly<Record<Decider, number>>> {
    const counts = { policy: 0, person: 0, agent: 0 }
    const read = (entry: StoredEntry): CaseDecision | undefined => closingDecision(entry.cells(caseType.id))
    for await (const decision of this.#node.scans.entries(space, caseKey(''), '', read)) {
      if (decision === undefined || timeToMs(decision.time) < sinceMs) continue
      counts[this.#conflicts.of(space).deciderOf(decision.agent)]++
    }
    return counts
  }

  async #auditRows(): Promise<StoreSnapshot> {
    await this.#node.flush()
    return this.#node.store.snapshot()
  }

  /**
   * Yields the audit log, oldest first: what this node has detected, received, decided and done about conflicts and
   * external resources. The log's length is bounded.
   */
  async *audit(options: AuditOptions = {}): AsyncGenerator<AuditLine, void, void> {
    const { after = 0, space, id } = checkOptions(options, ['after', 'space', 'id'])
    if (!Number.isSafeInteger(after) || after < 0)
      throw new SkeinError('invalid_argument', 'after must be a non-negative integer')
    using snapshot = await this.#auditRows()
    for await (const rows of snapshot.range(auditPages(after))) {
      await this.#node.yieldToScheduler()
      for (const [key, page] of rows) {
        for (const line of auditLines(key, page)) {
          if (line === undefined || line.number <= after) continue
          if ((space === undefined || line.space === space) && (id === undefined || line.id === id)) yield line
        }
      }
    }
  }

  /**
   * Returns a page of the audit log, newest first, of the lines numbered below `before` (0 means from the end). After
   * scanning `limits.pageScanned` lines, the page ends early and may be empty.
   */
  async auditBefore(
    before: number,
    options: Omit<AuditOptions, 'after'>,
    limit: number,
  ): Promise<{ readonly lines: readonly AuditLine[]; readonly before: number | undefined }> {
    using snapshot = await this.#auditRows()
    const { first, next } = auditHead(snapshot)
    const start = before === 0 ? next : Math.min(before, next)
    const lines: AuditLine[] = []
    let end = start
    while (end > first && lines.length < limit && start - end < limits.pageScanned) {
      const from = Math.max(first, end - pageLines)
      const part: AuditLine[] = []
      for await (const line of this.audit({ ...options, after: from - 1 })) {
        if (line.number >= end) break
        part.push(line)
      }
      lines.push(...part.reverse())
      end = from
    }
    if (lines.length > limit) end = lines[limit - 1]?.number ?? end
    return { lines: lines.slice(0, limit), before: end > first ? end : undefined }
  }

  /** Verifies the audit log: each line continues the previous line, and no line was changed, removed or inserted. */
  async verifyAudit(): Promise<AuditReport> {
    using snapshot = await this.#auditRows()
    const check = new AuditVerifier(auditHead(snapshot), this.#node.id)
    for await (const rows of snapshot.range(auditPages())) {
      await this.#node.yieldToScheduler()
      for (const [key, page] of rows) check.take(key, page)
    }
    return check.end()
  }

  /** The rules of a space, in the form in which they can be declared again. */
  rules(space: string): SpaceRules {
    const [target] = this.#spaces(space) as [Space]
    const { version, rules, notEvaluated, bytes } = this.#conflicts.of(target).rules.set
    return {
      ...(asFields(asFields(tryDecodeValue(bytes))['escalation']) as EscalationDeclaration),
      version,
      rules: rules.map(({ name, kind, prefix, except, severity, safe, decides, settings }) => ({
        rule: kind.name,
        name,
        prefix,
        ...(except.length > 0 && { except: [...except] }),
        severity,
        safe,
        decides,
        ...structuredClone(settings),
      })) as readonly RuleDeclaration[],
      notEvaluated,
    }
  }

  /**
   * @internal Declares the rules supplied by the application that opens the space. Existing rules of a newer version
   * are kept.
   */
  declare(space: Space, rules: RuleSet, agent: string = this.#node.settings.agent): void {
    const node = this.#node
    node.checkWritable()
    const { dot, batch } = this.#conflicts.of(space).declare(rules, node.now(), agent)
    if (dot !== undefined) node.requestCommit(batch, node.settings.durability)
  }

  /**
   * @internal Reports whether these rules would be in force after `declare`. Returns false if the space already has
   * different rules with the same or a newer version.
   */
  accepts(space: Space, rules: RuleSet): boolean {
    const current = this.#conflicts.of(space).rules.set
    return current.version < rules.version || isSameRuleSet(current, rules)
  }

  /**
   * @internal Sends a gap event to all conflict watches after a snapshot merge. The snapshot may have added cases, for
   * which there are no individual events.
   */
  merged(): void {
    for (const watch of this.#watches) watch.skip()
  }

  /** @internal */
  publish(event: ConflictEvent): void {
    this.openIndex.event(event, this.#node.now())
    for (const watch of this.#watches) watch.publish(event)
  }

  /**
   * @internal Removes purged values from the conflicts of a space. This is called a second time after the log has been
   * purged, because a case may have arrived in a snapshot or been detected in the meantime.
   */
  purged(space: Space, purge: Purge): void {
    this.#conflicts.of(space).purged(purge)
    // Purging a case emits no event, so update the index of open conflicts here.
    for (const id of purge.keys.flatMap((key) => caseIdOf(key) ?? [])) {
      const remaining = this.#conflicts.cases(space).evidence(id, this.#node.now())
      if (remaining?.state === 'open')
        this.openIndex.open(space.name, id, {
          ...remaining,
          ...escalationReason(remaining),
          sinceMs: remaining.raisedAt,
        })
      else this.openIndex.remove(space.name, id)
    }
  }

  /** @internal Called when the node closes. */
  end(): void {
    for (const watch of this.#watches) watch.close()
  }

  /** Yields the ids of recorded conflicts in order. `id` filters by prefix, and `isOpen` omits closed conflicts. */
  async *#ids(
    space: Space,
    afterId: string = '',
    { id = '', isOpen = false }: { readonly id?: string; readonly isOpen?: boolean } = {},
  ): AsyncGenerator<string, void, void> {
    const after = afterId === '' ? '' : caseKey(afterId)
    const read = (entry: StoredEntry): string | undefined =>
      isOpen && isCaseFinished(entry.cells(caseType.id)) ? undefined : (caseIdOf(entry.key) ?? '')
    for await (const caseId of this.#node.scans.entries(space, caseKey(id), after, read))
      if (caseId !== undefined) yield caseId
  }

  /**
   * Yields the ids of open conflicts. Once the index of open conflicts is complete, closed conflicts are no longer
   * scanned.
   */
  async *#open(space: Space, afterId: string = ''): AsyncGenerator<string, void, void> {
    // Wait one tick, so that the events of earlier writes reach the index.
    await nextTurn()
    const open = this.openIndex.ids(space.name)
    if (open === undefined) return yield* this.#ids(space, afterId, { isOpen: true })
    let count = 0
    for (const id of open) {
      if (id <= afterId) continue
      if (++count % conflictsPerTick === 0) await nextTurn()
      this.#node.checkReadable()
      if (space.deleted) return
      yield id
    }
  }

  /**
   * Yields the conflicts with these ids, merged in id order with the conflicts that were detected here but have no case
   * yet.
   */
  async *#all(space: Space, ids: AsyncIterable<string>, afterId: string = ''): AsyncGenerator<Conflict, void, void> {
    const cases = this.#conflicts.cases(space)
    const waiting = cases.pending.filter((id) => id > afterId).sort()
    let next = 0
    const evidence = (id: string): Iterable<Conflict> => {
      const conflict = cases.evidence(id, this.#node.now())
      return conflict === undefined ? [] : [conflict]
    }
    for await (const id of ids) {
      for (; next < waiting.length && (waiting[next] as string) <= id; next++) {
        if (waiting[next] !== id) yield* evidence(waiting[next] as string)
      }
      yield* evidence(id)
    }
    for (const id of waiting.slice(next)) yield* evidence(id)
  }

  #spaces(name: string | undefined): readonly Space[] {
    this.#node.checkReadable()
    const { replica } = this.#node
    if (name === undefined) return replica.spaces
    const space = replica.find(name)
    if (space !== undefined) return [space]
    throw new SkeinError('invalid_argument', `space ${name} does not exist on this node`, { space: name })
  }
}

function checkDecision(revision: unknown, choice: unknown): void {
  if (typeof revision !== 'string') throw new SkeinError('invalid_argument', 'revision must be a string')
  if (typeof choice !== 'object' || choice === null)
    throw new SkeinError('invalid_argument', 'choice must be an object')
}

function checkId(id: unknown): string {
  if (typeof id === 'string' && /^[0-9a-f]{32}$/.test(id)) return id
  throw new SkeinError('not_found', 'a conflict id must be 32 hexadecimal digits', { id })
}
