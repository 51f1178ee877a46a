/**
 * The health problems of the node itself, for its probes and for the health report. Problems of agents are excluded,
 * because an agent that is down must not take a healthy node out of service.
 */
import { countText, durationText } from '../base/text/format.ts'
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
  const corruptCount = lastScrub?.damages ?? 0
  const corruption: NodeProblem = {
    kind: 'data_loss',
    summary: `The disk of ${name} has ${countText(corruptCount, 'corrupt region')}`,
    detail: 'The node restores the affected data from its peers.',
    remedy: 'Replace the disk.',
    selfHealing: false,
  }
  const joining: NodeProblem = {
    kind: 'node',
    summary: `${name} is still catching up`,
    detail: 'It is fetching the changes that its peers had when it joined.',
    remedy: 'Wait.',
    selfHealing: true,
  }
  return [
    ...(corruptCount === 0 ? [] : [corruption]),
    ...(state === 'open' ? [] : [diskProblem(name, state)]),
    ...(offMs === 0 ? [] : [clockProblem(name, offMs)]),
    ...(fleet.isJoining ? [joining] : []),
  ]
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
