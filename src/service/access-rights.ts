/** Callers and their permissions. `authorize` checks them before an operation runs. */
import { SkeinError } from '../base/errors.ts'
import { idOfTask, isSystemTaskId, taskName, taskPrefix } from '../tasks/task.ts'
import type { Grant, Right } from './rights.ts'

export { rights, type Grant, type Right } from './rights.ts'

/**
 * The permission that an operation requires. `any` means any permission in the space or, for requests about the whole
 * node, permission to read or administer something. `checked-inside` means that it depends on the data the request
 * touches, so the operation checks it itself.
 */
export type RequiredPermission = Right | 'any' | 'checked-inside'

export interface Caller {
  /** Identifies the caller in limits and logs: the token's id, or where the request came from. */
  readonly id: string
  /** The agent to which writes are attributed. If undefined, the request may name one. */
  readonly agent: string | undefined
  /** Undefined grants all permissions. */
  readonly grants: readonly Grant[] | undefined
}

/** Returns a caller that needs no token, because it is on this host or uses the node's own socket. */
export function trustedCaller(id: string): Caller {
  return { id, agent: undefined, grants: undefined }
}

/**
 * Keys of the records that determine what a controller runs on its host: agents and plans, their child resources, and
 * the revisions that can be restored.
 */
const executableKeys = /^(?:want\/(?:agent|plan|runtime-[^/]*|outside-[^/]*)|history\/(?:agent|plan|ran))\//

/**
 * Reports whether the caller has a permission. Without a key, the grant must cover the whole space. With `isPrefix`, it
 * must cover all keys with that prefix.
 */
export function hasPermission(
  caller: Caller,
  permission: Right,
  space: string,
  key: string = '',
  isPrefix: boolean = false,
): boolean {
  const hasAny = (...accepted: readonly Right[]): boolean =>
    hasGrant(caller, ({ prefix, isKey = false, ...grant }) => {
      const covers = isKey ? key === prefix && !isPrefix : key.startsWith(prefix)
      return covers && accepted.some((candidate) => grant.rights.includes(candidate)) && coversSpace(grant, space)
    })
  return hasAny(permission) && (!startsProcesses(permission, key) || hasAny('run', 'admin'))
}

function startsProcesses(permission: Right, key: string): boolean {
  return (permission === 'write' || permission === 'resolve') && executableKeys.test(key)
}

/** A caller with any permission in a space may know that the space exists. */
export function isSpaceVisible(caller: Caller, space: string): boolean {
  return hasGrant(caller, (grant) => coversSpace(grant, space))
}

function hasGrant({ grants }: Caller, matches: (grant: Grant) => boolean): boolean {
  return grants === undefined || grants.some(matches)
}

function coversSpace(grant: Pick<Grant, 'space'>, space: string): boolean {
  return grant.space === '*' || grant.space === space
}

function forbidden({ agent = 'this caller' }: Caller, action: string, where: string, details: object): SkeinError {
  return new SkeinError('forbidden', `${agent} has no right to ${action} ${where}`, { ...details })
}

/**
 * Throws unless the caller may know of the space. Must be called before anything about a space is revealed, even that
 * it does not exist.
 */
export function requireSpaceVisible(caller: Caller, space: string): void {
  if (!isSpaceVisible(caller, space)) throw forbidden(caller, 'know of', `space ${space}`, { space })
}

/**
 * Requires the permission for at least one key of the space. Used for data that belongs to the space rather than to a
 * key.
 */
export function requirePermissionInSpace(
  caller: Caller,
  right: Right,
  space: string,
  alternative: Right = right,
): void {
  if (
    hasGrant(
      caller,
      (grant) => coversSpace(grant, space) && (grant.rights.includes(right) || grant.rights.includes(alternative)),
    )
  )
    return
  throw forbidden(caller, right, `space ${space}`, { right, space })
}

/** Requires the permission for a key, or for all keys with this prefix. */
export function requirePermission(
  caller: Caller,
  permission: Right,
  space: string,
  key: string = '',
  isPrefix: boolean = false,
): void {
  if (hasPermission(caller, permission, space, key, isPrefix)) return
  const where = key === '' ? `space ${space}` : `${key} in space ${space}`
  // If `run` is missing, name that permission, because the caller may have the other one.
  const missing = startsProcesses(permission, key) && !hasPermission(caller, 'run', space, key) ? 'run' : permission
  throw forbidden(caller, missing, where, { right: missing, space })
}

/**
 * Returns the error as this caller may see it. A `constraint_violation` reveals other entries and their values, so a
 * caller that cannot read everything under their common prefix learns only the rule and its own key.
 */
export function redactError(caller: Caller, error: unknown): unknown {
  if (!(error instanceof SkeinError) || error.code !== 'constraint_violation') return error
  const { rule, key, space, prefix } = error.details as Readonly<Record<string, string | undefined>>
  if (space !== undefined && hasPermission(caller, 'read', space, prefix, true)) return error
  const message = `the write violates rule ${rule}; the details require the right to read the entries involved`
  return new SkeinError(error.code, message, { rule, ...(key !== undefined && { key }) })
}

/** The attributes of a write that determine which permissions it needs. */
interface WriteTarget {
  readonly key: string
  readonly type?: string
  /** The operation on the entry. */
  readonly op?: string
  /** The budget that a new task spends from. */
  readonly spend?: unknown
}

/** Budget operations that need only the `spend` permission. */
const spendOperations: readonly unknown[] = ['spend', 'reserve', 'settle', 'refund']

/**
 * Requires the permissions for a write. Task records are normally written through the task operations, which check who
 * may take and decide them, so writing one directly also needs `admin`. A task that spends from a budget can be added
 * only by callers that may spend from it. A compensation task normally follows from a decision, so adding one by hand
 * needs `resolve`. System tasks move money, so adding one needs `admin`.
 */
export function requireWritePermission(
  caller: Caller,
  permission: Right,
  space: string,
  { key, type, op, spend }: WriteTarget,
): void {
  const isSpending = permission === 'write' && type === 'budget' && spendOperations.includes(op)
  if (isSpending && !hasPermission(caller, permission, space, key))
    return requirePermission(caller, 'spend', space, key)
  requirePermission(caller, permission, space, key)
  if (type === 'task') {
    if (taskName(key).endsWith(':undo')) requirePermission(caller, 'resolve', space, key)
    if (isSystemTaskId(idOfTask(key))) requirePermission(caller, 'admin', space, key)
    const { budget } = Object(spend) as { readonly budget?: unknown }
    if (typeof budget === 'string')
      requireWritePermission(caller, permission, space, { key: budget, type: 'budget', op: 'spend' })
  } else if (permission === 'write' && key.startsWith(taskPrefix)) requirePermission(caller, 'admin', space, key)
}

/**
 * Throws unless the caller has the required permission on whatever the arguments name: operations, a key, a prefix, a
 * space, or the node.
 */
export function authorize(caller: Caller, need: RequiredPermission, args: Readonly<Record<string, unknown>>): void {
  if (caller.grants === undefined || need === 'checked-inside') return
  const { space, key, prefix, operation, operations } = args as {
    readonly space?: string
    readonly key?: string
    readonly prefix?: string
    readonly operation?: Omit<WriteTarget, 'key'>
    readonly operations?: readonly WriteTarget[]
  }
  if (space === undefined) {
    const isGranted =
      need === 'any'
        ? hasGrant(caller, ({ rights: own }) => own.includes('read') || own.includes('admin'))
        : hasPermission(caller, need, '*')
    const right = need === 'any' ? 'read' : need
    if (!isGranted) throw forbidden(caller, right, 'the node', { right })
  } else if (need === 'any') requireSpaceVisible(caller, space)
  else if (operations !== undefined) for (const write of operations) requireWritePermission(caller, need, space, write)
  else if (key !== undefined)
    requireWritePermission(caller, need, space, { ...(operation?.type === 'budget' && operation), key })
  else requirePermission(caller, need, space, prefix, true)
}

/** Returns the agent to which a write is attributed. If the token names an agent, the request cannot choose another. */
export function agentOf(caller: Caller, requested: string | undefined): string | undefined {
  if (caller.agent === undefined || requested === undefined || requested === caller.agent)
    return caller.agent ?? requested
  throw new SkeinError('forbidden', `${caller.agent} writes in its own name, not as ${requested}`, {
    agent: caller.agent,
  })
}
