import type { Operation } from '../../operation.ts'
import { routesOf, type Route } from '../route.ts'
import { backupRoutes } from './backup.ts'
import { callRoutes } from './call-by-name.ts'
import { codeRoutes } from './login-codes.ts'
import { probeRoutes } from './probes.ts'
import { watchRoutes } from './watch.ts'

/** Returns all HTTP routes of a server with these operations. */
export function allRoutes(operations: readonly Operation[]): readonly Route[] {
  return [
    ...operations.flatMap(routesOf),
    ...watchRoutes,
    ...backupRoutes,
    ...callRoutes,
    ...codeRoutes,
    ...probeRoutes,
  ]
}
