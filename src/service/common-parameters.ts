/** Parameters that several operations share. */
import type { BasedOn, EntryVersions } from '../base/based-on-validation.ts'
import { limits } from '../base/limits.ts'
import {
  count,
  listOf,
  mapOf,
  object,
  oneOf,
  string,
  boolean,
  type FieldsOf,
  type Schema,
  type ValueOf,
} from '../base/schema.ts'
import { defaultTimeoutMs, waitPattern } from './entries/write-concern.ts'
import type { WriteRequest } from './entries/writes.ts'
import type { ErrorCode } from '../base/errors.ts'

export interface Paging {
  readonly limit?: number | undefined
  readonly cursor?: string | undefined
}

export interface Page<Item> {
  readonly items: readonly Item[]
  /** Where the next page begins. Absent on the last page. */
  readonly cursor: string | undefined
}

/** Longer than any cursor that a node issues. The longest hold four sort values and a key, with every byte escaped. */
const maxCursorLength = 65_536

export const paging: FieldsOf<Paging> = {
  'limit?': {
    type: 'integer',
    minimum: 1,
    maximum: limits.pageItems,
    description: `The number of items in a page: 100 by default, at most ${limits.pageItems}.`,
  },
  'cursor?': { ...string, maxLength: maxCursorLength, description: 'The `cursor` of the previous page.' },
}

export const force = {
  ...boolean,
  description: 'Remove the node even if it may have the last copy of a space.',
}

export const timeoutMs: Schema<number> = count(
  `How long to wait, in milliseconds: ${defaultTimeoutMs} by default, at most ${limits.waitMs}.`,
  limits.waitMs,
)

/** The arguments of a read that must wait for a write on another node. */
export const afterVersion = {
  'after?': {
    ...string,
    description: 'A version. The read waits until this node has applied the writes that it names.',
  },
  'timeoutMs?': timeoutMs,
}

/** The argument of a request that accepts the local state during a first catch-up. */
export const localState = {
  'local?': {
    ...boolean,
    description:
      "Trust the node's local state: a conditional write asks no other node, and nothing fails with `catching_up`.",
  },
}

/** Which changes a watch reports, and how. */
export const watchParameters = {
  'prefix?': { ...string, description: 'Only entries whose key begins with this prefix.' },
  'key?': { ...string, description: 'Only this entry.' },
  'values?': { ...boolean, description: 'Include the `value` of each entry, unless it is large or a document.' },
  'remote?': { ...boolean, description: 'Only changes that came from other nodes.' },
}
/** With `where` or `initial`, a watch is a live query. The form of `where` depends on the protocol. */
export const liveQueryParameters = {
  'initial?': { ...boolean, description: 'Makes the watch a live query. If true, it begins with the current rows.' },
  'select?': { ...listOf(string), description: 'In a live query: only these fields of each record.' },
}

export function selectsRecords({ where, initial }: { readonly where?: unknown; readonly initial?: unknown }): boolean {
  return where !== undefined || initial !== undefined
}

const range = object({ space: string, ...watchParameters, 'since?': string })
export type ChangeRange = ValueOf<typeof range>

/** The author of a write and the reason for it. */
export const authorship: FieldsOf<Pick<WriteRequest, 'agent' | 'reason'>> = {
  'agent?': { ...string, description: 'The name of the writing agent. A token already names it.' },
  'reason?': { ...string, description: 'The reason for the write, shown in history.' },
}

export const writeConcernParameters: FieldsOf<Pick<WriteRequest, 'durability' | 'once' | 'wait' | 'timeoutMs'>> = {
  'durability?': oneOf(['memory', 'os', 'disk']),
  'once?': {
    type: 'integer',
    minimum: 1,
    description: 'The number of this write in the session of the stream.',
  },
  'wait?': {
    ...string,
    pattern: waitPattern,
    examples: ['durable', 'peers:2'],
    description:
      'The write concern: `durable` (default), `none`, `peers:k` (on the disks of k peers), `alive` (of all reachable peers) or `all` (of all members, even those that are down).',
  },
  'timeoutMs?': timeoutMs,
}

export const writeParameters: FieldsOf<WriteRequest> = {
  ...authorship,
  ...writeConcernParameters,
  ...localState,
  'allowReserved?': { ...boolean, description: "For Skein's own packages: allows writes to keys under `.skein/`." },
  'ttlMs?': {
    type: 'integer',
    minimum: 1,
    maximum: limits.ttlMs,
    description: 'Time to live: deletes the written value after this time, unless it was overwritten.',
  },
  'idempotencyKey?': {
    ...string,
    minLength: 1,
    maxLength: limits.idempotencyKeyLength,
    description:
      'A request that is retried with the same key within a day is executed once, and gets the same response.',
  },
  'deadline?': {
    type: 'integer',
    minimum: 0,
    description: "The write is not applied after this time, in milliseconds since 1970 by the node's clock.",
  },
}

export const allowRaces: Schema<boolean> = {
  ...boolean,
  description: "For Skein's own packages: checks `basedOn`, but a second winner is no conflict.",
}

const versionMeaning = 'Empty for an entry that must not exist, and `*` for one that must.'

/** The precondition of a write to one entry, without premises. */
export const basedOnVersion: Schema<string> = {
  ...string,
  description: `The \`version\` that was read. The write fails with \`version_mismatch\` if the entry has changed. ${versionMeaning}`,
}

/** The precondition of a transaction. */
export const basedOnVersions: Schema<EntryVersions> = mapOf(
  string,
  `The versions that were read, by key, also of entries that are not written. The write fails with \`version_mismatch\` if one has changed. ${versionMeaning}`,
)

/** The precondition of a write to one entry. */
export const basedOn: Schema<BasedOn> = {
  type: ['string', 'object'],
  additionalProperties: string,
  description: `${String(basedOnVersion['description'])} To name other entries too, give the versions by key.`,
}

export const writeStatuses: Readonly<Record<number, string>> = {
  202: 'Applied on this node, but not yet as durable as requested.',
}

/** The errors of a request that the store may reject. */
export const storeCodes: readonly ErrorCode[] = ['busy', 'store_full', 'store_failed']
