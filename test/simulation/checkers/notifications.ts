/** A notification was sent for each case that is open at the end, and exactly once if there were no faults. */
import type { Case } from '../../../src/conflicts/record/case.ts'
import { jobNames, roundOf, type TriageState } from '../../../src/conflicts/record/triage.ts'
import type { Host } from '../../../packages/testing/sim/node-driver.ts'
import type { Checker, CheckerContext } from '../../../packages/testing/sim/checker-interface.ts'
import { casesOf } from './conflicts-on-record.ts'

/** Smaller clock errors do not change which node sends the notification. */
const aboutRightMs = 1_000

export function notifications(context: CheckerContext): Checker {
  const counts = new Map<string, number>()
  return {
    notified: (_, { space, id, name }) => {
      const about = `${space} ${id} ${name}`
      counts.set(about, (counts.get(about) ?? 0) + 1)
    },
    pendingWork: () => {
      if (!context.options.rules || !context.options.notifies) return undefined
      const open = context.spaceNames.flatMap((name) =>
        context
          .holders(name)
          .slice(0, 1)
          .flatMap((host) => [...openCases(host, name)]),
      )
      const untold = open.find(({ triage }) => !triage.notifications.some(({ state }) => state === 'done'))
      return untold && `nobody was told of conflict ${untold.known.id.slice(0, 8)}`
    },
    quiescent: () => {
      const { options } = context
      // A notification may have been lost with a disk, and is then sent again.
      if (!options.rules || !options.notifies || context.cloned || context.corrupt) return
      for (const name of context.spaceNames) {
        for (const host of context.holders(name)) {
          for (const { known } of openCases(host, name)) {
            const about = `${name} ${known.id} ${jobNames.notify(0, roundOf(known))}`
            context.count('conflict: open, and somebody was told')
            if (counts.has(about)) continue
            context.violate('told', `node ${host.index}: nobody was notified of ${known.rule} ${known.id.slice(0, 8)}`)
          }
        }
      }
      if (!isCalm(context)) return
      for (const [about, times] of counts) {
        context.count('conflict: told where nothing goes wrong')
        if (times > 1) context.violate('told', `${about.slice(0, 40)} was sent ${times} times`)
      }
    },
  }
}

interface OpenCase {
  readonly known: Case
  readonly triage: TriageState
}

/** The open cases, as that node sees them. */
export function* openCases(host: Host, name: string): Generator<OpenCase> {
  const space = host.replica?.find(name)
  const conflicts = host.current?.machine.conflicts
  if (space === undefined || conflicts === undefined) return
  for (const known of casesOf(host, space)) {
    if (known.state === 'open') yield { known, triage: conflicts.cases(space).triage(known, host.nowMs) }
  }
}

function isCalm({ options, counts }: CheckerContext): boolean {
  const { skewMs, lost, restartAll } = options
  const isFaulty = [...counts.keys()].some((what) => what.startsWith('fault: '))
  return !isFaulty && !restartAll && lost.length === 0 && skewMs.every((skew) => Math.abs(skew) < aboutRightMs)
}
