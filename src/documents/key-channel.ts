/** The channel on which a node relays its editors' keys to the other nodes, before it stores them. */
import { limits } from '../base/limits.ts'
import type { UnitId } from '../crdt/types/text/yjs-check.ts'
import type { Channel } from '../wire/channels.ts'
import { bin, bool, recordPart, spaceId, textPart, uint } from '../wire/frame-fields.ts'
import type { SpaceId } from '../wire/frame-types.ts'

/** An editor, as the author of keys. */
export interface Typist {
  /** Distinguishes the editors of one node. */
  readonly editor: number
  readonly agent: string
  readonly isPerson: boolean
}

export interface RelayedKey extends Typist {
  readonly space: SpaceId
  /** The key of the text's entry. */
  readonly entry: string
  /** A clock that the receiver must have reached, or else it has missed an insertion that preceded this key. */
  readonly after: UnitId
  /** A Yjs update, which the receiver must validate. */
  readonly update: Uint8Array
}

export const keyChannel: Channel<RelayedKey> = {
  name: 'keys',
  ...recordPart<RelayedKey>({
    space: spaceId,
    entry: textPart(limits.keyBytes, 'bytes of a key'),
    editor: uint,
    agent: textPart(limits.agentBytes, 'bytes of an agent name'),
    isPerson: bool,
    after: recordPart<UnitId>({ client: uint, clock: uint }),
    update: bin,
  }),
}
