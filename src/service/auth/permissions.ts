/** The permissions that a caller can have, and their text syntax. */
import { reservedPrefix } from '../../base/reserved-keys.ts'

export { revocationSpace } from '../../base/reserved-keys.ts'

/**
 * The permissions that a grant can contain. `work` allows taking and finishing tasks. `spend` allows spending from
 * budgets, and is implied by `write`. `resolve` allows deciding conflicts, and `approve` deciding tasks. `run` allows
 * changing the records that determine which processes run on a host. `admin` allows administering spaces and the node
 * itself; it implies `approve` and `run`, but none of the other permissions.
 * In a controller's space, `authorize.ts` restricts `write`, `work` and `resolve` to agents' data.
 */
export const allPermissions = ['read', 'write', 'work', 'spend', 'resolve', 'approve', 'run', 'admin'] as const
export type Permission = (typeof allPermissions)[number]

/** Reports whether the permissions of a grant include or imply `needed`. */
export function permits(granted: readonly Permission[], needed: Permission): boolean {
  return granted.includes(needed) || ((needed === 'approve' || needed === 'run') && granted.includes('admin'))
}

/**
 * The entry that marks a space as a controller's. The first `skein-agents apply` and every controller write it. It replicates
 * like any entry, so nodes that run no controller apply the same rules.
 */
export const controllerMarkerKey: string = `${reservedPrefix}controller`

export interface Grant {
  /** The name of a space, or `*` for all. */
  readonly space: string
  /** The grant covers only keys with this prefix. */
  readonly prefix: string
  readonly permissions: readonly Permission[]
  /** The grant covers only the key that equals the prefix. */
  readonly isKey?: boolean
}

/** Parses `PERMISSIONS[:SPACE[/PREFIX]]`. Returns undefined if the text does not match. */
export function parseGrant(input: string): (Partial<Grant> & Pick<Grant, 'permissions'>) | undefined {
  const [, list = '', space, prefix] = /^([a-z,]+)(?::([^/]+)(?:\/(.*))?)?$/.exec(input) ?? []
  const names = list.split(',')
  const isPermission = (word: string): word is Permission => (allPermissions as readonly string[]).includes(word)
  if (!names.every(isPermission)) return undefined
  return { permissions: names, ...(space !== undefined && { space }), ...(prefix !== undefined && { prefix }) }
}
