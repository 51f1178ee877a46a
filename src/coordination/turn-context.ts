import type { ProtocolContext } from '../node/machine/protocol.ts'
import type { NodeId } from '../wire/frame-types.ts'
import type { Detours } from './detours.ts'
import type { HomeRanking } from './home-ranking.ts'
import type { Liveness } from './liveness.ts'
import type { TurnMessage } from './messages.ts'

/** What the two roles of the protocol share. */
export interface TurnContext extends Pick<
  ProtocolContext,
  'node' | 'address' | 'links' | 'membership' | 'replicaSets' | 'catchUpSteps' | 'failed'
> {
  readonly liveness: Liveness
  readonly detours: Detours
  readonly ranking: HomeRanking
  /** Sends a message at the end of the step. The receiver may be this node. */
  readonly send: (to: NodeId, message: TurnMessage) => void
  /** Returns a number that this node has not used for a request since it started. */
  readonly nextId: () => number
}
