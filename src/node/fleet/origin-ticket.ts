/**
 * Origin resumption. A restarted node reuses its previous origin if a peer confirms that no copy of its data directory
 * has already done so. Otherwise every start would add a writer to every space, which all members remember permanently.
 *
 * Once a stopping node has finished writing and has stored everything, it requests a ticket from a peer and stores it
 * as its last row. At the next start it presents the ticket, which the peer accepts only once. Of two copies of a data
 * directory, only one can therefore resume, and an older state of the directory never can, because its ticket is spent.
 * Peers keep tickets in memory only, since a peer restored from a backup would accept a spent one. Version 0.2 does not
 * know tickets: if it ran on the directory in between, it may have taken over that origin's budget account.
 *
 * Without a confirmation, as after a crash, the node writes under a new origin. The model in
 * `test/model-check/ticket.scheduled.test.ts` explores all interleavings of these steps.
 */
import { randomUUID } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { asFields, tryParseJson, asString } from '../../base/value.ts'
import { localKey } from '../../replica/row-keys.ts'
import { nodeOf } from '../../crdt/dot.ts'
import type { Input } from '../machine/input-output.ts'
import type { Replica } from '../../replica/replica.ts'
import type { Store } from '../../store/store.ts'
import type { NodeId } from '../../wire/frame.ts'
import type { SkeinNode } from '../node.ts'

export const ticketRow: Uint8Array = localKey('ticket')
/** How long a node waits for a peer on stop and on start. Untuned: a few intercontinental round trips. */
const waitMs = 1_000
const pollIntervalMs = 10

/** The issuing peer's side of the protocol. */
export class IssuedTickets {
  readonly #tickets = new Map<NodeId, string>()

  /** Issues a new ticket if `presented` is empty. Otherwise returns 'yes' for the valid ticket, once. */
  answer(from: NodeId, presented: string, fresh: () => string = randomUUID): string | undefined {
    const issued = this.#tickets.get(from)
    this.#tickets.delete(from)
    if (presented !== '') return presented === issued ? 'yes' : undefined
    const ticket = fresh()
    this.#tickets.set(from, ticket)
    return ticket
  }
}

const peersOf = ({ machine }: SkeinNode): readonly NodeId[] =>
  [...machine.links.peers].flatMap(({ node }) => (machine.holders.buckets.has(node) ? [] : [node]))

async function requestTicket(node: SkeinNode, peer: NodeId, presented: string): Promise<string | undefined> {
  const response = node.exclusive.links.ticket(peer, presented).catch(() => undefined)
  // Wait in two halves, so that one half remains after this process has been paused.
  const half = (): Promise<undefined> => sleep(waitMs / 2, undefined, { ref: false })
  return Promise.race([response, half().then(half)])
}

/** Counts this node's origins that have written, which grows by one with each run that writes without resuming. */
function countOwnOrigins({ origin, spaces }: Replica): number {
  const origins = spaces.flatMap(({ vector }) => [...vector.keys()])
  return new Set(origins.filter((writer) => nodeOf(writer) === nodeOf(origin))).size
}

/** Encodes the last row that a stopping node writes. */
export function encodeTicket(replica: Replica, peer: NodeId, ticket: string): Uint8Array {
  const incarnation = replica.origin.slice(16)
  return Buffer.from(JSON.stringify({ peer, ticket, incarnation, origins: countOwnOrigins(replica) }))
}

/** Decodes a stored ticket. Returns undefined if the node has since written under another origin. */
export function decodeTicket(
  replica: Replica,
  row: Uint8Array,
): ({ readonly peer: NodeId } & Record<'ticket' | 'incarnation', string>) | undefined {
  const fields = asFields(tryParseJson(Buffer.from(row).toString()))
  const [peer = '', ticket = '', incarnation = ''] = ['peer', 'ticket', 'incarnation'].map((name) =>
    asString(fields[name]),
  )
  return fields['origins'] === countOwnOrigins(replica) ? { peer: peer as NodeId, ticket, incarnation } : undefined
}

/**
 * Switches to the previous origin once a peer has confirmed the ticket. A node that has already written keeps its new
 * origin.
 */
export function goOn(replica: Replica, incarnation: string, feed: (input: Input) => void): void {
  const { origin, spaces } = replica
  if (spaces.some(({ vector }) => vector.has(origin))) return
  feed({ kind: 'incarnation', incarnation })
  replica.retirement.unused(origin)
}

/** Obtains and stores a ticket. Call it after the last write, once the store has everything. */
export async function storeTicket(node: SkeinNode, store: Store): Promise<void> {
  const [peer] = peersOf(node)
  const ticket = peer && store.supports.persistent && (await requestTicket(node, peer, ''))
  if (typeof ticket !== 'string') return
  const batch = store.batch()
  batch.put(ticketRow, encodeTicket(node.replica, peer as NodeId, ticket))
  await store.write(batch, 'disk')
}

/** Redeems the stored ticket, if any, to resume the previous origin. Call it before the first write. */
export async function useTicket(node: SkeinNode, store: Store): Promise<void> {
  const { replica, network } = node
  const row = store.get(ticketRow)
  if (row === undefined) return
  // Delete the ticket, or it would be presented again after a crash, to no effect.
  node.wrote(replica.keep(ticketRow, undefined), 'os')
  const stored = decodeTicket(replica, row)
  if (stored === undefined) return
  const isLinked = (): boolean => peersOf(node).includes(stored.peer)
  for (let pollsLeft = waitMs / pollIntervalMs; pollsLeft > 0 && !isLinked(); pollsLeft--) await sleep(pollIntervalMs)
  if (!isLinked() || (await requestTicket(node, stored.peer, stored.ticket)) !== 'yes') return
  goOn(replica, stored.incarnation, (input) => network.feed(input))
}
