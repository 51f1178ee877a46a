/** Queries over records, and the indexes that serve them. */
import type { ErrorCode } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { anyFields, boolean, integer, listOf, object, oneOf, string, type Schema } from '../../base/schema.ts'
import { checkCountQuery, checkIndex, checkQuery, type CheckedQuery, type QueryRow } from '../../handles/query.ts'
import type { Where } from '../../handles/where-filter.ts'
import { checkName } from '../../handles/write-settings.ts'
import { entryVersion } from '../../node/api/untyped-entry-read.ts'
import { isRowTooLarge, readRow } from '../driver/queries.ts'
import type { StoredEntry } from '../../replica/entries/entry.ts'
import { isDeclared, type FieldIndex } from '../field-indexes.ts'
import { agentOf, requirePermission, type Caller } from '../../service/auth/authorize.ts'
import { afterVersion, authorship, localState, paging } from '../../service/common-parameters.ts'
import { operation } from '../../service/operation.ts'
import type { Service, ServiceHooks } from '../../service/service.ts'
import { checkLiveQuery } from '../../handles/live-query.ts'

const where: Schema<Where> = {
  type: 'object',
  description:
    'Conditions by field; dots select nested fields. A value tests equality. An object has the operators `eq`, `ne`, `in`, `gt`, `gte`, `lt`, `lte`, `exists` and `contains`.',
  examples: [{ status: 'failed', priority: { gte: 2 } }],
}

const fieldName = { ...string, minLength: 1, maxLength: limits.fieldNameLength }
const fieldNames = { ...listOf(fieldName), uniqueItems: true, maxItems: limits.indexFields }
const prefix = { ...string, description: 'Only records whose key begins with this prefix.' }
const filter = { space: string, 'prefix?': prefix, 'where?': where, ...afterVersion, ...localState }

const planReport = {
  index: {
    type: ['string', 'null'],
    description: 'The index that was used, or null if the query scanned the entries under its prefix.',
  } as Schema<string | null>,
  scanned: { ...integer, description: 'The number of entries or index rows that were examined.' },
  'building?': { ...string, description: 'An index that suits the query better, but is still being built.' },
  'missingFields?': {
    ...listOf(string),
    description:
      'The fields that the query names, but that no schema lists and no examined record has. They may be misspelt.',
  },
}

const indexParameters = object({
  space: string,
  'prefix?': prefix,
  fields: { ...fieldNames, minItems: 1, description: 'The fields to sort by, the most significant first.' },
  'agent?': authorship['agent?'],
})

const readCodes: readonly ErrorCode[] = [
  'invalid_argument',
  'not_found',
  'too_large',
  'invalid_token',
  'replica_behind',
]
const writeCodes: readonly ErrorCode[] = ['invalid_argument', 'too_large', 'busy', 'store_full', 'store_failed']

/** Omits a value that is too large for a response. The caller can select fewer fields instead. */
function readResponseRow(entry: StoredEntry, select: CheckedQuery['select']): QueryRow & { readonly isLarge?: true } {
  if (isRowTooLarge(entry, select)) return { key: entry.key, value: {}, version: entryVersion(entry), isLarge: true }
  return readRow(entry, select)
}

async function declare(
  service: Service,
  caller: Caller,
  action: 'create' | 'drop',
  {
    space: name,
    agent,
    index,
  }: { readonly space: string; readonly agent: string | undefined; readonly index: FieldIndex },
): Promise<boolean> {
  const { node } = service
  const existing = node.replica.find(name)
  // Declaring an index that exists needs no `admin` permission, so that all applications of a space can share one
  // definition.
  if (action === 'drop' || existing === undefined || !isDeclared(existing, index)) {
    node.firstCatchUp.check(name)
    requirePermission(caller, 'admin', name)
  }
  const by = agentOf(caller, agent)
  if (by !== undefined) checkName(by, 'agent name', limits.agentBytes)
  if (action === 'create') node.space(name)
  const space = service.queriedSpace(name, { local: action === 'create' })
  const { changed, batch } = node.queries.declare(space, action, index, by)
  await node.whenStored(batch)
  return changed
}

export const queryServiceHooks: ServiceHooks = {
  watchRecords(service, caller, { space, ...options }, signal) {
    const request = checkLiveQuery(options)
    const context = { caller: caller.id, signal, omitsLargeValues: true }
    return service.node.liveQueries.open(service.queriedSpace(space, {}), request, context).unref()
  },
}

export const queryOperations = [
  operation({
    name: 'query',
    http: 'POST /v1/spaces/{space}/query',
    body: ['prefix', 'where', 'orderBy', 'order', 'limit', 'cursor', 'select'],
    summary: 'Returns a page of the records that match a filter, in order. It uses an index if one fits.',
    permission: 'read',
    repeat: 'read',
    scope: 'reads',
    parameters: object({
      ...filter,
      'orderBy?': { ...fieldNames, description: 'The fields to sort by. Ties are sorted by key.' },
      'order?': oneOf(['asc', 'desc']),
      'select?': { ...fieldNames, maxItems: limits.selectedFields, description: 'Returns only these fields.' },
      ...paging,
    }),
    response: object({
      rows: listOf(
        object({
          key: string,
          value: anyFields,
          version: { ...string, description: 'The version of the record, for `If-Match` or `basedOn`.' },
          'invalid?': { ...string, description: 'Set if the record violates its schema, and says how.' },
          'conflicts?': { ...listOf(string), description: 'The ids of open conflicts that involve the record.' },
          'isLarge?': {
            ...boolean,
            description: '`value` is empty because it is too large. Use `select`, or select less.',
          },
        }),
      ),
      'cursor?': { ...string, description: 'Where the next page begins. Absent on the last page.' },
      ...planReport,
    }),
    codes: readCodes,
    isLarge: true,
    // A scan can take seconds, and must end when its caller disconnects.
    waits: () => 1,
    run(service, caller, { space, local, after: _after, timeoutMs: _timeoutMs, ...options }, signal) {
      const query = checkQuery(options)
      const queried = service.queriedSpace(space, { local })
      const handle = service.requireSpace(space, { local })
      const read: typeof readResponseRow = (entry, select) => ({
        ...readResponseRow(entry, select),
        ...handle.conflictsOn(entry.key),
      })
      return service.node.queries.page(queried, query, read, { caller: caller.id, signal })
    },
  }),
  operation({
    name: 'count',
    http: 'POST /v1/spaces/{space}/count',
    body: ['prefix', 'where'],
    summary: 'Counts the records that match a filter. It uses an index if one fits.',
    permission: 'read',
    repeat: 'read',
    scope: 'reads',
    parameters: object(filter),
    response: object({ count: integer, ...planReport }),
    codes: readCodes,
    isLarge: true,
    waits: () => 1,
    run(service, caller, { space, local, after: _after, timeoutMs: _timeoutMs, ...options }, signal) {
      const query = checkCountQuery(options)
      return service.node.queries.count(service.queriedSpace(space, { local }), query, { caller: caller.id, signal })
    },
  }),
  operation({
    name: 'indexes',
    http: 'GET /v1/spaces/{space}/indexes',
    summary: 'Lists the indexes of a space, with the progress of those that this node is building.',
    permission: 'any',
    repeat: 'read',
    parameters: object({ space: string }),
    response: object({
      indexes: listOf(
        object({
          name: string,
          prefix: string,
          fields: listOf(string),
          state: oneOf(['building', 'ready']),
          'indexed?': { ...integer, description: 'While building: the entries indexed so far.' },
          'total?': { ...integer, description: 'While building: the entries in the space, an upper bound.' },
        }),
      ),
    }),
    codes: ['invalid_argument', 'not_found'],
    run: (service, _caller, { space }) => ({
      indexes: service.node.queries.indexes(service.queriedSpace(space, {})),
    }),
  }),
  operation({
    name: 'createIndex',
    http: 'POST /v1/spaces/{space}/indexes',
    body: ['prefix', 'fields'],
    summary: 'Declares an index. Every node that holds the space builds it in the background.',
    permission: 'any',
    repeat: 'idempotent',
    parameters: indexParameters,
    response: object({ created: { ...boolean, description: 'False if the index existed.' } }),
    statuses: { 201: 'The index was created.' },
    codes: writeCodes,
    async run(service, caller, { space, agent, ...index }) {
      return { created: await declare(service, caller, 'create', { space, agent, index: checkIndex(index) }) }
    },
  }),
  operation({
    name: 'dropIndex',
    http: 'POST /v1/spaces/{space}/indexes/drop',
    body: ['prefix', 'fields'],
    summary: 'Removes an index from all nodes.',
    permission: 'any',
    repeat: 'idempotent',
    parameters: indexParameters,
    response: object({ dropped: { ...boolean, description: 'False if there was no such index.' } }),
    codes: ['not_found', ...writeCodes],
    async run(service, caller, { space, agent, ...index }) {
      return { dropped: await declare(service, caller, 'drop', { space, agent, index: checkIndex(index) }) }
    },
  }),
]
