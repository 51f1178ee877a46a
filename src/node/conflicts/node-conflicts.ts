/**
 * The public API for the conflicts of a node: list them with their evidence, watch changes, and decide. Cases are read
 * from their entries on request, so even a hundred thousand of them take no memory.
 */
import { compareUtf8 } from '../../base/bytes.ts'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { valueIn } from '../../base/msgpack.ts'
import { checkOptions } from '../../base/options.ts'
import { sameDot } from '../../crdt/merge-cell.ts'
import { timeToMs } from '../../crdt/clock.ts'
import type { Dot } from '../../crdt/dot.ts'
import { caseType } from '../../conflicts/record/case-type.ts'
import { isOver, settledBy, type CaseDecision } from '../../conflicts/record/case.ts'
import type { Choice } from '../../conflicts/record/choice.ts'
import { foremostBranches, type Conflict } from '../../conflicts/decide/evidence.ts'
import { isReservedAgent, type WorkflowDeclaration } from '../../conflicts/decide/policy.ts'
import type { Purge } from '../../replica/purge-record.ts'
import { roundOf } from '../../conflicts/record/case-queue.ts'
import { checkChoice, checkRevision } from '../../conflicts/decide/resolve.ts'
import type { Durability } from '../../base/rows.ts'
import { isObject } from '../../base/value.ts'
import { isSameSet, type RuleDeclaration, type RuleSet } from '../../conflicts/rule-set.ts'
import { caseIdOf, caseKey } from '../../conflicts/keys.ts'
import { AuditCheck, auditHead, auditLines, auditPages, pageLines } from '../../conflicts/record/audit.ts'
import type { AuditLine, AuditReport } from '../../conflicts/record/audit.ts'
import type { ConflictEvent } from '../../conflicts/record/case-events.ts'
import type { Conflicts } from '../../conflicts/conflicts.ts'
import type { QueueChange } from '../../conflicts/decide/space-cases.ts'
import { reasonIn } from '../../conflicts/decide/questions.ts'
import type { StoredEntry } from '../../replica/entry.ts'
import type { Committed } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import type { HistoryItem } from '../../crdt/handles/access.ts'
import type { StoreSnapshot } from '../../store/store.ts'
import { nextTurn } from '../storage/commits.ts'
import { Receipt } from '../api/receipt.ts'
import { checkKey, checkName, checkSettings } from '../../crdt/handles/settings.ts'
import type { SkeinNode } from '../node.ts'
import { byDueTime, filterOf, wantedState, type ConflictOptions } from './conflict-filter.ts'
import { ConflictTally } from './tally.ts'
import { EventReader } from '../../base/waiting/event-reader.ts'
import { raiseSchema, type RaiseArguments } from './raise-options.ts'
import { raiseCase } from '../../conflicts/meaning/raise.ts'
import { raised } from '../../conflicts/rules/meaning.ts'
import { check, listOf, object, text, whole, type ValueOf } from '../../base/schema.ts'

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
 * Events are missing, because the reader was too slow or a snapshot brought many conflicts at once. List the conflicts
 * instead.
 */
export interface ConflictGap {
  readonly change: 'gap'
}

export const conflictsStatus = object({
  space: text,
  open: whole,
  settled: whole,
  pending: { ...whole, description: 'Found here, but not yet in a case that all nodes have.' },
  missed: { ...whole, description: 'Comparisons that could not be made.' },
  rulesVersion: whole,
  rules: listOf(text),
  notEvaluated: {
    ...listOf(text),
    description: 'Rules that this node cannot evaluate: newer, suspended, or with a function that it lacks.',
  },
  'decided?': {
    ...object({ policy: whole, person: whole, agent: whole }),
    description: 'With `since`: how many conflicts policies, people and agents have settled.',
  },
})
export interface ConflictsStatus extends ValueOf<typeof conflictsStatus> {}

type Decider = NonNullable<ConflictEvent['by']>

/** An action that can undo something outside. */
export interface ActionStatus {
  readonly name: string
  /** This node can run it. Otherwise a policy names it, and another node may have it. */
  readonly here: boolean
}

export interface StatsOptions {
  readonly space?: string
  /** Also count who settled conflicts from this time on, in wall-clock milliseconds. */
  readonly since?: number
}

export interface AuditOptions {
  /** Only lines after the line with this number. */
  readonly after?: number
  readonly space?: string
  /** Only lines about this conflict. */
  readonly id?: string
}

/** The rules that raise conflicts in a space, and the workflow that settles them. */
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
/** The number of history items before the first branch, and in total. Guesses: one screen, and enough context. */
const itemsBefore = 10
const itemsAround = 50
/**
 * The number of entries whose history is read, and of branches for which `seenBy` is computed. An entry reads the log
 * once, and a branch up to once for each origin. Guesses.
 */
const keysAround = 8
const branchesAround = 8
/** How many open conflicts are read in one turn of the event loop. A guess: some milliseconds. */
const atOnce = 64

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

  /** Conflicts with their evidence, sorted by the name of the space and then by id, or as `sort` says. */
  async *list(options: ConflictOptions = {}): AsyncGenerator<Conflict, void, void> {
    const wanted = filterOf(options)
    const sorted: Conflict[] = []
    for await (const conflict of this.scan(options)) {
      if (!wanted(conflict)) continue
      if (options.sort === undefined) yield conflict
      else sorted.push(conflict)
    }
    yield* sorted.sort(byDueTime)
  }

  /**
   * @internal All conflicts that may match, in the same order, after the position `behind`. `id` may be the beginning
   * of an id.
   */
  async *scan(
    options: ConflictOptions,
    { behind, id = '', mayKnow = () => true }: ConflictScan = {},
  ): AsyncGenerator<Conflict, void, void> {
    const isOpen = wantedState(options) === 'open'
    const spaces = this.#spaces(options.space).toSorted((one, other) => compareUtf8(one.name, other.name))
    for (const each of spaces) {
      if (!mayKnow(each.name)) continue
      const order = behind === undefined ? 1 : compareUtf8(each.name, behind.space)
      if (order < 0) continue
      const from = order === 0 ? behind?.id : undefined
      const ids = isOpen ? this.#open(each, from) : this.#ids(each, from, { id })
      for await (const conflict of this.#all(each, ids, from)) if (conflict.id.startsWith(id)) yield conflict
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
   * The changes of the conflict's entries around the conflict, oldest first, as far back as this node's log goes. Each
   * item says which branches had seen it.
   */
  async history(id: string, options: { readonly space?: string } = {}): Promise<readonly ConflictHistoryItem[]> {
    const conflict = this.get(id, options)
    return conflict === undefined ? [] : this.#around(conflict)
  }

  async #around({ space: name, keys, branches }: Conflict): Promise<readonly ConflictHistoryItem[]> {
    const [space] = this.#spaces(name) as [Space]
    const isBranch = (dot: Dot): boolean => branches.some((branch) => sameDot(branch.dot, dot))
    const all: (HistoryItem & { readonly key: string })[] = []
    for (const key of keys.slice(0, keysAround)) {
      const { items } = await this.#node.history(space, key)
      for (const item of items) all.push({ key, ...item })
    }
    all.sort((one, other) => one.at - other.at)
    const first = all.findIndex(({ dot }) => isBranch(dot))
    const from = first < 0 ? Math.max(0, all.length - itemsAround) : Math.max(0, first - itemsBefore)
    const items = all.slice(from, from + itemsAround)
    const origins = [...new Set(items.map(({ dot }) => dot.origin))]
    const knew = foremostBranches(branches, branchesAround).map(({ dot }) => {
      const upTo = new Map(origins.map((origin) => [origin, this.#conflicts.of(space).sawUpTo(dot, origin)]))
      return { dot, saw: ({ origin, seq }: Dot): boolean => seq <= (upTo.get(origin) ?? 0) }
    })
    return items.map((item) => ({
      ...item,
      isBranch: isBranch(item.dot),
      seenBy: knew.filter(({ saw }) => saw(item.dot)).map(({ dot }) => dot),
    }))
  }

  /**
   * Reports a contradiction that no rule has found. The result of the receipt is the id of the conflict, which follows
   * from the entries and their writes: reporting the same again, on any node, adds a reason to the same conflict. Such a
   * conflict holds no entries, and only a policy that names the rule `raised` acts on it.
   */
  raise(options: RaiseOptions): Receipt<string> {
    const { space: name, keys: named, dots, severity, ...settings } = checkOptions(options, raiseOptions)
    check(raiseSchema, { space: name, keys: named, dots, severity, reason: settings.reason })
    const keys = [...new Set(named.map(checkKey))].sort()
    const [space] = this.#spaces(name) as [Space]
    const node = this.#node
    const { agent, durability } = this.#writer(settings)
    const head = {
      rule: raised.name,
      kind: raised.name,
      severity: severity ?? raised.severity,
      decides: raised.decides,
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
   * Acknowledges a conflict, so that others see that somebody has noticed it, and no policy settles it. This lasts
   * until the conflict is settled and opens again.
   */
  ack(id: string, options: ConflictCall = {}): Receipt {
    return this.#say(id, checkOptions(options, callOptions), 'acknowledge', (known) => ({ round: roundOf(known) }))
  }

  /** Assigns the conflict to an owner. While it has one, no policy settles it. */
  assign(id: string, options: AssignOptions): Receipt {
    const { to, ...rest } = checkOptions(options, ['to', ...callOptions])
    if (to !== null) checkName(to, 'agent name', limits.agentBytes)
    return this.#say(id, rest, 'assign', () => ({ to: to ?? undefined }))
  }

  /** Postpones the conflict: until then it is not overdue, nobody is notified, and no policy settles it. */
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
    return this.#say(id, rest, 'snooze', (known) => ({ until, round: roundOf(known) }))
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
    return this.#say(id, rest, 'propose', (known) => {
      checkRevision(known, revision)
      checkChoice(known, choice)
      return { proposal: { choice, revision, confidence } }
    })
  }

  #say(id: string, call: ConflictCall, name: QueueChange['name'], args: QueueChange['args']): Receipt {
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
    const found = this.#spaces(space).find((each) => this.#conflicts.cases(node.replica.read(each)).read(checkId(id)))
    if (found === undefined) throw new SkeinError('unknown_conflict', `there is no conflict ${id}`, { id })
    return this.#receipt(found, { ...write(found, agent, reason, node.now()), result: undefined }, durability)
  }

  /** Validates who writes and how, and checks that the node takes writes. */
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
    const found: ConflictsStatus[] = []
    const { space: only, since } = checkOptions(options, ['space', 'since'])
    for (const space of this.#spaces(only)) {
      // A conflict whose case is written meanwhile is found below.
      const open = new Set(
        this.#conflicts.cases(space).pending.filter((id) => this.#conflicts.cases(space).read(id)?.state === 'open'),
      )
      for await (const id of this.#open(space)) open.add(id)
      let settled = 0
      for await (const id of this.#ids(space)) if (!open.has(id)) settled++
      const { rules, version } = this.#conflicts.of(space).rules.set
      found.push({
        space: space.name,
        open: open.size,
        settled,
        ...this.#conflicts.of(space).stats,
        rulesVersion: version,
        rules: rules.map(({ name }) => name),
        ...(since !== undefined && { decided: await this.#decided(space, since) }),
      })
    }
    return found
  }

  async #decided(space: Space, sinceMs: number): Promise<Readonly<Record<Decider, number>>> {
    const counts = { policy: 0, person: 0, agent: 0 }
    const read = (entry: StoredEntry): CaseDecision | undefined => settledBy(entry.cells(caseType.id))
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
   * The audit log: what this node has found, received, decided and done about conflicts and things outside, oldest first. It has a limited
   * length.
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
   * A page of the audit log, the newest line first. `before`: only lines before the one with this number, or before the end if it is 0.
   * After very many lines the page ends early, perhaps empty.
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
    const check = new AuditCheck(auditHead(snapshot), this.#node.id)
    for await (const rows of snapshot.range(auditPages())) {
      await this.#node.mayWorkLong()
      for (const [key, page] of rows) check.take(key, page)
    }
    return check.end()
  }

  /** The rules of a space, in the form in which they can be declared again. */
  rules(space: string): SpaceRules {
    const [found] = this.#spaces(space) as [Space]
    const { version, rules, notEvaluated, bytes } = this.#conflicts.of(found).rules.set
    const declared = valueIn(bytes)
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

  /** @internal Declares the rules given by a program that opens the space. Existing rules of a newer version are kept. */
  declare(space: Space, rules: RuleSet, agent: string = this.#node.settings.agent): void {
    const node = this.#node
    node.writable()
    const { dot, batch } = this.#conflicts.of(space).declare(rules, node.now(), agent)
    if (dot !== undefined) node.wrote(batch, node.settings.durability)
  }

  /**
   * @internal Would `declare` accept these rules, or are they declared already? Other rules of the same or a newer
   * version are kept.
   */
  takes(space: Space, rules: RuleSet): boolean {
    const present = this.#conflicts.of(space).rules.set
    return present.version < rules.version || isSameSet(present, rules)
  }

  /** @internal A snapshot may have brought cases without an event for each. */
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
      const left = this.#conflicts.cases(space).evidence(id, this.#node.now())
      if (left?.state === 'open')
        this.tally.open(space.name, id, { ...left, ...reasonIn(left), sinceMs: left.raisedAt })
      else this.tally.settled(space.name, id)
    }
  }

  /** @internal Called when the node closes. */
  end(): void {
    for (const watch of this.#watches) watch.close()
  }

  /** The ids of recorded conflicts, in order. `id` limits them to a prefix, `isOpen` to conflicts that are not over. */
  async *#ids(
    space: Space,
    behind: string = '',
    { id = '', isOpen = false }: { readonly id?: string; readonly isOpen?: boolean } = {},
  ): AsyncGenerator<string, void, void> {
    const after = behind === '' ? '' : caseKey(behind)
    const read = (entry: StoredEntry): string | undefined =>
      isOpen && isOver(entry.cells(caseType.id)) ? undefined : (caseIdOf(entry.key) ?? '')
    for await (const each of this.#node.scans.entries(space, caseKey(id), after, read))
      if (each !== undefined) yield each
  }

  /** The ids of open conflicts. Once the tally knows them, settled conflicts cost nothing. */
  async *#open(space: Space, behind: string = ''): AsyncGenerator<string, void, void> {
    // Wait for one turn, so that the events of earlier writes reach the tally.
    await nextTurn()
    const open = this.tally.ids(space.name)
    if (open === undefined) return yield* this.#ids(space, behind, { isOpen: true })
    let count = 0
    for (const id of open) {
      if (id <= behind) continue
      if (++count % atOnce === 0) await nextTurn()
      this.#node.readable()
      if (space.deleted) return
      yield id
    }
  }

  /** Yields the conflicts with these ids, and all findings that are in no case yet, sorted by id. */
  async *#all(space: Space, ids: AsyncIterable<string>, behind: string = ''): AsyncGenerator<Conflict, void, void> {
    const cases = this.#conflicts.cases(space)
    const waiting = cases.pending.filter((id) => id > behind).sort()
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
