/** A notification was sent for each conflict that is open at the end, and once per incident if there were no faults. */
import type { Checker, CheckerContext } from '../../../packages/testing/sim/checker-interface.ts'
import { isOrdinaryWrite } from '../../../src/conflicts/format.ts'
import { dotName } from '../../../src/crdt/dot-codec.ts'
import { openConflicts } from './conflicts.ts'

/** Smaller clock errors do not change which node sends the notification. */
const aboutRightMs = 1_000

export function notifications(context: CheckerContext): Checker {
  const notified = new Set<string>()
  const counts = new Map<string, number>()
  return {
    notified: (host, { space, id, name, about = [], severity, hold, needsPerson }) => {
      notified.add(`${space} ${id}`)
      // What a decision leaves open, or what reopens after it, needs a decider again.
      const { decisions = [] } = openConflicts(host, space).find((conflict) => conflict.id === id) ?? {}
      const decided = decisions.findLast(({ choice }) => !isOrdinaryWrite(choice))
      // A conflict that has become more urgent is notified again.
      const urgency = `${severity}${hold ? ' hold' : ''}${needsPerson ? ' needsPerson' : ''}`
      for (const mark of about) {
        const incident = `${space} ${id} ${name} ${urgency} ${mark}${decided === undefined ? '' : ` after ${dotName(decided.dot)}`}`
        counts.set(incident, (counts.get(incident) ?? 0) + 1)
      }
    },
    pendingWork: () => {
      if (!context.options.rules || !context.options.notifies) return undefined
      const open = context.spaceNames.flatMap((name) =>
        context
          .holders(name)
          .slice(0, 1)
          .flatMap((host) => openConflicts(host, name)),
      )
      const unreported = open.find((conflict) => !conflict.notifications.some(({ state }) => state === 'done'))
      return unreported && `no notification was sent for conflict ${unreported.id.slice(0, 8)}`
    },
    quiescent: () => {
      const { options } = context
      // A notification may have been lost with a disk, and is then sent again.
      if (!options.rules || !options.notifies || context.cloned || context.corrupt) return
      for (const name of context.spaceNames) {
        for (const host of context.holders(name)) {
          for (const { id, rule } of openConflicts(host, name)) {
            context.count('conflict: open, and a notification was sent')
            if (notified.has(`${name} ${id}`)) continue
            context.violate('notified', `node ${host.index}: no notification was sent for ${rule} ${id.slice(0, 8)}`)
          }
        }
      }
      if (!isCalm(context)) return
      for (const [about, times] of counts) {
        context.count('conflict: notified in a run without faults')
        if (times > 1) context.violate('notified', `${about} was sent ${times} times`)
      }
    },
  }
}

function isCalm({ options, counts }: CheckerContext): boolean {
  const { skewMs, lost, restartAll } = options
  const isFaulty = [...counts.keys()].some((what) => what.startsWith('fault: '))
  return !isFaulty && !restartAll && lost.length === 0 && skewMs.every((skew) => Math.abs(skew) < aboutRightMs)
}
