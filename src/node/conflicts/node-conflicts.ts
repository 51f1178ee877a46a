/**
 * The public API for a node's conflicts: list them with their evidence, watch for changes, and decide them. Cases are
 * read from their entries on demand, so even a hundred thousand take no memory.
 */
import { compareUtf8 } from '../../base/bytes.ts'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { tryDecodeValue } from '../../base/msgpack.ts'
import { checkOptions } from '../../base/options.ts'
import { sameDot } from '../../crdt/merge-cell.ts'
import { timeToMs } from '../../crdt/clock.ts'
import type { Dot } from '../../crdt/dot.ts'
import { caseType } from '../../conflicts/record/case-type.ts'
import { isCaseFinished, closingDecision, type CaseDecision } from '../../conflicts/record/case.ts'
import type { Choice } from '../../conflicts/record/choice.ts'
import { selectTopBranches, type Conflict } from '../../conflicts/decide/evidence.ts'
import { isReservedAgent, type WorkflowDeclaration } from '../../conflicts/decide/policy.ts'
import type { Purge } from '../../replica/purge-record.ts'
import { roundOf } from '../../conflicts/record/case-queue.ts'
import { checkChoice, checkRevision } from '../../conflicts/decide/resolve.ts'
import type { Durability } from '../../base/rows.ts'
import { isObject } from '../../base/value.ts'
import { isSameRuleSet, type RuleDeclaration, type RuleSet } from '../../conflicts/rule-set.ts'
import { caseIdOf, caseKey } from '../../conflicts/keys.ts'
import { AuditVerifier, auditHead, auditLines, auditPages, pageLines } from '../../conflicts/record/audit.ts'
import type { AuditLine, AuditReport } from '../../conflicts/record/audit.ts'
import type { ConflictEvent } from '../../conflicts/record/case-events.ts'
import type { Conflicts } from '../../conflicts/conflicts.ts'
import type { QueueChange } from '../../conflicts/decide/space-cases.ts'
import { escalationReason } from '../../conflicts/decide/questions.ts'
import type { StoredEntry } from '../../replica/entry.ts'
import type { Committed } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import type { HistoryItem } from '../../crdt/handles/access.ts'
import type { StoreSnapshot } from '../../store/store.ts'
import { nextTurn } from '../storage/commits.ts'
import { Receipt } from '../api/receipt.ts'
import { checkKey, checkName, checkSettings } from '../../crdt/handles/settings.ts'
import type { SkeinNode } from '../node.ts'
import { byDueTime, filterOf, requestedState, type ConflictOptions } from './conflict-filter.ts'
import { ConflictTally } from './tally.ts'
import { EventReader } from '../../base/waiting/event-reader.ts'
import { raiseSchema, type RaiseArguments } from './raise-options.ts'
import { raiseCase } from '../../conflicts/meaning/raise.ts'
import { agentRaisedRule } from '../../conflicts/rules/meaning.ts'
import { check, listOf, object, string, integer, type ValueOf } from '../../base/schema.ts'

interface ConflictScan {
  readonly behind?: { readonly space: string; readonly id: string } | undefined
  readonly id?: string | undefined
  /** Spaces for which this returns false are left out. */
  readonly mayKnow?: (space: string) => boolean
}

/** Options of every call on one conflict. */
export interface ConflictCall {
  /** The space of the conflict. Without it, all spaces are searched. */
  readonly space?: string
  readonly agent?: string
  readonly reason?: string
  readonly durability?: Durability
}

export interface AssignOptions extends ConflictCall {
  /** The new owner; null for none. */
  readonly to: string | null
}

/** Either an end time or a duration. A time in the past ends the snooze. */
export type SnoozeOptions = ConflictCall & ({ readonly untilMs: number } | { readonly forMs: number })

export interface ResolveOptions extends ConflictCall {
  /** The revision that the decision is based on. The decision fails if the conflict has changed since. */
  readonly revision: string
  readonly choice: Choice
}

export interface ProposeOptions extends ResolveOptions {
  /** The proposer's confidence, from 0 to 1. */
  readonly confidence?: number
}

export interface RaiseOptions extends RaiseArguments, Pick<ConflictCall, 'agent' | 'durability'> {}

/** A change of an entry that is involved in a conflict. */
export interface ConflictHistoryItem extends HistoryItem {
  readonly key: string
  /** The change is a branch of the conflict. */
  readonly isBranch: boolean
  /** The branches whose writers had seen this change. Only the most important branches are considered. */
  readonly seenBy: readonly Dot[]
}

/** A conflict with the history around it. */
export type ConflictView = Conflict & { readonly history: readonly ConflictHistoryItem[] }

/**
 * Events were skipped, because the reader was too slow or a snapshot delivered many conflicts at once. List the
 * conflicts to catch up.
 */
export interface ConflictGap {
  readonly change: 'gap'
}

export const conflictsStatus = object({
  space: string,
  open: integer,
  settled: integer,
  pending: { ...integer, description: 'Found here, but not yet in a case that all nodes have.' },
  missed: { ...integer, description: 'Comparisons that could not be made.' },
  rulesVersion: integer,
  rules: listOf(string),
  notEvaluated: {
    ...listOf(string),
    description: 'Rules that this node cannot evaluate: newer, suspended, or with a function that it lacks.',
  },
  'decided?': {
    ...object({ policy: integer, person: integer, agent: integer }),
    description: 'With `since`: how many conflicts policies, people and agents have settled.',
  },
})
export interface ConflictsStatus extends ValueOf<typeof conflictsStatus> {}

type Decider = NonNullable<ConflictEvent['by']>

/** An action that can compensate for an external effect. */
export interface ActionStatus {
  readonly name: string
  /** Whether this node can run it. If not, a policy names it and another node may have it. */
  readonly here: boolean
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
export interface SpaceRules extends WorkflowDeclaration {
  /** 0 if no rules were declared, so that the default rules apply. */
  readonly version: number
  readonly rules: readonly RuleDeclaration[]
  /** Rules of a newer version, which this node does not evaluate. */
  readonly notEvaluated: readonly string[]
}

/** Changes of conflicts. Leaving a `for await` loop ends it. */
class ConflictWatch extends EventReader<ConflictEvent | ConflictGap> {
  readonly #all: Set<ConflictWatch>

  constructor(all: Set<ConflictWatch>, signal: AbortSignal | undefined) {
    super(signal)
    this.#all = all.add(this)
    this.begin()
  }

  tell(event: ConflictEvent): void {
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
/** The number of history items before the first branch, and in total. Untuned: enough context, and one screen. */
const itemsBefore = 10
const itemsAround = 50
/**
 * Maximum entries whose history is read, and maximum branches for which `seenBy` is computed. Each entry costs one log
 * scan, and each branch up to one per origin. Untuned.
 */
const maxHistoryKeys = 8
const maxHistoryBranches = 8
/** Open conflicts read per event loop tick. Untuned: a few milliseconds of work. */
const conflictsPerTick = 64

export class NodeConflicts {
  readonly #node: SkeinNode
  readonly #conflicts: Conflicts
  readonly #watches = new Set<ConflictWatch>()
  /** @internal The open conflicts, for metrics. */
  readonly tally: ConflictTally = new ConflictTally()

  constructor(node: SkeinNode) {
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
   * @internal Yields all conflicts that may match, in the same order, after the cursor `behind`. `id` may be an id
   * prefix.
   */
  async *scan(
    options: ConflictOptions,
    { behind, id = '', mayKnow = () => true }: ConflictScan = {},
  ): AsyncGenerator<Conflict, void, void> {
    const isOpen = requestedState(options) === 'open'
    const spaces = this.#spaces(options.space).toSorted((a, b) => compareUtf8(a.name, b.name))
    for (const space of spaces) {
      if (!mayKnow(space.name)) continue
      const order = behind === undefined ? 1 : compareUtf8(space.name, behind.space)
      if (order < 0) continue
      const from = order === 0 ? behind?.id : undefined
      const ids = isOpen ? this.#open(space, from) : this.#ids(space, from, { id })
      for await (const conflict of this.#all(space, ids, from)) if (conflict.id.startsWith(id)) yield conflict
    }
  }

  get(id: string, options: { readonly space?: string } = {}): Conflict | undefined {
    for (const space of this.#spaces(checkOptions(options, ['space']).space)) {
      const conflict = this.#conflicts.cases(this.#node.replica.read(space)).evidence(checkId(id), this.#node.now())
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
   * Reports a contradiction that no rule detected. The receipt's result is the conflict id, which is derived from the
   * entries and their writes, so reporting it again on any node adds a reason to the same conflict. Such a conflict
   * does not block its entries, and only a policy that names the rule `raised` acts on it.
   */
  raise(options: RaiseOptions): Receipt<string> {
    const { space: name, keys: named, dots, severity, ...settings } = checkOptions(options, raiseOptions)
    check(raiseSchema, { space: name, keys: named, dots, severity, reason: settings.reason })
    const keys = [...new Set(named.map(checkKey))].sort()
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
   * `conflict_changed` if the conflict has gained a branch since.
   */
  resolve(id: string, options: ResolveOptions): Receipt {
    const { revision, choice, ...rest } = checkOptions(options, ['revision', 'choice', ...callOptions])
    checkDecision(revision, choice)
    return this.#write(id, rest, (space, agent, reason, nowMs) =>
      this.#conflicts.cases(space).resolve(id, { choice, revision, agent, reason }, nowMs),
    )
  }

  /**
   * Acknowledges a conflict, which shows others that it has been seen and stops policies from resolving it. This lasts
   * until the conflict is closed and reopens.
   */
  ack(id: string, options: ConflictCall = {}): Receipt {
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
      options as ConflictCall & Partial<Record<'untilMs' | 'forMs', number>>,
      ['untilMs', 'forMs', ...callOptions],
    )
    const nowMs = this.#node.now()
    const until = untilMs ?? nowMs + (forMs ?? Number.NaN)
    if ((untilMs === undefined) === (forMs === undefined) || !Number.isSafeInteger(until) || until < 0) {
      throw new SkeinError('invalid_argument', 'untilMs or forMs: one of them, a whole number of milliseconds from 0')
    }
    if (until > nowMs + limits.ttlMs) throw new SkeinError('invalid_argument', 'snooze: that is too far away')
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
      throw new SkeinError('invalid_argument', 'confidence is a number from 0 to 1')
    }
    return this.#updateTriage(id, rest, 'propose', (stored) => {
      checkRevision(stored, revision)
      checkChoice(stored, choice)
      return { proposal: { choice, revision, confidence } }
    })
  }

  #updateTriage(id: string, call: ConflictCall, name: QueueChange['name'], args: QueueChange['args']): Receipt {
    return this.#write(id, call, (space, agent, reason, nowMs) =>
      this.#conflicts.cases(space).changeQueue(id, { name, args, agent, reason }, nowMs),
    )
  }

  #write(
    id: string,
    { space, ...settings }: ConflictCall,
    write: (space: Space, agent: string, reason: string | undefined, nowMs: number) => Committed<unknown>,
  ): Receipt {
    const node = this.#node
    const { agent, reason, durability } = this.#writer(settings)
    const target = this.#spaces(space).find((candidate) =>
      this.#conflicts.cases(node.replica.read(candidate)).read(checkId(id)),
    )
    if (target === undefined) throw new SkeinError('unknown_conflict', `there is no conflict ${id}`, { id })
    return this.#receipt(target, { ...write(target, agent, reason, node.now()), result: undefined }, durability)
  }

  /** Validates the write settings, and checks that the node accepts writes. */
  #writer(settings: Omit<ConflictCall, 'space'>): {
    agent: string
    reason: string | undefined
    durability: Durability
  } {
    const node = this.#node
    const { agent = node.settings.agent, reason, durability = node.settings.durability } = checkSettings(settings)
    if (isReservedAgent(agent)) {
      throw new SkeinError('invalid_key', `the agent name ${agent} is the system's own here`)
    }
    node.writable(durability)
    return { agent, reason, durability }
  }

  #receipt<Result>(space: Space, { result, dot, batch }: Committed<Result>, durability: Durability): Receipt<Result> {
    const node = this.#node
    if (dot === undefined) return new Receipt(node, result, undefined, dot, node.settled(space, durability))
    node.wrote(batch, durability)
    return new Receipt(node, result, space, dot, batch)
  }

  /** Changes from this call on. The queue is bounded: a slow reader gets a gap event. */
  watch(options: { readonly signal?: AbortSignal } = {}): ConflictWatch {
    this.#node.readable()
    return new ConflictWatch(this.#watches, checkOptions(options, ['signal']).signal)
  }

  /** The actions that a decision to `compensate` can name, as far as this node knows them. */
  actions(): readonly ActionStatus[] {
    const { actions: own } = this.#conflicts
    const named = this.#spaces(undefined).flatMap((space) =>
      this.#conflicts.of(space).rules.set.workflow.policies.flatMap(({ action = [] }) => action),
    )
    return [...new Set([...own, ...named])].sort().map((name) => ({ name, here: own.has(name) }))
  }

  /** Counts conflicts, and lists the rules that are not evaluated. This reads all conflicts. */
  async stats(options: StatsOptions = {}): Promise<readonly ConflictsStatus[]> {
    const statuses: ConflictsStatus[] = []
    const { space: only, since } = checkOptions(options, ['space', 'since'])
    for (const space of this.#spaces(only)) {
      // A conflict whose case is written meanwhile is picked up below.
      const open = new Set(
        this.#conflicts.cases(space).pending.filter((id) => this.#conflicts.cases(space).read(id)?.state === 'open'),
      )
      for await (const id of this.#open(space)) open.add(id)
      let settled = 0
      for await (const id of this.#ids(space)) if (!open.has(id)) settled++
      const { rules, version } = this.#conflicts.of(space).rules.set
      statuses.push({
        space: space.name,
        open: open.size,
        settled,
        ...this.#conflicts.of(space).stats,
        rulesVersion: version,
        rules: rules.map(({ name }) => name),
        ...(since !== undefined && { decided: await this.#decided(space, since) }),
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
    if (!Number.isSafeInteger(after) || after < 0) throw new SkeinError('invalid_argument', 'after is a number from 0')
    using snapshot = await this.#auditRows()
    for await (const rows of snapshot.range(auditPages(after))) {
      await this.#node.mayWorkLong()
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
      await this.#node.mayWorkLong()
      for (const [key, page] of rows) check.take(key, page)
    }
    return check.end()
  }

  /** The rules of a space, in the form in which they can be declared again. */
  rules(space: string): SpaceRules {
    const [target] = this.#spaces(space) as [Space]
    const { version, rules, notEvaluated, bytes } = this.#conflicts.of(target).rules.set
    const declared = tryDecodeValue(bytes)
    return {
      ...(isObject(declared) && (declared['workflow'] as WorkflowDeclaration | undefined)),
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
      })),
      notEvaluated,
    }
  }

  /**
   * @internal Declares the rules supplied by the application that opens the space. Existing rules of a newer version
   * are kept.
   */
  declare(space: Space, rules: RuleSet, agent: string = this.#node.settings.agent): void {
    const node = this.#node
    node.writable()
    const { dot, batch } = this.#conflicts.of(space).declare(rules, node.now(), agent)
    if (dot !== undefined) node.wrote(batch, node.settings.durability)
  }

  /**
   * @internal Reports whether `declare` would accept these rules or they are already declared. Different rules of the
   * same or a newer version take precedence.
   */
  takes(space: Space, rules: RuleSet): boolean {
    const current = this.#conflicts.of(space).rules.set
    return current.version < rules.version || isSameRuleSet(current, rules)
  }

  /** @internal Signals a gap to all watches, because a snapshot may have added cases without individual events. */
  merged(): void {
    for (const watch of this.#watches) watch.skip()
  }

  /** @internal */
  tell(event: ConflictEvent): void {
    this.tally.event(event, this.#node.now())
    for (const watch of this.#watches) watch.tell(event)
  }

  /** @internal Called again once the log is purged, because the case may have come with a snapshot or been found meanwhile. */
  purged(space: Space, purge: Purge): void {
    this.#conflicts.of(space).purged(purge)
    // No events report cases that were purged, or what remains of them, so update the tally here.
    for (const id of purge.keys.flatMap((key) => caseIdOf(key) ?? [])) {
      const remaining = this.#conflicts.cases(space).evidence(id, this.#node.now())
      if (remaining?.state === 'open')
        this.tally.open(space.name, id, { ...remaining, ...escalationReason(remaining), sinceMs: remaining.raisedAt })
      else this.tally.settled(space.name, id)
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

  /** Yields the ids of open conflicts. Once the tally is complete, closed conflicts cost nothing. */
  async *#open(space: Space, afterId: string = ''): AsyncGenerator<string, void, void> {
    // Wait one tick, so that the events of earlier writes reach the tally.
    await nextTurn()
    const open = this.tally.ids(space.name)
    if (open === undefined) return yield* this.#ids(space, afterId, { isOpen: true })
    let count = 0
    for (const id of open) {
      if (id <= afterId) continue
      if (++count % conflictsPerTick === 0) await nextTurn()
      this.#node.readable()
      if (space.deleted) return
      yield id
    }
  }

  /** Yields the conflicts with these ids, and all findings that are in no case yet, sorted by id. */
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
    this.#node.readable()
    const { replica } = this.#node
    if (name === undefined) return replica.spaces
    const space = replica.find(name)
    if (space !== undefined) return [space]
    throw new SkeinError('invalid_argument', `there is no space ${name} on this node`, { space: name })
  }
}

function checkDecision(revision: unknown, choice: unknown): void {
  if (typeof revision !== 'string') throw new SkeinError('invalid_argument', 'revision is a string, as it was read')
  if (typeof choice !== 'object' || choice === null) throw new SkeinError('invalid_argument', 'choice is an object')
}

function checkId(id: unknown): string {
  if (typeof id === 'string' && /^[0-9a-f]{32}$/.test(id)) return id
  throw new SkeinError('unknown_conflict', 'a conflict is named by 32 hexadecimal digits', { id })
}
