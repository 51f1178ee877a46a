/** Callers and their rights. `authorize` checks them before an operation runs. */
import { SkeinError } from '../base/errors.ts'
import { idOfTask, isOfSystem, taskName, taskPrefix } from '../tasks/task.ts'
import type { Grant, Right } from './rights.ts'

export { rights, type Grant, type Right } from './rights.ts'

/**
 * What a caller must be allowed to do. `any`: it has any right in the space; for requests about the whole node, it may
 * read or administer something. `checked-inside`: it depends on what the request finds, so the operation checks it.
 */
export type Need = Right | 'any' | 'checked-inside'

export interface Caller {
  /** Identifies the caller in limits and logs: the token's id, or where the request came from. */
  readonly id: string
  /** The agent to which writes are attributed. If undefined, the request may name one. */
  readonly agent: string | undefined
  /** Undefined grants all rights. */
  readonly grants: readonly Grant[] | undefined
}

/** A caller that needs no token: it is on this host, or uses the node's own socket. */
export function trusted(id: string): Caller {
  return { id, agent: undefined, grants: undefined }
}

/** A keeper runs on its host what these records say: agents and plans, what follows from them, and the revisions that can come back. */
const ofPrograms = /^(?:want\/(?:agent|plan|runtime-[^/]*|outside-[^/]*)|history\/(?:agent|plan|ran))\//

/** Without a key, the grant must cover the whole space. With `isPrefix`, it must cover all keys that begin like this one. */
export function may(caller: Caller, right: Right, space: string, key: string = '', isPrefix: boolean = false): boolean {
  const hasOne = (...wanted: readonly Right[]): boolean =>
    has(caller, ({ prefix, isKey = false, ...grant }) => {
      const covers = isKey ? key === prefix && !isPrefix : key.startsWith(prefix)
      return covers && wanted.some((one) => grant.rights.includes(one)) && isIn(grant, space)
    })
  return hasOne(right) && (!startsPrograms(right, key) || hasOne('run', 'admin'))
}

function startsPrograms(right: Right, key: string): boolean {
  return (right === 'write' || right === 'resolve') && ofPrograms.test(key)
}

/** A caller with any right in a space may know that the space exists. */
export function mayKnow(caller: Caller, space: string): boolean {
  return has(caller, (grant) => isIn(grant, space))
}

function has({ grants }: Caller, isWanted: (grant: Grant) => boolean): boolean {
  return grants === undefined || grants.some(isWanted)
}

function isIn(grant: Pick<Grant, 'space'>, space: string): boolean {
  return grant.space === '*' || grant.space === space
}

function refused({ agent = 'this caller' }: Caller, right: string, where: string, details: object): SkeinError {
  return new SkeinError('forbidden', `${agent} has no right to ${right} ${where}`, { ...details })
}

/** Must be checked before anything about a space is revealed, even that it does not exist. */
export function mustKnow(caller: Caller, space: string): void {
  if (!mayKnow(caller, space)) throw refused(caller, 'know of', `space ${space}`, { space })
}

/** Requires the right for at least one key of the space. For data that belongs to the space rather than to a key. */
export function mustSomewhere(caller: Caller, right: Right, space: string, or: Right = right): void {
  if (has(caller, (grant) => isIn(grant, space) && (grant.rights.includes(right) || grant.rights.includes(or)))) return
  throw refused(caller, right, `space ${space}`, { right, space })
}

/** Requires the right for a key, or for all keys with this prefix. */
export function must(caller: Caller, right: Right, space: string, key: string = '', isPrefix: boolean = false): void {
  if (may(caller, right, space, key, isPrefix)) return
  const where = key === '' ? `space ${space}` : `${key} in space ${space}`
  // Without `run`, the message names that right, as the other one may be there.
  const missing = startsPrograms(right, key) && !may(caller, 'run', space, key) ? 'run' : right
  throw refused(caller, missing, where, { right: missing, space })
}

/**
 * The error as this caller may see it. A `constraint_violation` tells of other entries and their values, so a caller
 * that may not read everything under their common prefix learns only the rule and its own key.
 */
export function redacted(caller: Caller, error: unknown): unknown {
  if (!(error instanceof SkeinError) || error.code !== 'constraint_violation') return error
  const { rule, key, space, prefix } = error.details as Readonly<Record<string, string | undefined>>
  if (space !== undefined && may(caller, 'read', space, prefix, true)) return error
  const message = `the write violates rule ${rule}; the details require the right to read the entries involved`
  return new SkeinError(error.code, message, { rule, ...(key !== undefined && { key }) })
}

/** What the rights to an operation depend on. */
interface Changing {
  readonly key: string
  readonly type?: string
  /** The operation on the entry. */
  readonly op?: string
  /** Of a new task. */
  readonly spend?: unknown
}

/** Operations on a budget that need no more than the right to spend from it. */
const spending: readonly unknown[] = ['spend', 'reserve', 'settle', 'refund']

/**
 * The records of tasks are written through the operations on tasks, which check who may take and decide them. Writing to one directly
 * needs `admin` as well. A task that spends from a budget can only be added by callers that may do so. A task that takes another
 * one back follows from a decision. To add one by hand needs the right to decide. The system's own tasks move money: `admin` adds them.
 */
export function mustChange(caller: Caller, right: Right, space: string, { key, type, op, spend }: Changing): void {
  const isSpending = right === 'write' && type === 'budget' && spending.includes(op)
  if (isSpending && !may(caller, right, space, key)) return must(caller, 'spend', space, key)
  must(caller, right, space, key)
  if (type === 'task') {
    if (taskName(key).endsWith(':undo')) must(caller, 'resolve', space, key)
    if (isOfSystem(idOfTask(key))) must(caller, 'admin', space, key)
    const { budget } = Object(spend) as { readonly budget?: unknown }
    if (typeof budget === 'string') mustChange(caller, right, space, { key: budget, type: 'budget', op: 'spend' })
  } else if (right === 'write' && key.startsWith(taskPrefix)) must(caller, 'admin', space, key)
}

/** Throws if the caller may not do this to what the arguments name: operations, a key, a prefix, a space, or the node. */
export function authorize(caller: Caller, need: Need, args: Readonly<Record<string, unknown>>): void {
  if (caller.grants === undefined || need === 'checked-inside') return
  const { space, key, prefix, operation, operations } = args as {
    readonly space?: string
    readonly key?: string
    readonly prefix?: string
    readonly operation?: Omit<Changing, 'key'>
    readonly operations?: readonly Changing[]
  }
  if (space === undefined) {
    const isGranted =
      need === 'any'
        ? has(caller, ({ rights: own }) => own.includes('read') || own.includes('admin'))
        : may(caller, need, '*')
    const right = need === 'any' ? 'read' : need
    if (!isGranted) throw refused(caller, right, 'the node', { right })
  } else if (need === 'any') mustKnow(caller, space)
  else if (operations !== undefined) for (const one of operations) mustChange(caller, need, space, one)
  else if (key !== undefined) mustChange(caller, need, space, { ...(operation?.type === 'budget' && operation), key })
  else must(caller, need, space, prefix, true)
}

/** The agent to which a write is attributed. If the token names an agent, the request cannot choose another. */
export function agentOf(caller: Caller, asked: string | undefined): string | undefined {
  if (caller.agent === undefined || asked === undefined || asked === caller.agent) return caller.agent ?? asked
  throw new SkeinError('forbidden', `${caller.agent} writes in its own name, not as ${asked}`, { agent: caller.agent })
}
