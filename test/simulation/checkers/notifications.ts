/** Somebody was notified of each case that is open at the end; only once, if there were no faults. */
import type { Case } from '../../../src/conflicts/record/case.ts'
import { jobNames, roundOf, type Handling } from '../../../src/conflicts/record/case-queue.ts'
import type { Host } from '../../../packages/testing/sim/host.ts'
import type { Checker, Scene } from '../../../packages/testing/sim/checker.ts'
import { casesOf } from './conflicts-on-record.ts'

/** Smaller clock errors do not change which node sends the notification. */
const aboutRightMs = 1_000

export function notifications(scene: Scene): Checker {
  const counts = new Map<string, number>()
  return {
    notified: (_, { space, id, name }) => {
      const about = `${space} ${id} ${name}`
      counts.set(about, (counts.get(about) ?? 0) + 1)
    },
    waitsFor: () => {
      if (!scene.options.rules || !scene.options.tells) return undefined
      const open = scene.spaceNames.flatMap((name) =>
        scene
          .holders(name)
          .slice(0, 1)
          .flatMap((host) => [...openCases(host, name)]),
      )
      const untold = open.find(({ handling }) => !handling.notices.some(({ state }) => state === 'done'))
      return untold && `nobody was told of conflict ${untold.known.id.slice(0, 8)}`
    },
    quiet: () => {
      const { options } = scene
      // A notification may have been lost with a disk, and is then sent again.
      if (!options.rules || !options.tells || scene.cloned || scene.damaged) return
      for (const name of scene.spaceNames) {
        for (const host of scene.holders(name)) {
          for (const { known } of openCases(host, name)) {
            const about = `${name} ${known.id} ${jobNames.notify(0, roundOf(known))}`
            scene.count('conflict: open, and somebody was told')
            if (counts.has(about)) continue
            scene.violate('told', `node ${host.index}: nobody was notified of ${known.rule} ${known.id.slice(0, 8)}`)
          }
        }
      }
      if (!isCalm(scene)) return
      for (const [about, times] of counts) {
        scene.count('conflict: told where nothing goes wrong')
        if (times > 1) scene.violate('told', `${about.slice(0, 40)} was sent ${times} times`)
      }
    },
  }
}

interface OpenCase {
  readonly known: Case
  readonly handling: Handling
}

/** The open cases, as that node sees them. */
export function* openCases(host: Host, name: string): Generator<OpenCase> {
  const space = host.replica?.find(name)
  const conflicts = host.current?.machine.conflicts
  if (space === undefined || conflicts === undefined) return
  for (const known of casesOf(host, space)) {
    if (known.state === 'open') yield { known, handling: conflicts.cases(space).handling(known, host.nowMs) }
  }
}

function isCalm({ options, counts }: Scene): boolean {
  const { skewMs, lost, restartAll } = options
  const isFaulty = [...counts.keys()].some((what) => what.startsWith('fault: '))
  return !isFaulty && !restartAll && lost.length === 0 && skewMs.every((skew) => Math.abs(skew) < aboutRightMs)
}
