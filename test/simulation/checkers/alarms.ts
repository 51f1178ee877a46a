/** No false alarms: damage, forks and protocol errors are only reported after a fault that can cause them. */
import type { Checker, Scene } from '../../../packages/testing/sim/checker.ts'

/** Network faults that can disturb a protocol which relies on order. */
const spoiling = [
  'message: garbled',
  'message: doubled',
  'message: reordered',
  'message: lost',
  'message: into the void',
]

export function alarms(scene: Scene): Checker {
  const happened = (what: string): boolean => (scene.counts.get(what) ?? 0) > 0
  return {
    event: (host, event) => {
      const report = (what: string): void => scene.violate('alarms', `node ${host.index} tells of ${what}`)
      if (event.kind === 'void') report(`a void delta of ${event.dot.origin.slice(16)}: ${event.why}`)
      if (event.kind === 'failed' && event.code === 'store_damaged' && !scene.damaged) report(event.reason)
      if (event.kind !== 'sync') return
      const { event: found } = event
      if (found.kind === 'integrity' && !scene.damaged) report(`damage: ${found.what}`)
      if (found.kind === 'fork' && !scene.rolledBack) report(`a fork in ${found.space.name}`)
    },
    accused: (host, code, what) => {
      if ((code !== 'malformed' && code !== 'protocol') || spoiling.some(happened)) return
      scene.violate('alarms', `node ${host.index} says that a peer broke the protocol: ${code}, ${what}`)
    },
  }
}
