/**
 * Spreads work that several nodes know about, so that normally only one node does each job. Rendezvous hashing ranks
 * the nodes for each job. The first-ranked node acts at once. Every other node is a fallback: it waits one grace period
 * for each node ranked before it, and then does the job if it is still undone.
 */

import { checksum32 } from './encoding/murmur-hash.ts'

/** The wait per higher-ranked node. This allows for a few round trips. */
export const graceMs = 2_000
/** Maximum number of grace periods that a node waits because of its rank. */
const maxGraces = 8
/** Returns the number of nodes that rank before this one for a job, up to a limit. */
export function rendezvousRank(node: string, others: readonly string[], name: string): number {
  const own = rendezvousWeight(node, name)
  let before = 0
  for (const other of others) if (rendezvousWeight(other, name) < own) before++
  return Math.min(before, maxGraces)
}

/** Reports whether the rank is 0. It stops at the first node that ranks before this one, which is usually early. */
export function ranksFirst(node: string, others: readonly string[], name: string): boolean {
  const own = rendezvousWeight(node, name)
  return others.every((other) => rendezvousWeight(other, name) >= own)
}

const encoder = new TextEncoder()
/** A buffer that all calls of `rendezvousWeight` share, because it may be called 100,000 times within seconds. */
const buffer = new Uint8Array(1024)

/** The node with the lowest weight ranks first. */
export function rendezvousWeight(node: string, name: string): number {
  const { written } = encoder.encodeInto(node + name, buffer)
  return checksum32(buffer, 0, written, 0) >>> 0
}
