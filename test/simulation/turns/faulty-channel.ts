/** Faults of the channel of turns alone, which leave the links and the other protocols intact. */
import type { Prng } from '../../../src/base/prng.ts'
import type { TurnMessage } from '../../../src/coordination/messages.ts'
import { Tickets } from '../../../src/coordination/tickets.ts'
import type { NodeRun } from '../../../packages/testing/sim/node-driver.ts'

/** A node without the feature ignores the channel. */
export function ignoreChannel({ turns }: NodeRun): void {
  turns.receive = () => undefined
}

/** Calls `listener` for each report of progress that reaches the node, also from itself. */
export function observeProgress({ turns }: NodeRun, listener: () => void): void {
  const ticketsOf = turns.ticketsOf.bind(turns)
  function advanced(this: Tickets, ...report: Parameters<Tickets['advanced']>): void {
    listener()
    Tickets.prototype.advanced.apply(this, report)
  }
  turns.ticketsOf = (space) => Object.assign(ticketsOf(space), { advanced })
}

/** While `isActive`, some messages are lost, and others are followed by a forged one. */
export function spoilChannel({ turns, machine }: NodeRun, chance: Prng, isActive: () => boolean): void {
  const receive = turns.receive.bind(turns)
  const rate = chance.pick([0.02, 0.1, 0.4])
  const forge = (seen: TurnMessage): TurnMessage | undefined => {
    if (machine.replica.spaces.length === 0) return undefined
    const { id: space, vector } = chance.pick(machine.replica.spaces)
    const id = Math.max(0, ('id' in seen ? seen.id : 0) + chance.below(3) - 1)
    const dots = Array.from(vector, ([origin, seq]) => ({ origin, seq: chance.pick([0, seq, seq + 1, 2 ** 40]) }))
    const keys = seen.kind === 'ask' ? [...seen.written, ...seen.read] : ['hot', 'hot', '']
    const flag = chance.chance(0.5)
    return chance.pick<TurnMessage>([
      seen,
      {
        kind: 'ask',
        space,
        id: id + 1_000_000,
        written: keys,
        read: flag ? keys : [],
        hasMoved: flag,
        precedence: { isOwn: flag, replaces: id },
      },
      { kind: 'defer', space, id },
      { kind: 'grant', space, id, dots, isDoubtful: flag },
      { kind: 'release', space, id, dots },
      { kind: 'refuse', space, id, lacksSpace: flag },
      { kind: 'poll', space },
      { kind: flag ? 'vector' : 'baseline', space, dots },
      { kind: 'pong', id },
    ])
  }
  turns.receive = (peer, message, nowMs) => {
    if (message === undefined || !isActive()) return receive(peer, message, nowMs)
    if (!chance.chance(rate)) receive(peer, message, nowMs)
    if (chance.chance(rate)) receive(peer, forge(message), nowMs)
  }
}
