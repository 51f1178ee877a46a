/** The messages with which nodes take turns on entries. A body is the number of its kind, followed by one record. */
import type { TurnKeys } from '../base/collections/turn-queue.ts'
import { limits } from '../base/limits.ts'
import type { Dot, ReadonlyVector } from '../crdt/version-vector.ts'
import type { Space } from '../replica/space.ts'
import type { Channel } from '../wire/channels.ts'
import {
  bool,
  listPart,
  nodeId,
  originPart,
  recordPart,
  spaceId,
  textPart,
  uint,
  type Part,
} from '../wire/frame-fields.ts'
import type { NodeId, SpaceId } from '../wire/frame-types.ts'

/** Names a request among those that its node has made since it started. */
interface RequestName {
  readonly space: SpaceId
  readonly id: number
}

/** What may let a request go ahead of the queue. See `turn-schedule.ts`. */
export interface Precedence {
  /** Whether the sender makes the write itself. */
  readonly isOwn: boolean
  /** The id of the turn that the sender gives up for this one, or 0. */
  readonly replaces: number
}

interface TurnRequest extends RequestName, TurnKeys {
  readonly precedence?: Precedence
}

interface Bodies {
  /** Asks the home for a turn. `hasMoved`: the sender has used another home since the receiver polled it. */
  readonly ask: TurnRequest & { readonly hasMoved: boolean }
  /** The turn begins once the receiver has `dots`. `isDoubtful`: a write may exist that they do not name. */
  readonly grant: RequestName & { readonly dots: readonly Dot[]; readonly isDoubtful: boolean }
  /** Ends a turn, or withdraws the request. `dots` has the write that was made, if any. */
  readonly release: RequestName & { readonly dots: readonly Dot[] }
  /** The home has dropped the request. */
  readonly refuse: RequestName & { readonly lacksSpace: boolean }
  /** The sender acts as the home, and asks what was written under other homes. */
  readonly poll: { readonly space: SpaceId }
  /** Answers a poll with the sender's version vector. */
  readonly vector: { readonly space: SpaceId; readonly dots: readonly Dot[] }
  readonly ping: { readonly id: number }
  readonly pong: { readonly id: number }
  /** Every later grant on this link also requires `dots`, until the next baseline. */
  readonly baseline: { readonly space: SpaceId; readonly dots: readonly Dot[] }
  /** The request still waits, but earlier turns have ended. */
  readonly advanced: RequestName
  /** Asks the receiver to obtain a turn from the home. It is answered like `ask`. */
  readonly forward: TurnRequest
  /** The sender accepts `forward`. It precedes the first `pong` on a link. */
  readonly relays: object
  /** Follows a request that the sender has made for another node, which can outlive the sender. */
  readonly relayed: RequestName
  /** Precedes a `release`. The node that had the turn has failed, and may have written. */
  readonly lost: RequestName
  /** Gives an unused turn back. The request keeps its place in the queue. */
  readonly defer: RequestName
  /** Asks whether the receiver reaches a home that does not answer the sender. */
  readonly seek: { readonly home: NodeId }
  /** `isReached`: the home has answered the sender's ping since the `seek`. */
  readonly sought: { readonly home: NodeId; readonly isReached: boolean }
}

export type MessageOf<Kind extends keyof Bodies> = Bodies[Kind] & { readonly kind: Kind }
export type TurnMessage = { [Kind in keyof Bodies]: MessageOf<Kind> }[keyof Bodies]

/** With these limits, every message fits into a channel's frame. */
export const maxDots = 2_048
export const maxKeyBytes: number = limits.conditionalKeyBytes

/** Lists a version vector of the space for a message. If it is too large, the origins that have been idle longest are left out. */
export function listDots({ logs }: Space, vector: ReadonlyVector): Dot[] {
  const dots = Array.from(vector, ([origin, seq]) => ({ origin, seq }))
  if (dots.length <= maxDots) return dots
  const timeOf = ({ origin }: Dot): number => logs.get(origin)?.time ?? 0
  return dots.sort((a, b) => timeOf(a) - timeOf(b)).slice(-maxDots)
}

const name = { space: spaceId, id: uint }
const keys = listPart(textPart(limits.keyBytes, 'bytes of a key'), maxKeyBytes, 'keys')
const dots = listPart(recordPart<Dot>({ origin: originPart, seq: uint }), maxDots, 'dots')
const precedence = { name: 'precedence', part: recordPart<Precedence>({ isOwn: bool, replaces: uint }) } as const

/** The position of a kind is its number on the wire, so a new kind must be appended. */
const bodies: { readonly [Kind in keyof Bodies]: Part<Bodies[Kind]> } = {
  ask: recordPart<Bodies['ask'], 'precedence'>({ ...name, written: keys, read: keys, hasMoved: bool }, precedence),
  grant: recordPart({ ...name, dots, isDoubtful: bool }),
  release: recordPart({ ...name, dots }),
  refuse: recordPart({ ...name, lacksSpace: bool }),
  poll: recordPart({ space: spaceId }),
  vector: recordPart({ space: spaceId, dots }),
  ping: recordPart({ id: uint }),
  pong: recordPart({ id: uint }),
  baseline: recordPart({ space: spaceId, dots }),
  advanced: recordPart(name),
  forward: recordPart<TurnRequest, 'precedence'>({ ...name, written: keys, read: keys }, precedence),
  relays: recordPart({}),
  relayed: recordPart(name),
  lost: recordPart(name),
  defer: recordPart(name),
  seek: recordPart({ home: nodeId }),
  sought: recordPart({ home: nodeId, isReached: bool }),
}
const kinds = Object.keys(bodies) as readonly (keyof Bodies)[]

/** A message of a kind that a later release has added reads as undefined. */
export const turnsChannel: Channel<TurnMessage | undefined> = {
  name: 'turns',
  write(writer, message) {
    const { kind } = message as TurnMessage
    uint.write(writer, kinds.indexOf(kind))
    ;(bodies[kind] as Part<unknown>).write(writer, message)
  },
  read(reader) {
    const kind = kinds[uint.read(reader)]
    return kind && ({ kind, ...bodies[kind].read(reader) } as TurnMessage)
  },
}
