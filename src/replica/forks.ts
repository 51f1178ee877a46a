/**
 * Fork detection. A fork is two histories under one origin, which arises when the memory of a running node is cloned or
 * a peer lies. These functions compare what two replicas know about an origin and decide on an action, without side
 * effects. The rules are 10 to 15 in docs/internals/decisions/sync.md, and test/model-check verifies them.
 */
import { compareBytes, equalBytes } from '../base/bytes.ts'
import { limits } from '../base/limits.ts'
import { linkBytes } from '../crdt/delta.ts'
import type { OriginId } from '../crdt/dot.ts'
import type { ChainHead, Fork, Head, ChainHashRun } from '../wire/frame.ts'
import type { OriginLog } from './log.ts'
import { bytesOfChain } from './history.ts'
import type { Space } from './space.ts'

/**
 * The action to take for an origin after a peer has reported its head.
 *
 * - `none`: no difference is known.
 * - `take`: the peer closed the origin at exactly the local head. Close it here too.
 * - `close`: this side wins. Close the origin here.
 * - `ask`: this side wins, but the point of divergence is not known yet.
 * - `wait`: the peer wins, and will close the origin.
 * - `tell`: the peer does not know that the origin is closed here.
 * - `astray`: the peer closed the origin, and this replica is on the losing branch.
 */
type ForkAction =
  | { readonly kind: 'none' | 'ask' | 'wait' | 'tell' | 'astray' }
  | { readonly kind: 'take' | 'close'; readonly fork: Fork }

const noAction: ForkAction = { kind: 'none' }

function headChainHash({ chain }: ChainHead): Uint8Array {
  return chain.subarray(0, linkBytes)
}

function peerChainHash(
  log: OriginLog,
  head: ChainHead,
  run: ChainHashRun | undefined,
  seq: number,
): Uint8Array | undefined {
  if (seq === head.seq) return headChainHash(head)
  // All chains of an origin start with the same hash.
  if (seq === 0) return log.linkAt(0)
  if (run === undefined || seq < run.from) return undefined
  const at = linkBytes * (seq - run.from)
  return at < run.links.length ? run.links.subarray(at, at + linkBytes) : undefined
}

/** Compares a peer's head with the local log. `run` holds the chain hashes before the head, if the peer sent any. */
export function compareHeads(space: Space, head: ChainHead, run: ChainHashRun | undefined): ForkAction {
  const log = space.logs.get(head.origin)
  if (log === undefined || log.seq === 0) return noAction
  const { seq, fork } = log
  const chain = bytesOfChain(log.chain)
  const order = seq === head.seq ? compareBytes(chain, head.chain) : seq - head.seq
  if (order === 0) {
    if (head.fork !== undefined && fork === undefined) return { kind: 'take', fork: head.fork }
    return fork !== undefined && head.fork === undefined ? { kind: 'tell' } : noAction
  }
  if (fork !== undefined && head.fork !== undefined) return { kind: order > 0 ? 'tell' : 'astray' }
  if (head.fork !== undefined) return isOnLosingBranch(log, head, run) ? { kind: 'astray' } : noAction
  const common = Math.min(seq, head.seq)
  const [local, remote] = [log.linkAt(common), peerChainHash(log, head, run, common)]
  const differs = local !== undefined && remote !== undefined && !equalBytes(local, remote)
  if (fork !== undefined) return differs || head.seq > seq || local === undefined ? { kind: 'tell' } : noAction
  if (!differs) return noAction
  if (order < 0) return { kind: 'wait' }
  return run === undefined ? { kind: 'ask' } : { kind: 'close', fork: findDivergence(log, head, run) }
}

/**
 * Reports whether the local history lost a fork that the peer has closed, that is, it is not known to be part of the
 * surviving chain.
 */
function isOnLosingBranch(log: OriginLog, head: ChainHead, run: ChainHashRun | undefined): boolean {
  const { seq, at, link } = head.fork as Fork
  if (log.seq > head.seq) return true
  if (log.seq >= at) {
    const local = log.linkAt(at)
    return local === undefined || !equalBytes(local, link)
  }
  if (log.seq < seq) return false
  const remote = peerChainHash(log, head, run, log.seq)
  return remote === undefined || !equalBytes(remote, log.linkAt(log.seq) as Uint8Array)
}

/**
 * Locates the point where two histories diverge, as precisely as the known chain hashes allow. The local history
 * survives.
 */
function findDivergence(log: OriginLog, head: ChainHead, run: ChainHashRun): Fork {
  let lastCommon = 0
  for (let at = run.from; at < head.seq && at <= log.seq; at++) {
    const [local, remote] = [log.linkAt(at), peerChainHash(log, head, run, at)]
    if (local === undefined || remote === undefined) continue
    if (!equalBytes(local, remote)) return { seq: lastCommon + 1, at, link: local }
    lastCommon = at
  }
  const at = Math.min(head.seq, log.seq)
  return { seq: lastCommon + 1, at, link: log.linkAt(at) as Uint8Array }
}

/** Returns the chain hashes preceding a head, if the snapshot sender included them. */
export function chainHashesBefore({ origin, seq, links }: Head): ChainHashRun | undefined {
  return links && { origin, from: seq - links.length / linkBytes, links }
}

/** Returns the chain hashes of an origin up to `upTo`, going back as far as the log reaches and a frame allows. */
export function chainHashesOf(
  space: Space,
  origin: OriginId,
  upTo: number,
  maxHashes: number = limits.forkLinks,
): ChainHashRun {
  const log = space.history.log(origin)
  const last = Math.min(upTo, log.seq)
  const links: Uint8Array[] = []
  let from = last + 1
  while (from > 1 && links.length < maxHashes) {
    const link = log.linkAt(from - 1)
    if (link === undefined) break
    links.push(link)
    from--
  }
  const bytes = new Uint8Array(linkBytes * links.length)
  for (const [at, link] of links.toReversed().entries()) bytes.set(link, linkBytes * at)
  return { origin, from: Math.max(1, from), links: bytes }
}
