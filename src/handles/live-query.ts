/** The options and events of a live query, shared by embedded nodes and clients. */
import { checkOptions } from '../base/check-options.ts'
import { checkQuery, type CountQuery, type QueryRow } from './query.ts'
import type { Where } from './where-filter.ts'
import { invalidOption } from './write-settings.ts'

interface CommonOptions<Prefix extends string, Filtered extends string, Selected extends string> extends CountQuery<
  Prefix,
  Filtered
> {
  /** Deliver the current rows before `ready`. */
  readonly initial?: boolean
  /** Deliver only these fields. A change to any other field then causes no `update`. */
  readonly select?: readonly Selected[]
  /** Resume after the event with this token. If the node cannot do that, the first event is `reset`. */
  readonly since?: string
}

/** `where` or `initial` turns a watch into a live query. */
export type LiveQueryOptions<
  Prefix extends string = string,
  Filtered extends string = string,
  Selected extends string = string,
> = CommonOptions<Prefix, Filtered, Selected> & ({ readonly where: object } | { readonly initial: boolean })

/** The validated options of a live query, as a client sends them. */
export interface LiveQueryRequest {
  readonly prefix: string
  readonly where: Where
  readonly select?: readonly string[] | undefined
  readonly initial: boolean
  readonly since?: string | undefined
}

/** A record that matches: one of the initial rows, one that has begun to match, or one whose value has changed. */
export type LiveRow<Row extends QueryRow = QueryRow> = Row & {
  readonly kind: 'row' | 'enter' | 'update'
  /** A short hash of `value`, the same on every node. */
  readonly digest: string
  /** Set if `value` is empty because it is too large to send to a client. Use `select`, or select less. */
  readonly isLarge?: true
  readonly token: string
}

export type LiveEvent<Row extends QueryRow = QueryRow> =
  | LiveRow<Row>
  /** The record no longer matches, or was deleted. */
  | { readonly kind: 'leave'; readonly key: Row['key']; readonly token: string }
  /**
   * The reader has the whole result: the initial rows or, after resuming, the changes that it missed. `missingFields`
   * are those that the query names, but that no examined record had when it started. They may be misspelt.
   */
  | { readonly kind: 'ready'; readonly missingFields?: readonly string[]; readonly token: string }
  /** The query could not be resumed and starts over. The reader must discard its rows. */
  | { readonly kind: 'reset'; readonly token: string }

/** The token of events before the first `ready`. Resuming from it starts over. */
export const restartToken = 'q0'

export function isLiveQuery(options: unknown): boolean {
  const { where, initial } = Object(options) as { readonly where?: unknown; readonly initial?: unknown }
  return where !== undefined || initial !== undefined
}

/** Validates the options. The result is a copy, so later changes to them do not affect the query. */
export function checkLiveQuery(options: object): LiveQueryRequest {
  const allowed = ['prefix', 'where', 'select', 'initial', 'since', 'signal'] as const
  const { initial = false, since, ...query } = checkOptions(options as LiveQueryOptions, allowed)
  if (typeof initial !== 'boolean') throw invalidOption('initial must be a boolean')
  const { prefix, where, select } = checkQuery(query)
  return { prefix, where: structuredClone(where), select, initial, since }
}
