/**
 * The health problems of the node itself, for its probes and for the health report. They exclude agents, because an
 * agent that is down must not take a healthy node out of service.
 */
import { countText, durationText } from '../base/readable.ts'
import type { Service } from './service.ts'

export interface NodeProblem {
  readonly kind: 'loss' | 'disk' | 'clock' | 'node'
  readonly says: string
  /** The cause, or the effect on others. */
  readonly more: string
  /** The suggested remedy. */
  readonly does: string
  /** Whether the problem is self-healing. */
  readonly mends: boolean
}

export function ownProblems(service: Service): readonly NodeProblem[] {
  const { node, fleet } = service
  const { state, scrubbed } = node.status()
  const name = service.nameOf(node.id)
  const { offMs } = node.replica.wall
  const corruptCount = scrubbed?.damages ?? 0
  const corruption: NodeProblem = {
    kind: 'loss',
    says: `The disk of ${name} has ${countText(corruptCount, 'damaged place')}`,
    more: 'The node fetches the damaged data from others.',
    does: 'Replace the disk.',
    mends: false,
  }
  const joining: NodeProblem = {
    kind: 'node',
    says: `${name} does not have everything yet`,
    more: 'It copies what the others had when it came.',
    does: 'Wait.',
    mends: true,
  }
  return [
    ...(corruptCount === 0 ? [] : [corruption]),
    ...(state === 'open' ? [] : [diskProblem(name, state)]),
    ...(offMs === 0 ? [] : [clockProblem(name, offMs)]),
    ...(fleet.isJoining ? [joining] : []),
  ]
}

export function diskProblem(name: string, state: string): NodeProblem {
  const [is, does] = state === 'full' ? ['is full', 'Make room. It goes on by itself.'] : ['fails', 'Replace it.']
  const more = 'The node answers, and takes no writes.'
  return { kind: 'disk', says: `The disk of ${name} ${is}`, more, does, mends: false }
}

export function clockProblem(name: string, aheadMs: number): NodeProblem {
  return {
    kind: 'clock',
    says: `The clock of ${name} is ${durationText(Math.abs(aheadMs))} ${aheadMs > 0 ? 'ahead' : 'behind'}`,
    more: 'Nodes refuse each other if their clocks are more than a minute apart.',
    does: 'Set the clock. They meet again by themselves.',
    mends: false,
  }
}
