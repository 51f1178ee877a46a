/** The conflicts of a node in another process. The API mirrors that of a node in this process. */
import { SkeinError } from '../../src/base/errors.ts'
import { checkOptions } from '../../src/base/options.ts'
import type {
  ActionStatus,
  AssignOptions,
  AuditOptions,
  ConflictCall,
  ConflictGap,
  ConflictHistoryItem,
  ConflictsStatus,
  ProposeOptions,
  RaiseOptions,
  ResolveOptions,
  SnoozeOptions,
  StatsOptions,
} from '../../src/node/conflicts/node-conflicts.ts'
import type { ConflictOptions } from '../../src/node/conflicts/conflict-filter.ts'
import type { Conflict } from '../../src/conflicts/decide/evidence.ts'
import type { AuditLine, AuditReport } from '../../src/conflicts/record/audit.ts'
import type { ConflictEvent } from '../../src/conflicts/record/case-events.ts'
import { invalidOption } from '../../src/crdt/handles/settings.ts'
import type { AskOptions } from './remote-handles.ts'
import type { AnswerOf, CallName, Given } from '../../src/service/calls.ts'
import { call, pages } from './call.ts'
import { checkJson } from './json.ts'
import { LinkWatch, type WatchHost } from './link-watch.ts'
import { PendingWrite } from './pending-writes.ts'
import { ClientReceipt } from './receipt.ts'
import type { Session } from './reconnecting-session.ts'

type InSpace = AskOptions & { readonly space?: string }

const filters = ['space', 'prefix', 'state', 'stage', 'rule', 'severity', 'owner', 'overdue', 'sort'] as const

export class ClientConflicts {
  readonly #session: Session
  readonly #agent: string | undefined

  /** @internal */
  constructor(session: Session, agent: string | undefined) {
    this.#session = session
    this.#agent = agent
  }

  /** Conflicts with their evidence, sorted by space and id, or as `sort` says. Each page shows a single moment. */
  async *list(options: ConflictOptions & AskOptions = {}): AsyncGenerator<Conflict, void, void> {
    const { signal, ...filter } = checkOptions(options, [...filters, 'signal'])
    for await (const { conflicts } of pages(this.#session, 'conflicts', filter, signal)) yield* conflicts
  }

  async get(id: string, options: InSpace = {}): Promise<Conflict | undefined> {
    try {
      return await this.#ask('conflict', { conflict: checkId(id) }, options)
    } catch (error) {
      if (error instanceof SkeinError && error.code === 'unknown_conflict') return undefined
      throw error
    }
  }

  /**
   * The changes to a conflict's entries around the time of the conflict, oldest first, and which of them each side had seen.
   * Reaches as far back as the node's log.
   */
  async history(id: string, options: InSpace = {}): Promise<readonly ConflictHistoryItem[]> {
    return (await this.#ask('conflictHistory', { conflict: checkId(id) }, options)).items
  }

  /** Counts conflicts, and lists the rules that the node does not evaluate. This reads all conflicts. */
  async stats({ since, ...options }: InSpace & StatsOptions = {}): Promise<readonly ConflictsStatus[]> {
    return (await this.#ask('conflictStats', { since }, options)).spaces
  }

  /** The actions that a decision to `compensate` can name, as far as the node knows them. */
  async actions(options: AskOptions = {}): Promise<readonly ActionStatus[]> {
    return (await this.#ask('conflictActions', {}, options)).actions
  }

  /**
   * The node's audit log: what it has found, received, decided and done about conflicts, oldest first. It has a limited
   * length.
   */
  async *audit(options: AuditOptions & AskOptions = {}): AsyncGenerator<AuditLine, void, void> {
    const { after: first, space, id, signal } = checkOptions(options, ['after', 'space', 'id', 'signal'])
    let after: number | undefined = first ?? 0
    do {
      const page: AnswerOf<'audit'> = await call(this.#session, 'audit', { space, conflict: id, after }, signal)
      yield* page.lines
      after = page.after
    } while (after !== undefined)
  }

  /** Verifies that the node's audit log is complete and unaltered. */
  async verifyAudit(options: AskOptions = {}): Promise<AuditReport> {
    const { signal } = checkOptions(options, ['signal'])
    return call(this.#session, 'verifyAudit', {}, signal)
  }

  /** Reports a contradiction that no rule has found. The result of the receipt is the id of the conflict. */
  raise(options: RaiseOptions): ClientReceipt<string> {
    const given = checkOptions(options, ['space', 'keys', 'dots', 'severity', 'agent', 'reason', 'durability'])
    checkJson(given)
    const write = new PendingWrite(this.#session, { space: given.space, key: undefined })
    write.send({ do: 'raise', ...(this.#agent !== undefined && { agent: this.#agent }), ...given })
    return new ClientReceipt(write)
  }

  /** Decides a conflict at the revision that the caller examined. Repeating the same decision has no effect. */
  resolve(id: string, options: ResolveOptions): ClientReceipt {
    return this.#act('resolve', id, options, ['revision', 'choice'])
  }

  /** Acknowledges a conflict. Then no policy settles it. */
  ack(id: string, options: ConflictCall = {}): ClientReceipt {
    return this.#act('ack', id, options, [])
  }

  /** Assigns the conflict to an owner. While it has one, no policy settles it. */
  assign(id: string, options: AssignOptions): ClientReceipt {
    return this.#act('assign', id, options, ['to'])
  }

  /** Postpones a conflict: until then it is not overdue, nobody is notified, and no policy settles it. */
  snooze(id: string, options: SnoozeOptions): ClientReceipt {
    return this.#act('snooze', id, options, ['untilMs', 'forMs'])
  }

  /** Proposes a decision to those who may decide. */
  propose(id: string, options: ProposeOptions): ClientReceipt {
    return this.#act('propose', id, options, ['revision', 'choice', 'confidence'])
  }

  /** Reports changes as the node learns of them. A slow reader gets a gap event, as does one whose node was away. */
  watch(options: InSpace = {}): ConflictWatch {
    const { space, signal } = checkOptions(options, ['space', 'signal'])
    return new ConflictWatch(this.#session, space, signal)
  }

  async #ask<Name extends CallName>(name: Name, args: Given<Name>, options: InSpace): Promise<AnswerOf<Name>> {
    const { space, signal } = checkOptions(options, ['space', 'signal'])
    return call(this.#session, name, { ...Object(args), space } as Given<Name>, signal)
  }

  #act(does: string, id: string, options: ConflictCall, own: readonly string[]): ClientReceipt {
    const call = checkOptions(options, [...own, 'space', 'agent', 'reason', 'durability'] as (keyof ConflictCall)[])
    checkJson(call)
    const by = this.#agent === undefined ? {} : { agent: this.#agent }
    const about = { space: call.space ?? '', key: undefined, conflict: checkId(id) }
    const write = new PendingWrite(this.#session, about)
    write.send({ do: does, conflict: id, ...by, ...call })
    return new ClientReceipt(write)
  }
}

function checkId(id: unknown): string {
  if (typeof id === 'string') return id
  throw invalidOption('the id of a conflict must be a string')
}

export class ConflictWatch extends LinkWatch<ConflictEvent | ConflictGap> {
  readonly #space: string | undefined
  /** Has the node watched before? While it was away, changes were not reported. */
  #hasBegun = false

  constructor(host: WatchHost, space: string | undefined, signal: AbortSignal | undefined) {
    super(host, signal)
    this.#space = space
    this.begin()
  }

  protected question(): Readonly<Record<string, unknown>> {
    return { do: 'watchConflicts', space: this.#space }
  }

  protected override interrupted(): void {
    this.#hasBegun = true
  }

  protected override started(): void {
    if (this.#hasBegun) this.told({ change: 'gap' })
    this.#hasBegun = true
  }

  told(event: unknown): void {
    if (this.isOver) return
    this.push(event as ConflictEvent | ConflictGap, { change: 'gap' })
  }
}
