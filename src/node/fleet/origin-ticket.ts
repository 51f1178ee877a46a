/**
 * A node that starts again goes on under its last origin if a peer proves that nobody else has. Otherwise each start would add a writer to every space,
 * which all members remember for good.
 *
 * When a node has stopped writing and has stored everything, it asks a peer for a ticket, and keeps it as its last row. At the next start it shows the
 * ticket, which the peer accepts once. So of two copies of a data directory only one goes on, and an earlier state of it never does: its ticket was
 * used. Peers keep tickets in memory only, because a peer that is restored from a backup would accept a used one. Version 0.2 knows no tickets: if it
 * ran on the directory meanwhile, it may have taken over the account of that origin.
 *
 * Without a yes, as after a crash, the node writes under a new origin. The model in `test/model-check/ticket.scheduled.test.ts` tries all orders of these steps.
 */
import { randomUUID } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { fieldsIn, jsonIn, textIn } from '../../base/value.ts'
import { localKey } from '../../replica/row-keys.ts'
import { nodeOf } from '../../crdt/dot.ts'
import type { Input } from '../machine/input-output.ts'
import type { Replica } from '../../replica/replica.ts'
import type { Store } from '../../store/store.ts'
import type { NodeId } from '../../wire/frame.ts'
import type { SkeinNode } from '../node.ts'

export const ticketRow: Uint8Array = localKey('ticket')
/** How long a node waits for a peer when it stops and when it starts. A guess: a few round trips around the world. */
const waitMs = 1_000
const lookAgainMs = 10

/** The side of the peer. */
export class IssuedTickets {
  readonly #tickets = new Map<NodeId, string>()

  /** A node that shows nothing gets a new ticket. One that shows its ticket gets a yes, once. */
  answer(from: NodeId, shown: string, fresh: () => string = randomUUID): string | undefined {
    const issued = this.#tickets.get(from)
    this.#tickets.delete(from)
    if (shown !== '') return shown === issued ? 'yes' : undefined
    const ticket = fresh()
    this.#tickets.set(from, ticket)
    return ticket
  }
}

const peersOf = ({ machine }: SkeinNode): readonly NodeId[] =>
  [...machine.links.peers].flatMap(({ node }) => (machine.holders.buckets.has(node) ? [] : [node]))

async function ask(node: SkeinNode, peer: NodeId, shown: string): Promise<string | undefined> {
  const asked = node.exclusive.links.ticket(peer, shown).catch(() => undefined)
  // After a pause of this process, the other half is left.
  const half = (): Promise<undefined> => sleep(waitMs / 2, undefined, { ref: false })
  return Promise.race([asked, half().then(half)])
}

/** The origins of this node that have written: one more after each run that got no ticket. */
function countOfOwn({ origin, spaces }: Replica): number {
  const origins = spaces.flatMap(({ vector }) => [...vector.keys()])
  return new Set(origins.filter((one) => nodeOf(one) === nodeOf(origin))).size
}

/** The last row of a node that stops. */
export function encodeTicket(replica: Replica, peer: NodeId, ticket: string): Uint8Array {
  const incarnation = replica.origin.slice(16)
  return Buffer.from(JSON.stringify({ peer, ticket, incarnation, origins: countOfOwn(replica) }))
}

/** Undefined if the node has written since, without a ticket. */
export function decodeTicket(
  replica: Replica,
  kept: Uint8Array,
): ({ readonly peer: NodeId } & Record<'ticket' | 'incarnation', string>) | undefined {
  const found = fieldsIn(jsonIn(Buffer.from(kept).toString()))
  const [peer = '', ticket = '', incarnation = ''] = ['peer', 'ticket', 'incarnation'].map((name) =>
    textIn(found[name]),
  )
  return found['origins'] === countOfOwn(replica) ? { peer: peer as NodeId, ticket, incarnation } : undefined
}

/** Call it after a yes. If the node has written meanwhile, it keeps its new origin. */
export function goOn(replica: Replica, incarnation: string, feed: (input: Input) => void): void {
  const { origin, spaces } = replica
  if (spaces.some(({ vector }) => vector.has(origin))) return
  feed({ kind: 'incarnation', incarnation })
  replica.retirement.unused(origin)
}

/** Call it when the node writes nothing more, and the store has everything. */
export async function keepTicket(node: SkeinNode, store: Store): Promise<void> {
  const [peer] = peersOf(node)
  const ticket = peer && store.supports.persistent && (await ask(node, peer, ''))
  if (typeof ticket !== 'string') return
  const batch = store.batch()
  batch.put(ticketRow, encodeTicket(node.replica, peer as NodeId, ticket))
  await store.write(batch, 'disk')
}

/** Call it before anything is written. */
export async function useTicket(node: SkeinNode, store: Store): Promise<void> {
  const { replica, network } = node
  const kept = store.get(ticketRow)
  if (kept === undefined) return
  // After a crash it would be shown again, in vain.
  node.wrote(replica.keep(ticketRow, undefined), 'os')
  const found = decodeTicket(replica, kept)
  if (found === undefined) return
  const isLinked = (): boolean => peersOf(node).includes(found.peer)
  for (let looks = waitMs / lookAgainMs; looks > 0 && !isLinked(); looks--) await sleep(lookAgainMs)
  if (!isLinked() || (await ask(node, found.peer, found.ticket)) !== 'yes') return
  goOn(replica, found.incarnation, (input) => network.feed(input))
}
