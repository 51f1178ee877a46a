/**
 * Fork detection. A fork is two histories under one origin, which arises when the memory of a running node is cloned or
 * a peer lies. These functions compare what two replicas know about an origin and decide on an action, without side
 * effects. The rules are in docs/internals/decisions/sync.md#forks, and test/model-check verifies them.
 */
import { compareBytes, equalBytes } from '../../base/encoding/bytes.ts'
import { chainHashBytes } from '../../crdt/delta.ts'
import type { OriginId } from '../../crdt/version-vector.ts'
import type { ChainHead, Fork, Head, ChainHashRun } from '../../wire/frame-types.ts'
import type { OriginLog } from '../log/origin-delta-log.ts'
import { bytesOfChain } from '../log/space-causal-state.ts'
import type { Space } from '../space.ts'

/**
 * Chain hashes of one origin that are sent to locate a fork. Few are needed, because peers detect a fork within
 * seconds, when the two histories differ in only a few deltas.
 */
export const maxForkChainHashes = 256

/**
 * What to do after comparing a peer's last sequence number and chain hash for an origin with the local ones. A fork is
 * resolved by *closing* the origin, after which the origin accepts no further deltas.
 *
 * - `none`: no difference is known.
 * - `accept`: the peer has closed the origin, and both histories are identical. Close the origin here too.
 * - `close`: the histories differ, and the local history wins. Close the origin here.
 * - `request`: the local history wins, but the peer's chain hashes are needed to find where the histories diverge.
 * - `wait`: the peer's history wins, and the peer will close the origin.
 * - `notify`: tell the peer that the origin is closed here.
 * - `losing`: the peer has closed the origin, and this replica is on the losing branch.
 */
type ForkAction =
  | { readonly kind: 'none' | 'request' | 'wait' | 'notify' | 'losing' }
  | { readonly kind: 'accept' | 'close'; readonly fork: Fork }

const noAction: ForkAction = { kind: 'none' }

function headChainHash({ chain }: ChainHead): Uint8Array {
  return chain.subarray(0, chainHashBytes)
}

function peerChainHash(
  log: OriginLog,
  head: ChainHead,
  run: ChainHashRun | undefined,
  seq: number,
): Uint8Array | undefined {
  if (seq === head.seq) return headChainHash(head)
  // The hash at sequence number 0 is the same on every replica, so use the local value.
  if (seq === 0) return log.chainHashAt(0)
  if (run === undefined || seq < run.from) return undefined
  const at = chainHashBytes * (seq - run.from)
  return at < run.links.length ? run.links.subarray(at, at + chainHashBytes) : undefined
}

/**
 * Compares a peer's last sequence number and chain hash for an origin (`head`) with the local log, to detect a fork.
 * `run` holds the peer's earlier chain hashes, if it sent any.
 */
export function compareHeads(space: Space, head: ChainHead, run: ChainHashRun | undefined): ForkAction {
  const log = space.logs.get(head.origin)
  if (log === undefined || log.seq === 0) return noAction
  const { seq, fork } = log
  const chain = bytesOfChain(log.chain)
  const order = seq === head.seq ? compareBytes(chain, head.chain) : seq - head.seq
  if (order === 0) {
    if (head.fork !== undefined && fork === undefined) return { kind: 'accept', fork: head.fork }
    return fork !== undefined && head.fork === undefined ? { kind: 'notify' } : noAction
  }
  if (fork !== undefined && head.fork !== undefined) return { kind: order > 0 ? 'notify' : 'losing' }
  if (head.fork !== undefined) return isOnLosingBranch(log, head, run) ? { kind: 'losing' } : noAction
  const common = Math.min(seq, head.seq)
  const [local, remote] = [log.chainHashAt(common), peerChainHash(log, head, run, common)]
  const differs = local !== undefined && remote !== undefined && !equalBytes(local, remote)
  if (fork !== undefined) return differs || head.seq > seq || local === undefined ? { kind: 'notify' } : noAction
  if (!differs) return noAction
  if (order < 0) return { kind: 'wait' }
  return run === undefined ? { kind: 'request' } : { kind: 'close', fork: findDivergence(log, head, run) }
}

/**
 * Reports whether the local history is on the losing branch of the fork that the peer reports in `head`. If the
 * available chain hashes cannot prove that the local history is a prefix of the winning history, it counts as losing.
 */
function isOnLosingBranch(log: OriginLog, head: ChainHead, run: ChainHashRun | undefined): boolean {
  const { seq, at, link } = head.fork as Fork
  if (log.seq > head.seq) return true
  if (log.seq >= at) {
    const local = log.chainHashAt(at)
    return local === undefined || !equalBytes(local, link)
  }
  if (log.seq < seq) return false
  const remote = peerChainHash(log, head, run, log.seq)
  return remote === undefined || !equalBytes(remote, log.chainHashAt(log.seq) as Uint8Array)
}

/**
 * Locates the point where the local history and the peer's diverge, as precisely as the known chain hashes allow. The
 * returned fork names the local history as the winner.
 */
function findDivergence(log: OriginLog, head: ChainHead, run: ChainHashRun): Fork {
  let lastCommon = 0
  for (let at = run.from; at < head.seq && at <= log.seq; at++) {
    const [local, remote] = [log.chainHashAt(at), peerChainHash(log, head, run, at)]
    if (local === undefined || remote === undefined) continue
    if (!equalBytes(local, remote)) return { seq: lastCommon + 1, at, link: local }
    lastCommon = at
  }
  const at = Math.min(head.seq, log.seq)
  return { seq: lastCommon + 1, at, link: log.chainHashAt(at) as Uint8Array }
}

/** Returns the chain hashes that precede an origin's last delta in a snapshot, if the sender included them. */
export function chainHashesBefore({ origin, seq, links }: Head): ChainHashRun | undefined {
  return links && { origin, from: seq - links.length / chainHashBytes, links }
}

/** Returns the chain hashes of an origin up to `upTo`, going back as far as the log reaches and a frame allows. */
export function chainHashesOf(
  space: Space,
  origin: OriginId,
  upTo: number,
  maxHashes: number = maxForkChainHashes,
): ChainHashRun {
  const log = space.history.log(origin)
  const last = Math.min(upTo, log.seq)
  const links: Uint8Array[] = []
  let from = last + 1
  while (from > 1 && links.length < maxHashes) {
    const link = log.chainHashAt(from - 1)
    if (link === undefined) break
    links.push(link)
    from--
  }
  const bytes = new Uint8Array(chainHashBytes * links.length)
  for (const [at, link] of links.toReversed().entries()) bytes.set(link, chainHashBytes * at)
  return { origin, from: Math.max(1, from), links: bytes }
}
