/**
 * Lets a restarted node keep writing under its previous origin. Otherwise every start would add an origin to every
 * space, which all members remember permanently. Reusing the origin is safe only if no copy of the data directory has
 * already reused it, and a peer confirms this with a single-use ticket:
 *
 * 1. A stopping node stores all its writes, requests a ticket from a peer, and stores the ticket as its last row.
 * 2. At the next start, the node presents the ticket. The peer accepts it only once, so of two copies of a data
 *    directory only one can resume. An older state of the directory never can, because its ticket is spent.
 * 3. If no peer accepts a ticket, as after a crash, the node writes under a new origin.
 *
 * Peers keep tickets in memory only, since a peer restored from a backup would accept a spent one. A ticket is also
 * discarded if the node has since written under another origin. That happens if a run writes and crashes before it
 * has deleted the ticket; it may have taken over the previous origin's budget account.
 *
 * The model in `test/model-check/ticket.nightly.test.ts` explores all interleavings of these steps.
 */
import { randomUUID } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { asFields, tryParseJson, asString } from '../../../base/encoding/value.ts'
import { localKey } from '../../../replica/rows/row-keys.ts'
import { nodeOf } from '../../../crdt/version-vector.ts'
import type { Input } from '../../machine/input-output.ts'
import type { Replica } from '../../../replica/replica.ts'
import type { NodeId } from '../../../wire/frame-types.ts'
import type { NodeCore } from '../../driver/node-core-interface.ts'
import { PeerRpc, type RpcLinks } from '../../driver/peer-rpc.ts'
import { rpcChannel, type Channel, type RpcMessage } from '../../../wire/channels.ts'
import { textPart } from '../../../wire/frame-fields.ts'

export const ticketRow: Uint8Array = localKey('ticket')
/** How long a node waits for a peer on stop and on start. This allows for a few intercontinental round trips. */
const waitMs = 1_000
const pollIntervalMs = 10

const ticketPart = textPart(64, 'bytes of a ticket')
/** Carries the argument and the result of `IssuedTickets.respond`. */
export const ticketChannel: Channel<RpcMessage<string, string>> = rpcChannel('ticket', ticketPart, ticketPart)

/**
 * The peer's side of origin resumption: issues one ticket per stopping node, and accepts that ticket once when the node
 * restarts.
 */
export class IssuedTickets {
  readonly #tickets = new Map<NodeId, string>()

  /**
   * Issues a new ticket if `presented` is empty. Otherwise redeems `presented`, and returns 'yes' if it is the valid
   * ticket, or else ''. A ticket can be redeemed only once.
   */
  respond(from: NodeId, presented: string, randomId: () => string = randomUUID): string {
    const issued = this.#tickets.get(from)
    this.#tickets.delete(from)
    if (presented !== '') return presented === issued ? 'yes' : ''
    const ticket = randomId()
    this.#tickets.set(from, ticket)
    return ticket
  }
}

/**
 * Counts this node's origins that have written to any space. The count grows by one for each run of the node that
 * writes without resuming its previous origin.
 */
function countOwnOrigins({ origin, spaces }: Replica): number {
  const origins = spaces.flatMap(({ vector }) => [...vector.keys()])
  return new Set(origins.filter((writer) => nodeOf(writer) === nodeOf(origin))).size
}

/** Encodes a ticket, with the issuing peer and the current epoch, as the last row that a stopping node writes. */
export function encodeTicket(replica: Replica, peer: NodeId, ticket: string): Uint8Array {
  const epoch = replica.origin.slice(16)
  return Buffer.from(JSON.stringify({ peer, ticket, epoch, origins: countOwnOrigins(replica) }))
}

/** Decodes a stored ticket. Returns undefined if the node has since written under another origin. */
export function decodeTicket(
  replica: Replica,
  row: Uint8Array,
): ({ readonly peer: NodeId } & Record<'ticket' | 'epoch', string>) | undefined {
  const fields = asFields(tryParseJson(Buffer.from(row).toString()))
  const [peer = '', ticket = '', epoch = ''] = ['peer', 'ticket', 'epoch'].map((name) => asString(fields[name]))
  return fields['origins'] === countOwnOrigins(replica) ? { peer: peer as NodeId, ticket, epoch } : undefined
}

/**
 * Switches this node to its previous origin, identified by `epoch`, after a peer has accepted its ticket. Does nothing
 * if the node has already written under its new origin.
 */
export function resumeOrigin(replica: Replica, epoch: string, feed: (input: Input) => void): void {
  const { origin, spaces } = replica
  if (spaces.some(({ vector }) => vector.has(origin))) return
  feed({ kind: 'epoch', epoch })
  replica.retirement.unused(origin)
}

type ResumptionDeps = RpcLinks & Pick<NodeCore, 'replica' | 'store' | 'requestCommit'>

export class OriginResumption {
  readonly #deps: ResumptionDeps
  readonly #rpc: PeerRpc<string, string>

  constructor(deps: ResumptionDeps) {
    const issued = new IssuedTickets()
    this.#deps = deps
    this.#rpc = new PeerRpc(deps, ticketChannel, (from, presented) => issued.respond(from, presented))
  }

  /**
   * Obtains from a peer the ticket that lets this node reuse its origin after a restart, and stores the ticket. Call it
   * after the last write has been stored.
   */
  async storeTicket(): Promise<void> {
    const { machine, replica, store } = this.#deps
    const [peer] = machine.links.peers
    if (peer === undefined || !store.supports.persistent) return
    const ticket = await this.#request(peer.node, '')
    if (ticket === undefined) return
    const batch = store.batch()
    batch.put(ticketRow, encodeTicket(replica, peer.node, ticket))
    await store.write(batch)
  }

  /** Redeems the stored ticket, if any, to resume the previous origin. Call it before the first write. */
  async redeemTicket(): Promise<void> {
    const { machine, replica, store, driver } = this.#deps
    const row = store.get(ticketRow)
    if (row === undefined) return
    // Delete the ticket. Otherwise it would be presented again after a crash, although it is valid only once.
    replica.putLocal(ticketRow, undefined)
    this.#deps.requestCommit('os')
    const stored = decodeTicket(replica, row)
    if (stored === undefined) return
    const isLinked = (): boolean => machine.links.peer(stored.peer) !== undefined
    for (let pollsLeft = waitMs / pollIntervalMs; pollsLeft > 0 && !isLinked(); pollsLeft--) await sleep(pollIntervalMs)
    if (!isLinked() || (await this.#request(stored.peer, stored.ticket)) !== 'yes') return
    resumeOrigin(replica, stored.epoch, (input) => driver.feed(input))
  }

  #request(peer: NodeId, presented: string): Promise<string | undefined> {
    const response = this.#rpc.call(peer, presented).catch(() => undefined)
    // Split the timeout into two consecutive timers. If this process is suspended, only the running timer expires, so
    // the peer still has the second half in which to respond.
    const half = (): Promise<undefined> => sleep(waitMs / 2, undefined, { ref: false })
    return Promise.race([response, half().then(half)])
  }
}
