/**
 * Revocations of signed tokens. They are entries of an ordinary space, so they reach every node by replication and are
 * part of every backup. Each entry is a set of revocation times, so concurrent revocations merge without a conflict.
 */
import type { Receipt } from '../../node/api/receipt.ts'
import type { SkeinNode } from '../../node/node.ts'
import { revocationSpace } from './permissions.ts'

export type RevocationHost = Pick<SkeinNode, 'servedSpace' | 'replica' | 'held' | 'firstCatchUp'>

/** One token by its `jti` claim, or all tokens that have been issued to an agent so far. */
type Revoked = { readonly id: string } | { readonly agent: string }

interface RevocableToken {
  readonly id: string | undefined
  readonly caller: { readonly agent: string }
  readonly issuedMs: number
}

export function revoke(node: RevocationHost, revoked: Revoked, nowMs: number): Receipt<unknown> {
  return node.servedSpace(revocationSpace).set(keyOf(revoked)).add(nowMs)
}

/** Throws `catching_up` or `not_held` if the node cannot know, so that a new node does not accept a revoked token. */
export function isRevoked(node: RevocationHost, { id, caller, issuedMs }: RevocableToken): boolean {
  node.held.check(revocationSpace)
  node.firstCatchUp.check(revocationSpace)
  if (node.replica.find(revocationSpace) === undefined) return false
  const space = node.servedSpace(revocationSpace)
  if (id !== undefined && space.has(keyOf({ id }))) return true
  const times = space.read(keyOf({ agent: caller.agent }), 'set')?.value
  return Array.isArray(times) && times.some((revokedMs) => issuedMs <= Number(revokedMs))
}

function keyOf(revoked: Revoked): string {
  return 'id' in revoked ? `token/${revoked.id}` : `agent/${revoked.agent}`
}
