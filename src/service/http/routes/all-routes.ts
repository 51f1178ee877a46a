/** All HTTP routes. */
import { operations } from '../../operations/all-operations.ts'
import { routesOf, type Route } from '../route.ts'
import { backupRoutes } from './backup.ts'
import { callRoutes } from './call.ts'
import { codeRoutes } from './codes.ts'
import { probeRoutes } from './probes.ts'
import { watchRoutes } from './watch.ts'

export const routes: readonly Route[] = [
  ...operations.flatMap(routesOf),
  ...watchRoutes,
  ...backupRoutes,
  ...callRoutes,
  ...codeRoutes,
  ...probeRoutes,
]
