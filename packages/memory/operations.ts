/** The memory of a space: what agents remember together, whatever they are built with. */
import type { ErrorCode } from '../../src/base/errors.ts'
import { limits } from '../../src/base/limits.ts'
import { changeMemories, embedMemories, listMemories, searchMemories } from './memories.ts'
import { memoryPrefix } from './layout.ts'
import { operation } from '../../src/service/operation.ts'
import { wrote } from '../../src/service/operations/answers.ts'
import { paging, writeStatuses, writing } from '../../src/service/parameters.ts'
import { anyFields, listOf, number, object, oneOf, text, truth, whole, type Schema } from '../../src/base/schema.ts'

/** A guess: longer than any name. An answer to a model has room for three of them. */
const nameCharacters = 800
const name = { ...text, maxLength: nameCharacters }
const about = { ...name, description: 'The subject, such as `customers/bob`.' }
const id = { ...text, description: 'Its entry in the space, with which it is corrected and removed.' }
const fields: Schema<Readonly<Record<string, unknown>>> = { type: 'object', additionalProperties: true }

export const shownMemory = object({
  id,
  about,
  key: text,
  value: { ...anyFields, description: '`{text}` for a fact, `{text, to}` for a relation, or the value that was set.' },
  by: { ...text, description: 'The agent that wrote the newest part.' },
  at: { ...whole, description: 'When that was, in milliseconds.' },
  createdAt: { ...whole, description: 'When it was added.' },
  'expires?': { ...whole, description: 'When it is forgotten.' },
  'reason?': text,
  'replaces?': { ...text, description: 'The memory that this one corrected.' },
  'isUnconfirmed?': {
    ...truth,
    description: 'It names a subject about which [only others](../guide/memory.md#authors-of-facts) state the facts.',
  },
  'score?': { ...number, description: 'How well it fits the query. Only for comparison within one answer.' },
})

const codes: readonly ErrorCode[] = ['invalid_key', 'invalid_token']

const isFound = {
  ...truth,
  description: 'False if searches on this node do not find it, because its index has no room for more of the writer.',
}

const changedId = { ...text, pattern: `^${memoryPrefix}`, examples: [`${memoryPrefix}customers/bob//profile`] }

/** Either a text, which may lead to another subject, or a value under a key. */
export const newMemory = {
  ...object({
    about: { ...about, minLength: 1 },
    'text?': { ...text, minLength: 1, description: 'A fact.' },
    'to?': { ...name, description: 'With `text`: another subject, to which this relation leads.' },
    'value?': { ...fields, description: 'Instead of `text`: any object, written over the one under `key`.' },
    'key?': name,
    'replaces?': { ...changedId, description: 'The id of a memory that was wrong. It is removed.' },
    'expires?': { ...whole, description: 'When it is forgotten, in milliseconds since 1970, instead of `ttlMs`.' },
    'isDefault?': { ...truth, description: 'Write the value only if there is none under its key.' },
  }),
  dependentRequired: { value: ['key'], to: ['text'] },
  not: { required: ['text', 'value'] },
  if: { required: ['value'] },
  else: { required: ['text'] },
}

export const memoryChanges = object({
  space: text,
  'memories?': { ...listOf(newMemory), maxItems: limits.transactOperations },
  'remove?': { ...listOf(changedId), maxItems: limits.transactOperations, description: 'Ids. Edit a file as a text.' },
  ...writing,
})
export const changedMemories = object({
  memories: listOf(object({ id, isNew: truth, 'isFound?': isFound })),
  removed: listOf(object({ id, wasThere: truth })),
})
export const memoryQuery = object({
  space: text,
  'about?': { ...text, maxLength: 4096, description: 'Only this subject, and those below it.' },
  'isExact?': { ...truth, description: 'Without those below it.' },
  'key?': { ...text, minLength: 0, maxLength: 4096 },
  'to?': { ...text, description: 'Only relations to this subject.' },
  ...paging,
  'cursor?': { ...text, description: 'The `cursor` of the previous page, or the id of any memory.' },
})
export const memoryQuestion = object({
  space: text,
  query: text,
  'about?': { ...text, maxLength: 4096, description: 'Only this subject, and those below it.' },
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
    answer: object({ ...wrote, result: changedMemories }),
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
      { memories: listOf(shownMemory), 'cursor?': text },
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
    parameters: memoryQuestion,
    answer: object(
      {
        memories: listOf(shownMemory),
        by: { ...listOf(oneOf(['words', 'meaning'])), description: 'What was compared.' },
        'why?': { ...text, description: 'Why the meaning was not compared, although the node has a model.' },
        'waiting?': {
          ...whole,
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
    parameters: object({ space: text }),
    answer: object({ model: text }),
    codes: [...codes, 'embeddings_failed', 'busy', 'store_full', 'store_failed'],
    run: (service, caller, { space }) => embedMemories(service, caller, space),
  }),
]
