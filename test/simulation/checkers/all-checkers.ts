/** The table of checkers. A new one is its own file and a line here. */
import { acknowledged } from './acknowledged.ts'
import { alarms } from './alarms.ts'
import { audit } from './audit.ts'
import { bounds } from './bounds.ts'
import { budgetsAndFences } from './budgets.ts'
import type { Checker, CheckerContext } from '../../../packages/testing/sim/checker-interface.ts'
import { clocks } from './clocks.ts'
import { disks } from './disks.ts'
import { conflicts } from './conflicts.ts'
import { claimsOfDisk } from './claims-of-disk.ts'
import { equalVectors } from './equal-vectors.ts'
import { expiry } from './expiry.ts'
import { noResurrection } from './no-resurrection.ts'
import { presence } from './presence.ts'
import { notifications } from './notifications.ts'
import { watchers } from './watchers.ts'

/** For `runScenario` and `shrink`: one checker for each guarantee of Skein. */
export const allCheckers: readonly ((context: CheckerContext) => Checker)[] = [
  watchers,
  equalVectors,
  audit,
  noResurrection,
  acknowledged,
  budgetsAndFences,
  bounds,
  disks,
  alarms,
  expiry,
  claimsOfDisk,
  clocks,
  conflicts,
  notifications,
  presence,
]
