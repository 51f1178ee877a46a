/** The default tools: they read, write and wait for records. Each write is based on the agent's last read. */
import { checkPlainPrefix } from '../../handles/query.ts'
import { SkeinError } from '../../base/errors.ts'
import { anyFields, invalid, listOf, object, string } from '../../base/schema.ts'
import { defaultLogItems } from './log-tools.ts'
import type { EntryName } from './read-versions.ts'
import {
  AdvisedError,
  versionRead,
  defaultToolSpace,
  dependsOn,
  maxToolWaitMs,
  pickFields,
  showEntry,
  tool,
  unlessNotFound,
} from './tool.ts'
import type { Tool, ToolContext, ToolInput } from './tool.ts'

const prefix = { ...string, description: 'Of the keys' }

const changeFields = ['kind', 'key', 'type', 'deleted', 'agent', 'reason', 'at', 'conflict']
/**
 * Maximum total length of the values in the result of a wait, which keeps it below the size limit for tool results.
 * Further values are omitted, and the agent must read them itself.
 */
const maxValueCharacters = 30_000

export const recordTools: readonly Tool[] = [
  tool({
    name: 'get_record',
    access: 'read',
    description: 'Read a record, or an entry of any other type.',
    input: object({ key: string, 'space?': string }),
    run: (context, { key, space = defaultToolSpace }) => showEntry(context, { space, key }),
  }),
  tool({
    name: 'set_record',
    access: 'add',
    rereadWith: 'get_record',
    description:
      'Create a record, or change fields of one that you have read. Other fields stay. Fails if it has changed since.',
    input: object({
      key: string,
      'fields?': { ...anyFields, description: 'Nested, such as {"owner":{"age":3}}' },
      'remove?': { ...listOf(string), description: 'Fields, such as ["owner.age"]' },
      'basedOn?': versionRead,
      'dependsOn?': dependsOn,
      'space?': string,
    }),
    async run(context, { key, fields = {}, remove = [], space = defaultToolSpace }) {
      if (Object.keys(fields).length + remove.length === 0)
        throw invalid('fields', 'must name a field, unless remove does')
      const unset = remove.map((name) => name.split('.'))
      const operation = { type: 'record', op: 'set', fields, ...(unset.length > 0 && { unset }) }
      const read = context.lastRead({ space, key })
      const { version, changed } = await context.write('op', { space, key, operation, basedOn: read })
      const outcome = !changed ? 'unchanged' : read === '' ? 'created' : 'updated'
      const conflicts = await openConflicts(context, { space, key })
      return { [outcome]: true, ...context.markRead({ space, key }, version), ...conflicts }
    },
  }),
  tool({
    name: 'delete_record',
    access: 'delete',
    rereadWith: 'get_record',
    description: 'Delete a record that you have read, unless it has changed.',
    input: object({ key: string, 'basedOn?': versionRead, 'dependsOn?': dependsOn, 'space?': string }),
    async run(context, { key, space = defaultToolSpace }) {
      await rejectClaim(context, { space, key })
      const { version } = await context.write('delete', { space, key, basedOn: context.lastRead({ space, key }) })
      return { deleted: true, ...context.markRead({ space, key }, version) }
    },
  }),
  tool({
    name: 'wait_for_changes',
    access: 'read',
    description: 'Wait up to 25 s for changes. To miss none, pass the last `token` as `since`.',
    input: object({
      'prefix?': prefix,
      'since?': string,
      'waitMs?': { type: 'integer', minimum: 0, maximum: maxToolWaitMs },
      'space?': string,
    }),
    async run(context, { space = defaultToolSpace, waitMs = maxToolWaitMs, ...range }) {
      checkPlainPrefix(range.prefix ?? '')
      const { changes, token } = await context.read('changes', { space, waitMs, ...range })
      const items = changes.map((change) => pickFields(changeFields, change))
      return { changes: await withValues(context, space, items), token }
    },
  }),
]

/** Deleting a claim would release it, whoever holds it. A model that was refused the claim must not get it that way. */
async function rejectClaim(context: ToolContext, { space, key }: EntryName): Promise<void> {
  const read = context.read('get', { space, key, type: 'claim' })
  if ((await unlessNotFound(read, 'type_mismatch', 'forbidden', 'response_too_large'))?.type !== 'claim') return
  const action =
    'Release your own claims with release_claims. Those of other agents expire. Once a claim is free, set_record replaces it.'
  throw new AdvisedError('type_mismatch', `${key} is a claim, not a record.`, action, { key })
}

/**
 * Returns the fields that tell the author of a write that its entry is in conflict, which no write ends. The write has
 * succeeded, so a failure to read, as with a token that may only write, is not reported.
 */
async function openConflicts(context: ToolContext, entry: EntryName): Promise<object> {
  try {
    const { conflicts } = await context.read('get', { ...entry })
    const warning = 'This record is in conflict until someone decides: see list_conflicts and resolve_conflict.'
    return conflicts === undefined ? {} : { conflicts, warning }
  } catch (error) {
    if (error instanceof SkeinError) return {}
    throw error
  }
}

/** Adds the current value of each entry to its last change, as far as the values fit. */
async function withValues(context: ToolContext, space: string, changes: readonly ToolInput[]): Promise<ToolInput[]> {
  const lastChanges = new Map(changes.map((change) => [change['key'], change]))
  const items: ToolInput[] = []
  let charactersLeft = maxValueCharacters
  for (const change of changes) {
    const { key, type, deleted } = change
    const isLast = typeof key === 'string' && lastChanges.get(key) === change
    const entry: EntryName = { space, key: String(key) }
    if (isLast && deleted === true) {
      items.push({ ...change, ...context.markRead(entry, '') })
      continue
    }
    const newest = type === 'log' ? { type, newest: defaultLogItems } : {}
    const current = isLast
      ? await unlessNotFound(context.read('get', { ...entry, ...newest }), 'response_too_large', 'type_mismatch')
      : undefined
    const length = JSON.stringify(current?.value ?? null).length
    if (current === undefined || length > charactersLeft) {
      items.push(change)
      continue
    }
    charactersLeft -= length
    const isWhole = type !== 'log' && current.roots === undefined
    items.push({
      ...change,
      ...pickFields(['value', 'conflicts'], current),
      ...(isWhole && context.markRead(entry, current.version)),
    })
  }
  return items
}
