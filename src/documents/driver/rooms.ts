/** The rooms of a node, and the relay of keys between them and the rooms of other nodes. */
import { lazyModule } from '../../base/lazy-module.ts'
import { limits } from '../../base/limits.ts'
import { editorReason } from '../../crdt/crdt-type-interface.ts'
import { textModule } from '../../crdt/types/text/text.ts'
import type { SpaceHandle } from '../../node/api/space-handle.ts'
import type { Driver } from '../../node/driver/driver.ts'
import type { NodeCore } from '../../node/driver/node-core-interface.ts'
import type { FirstCatchUp } from '../../node/fleet/membership/first-catch-up.ts'
import type { NodeHooks } from '../../node/hooks.ts'
import type { Peer } from '../../node/machine/links.ts'
import type { Space } from '../../replica/space.ts'
import { encodeMessage } from '../../wire/channels.ts'
import { keyChannel, type RelayedKey } from '../key-channel.ts'
import type * as RoomModule from './room.ts'

const roomModule: () => typeof RoomModule = lazyModule(() => import.meta.resolve('./room.ts'))

interface RoomsHost extends Pick<NodeCore, 'machine' | 'checkWritable' | 'checkRoom'> {
  readonly driver: Pick<Driver, 'feed'>
  readonly firstCatchUp: Pick<FirstCatchUp, 'checkWritable'>
  /** See `NodeHooks.mayReject`. */
  mayReject(space: Space, key: string): boolean
}

/** These operations name positions or ids in the text as their caller has read it, which must not change under them. */
const positionalOperations: ReadonlySet<string> = new Set(['insert', 'delete', 'update'])

export class Rooms implements NodeHooks {
  readonly #node: RoomsHost
  /** By space id and entry key. */
  readonly #rooms = new Map<string, RoomModule.Room>()
  readonly #budget: { freeBytes: number } = { freeBytes: limits.draftBytes }
  #editors = 0

  constructor(node: RoomsHost) {
    this.#node = node
    node.machine.attach(() => ({
      channel: keyChannel,
      receive: (peer: Peer, key: RelayedKey) => this.#receive(peer, key),
    }))
  }

  /** Returns a value for `Typist.editor`. */
  nextEditor(): number {
    return ++this.#editors
  }

  /** Returns the room of a text. The caller must join it, because it closes when its last member leaves. */
  open(handle: SpaceHandle, entry: string): RoomModule.Room {
    const { Room } = roomModule()
    const { space } = handle.access
    const name = space.id + entry
    const room =
      this.#rooms.get(name) ??
      new Room({
        budget: this.#budget,
        allowances: this.#node.machine.replica.allowances,
        subscribe: (listener) => handle.text(entry).subscribe(listener),
        acceptsWrites: () => this.#isWritable(space) && !space.isDropping && !this.#node.mayReject(space, entry),
        write: ({ agent, isPerson }, update, clientVector) =>
          handle
            .withOnly({ agent, ...(isPerson && { reason: editorReason }) })
            .text(entry)
            .update(update, clientVector),
        sendToPeers: (typist, update, after) => this.#send({ space: space.id, entry, update, after, ...typist }),
        closed: () => this.#rooms.delete(name),
      })
    this.#rooms.set(name, room)
    return room
  }

  /** An operation such as `replace` or `undo` applies to the text that people see. */
  beforeTextOperation(space: Space, key: string, operation: string): void {
    if (!positionalOperations.has(operation)) this.#rooms.get(space.id + key)?.storeAll()
  }

  closing(): void {
    for (const room of this.#rooms.values()) room.storeAll()
  }

  #isWritable({ name }: Space): boolean {
    try {
      this.#node.checkWritable()
      this.#node.checkRoom(name)
      this.#node.firstCatchUp.checkWritable(name)
      return true
    } catch {
      return false
    }
  }

  /** A replica that has no link to this node, or a congested one, gets the key in the delta of its burst. */
  #send(key: RelayedKey): void {
    const { machine, driver } = this.#node
    const peers = [...machine.links.peers].filter(({ spaces, queue }) => spaces?.has(key.space) && !queue.isCongested)
    if (peers.length > 0) driver.feed({ kind: 'send-to-peers', peers, frame: encodeMessage(keyChannel, key) })
  }

  #receive({ node }: Peer, { space, entry, update, after, ...typist }: RelayedKey): void {
    const room = this.#rooms.get(space + entry)
    if (room === undefined) return
    // Copy the bytes, because they are a view of the packet. The room may write, so it runs after the machine's step.
    const key = textModule().checkUpdate(new Uint8Array(update))
    if (!('rejection' in key)) queueMicrotask(() => room.receive(node, typist, key, after))
  }
}
