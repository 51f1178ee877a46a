/** The MCP tool that queries records. */
import { boolean, listOf, object, oneOf, string, type Schema } from '../../base/schema.ts'
import { defaultToolSpace, pickFields, tool, type Tool } from '../../service/mcp/tool.ts'

const prefix = { ...string, description: 'Of the keys' }
const where: Schema = {
  type: 'object',
  description: 'Such as {"status":"todo","owner.age":{"gte":2}}. Operators: eq ne in gt gte lt lte exists contains',
}

export const queryTools: readonly Tool[] = [
  tool({
    name: 'query_records',
    access: 'read',
    description: 'Select records by their fields. For more, pass the returned `cursor`.',
    input: object({
      'prefix?': prefix,
      'where?': where,
      'orderBy?': listOf(string),
      'order?': oneOf(['asc', 'desc']),
      'select?': { ...listOf(string), description: 'Only these fields. Does not count as a read' },
      'count?': boolean,
      'limit?': { type: 'integer', minimum: 1, maximum: 100 },
      'cursor?': string,
      'space?': string,
    }),
    async run(context, { space = defaultToolSpace, count = false, ...query }) {
      if (count) return context.read('count', { space, ...pickFields(['prefix', 'where'], query) })
      const page = await context.read('query', { space, limit: 20, ...query })
      const rows = page.rows.map(({ version, ...row }) =>
        query.select !== undefined || row.isLarge === true
          ? row
          : { ...row, ...context.markRead({ space, key: row.key }, version) },
      )
      return { ...page, rows }
    },
  }),
]
