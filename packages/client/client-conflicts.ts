/** The conflicts API of a remote node. It mirrors that of an embedded node. */
import { SkeinError, type Value } from '@skein/core/base'
import { checkOptions, checkSince, decodeValue, rejectUndefinedFields } from '@skein/core/primitives'
import type { ActionStatus, StatsOptions } from '@skein/core/conflicts/node'
import type { CallInput, CallName, ResponseOf } from '@skein/core/plugin'
import type {
  AssignOptions,
  AuditLine,
  AuditOptions,
  AuditReport,
  BulkResult,
  Conflict,
  ConflictCallOptions,
  ConflictEvent,
  ConflictGap,
  ConflictHistoryItem,
  ConflictOptions,
  ConflictStats,
  LastWriteWins,
  LastWriteWinsChange,
  ProposeOptions,
  RaiseOptions,
  ResolveAllOptions,
  ResolveOptions,
  DefinitionPreview,
  RuleSet,
  SpaceDefinition,
  SnoozeOptions,
  WithdrawOptions,
} from '@skein/core'
import { checkDefinition, invalidOption, rejectCallback } from '@skein/core/handles'
import type { CallOptions } from './remote-handles.ts'
import { call, pages } from './typed-requests.ts'
import { checkJson } from './check-json.ts'
import { LinkWatch, type WatchHost } from './reconnecting-watch.ts'
import { PendingWrite } from './pending-writes.ts'
import { ClientReceipt } from './receipt.ts'
import type { Session } from './reconnecting-session.ts'

type SpaceScopedOptions = CallOptions & { readonly space?: string }

const filters = ['space', 'prefix', 'stage', 'rule', 'group', 'severity', 'owner', 'overdue', 'for'] as const

export class ClientConflicts {
  readonly #session: Session
  readonly #agent: string | undefined

  /** @internal */
  constructor(session: Session, agent: string | undefined) {
    this.#session = session
    this.#agent = agent
  }

  /**
   * Lists conflicts with their evidence, ordered by space and id unless `sort` is given. Each page is a consistent
   * snapshot.
   */
  async *list(options: ConflictOptions & CallOptions = {}): AsyncGenerator<Conflict, void, void> {
    const { signal, ...filter } = checkOptions(options, [...filters, 'state', 'sort', 'signal'])
    for await (const { conflicts } of pages(this.#session, 'conflicts', filter, signal)) yield* conflicts
  }

  async get(id: string, options: SpaceScopedOptions = {}): Promise<Conflict | undefined> {
    try {
      return await this.#request('conflict', { conflict: checkId(id) }, options)
    } catch (error) {
      if (error instanceof SkeinError && error.code === 'not_found') return undefined
      throw error
    }
  }

  /**
   * Returns the changes to a conflict's entries around the time of the conflict, oldest first. Each change says which
   * sides of the conflict had seen it. Only changes that are still in the node's log are returned.
   */
  async history(id: string, options: SpaceScopedOptions = {}): Promise<readonly ConflictHistoryItem[]> {
    return (await this.#request('conflictHistory', { conflict: checkId(id) }, options)).items
  }

  /** Counts conflicts, and lists the rules that the node does not evaluate. This reads all closed conflicts. */
  async stats({ since, ...options }: SpaceScopedOptions & StatsOptions = {}): Promise<readonly ConflictStats[]> {
    const query = { since: since === undefined ? undefined : checkSince(since) }
    return (await this.#request('conflictStats', query, options)).spaces
  }

  /** Returns the compensating actions that are configured on the node. A `compensate` decision can name one of them. */
  async actions(options: CallOptions = {}): Promise<readonly ActionStatus[]> {
    return (await this.#request('conflictActions', {}, options)).actions
  }

  /**
   * Yields the node's audit log, oldest first: the conflicts that it detected, received and decided, and the actions
   * that it took. The log's length is bounded.
   */
  async *audit(options: AuditOptions & CallOptions = {}): AsyncGenerator<AuditLine, void, void> {
    const { after: first, space, id, signal } = checkOptions(options, ['after', 'space', 'id', 'signal'])
    let after: number | undefined = first ?? 0
    do {
      const page: ResponseOf<'audit'> = await call(this.#session, 'audit', { space, conflict: id, after }, signal)
      yield* page.lines
      after = page.after
    } while (after !== undefined)
  }

  /** Verifies that the node's audit log is complete and unaltered. */
  async verifyAudit(options: CallOptions = {}): Promise<AuditReport> {
    const { signal } = checkOptions(options, ['signal'])
    return call(this.#session, 'verifyAudit', {}, signal)
  }

  /**
   * Reports a contradiction that no rule detected. All reports about the same keys are one conflict, whose id is the
   * receipt's result.
   */
  raise(options: RaiseOptions): ClientReceipt<string> {
    const input = checkOptions(options, ['space', 'keys', 'dots', 'severity', 'agent', 'reason', 'durability'])
    return this.#changeReport('raise', input)
  }

  /**
   * Withdraws what this agent has raised about exactly these keys, and changes nothing if there is no such report. The
   * conflict closes unless it has another reason, such as another agent's report.
   */
  withdraw(options: WithdrawOptions): ClientReceipt<string> {
    return this.#changeReport('withdraw', checkOptions(options, ['space', 'keys', 'agent', 'reason', 'durability']))
  }

  #changeReport(operation: 'raise' | 'withdraw', input: RaiseOptions | WithdrawOptions): ClientReceipt<string> {
    checkJson(input)
    const write = new PendingWrite(this.#session, input.space)
    write.send({ do: operation, ...(this.#agent !== undefined && { agent: this.#agent }), ...input })
    return new ClientReceipt(write)
  }

  /**
   * Decides a conflict at the revision that the caller examined. Repeating the same decision has no effect. The result
   * is `open` if the entries still show a reason for the conflict.
   */
  resolve(id: string, options: ResolveOptions): ClientReceipt<'open' | 'closed'> {
    return this.#act('resolve', id, options, ['revision', 'choice'])
  }

  /**
   * Decides every open conflict that matches the filters of `list`. One to which the choice does not apply, or that the
   * caller may not decide, stays open and is counted.
   */
  async resolveAll(options: ResolveAllOptions & CallOptions): Promise<BulkResult> {
    const { signal, ...args } = checkOptions(options, [...filters, 'choice', 'agent', 'reason', 'durability', 'signal'])
    return call(
      this.#session,
      'resolveAll',
      { ...(this.#agent !== undefined && { agent: this.#agent }), ...args },
      signal,
    )
  }

  /**
   * Shows what the rules and schemas of a definition from `defineSpace` would change, whatever its version, and what would
   * then become of the existing entries and conflicts. Nothing is declared. Requires the `admin` permission on the space.
   */
  async preview(space: string, definition: Declared, options: CallOptions = {}): Promise<DefinitionPreview> {
    const { signal } = checkOptions(options, ['signal'])
    checkDefinition(definition)
    const request = { ...declarationOf(definition), space, dryRun: true }
    const { changes, impact, ended = 0, decided = [] } = await call(this.#session, 'declare', request, signal)
    return { changes, impact, ended, decided }
  }

  /**
   * Adds or removes fields, keys and key prefixes in which the last write wins, without changing the rules of the space
   * or their version. Resolves to all items in force. A change requires the `admin` permission on the space.
   */
  async lastWriteWins(
    space: string,
    options: LastWriteWinsChange & CallOptions & { readonly agent?: string },
  ): Promise<readonly LastWriteWins[]> {
    const { signal, ...change } = checkOptions(options, ['add', 'remove', 'agent', 'signal'])
    const attribution = this.#agent === undefined ? {} : { agent: this.#agent }
    return (await call(this.#session, 'lastWriteWins', { ...attribution, ...change, space }, signal)).lastWriteWins
  }

  /** Acknowledges a conflict, which prevents policies from resolving it. */
  ack(id: string, options: ConflictCallOptions = {}): ClientReceipt {
    return this.#act('ack', id, options, [])
  }

  /** Assigns the conflict to an owner. No policy resolves a conflict while it has an owner. */
  assign(id: string, options: AssignOptions): ClientReceipt {
    return this.#act('assign', id, options, ['to'])
  }

  /**
   * Postpones a conflict. Until the given time it is not overdue, sends no notifications, and is not resolved by any
   * policy.
   */
  snooze(id: string, options: SnoozeOptions): ClientReceipt {
    return this.#act('snooze', id, options, ['untilMs', 'forMs'])
  }

  /** Proposes a decision to those who may decide. */
  propose(id: string, options: ProposeOptions): ClientReceipt {
    return this.#act('propose', id, options, ['revision', 'choice', 'confidence'])
  }

  /**
   * Reports changes to conflicts as the node learns of them. The reader gets a gap event if it falls behind or the
   * connection is interrupted.
   */
  watch(options: SpaceScopedOptions = {}, ...extra: []): ConflictWatch {
    rejectCallback(options, ...extra)
    const { space, signal } = checkOptions(options, ['space', 'signal'])
    return new ConflictWatch(this.#session, space, signal)
  }

  async #request<Name extends CallName>(
    name: Name,
    args: CallInput<Name>,
    options: SpaceScopedOptions,
  ): Promise<ResponseOf<Name>> {
    const { space, signal } = checkOptions(options, ['space', 'signal'])
    return call(this.#session, name, { ...Object(args), space } as CallInput<Name>, signal)
  }

  #act<Result = undefined>(
    operation: string,
    id: string,
    options: ConflictCallOptions,
    extraOptions: readonly string[],
  ): ClientReceipt<Result> {
    const call = checkOptions(options, [
      ...extraOptions,
      'space',
      'agent',
      'reason',
      'durability',
    ] as (keyof ConflictCallOptions)[])
    checkJson(call)
    const { choice } = call as Partial<ResolveOptions>
    rejectUndefinedFields(choice?.entries ?? choice?.value)
    const attribution = this.#agent === undefined ? {} : { agent: this.#agent }
    const write = new PendingWrite(this.#session, call.space ?? '')
    write.send({ do: operation, conflict: checkId(id), ...attribution, ...call })
    return new ClientReceipt(write)
  }
}

type Declared = Pick<SpaceDefinition, 'rules' | 'jsonSchemas'>

/** Converts rules and schemas to the arguments of the `declare` operation. */
export function declarationOf({ rules, jsonSchemas }: Declared): Readonly<Record<string, Value>> {
  const all = jsonSchemas?.all ?? []
  const version = rules?.version ?? all[0]?.version
  return {
    ...(rules && partsOf(rules)),
    ...(jsonSchemas && { schemas: Object.fromEntries(all.map(({ prefix, types }) => [prefix, types])) }),
    ...(version !== undefined && { version }),
  }
}

/** Returns the parts that were declared. One that was left out must not be sent as an empty list, which removes it. */
function partsOf({ bytes, declarations, lastWriteWins, kept }: RuleSet): Readonly<Record<string, Value>> {
  const { disable = [], escalation } = decodeValue(bytes) as { readonly disable?: Value; readonly escalation?: object }
  const parts = { rules: declarations, disable, lastWriteWins: lastWriteWins as unknown as Value, ...escalation }
  return Object.fromEntries(Object.entries(parts).filter(([part]) => !(part in kept)))
}

function checkId(id: unknown): string {
  if (typeof id === 'string') return id
  throw invalidOption('the id of a conflict must be a string')
}

export class ConflictWatch extends LinkWatch<ConflictEvent | ConflictGap> {
  readonly #space: string | undefined
  /**
   * True once the watch has been started. Conflict events during a disconnection are lost, so every later start of the
   * watch must emit a `gap` event.
   */
  #hasBegun = false

  constructor(host: WatchHost, space: string | undefined, signal: AbortSignal | undefined) {
    super(host, signal)
    this.#space = space
    this.begin()
  }

  protected watchRequest(): Readonly<Record<string, unknown>> {
    return { do: 'watchConflicts', space: this.#space }
  }

  protected override interrupted(): void {
    this.#hasBegun = true
  }

  protected override started(): void {
    if (this.#hasBegun) this.onEvent({ change: 'gap' })
    this.#hasBegun = true
  }

  onEvent(event: unknown): void {
    if (this.isOver) return
    this.push(event as ConflictEvent | ConflictGap, { change: 'gap' })
  }
}
