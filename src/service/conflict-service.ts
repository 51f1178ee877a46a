/**
 * The part of the service for conflicts, and for the rules that raise them. A caller may read a conflict if it may read
 * all entries involved. It may decide the conflict if it has the right `resolve` on all of them.
 */
import { SkeinError } from '../base/errors.ts'
import { PageItems } from '../base/page-items.ts'
import type { AuditLine } from '../conflicts/record/audit.ts'
import { keysOf } from '../conflicts/record/case.ts'
import type { Choice, EntryOperation } from '../conflicts/record/choice.ts'
import type { ConflictEvent } from '../conflicts/record/case-events.ts'
import type { Conflict } from '../conflicts/decide/evidence.ts'
import type { WorkflowDeclaration } from '../conflicts/decide/policy.ts'
import { declareRules, isSameSet, type RuleSet } from '../conflicts/rule-set.ts'
import type { Receipt } from '../node/api/receipt.ts'
import { byDueTime, filterOf, type ConflictOptions, type DuePlace } from '../node/conflicts/conflict-filter.ts'
import type {
  AuditOptions,
  ConflictGap,
  ConflictHistoryItem,
  ConflictsStatus,
  RaiseOptions,
  SpaceRules,
  StatsOptions,
} from '../node/conflicts/node-conflicts.ts'
import { isDeletedSpace } from '../conflicts/record/rescued.ts'
import type { SkeinNode } from '../node/node.ts'
import { mustBeAnother, type Asked } from './approvals.ts'
import { agentOf, may, mayKnow, must, mustChange, mustKnow, type Caller, type Right } from './access-rights.ts'
import { auditText } from './audit-text.ts'
import type { FleetView } from './fleet-view.ts'
import { argumentsOf, cursorOf, jsonOf, positionIn } from '../base/json.ts'
import type { Page, Paging } from './service.ts'
import { settled, waitOf, type Settled } from './waiting.ts'
import type { Writing } from './writes.ts'
import type { toldLine } from './operations/conflict-answers.ts'
import type { actionAnswer } from './operations/conflicts.ts'
import type { Sent, ValueOf } from '../base/schema.ts'

export type ToldLine = Sent<ValueOf<typeof toldLine>>

export type ConflictAction = 'resolve' | 'ack' | 'assign' | 'snooze' | 'propose'

export interface ActionAnswer extends Omit<ValueOf<typeof actionAnswer>, 'conflict'> {
  readonly conflict?: Conflict
}

/** Rules as the caller sent them, not validated yet. */
export type RulesGiven = WorkflowDeclaration & { readonly rules: unknown; readonly version?: number }

/** How many conflicts are scanned before other callers get a turn. A guess: some milliseconds of work. */
const scannedAtOnce = 20

export class ConflictService {
  readonly #node: SkeinNode
  readonly #fleet: FleetView

  constructor(node: SkeinNode, fleet: FleetView) {
    this.#node = node
    this.#fleet = fleet
  }

  /**
   * Lists the conflicts that the caller may read. `id` limits them to ids that begin with it. After scanning very many
   * conflicts a page ends early, perhaps empty, but with a cursor.
   */
  async page(
    caller: Caller,
    filter: ConflictOptions,
    id: string | undefined,
    { limit = 100, cursor }: Paging,
  ): Promise<Page<Conflict>> {
    const isWanted = filterOf(filter)
    const { space, prefix = '' } = filter
    if (space !== undefined) {
      must(caller, 'read', space, prefix, true)
      this.#checkSpace(space)
    }
    if (filter.sort !== undefined) return this.#byDueTime(caller, filter, id, { limit, cursor })
    const listing = ['c1', space ?? null]
    const page = new PageItems<Conflict>(limit)
    let last: { readonly space: string; readonly id: string } | undefined
    if (cursor !== undefined) {
      const [of, after] = positionIn(cursor, listing, 'string', 'string') as [string, string]
      last = { space: of, id: after }
    }
    // The cursor names a space and a conflict, so the scan skips spaces that the caller may not know of.
    const known = (name: string): boolean => mayKnow(caller, name)
    for await (const conflict of this.#node.conflicts.scan(filter, { behind: last, id, mayKnow: known })) {
      if (page.isFull) return { items: page.items, cursor: cursorOf(listing, last?.space, last?.id) }
      if (page.scan() % scannedAtOnce === 0) await this.#node.mayWorkLong(caller.id)
      last = conflict
      if (!isWanted(conflict) || !mayAll(caller, 'read', conflict)) continue
      page.add(jsonOf(conflict) as Conflict)
    }
    return { items: page.items, cursor: undefined }
  }

  /** All open conflicts that the caller may read. */
  async *open(caller: Caller): AsyncGenerator<Conflict, void, void> {
    let scanned = 0
    for await (const conflict of this.#node.conflicts.scan({}, { mayKnow: (name) => mayKnow(caller, name) })) {
      if (++scanned % scannedAtOnce === 0) await this.#node.mayWorkLong(caller.id)
      if (mayAll(caller, 'read', conflict)) yield conflict
    }
  }

  /** Each page reads all conflicts, and keeps the next ones in the order of their due times. */
  async #byDueTime(
    caller: Caller,
    filter: ConflictOptions,
    id: string | undefined,
    { limit = 100, cursor }: Paging,
  ): Promise<Page<Conflict>> {
    const isWanted = filterOf(filter)
    const listing = ['c2', filter.space ?? null]
    let after: DuePlace | undefined
    if (cursor !== undefined) {
      const [dueAt, space, last] = positionIn(cursor, listing, 'number', 'string', 'string') as [number, string, string]
      after = { dueAt, space, id: last }
    }
    const isNext = (one: Conflict): boolean => after === undefined || byDueTime(one, after) > 0
    let found: Conflict[] = []
    let scanned = 0
    const first = (): Conflict[] => found.sort(byDueTime).slice(0, limit + 1)
    for await (const conflict of this.#node.conflicts.scan(filter, { id, mayKnow: (name) => mayKnow(caller, name) })) {
      if (++scanned % scannedAtOnce === 0) await this.#node.mayWorkLong(caller.id)
      if (!isWanted(conflict) || !isNext(conflict) || !mayAll(caller, 'read', conflict)) continue
      found.push(conflict)
      if (found.length > 2 * limit + scannedAtOnce) found = first()
    }
    const page = new PageItems<Conflict>(limit)
    for (const conflict of first()) {
      const end = page.items.at(-1)
      if (end !== undefined && page.isFull) {
        return { items: page.items, cursor: cursorOf(listing, end.dueAt, end.space, end.id) }
      }
      page.add(jsonOf(conflict) as Conflict)
    }
    return { items: page.items, cursor: undefined }
  }

  get(caller: Caller, id: string, space: string | undefined): Conflict {
    const conflict = this.#find(caller, id, space)
    mustAll(caller, 'read', conflict)
    return jsonOf(conflict) as Conflict
  }

  async history(caller: Caller, id: string, within: string | undefined): Promise<readonly ConflictHistoryItem[]> {
    const { space } = this.get(caller, id, within)
    return jsonOf(await this.#node.conflicts.history(id, { space })) as readonly ConflictHistoryItem[]
  }

  /**
   * A proposal requires the right `write` or `resolve` on all entries involved. All other actions require `resolve`.
   */
  async act(
    caller: Caller,
    action: ConflictAction,
    id: string,
    request: Writing & { readonly space?: string },
  ): Promise<ActionAnswer> {
    const { once, wait, timeoutMs, agent: asked, space: within, ...options } = request
    const conflict = this.#find(caller, id, within)
    const { space } = conflict
    if (action !== 'propose') mustAll(caller, 'resolve', conflict)
    else if (!mayAll(caller, 'resolve', conflict)) mustAll(caller, 'write', conflict)
    const { choice } = options as { readonly choice?: Choice }
    // A policy may accept a proposal.
    if (action === 'resolve' || action === 'propose') mustBeAnother(caller, conflict, choice?.value)
    const agent = agentOf(caller, asked)
    const until = waitOf(wait, timeoutMs)
    const before = once?.session.replay(once.number)
    if (before !== undefined) {
      const told = before.answer as unknown as Omit<ActionAnswer, keyof Settled>
      return { ...told, ...(await settled(this.#fleet, space, told.version, before.durable, until)), replayed: true }
    }
    const { conflicts } = this.#node
    const act = conflicts[action].bind(conflicts) as (id: string, options: object) => Receipt
    const receipt = act(id, { ...withBytes(options), space, ...(agent !== undefined && { agent }) })
    const { version, changed } = receipt
    const told = { version, changed, space }
    if (once !== undefined) once.session.keep(once.number, told)
    const safety = await settled(this.#fleet, space, version, () => receipt.durable, until)
    const after = this.#find(caller, id, space)
    return { ...told, ...safety, ...(mayAll(caller, 'read', after) && { conflict: jsonOf(after) as Conflict }) }
  }

  /** Requires the rights to read and to write all entries. */
  async raise(caller: Caller, request: Writing & RaiseOptions): Promise<ActionAnswer & { readonly result: string }> {
    const { once, wait, timeoutMs, agent: asked, ...options } = request
    const { space, keys } = options
    for (const key of keys) {
      must(caller, 'read', space, key)
      mustChange(caller, 'write', space, { key })
    }
    const agent = agentOf(caller, asked)
    const until = waitOf(wait, timeoutMs)
    const before = once?.session.replay(once.number)
    if (before !== undefined) {
      const told = before.answer as unknown as Omit<ActionAnswer, keyof Settled> & { readonly result: string }
      return { ...told, ...(await settled(this.#fleet, space, told.version, before.durable, until)), replayed: true }
    }
    this.#checkSpace(space)
    const receipt = this.#node.conflicts.raise({ ...options, ...(agent !== undefined && { agent }) })
    const { version, changed, result } = receipt
    const told = { version, changed, space, result }
    once?.session.keep(once.number, told)
    const conflict = this.get(caller, result, space)
    return { ...told, ...(await settled(this.#fleet, space, version, () => receipt.durable, until)), conflict }
  }

  /** The conflict for what a task asks now. */
  ofTask(name: string, key: string): Asked | undefined {
    const space = this.#node.replica.find(name)
    return space && this.#node.machine.conflicts.of(space).questionOf(key, this.#node.now())
  }

  async stats(options: StatsOptions): Promise<readonly ConflictsStatus[]> {
    this.#checkSpace(options.space)
    return this.#node.conflicts.stats(options)
  }

  /** Reports changes from this call on. */
  watch(space: string | undefined, signal: AbortSignal): AsyncGenerator<ConflictEvent | ConflictGap, void, void> {
    this.#checkSpace(space)
    return within(space, this.#node.conflicts.watch({ signal }).unref())
  }

  async audit(
    { before, ...options }: AuditOptions & { readonly before?: number },
    limit: number = 100,
  ): Promise<{ readonly lines: readonly ToldLine[]; readonly after?: number; readonly before?: number }> {
    this.#checkSpace(options.space)
    if (before !== undefined) {
      const { after, ...rest } = options
      if (after !== undefined) throw new SkeinError('invalid_argument', 'before excludes after', { argument: 'before' })
      const page = await this.#node.conflicts.auditBefore(before, rest, limit)
      return { lines: page.lines.map((line) => this.#told(line)), ...(page.before && { before: page.before }) }
    }
    const lines: ToldLine[] = []
    for await (const line of this.#node.conflicts.audit(options)) {
      if (lines.length >= limit) return { lines, after: lines.at(-1)?.number ?? 0 }
      lines.push(this.#told(line))
    }
    return { lines }
  }

  #told(line: AuditLine): ToldLine {
    const { space: name, id, rule } = line
    const space = rule === '' ? undefined : this.#node.replica.find(name)
    const found = space && this.#node.machine.conflicts.cases(space).read(id)
    const keys = found === undefined ? [rule === '' ? id : rule] : keysOf(found)
    const subject = keys.map((key) => key.replace(/^task\//, '')).join(', ')
    return { ...(jsonOf(line) as AuditLine), subject, says: auditText(line, subject) }
  }

  rules(name: string): SpaceRules {
    return jsonOf(this.#node.conflicts.rules(name)) as SpaceRules
  }

  /**
   * Validates rules for a space, which need not exist yet. Throws if they are invalid, or if other rules of the same or
   * a newer version are in force.
   */
  checked(name: string, { rules, version, ...workflow }: RulesGiven): RuleSet {
    const set = declareRules(rules, version, workflow)
    const space = this.#node.replica.find(name)
    if (space !== undefined && !this.#node.conflicts.takes(space, set)) {
      const here = this.#node.conflicts.rules(name).version
      throw new SkeinError('rules_superseded', `space ${name} has rules of version ${here}`, { version: here })
    }
    return set
  }

  isInForce(name: string, rules: RuleSet): boolean {
    const space = this.#node.replica.find(name)
    return space !== undefined && isSameSet(this.#node.machine.conflicts.of(space).rules.set, rules)
  }

  /** The rules are on disk when this resolves. */
  async declare(name: string, rules: RuleSet, agent: string | undefined): Promise<void> {
    const space = this.#node.replica.find(name)
    if (space === undefined) throw nowhere(name)
    this.#node.conflicts.declare(space, rules, agent)
    await this.#node.whenStored(this.#node.settled(space, 'disk'))
  }

  /** A conflict in a space that the caller may not know of is reported as missing. */
  #find(caller: Caller, id: string, space: string | undefined): Conflict {
    if (space !== undefined) mustKnow(caller, space)
    this.#checkSpace(space)
    const conflict = this.#node.conflicts.get(id, space === undefined ? {} : { space })
    if (conflict !== undefined && mayKnow(caller, conflict.space)) return conflict
    throw new SkeinError('unknown_conflict', `there is no conflict ${id}`, { id })
  }

  #checkSpace(name: string | undefined): void {
    this.#node.readable()
    if (name !== undefined && this.#node.replica.find(name) === undefined) throw nowhere(name)
  }
}

async function* within(
  space: string | undefined,
  events: AsyncIterable<ConflictEvent | ConflictGap>,
): AsyncGenerator<ConflictEvent | ConflictGap, void, void> {
  for await (const event of events) {
    if (space === undefined || event.change === 'gap' || event.space === space) yield event
  }
}

/** Decodes the bytes in the operations of a choice. */
function withBytes(options: object): object {
  const { choice } = options as { readonly choice?: Choice }
  const operations = choice?.operations
  if (operations === undefined) return options
  const decoded = operations.map((one) => argumentsOf(one.type, one.op, one) as EntryOperation)
  return { ...options, choice: { ...choice, operations: decoded } }
}

function nowhere(space: string): SkeinError {
  return new SkeinError('not_found', `there is no space ${space} here`, { space })
}

function mayAll(caller: Caller, right: Right, conflict: Conflict): boolean {
  const { space, keys } = conflict
  // A decision on a deleted space also covers entries that its case does not name, and may create new keys.
  if (right !== 'read' && isDeletedSpace(conflict) && !may(caller, right, space)) return false
  return keys.length === 0 ? may(caller, right, space) : keys.every((key) => may(caller, right, space, key))
}

/** The error does not name the entries: the caller may not be allowed to know them. */
function mustAll(caller: Caller, right: Right, conflict: Conflict): void {
  if (mayAll(caller, right, conflict)) return
  const { space } = conflict
  throw new SkeinError('forbidden', `${caller.agent} has no right to ${right} all entries of the conflict`, {
    right,
    space,
  })
}
