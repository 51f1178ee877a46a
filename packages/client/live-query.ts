/**
 * A live query that survives reconnection. It resumes from the last token. If the node cannot resume, for instance
 * after a restart, it sends all rows again. The client compares them with the digests of the rows that it has delivered,
 * so the reader still sees only what changed.
 *
 * The node sends only as many events as the client has granted credit for. The changes for a slow reader therefore wait
 * in the node, where those of one row are coalesced.
 */
import type { LiveEvent, LiveRow, QueryRow } from '@skein/core'
import { restartToken, updatable, type LiveQueryRequest } from '@skein/core/handles'
import { LinkWatch } from './reconnecting-watch.ts'
import type { RemoteSpaceAccess } from './space-access.ts'

/** Maximum events that are queued here or in transit. */
const windowEvents = 512

export class ClientLiveQuery<Row extends QueryRow = QueryRow> extends LinkWatch<LiveEvent<Row>> {
  readonly #access: RemoteSpaceAccess
  readonly #request: LiveQueryRequest
  #token: string | undefined
  /**
   * The digest of each row that the reader holds. Undefined if that is unknown, because the reader asked for no initial
   * rows or resumed from its own token.
   */
  #digests: Map<string, string> | undefined
  /** While the node sends all rows again: the rows that the reader holds and the node has not mentioned yet. */
  #unconfirmed: Set<string> | undefined = undefined
  #hasDeliveredReady = false
  /** The number of events that the node may still send. */
  #credit = 0
  /** Whether the node has confirmed the current request. Until then it would ignore credit. */
  #isStarted = false

  constructor(access: RemoteSpaceAccess, request: LiveQueryRequest, signal: AbortSignal | undefined) {
    super(access.session, signal)
    this.#access = access
    this.#request = request
    this.#token = request.since
    this.#digests = request.initial && request.since === undefined ? new Map() : undefined
    this.begin()
  }

  /** The first rows are a read. A query that resumes must not end with `replica_behind`, and shows what its node has. */
  get seesOwnWrites(): boolean {
    return this.#request.initial && this.#token === undefined && this.#access.settings.local !== true
  }

  protected watchRequest(): Readonly<Record<string, unknown>> {
    this.#isStarted = false
    this.#credit = Math.max(0, windowEvents - this.queue.length)
    const initial = this.#request.initial || this.#digests !== undefined
    return {
      do: 'watch',
      space: this.#access.space,
      ...this.#request,
      initial,
      since: this.#token,
      credit: this.#credit,
    }
  }

  protected override started(): void {
    this.#isStarted = true
    this.#grantCredit()
  }

  /** A new query without initial rows reports changes only once the node has found the rows, and has sent `ready`. */
  protected override markReady(): void {
    const { initial, since } = this.#request
    if (initial || since !== undefined || this.#hasDeliveredReady) super.markReady()
  }

  /** A space that does not exist has no rows. */
  protected override missing(): void {
    if (this.#token !== undefined) this.#onReset()
    this.#digests ??= new Map()
    this.#onReady({ kind: 'ready', token: restartToken })
    this.#token = restartToken
  }

  protected override take(): LiveEvent<Row> | undefined {
    const event = super.take()
    this.#grantCredit()
    return event !== undefined && 'value' in event ? updatable(this.#access, event, this.#request.select) : event
  }

  #grantCredit(): void {
    const events = windowEvents - this.queue.length - this.#credit
    if (!this.#isStarted || events < windowEvents / 2) return
    this.#credit += events
    this.sendToWatch({ do: 'credit', events })
  }

  onEvent(value: unknown): void {
    if (this.isOver) return
    const event = value as LiveEvent<Row>
    this.#credit--
    this.#token = event.token
    if (event.kind === 'reset') this.#onReset()
    else if (event.kind === 'ready') this.#onReady(event)
    else if (event.kind === 'leave') this.#onLeave(event.key, event.token)
    else this.#onRow(event)
    this.#grantCredit()
  }

  #onReset(): void {
    if (this.#digests !== undefined) {
      this.#unconfirmed = new Set(this.#digests.keys())
      return
    }
    if (this.#request.initial) this.#digests = new Map()
    this.#hasDeliveredReady = false
    this.push({ kind: 'reset', token: restartToken })
  }

  #onReady(ready: LiveEvent<Row>): void {
    for (const key of this.#unconfirmed ?? []) this.#onLeave(key, restartToken)
    this.#unconfirmed = undefined
    if (!this.#hasDeliveredReady) this.push(ready)
    this.#hasDeliveredReady = true
    this.markReady()
  }

  #onLeave(key: string, token: string): void {
    this.#digests?.delete(key)
    this.push({ kind: 'leave', key, token })
  }

  #onRow(row: LiveRow<Row>): void {
    const before = this.#digests?.get(row.key)
    this.#digests?.set(row.key, row.digest)
    this.#unconfirmed?.delete(row.key)
    if (row.kind !== 'row' || (before === undefined && !this.#hasDeliveredReady)) this.push(row)
    else if (before !== row.digest) this.push({ ...row, kind: before === undefined ? 'enter' : 'update' })
  }
}
