/** Operations on the memory of a space, which agents share regardless of their framework. */
import type { ErrorCode } from '../../src/base/errors.ts'
import { limits } from '../../src/base/limits.ts'
import { changeMemories, embedMemories, listMemories, searchMemories } from './memories.ts'
import { memoryPrefix } from './layout.ts'
import { operation } from '../../src/service/operation.ts'
import { writeResponseFields } from '../../src/service/operations/answers.ts'
import { paging, writeStatuses, writeParameters } from '../../src/service/parameters.ts'
import {
  anyFields,
  listOf,
  number,
  object,
  oneOf,
  string,
  boolean,
  integer,
  type Schema,
} from '../../src/base/schema.ts'

/** Untuned: longer than any real name, and three of them fit in one tool response. */
const maxNameCharacters = 800
const name = { ...string, maxLength: maxNameCharacters }
const about = { ...name, description: 'The subject, such as `customers/bob`.' }
const id = { ...string, description: 'Its entry in the space, with which it is corrected and removed.' }
const fields: Schema<Readonly<Record<string, unknown>>> = { type: 'object', additionalProperties: true }

export const memoryView = object({
  id,
  about,
  key: string,
  value: { ...anyFields, description: '`{text}` for a fact, `{text, to}` for a relation, or the value that was set.' },
  by: { ...string, description: 'The agent that wrote the newest part.' },
  at: { ...integer, description: 'When that was, in milliseconds.' },
  createdAt: { ...integer, description: 'When it was added.' },
  'expires?': { ...integer, description: 'When it is forgotten.' },
  'reason?': string,
  'replaces?': { ...string, description: 'The memory that this one corrected.' },
  'isUnconfirmed?': {
    ...boolean,
    description: 'It names a subject about which [only others](../guide/memory.md#authors-of-facts) state the facts.',
  },
  'score?': { ...number, description: 'How well it fits the query. Only for comparison within one answer.' },
})

const codes: readonly ErrorCode[] = ['invalid_key', 'invalid_token']

const isFound = {
  ...boolean,
  description: 'False if searches on this node do not find it, because its index has no room for more of the writer.',
}

const changedId = { ...string, pattern: `^${memoryPrefix}`, examples: [`${memoryPrefix}customers/bob//profile`] }

/** Either a text, optionally relating the subject to another, or a value under a key. */
export const newMemory = {
  ...object({
    about: { ...about, minLength: 1 },
    'text?': { ...string, minLength: 1, description: 'A fact.' },
    'to?': { ...name, description: 'With `text`: another subject, to which this relation leads.' },
    'value?': { ...fields, description: 'Instead of `text`: any object, written over the one under `key`.' },
    'key?': name,
    'replaces?': { ...changedId, description: 'The id of a memory that was wrong. It is removed.' },
    'expires?': { ...integer, description: 'When it is forgotten, in milliseconds since 1970, instead of `ttlMs`.' },
    'isDefault?': { ...boolean, description: 'Write the value only if there is none under its key.' },
  }),
  dependentRequired: { value: ['key'], to: ['text'] },
  not: { required: ['text', 'value'] },
  if: { required: ['value'] },
  else: { required: ['text'] },
}

export const memoryChanges = object({
  space: string,
  'memories?': { ...listOf(newMemory), maxItems: limits.transactOperations },
  'remove?': { ...listOf(changedId), maxItems: limits.transactOperations, description: 'Ids. Edit a file as a text.' },
  ...writeParameters,
})
export const changedMemories = object({
  memories: listOf(object({ id, isNew: boolean, 'isFound?': isFound })),
  removed: listOf(object({ id, wasThere: boolean })),
})
export const memoryQuery = object({
  space: string,
  'about?': { ...string, maxLength: 4096, description: 'Only this subject, and those below it.' },
  'isExact?': { ...boolean, description: 'Without those below it.' },
  'key?': { ...string, minLength: 0, maxLength: 4096 },
  'to?': { ...string, description: 'Only relations to this subject.' },
  ...paging,
  'cursor?': { ...string, description: 'The `cursor` of the previous page, or the id of any memory.' },
})
export const memorySearchQuery = object({
  space: string,
  query: string,
  'about?': { ...string, maxLength: 4096, description: 'Only this subject, and those below it.' },
  'limit?': { ...paging['limit?'], description: 'How many: 10 by default.' },
})

export const memoryOperations = [
  operation({
    name: 'changeMemories',
    http: 'POST /v1/memory/{space}',
    body: ['memories', 'remove', 'agent', 'reason'],
    says: 'Adds, sets and removes memories in one transaction. A fact that is there already is not added twice.',
    right: 'checked-inside',
    parameters: memoryChanges,
    answer: object({ ...writeResponseFields, result: changedMemories }),
    statuses: writeStatuses,
    codes: [
      ...codes,
      'invalid_value',
      'reserved_name',
      'too_large',
      'too_deep',
      'entry_held',
      'constraint_violation',
      'idempotency_conflict',
      'busy',
      'store_full',
      'store_failed',
    ],
    run: (service, caller, args) => changeMemories(service, caller, args),
  }),
  operation({
    name: 'memories',
    http: 'GET /v1/memory/{space}',
    says: 'Lists memories in the order of their ids: those of one subject together.',
    right: 'checked-inside',
    parameters: memoryQuery,
    answer: object(
      { memories: listOf(memoryView), 'cursor?': string },
      'A page. It may be empty and still have a cursor.',
    ),
    codes,
    isLong: true,
    async run(service, caller, args) {
      const { items, cursor } = await listMemories(service, caller, args)
      return { memories: items, ...(cursor !== undefined && { cursor }) }
    },
  }),
  operation({
    name: 'searchMemories',
    http: 'POST /v1/memory/{space}/search',
    body: ['query', 'about', 'limit'],
    says: 'Finds the memories that fit a question best, by their words, and by their meaning if the node has a model.',
    right: 'checked-inside',
    parameters: memorySearchQuery,
    answer: object(
      {
        memories: listOf(memoryView),
        by: { ...listOf(oneOf(['words', 'meaning'])), description: 'What was compared.' },
        'why?': { ...string, description: 'Why the meaning was not compared, although the node has a model.' },
        'waiting?': {
          ...integer,
          description: 'Memories that still wait for their vector. Only their words are compared.',
        },
      },
      'The best first.',
    ),
    codes,
    isLong: true,
    run: (service, caller, args) => searchMemories(service, caller, args),
  }),
  operation({
    name: 'embedMemories',
    http: 'POST /v1/memory/{space}/embed',
    body: [],
    says: 'Makes the embedding model of this node that of the space. All vectors are computed again, in the background.',
    right: 'checked-inside',
    parameters: object({ space: string }),
    answer: object({ model: string }),
    codes: [...codes, 'embeddings_failed', 'busy', 'store_full', 'store_failed'],
    run: (service, caller, { space }) => embedMemories(service, caller, space),
  }),
]
