/** Whether cost follows the change and not the size. Most scenarios measure two sizes, at least ten times apart. */
import type { Suite } from '../harness/scenario.ts'
import { cleanUp } from './clean-up.ts'
import { conflictStorm } from './conflict-storm.ts'
import { firstJoin } from './first-join.ts'
import { fleetSteps } from './fleet-steps.ts'
import { fullLog } from './full-log.ts'
import { longLogJoin } from './long-log-join.ts'
import { longLogRows, longLogs } from './long-logs.ts'
import { rowCheck } from './row-check.ts'
import { scrapes } from './scrapes.ts'
import { simulatedLink } from './slow-link.ts'
import { burstTail, tail } from './tail.ts'
import { transferSteps } from './transfer-steps.ts'
import { undo } from './undo.ts'
import { whatFits } from './what-fits.ts'

export const growth: Suite = {
  name: 'growth',
  description: 'how the cost of calls and joins grows with long logs, large spaces and many spaces',
  scenarios: [
    longLogJoin,
    transferSteps,
    firstJoin,
    longLogs,
    longLogRows,
    fullLog,
    scrapes,
    simulatedLink,
    tail,
    burstTail,
    whatFits,
    fleetSteps,
    cleanUp,
    undo,
    conflictStorm,
    rowCheck,
  ],
}
