/**
 * The health problems of the node itself, for its probes and for the health report. Problems of agents are excluded,
 * because an agent that is down must not take a healthy node out of service.
 */
import { countText, durationText } from '../base/text/format.ts'
import type { JoinObstacle } from '../node/fleet/first-catch-up.ts'
import type { Service } from './service.ts'

export interface NodeProblem {
  readonly kind: 'data_loss' | 'disk' | 'clock' | 'node'
  readonly summary: string
  /** The cause, or the effect on others. */
  readonly detail: string
  /** The suggested remedy. */
  readonly remedy: string
  /** Whether the problem goes away without an operator's action. */
  readonly selfHealing: boolean
}

export function localNodeProblems(service: Service): readonly NodeProblem[] {
  const { node, fleet } = service
  const { state, lastScrub } = node.status()
  const name = service.nameOf(node.id)
  const { offsetMs: offMs } = node.replica.wall
  const { obstacle } = node.firstCatchUp
  const corruptCount = lastScrub?.damages ?? 0
  const corruption: NodeProblem = {
    kind: 'data_loss',
    summary: `The disk of ${name} has ${countText(corruptCount, 'corrupt region')}`,
    detail: 'The node restores the affected data from its peers.',
    remedy: 'Replace the disk.',
    selfHealing: false,
  }
  const resuming: NodeProblem = {
    kind: 'node',
    summary: `${name} is still catching up`,
    detail: 'It is fetching the changes that it missed while it was stopped.',
    remedy: 'Wait.',
    selfHealing: true,
  }
  return [
    ...(corruptCount === 0 ? [] : [corruption]),
    ...(state === 'open' ? [] : [diskProblem(name, state)]),
    ...(offMs === 0 ? [] : [clockProblem(name, offMs)]),
    ...(obstacle === undefined ? (fleet.isResuming ? [resuming] : []) : [joiningProblem(name, obstacle)]),
  ]
}

function joiningProblem(name: string, { reason, isFetching }: JoinObstacle): NodeProblem {
  return {
    kind: 'node',
    summary: `${name} has not joined its fleet: ${reason}`,
    detail: 'It is not ready, and requests fail with catching_up.',
    remedy: isFetching
      ? 'Wait.'
      : 'Start its seeds, or correct its --join and its fleet key. A new fleet starts once all its seeds are running.',
    selfHealing: isFetching,
  }
}

export function diskProblem(name: string, state: string): NodeProblem {
  const [condition, remedy] =
    state === 'full' ? ['is full', 'Free disk space; writes resume automatically.'] : ['is failing', 'Replace it.']
  const detail = 'The node serves reads but rejects writes.'
  return { kind: 'disk', summary: `The disk of ${name} ${condition}`, detail, remedy, selfHealing: false }
}

export function clockProblem(name: string, aheadMs: number): NodeProblem {
  return {
    kind: 'clock',
    summary: `The clock of ${name} is ${durationText(Math.abs(aheadMs))} ${aheadMs > 0 ? 'ahead' : 'behind'}`,
    detail: 'Nodes reject each other if their clocks differ by more than a minute.',
    remedy: 'Correct the clock; the nodes reconnect automatically.',
    selfHealing: false,
  }
}
