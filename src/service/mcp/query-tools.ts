/** Tools that select and count records by their fields. */
import { listOf, oneOf, string, type Schema } from '../../base/schema.ts'
import type { OperationTool } from './tool.ts'

const filter = {
  'prefix?': { ...string, description: 'Only keys that begin with this' },
  'where?': {
    type: 'object',
    description:
      'Such as {"status": "failed", "owner.age": {"gte": 2}}. Operators: eq, ne, in, gt, gte, lt, lte, exists. `missingFields` in the result may be misspelt',
  } as Schema,
}

export const queryTools: readonly OperationTool[] = [
  {
    name: 'query_records',
    operation: 'query',
    access: 'read',
    description: 'Select records by their fields, in order. For more, pass the `cursor` of the result.',
    fields: {
      ...filter,
      'orderBy?': listOf(string),
      'order?': oneOf(['asc', 'desc']),
      'select?': { ...listOf(string), description: 'Only these fields' },
      'limit?': { type: 'integer', minimum: 1, maximum: 100 },
      'cursor?': string,
    },
    defaults: { limit: 20 },
  },
  {
    name: 'count_records',
    operation: 'count',
    access: 'read',
    description: 'Count the records that match.',
    fields: filter,
  },
  {
    name: 'list_indexes',
    operation: 'indexes',
    access: 'read',
    description: 'List the indexes of a space. A query is fast if it filters and sorts by the fields of one.',
    fields: {},
  },
]
