/**
 * Tools for documents that agents and people edit together. Edits quote the text to replace rather than an offset,
 * because models count poorly. The quote is also the edit's precondition, so typing elsewhere in the document does not
 * reject it. An agent whose edit depends on the whole document passes `ifUnchanged`.
 */
import { boolean, invalid, listOf, object, oneOf, string } from '../../base/schema.ts'
import { pickFields, showEntry, tool, type Tool } from '../../service/mcp/tool.ts'

const defaultSpace = 'docs'
const format = oneOf(['text', 'markdown'])

export const documentTools: readonly Tool[] = [
  tool({
    name: 'read_document',
    access: 'read',
    description:
      'Read a document that agents and people edit together. `roots` holds what an editor stores under other names, one line per paragraph.',
    input: object({ key: string, 'format?': format, 'fragment?': string, 'versionName?': string, 'space?': string }),
    async run(context, { key, space = defaultSpace, ...query }) {
      if (Object.keys(query).length === 0) return showEntry(context, { space, key })
      const { content, version } = await context.read('readText', { space, key, ...query })
      return { key, content, ...(version !== undefined && context.markRead({ space, key }, version)) }
    },
  }),
  tool({
    name: 'edit_document',
    access: 'add',
    isIdempotent: false,
    rereadWith: 'read_document',
    description:
      'Replace a passage of a document, keeping its formatting. `find` must occur exactly once; without it, the text is appended. To start a document for Tiptap, pass `fragment: "default"`.',
    input: object({
      key: string,
      'find?': string,
      replace: string,
      'format?': { ...format, description: 'In Markdown, keep `skein:` images and `data-keep` spans' },
      'schema?': { ...listOf(string), description: 'The editor and its extensions. Never guess' },
      'fragment?': string,
      'ifUnchanged?': { ...boolean, description: 'Fail if anything has changed since your read' },
      'space?': string,
    }),
    async run(context, { key, find = '', replace, ifUnchanged = false, space = defaultSpace, ...rest }) {
      const operation = {
        type: 'text',
        op: 'replace',
        find,
        text: replace,
        ...pickFields(['fragment', 'format', 'schema'], rest),
      }
      const write = { space, key, operation, idempotencyKey: crypto.randomUUID() }
      // The server adds the argument `basedOn` for an agent whose reads it cannot remember.
      if (!ifUnchanged && !('basedOn' in rest)) {
        await context.write('op', write)
        return { edited: true }
      }
      const { version } = await context.write('op', { ...write, basedOn: context.lastRead({ space, key }) })
      // Only this edit counts as a read. The version after any other could cover changes that the agent has not seen.
      return { edited: true, ...context.markRead({ space, key }, version) }
    },
  }),
  tool({
    name: 'document_versions',
    access: 'delete',
    isIdempotent: false,
    description: 'List the named versions of a document, or save, restore or delete one.',
    input: object({
      key: string,
      action: oneOf(['list', 'save', 'restore', 'delete']),
      'name?': string,
      'space?': string,
    }),
    async run(context, { key, action, name, space = defaultSpace }) {
      if (action === 'list') return context.read('versions', { space, key })
      if (name === undefined) throw invalid('name', `is required to ${action} a version`)
      const operation = { type: 'text', op: `${action}Version`, name }
      const { changed } = await context.write('op', { space, key, operation, idempotencyKey: crypto.randomUUID() })
      return { changed }
    },
  }),
  tool({
    name: 'document_authors',
    access: 'read',
    description: 'Show who wrote which part of a document.',
    input: object({ key: string, 'space?': string }),
    run: (context, { key, space = defaultSpace }) => context.read('authors', { space, key }),
  }),
  tool({
    name: 'undo_document_edits',
    access: 'delete',
    description: "Undo one agent's edits of a document, and keep everyone else's.",
    input: object({
      key: string,
      agent: { ...string, description: 'Whose edits' },
      'since?': { ...string, description: 'Only edits from this time on: ISO 8601, or milliseconds since 1970' },
      'space?': string,
    }),
    async run(context, { key, agent, since, space = defaultSpace }) {
      const sinceMs = since === undefined || /^\d{13}$/.test(since) ? Number(since ?? 0) : Date.parse(since)
      if (Number.isNaN(sinceMs)) throw invalid('since', 'must be an ISO 8601 time')
      const operation = { type: 'text', op: 'undo', agent, since: sinceMs }
      return (await context.write('op', { space, key, operation, idempotencyKey: crypto.randomUUID() })).result
    },
  }),
]
