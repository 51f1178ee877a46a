/**
 * Bucket members in virtual time: real state machines and bucket peers, and an in-memory store with injected faults.
 */
import type { Input, Output } from '../../src/node/machine/input-output.ts'
import { SkeinError } from '../../src/base/errors.ts'
import { prng, type Prng } from '../../src/base/prng.ts'
import { TestCluster } from './machine/machine.test-kit.ts'
import type { Machine } from '../../src/node/machine/machine.ts'
import { decodePacket, encodePackets } from '../../src/wire/codec.ts'
import type { NodeId } from '../../src/wire/frame-types.ts'
import { bucketIdOf } from '../../src/wire/short-ids.ts'
import { BucketPeer } from '../../src/transport/bucket/peer/peer.ts'
import type { BucketOutput, BucketPeerConfig } from '../../src/transport/bucket/peer/input-output.ts'
import type { BucketResponse, BucketRequest } from '../../src/transport/bucket/peer/requests.ts'
import type { ShortLivedMember } from '../../src/transport/bucket/peer/writer-name-leases.ts'
import type { ListedObject } from '../../src/object-store/conditional-storage-interface.ts'

export const address = 's3://b/p'
export const bucketId: NodeId = bucketIdOf(address)

export class MemoryBucket {
  readonly objects: Map<string, { readonly bytes: Uint8Array; readonly atMs: number }> = new Map()
  /** The names that a versioned bucket remembers. */
  readonly deleted: Set<string> = new Set()
  requests = 0
  /** Drops every request. */
  isAway = false
  /** Behaves like a store that ignores conditional-write headers. */
  overwrites = false

  answer(request: BucketRequest, nowMs: number): BucketResponse {
    this.requests++
    switch (request.method) {
      case 'get': {
        const found = this.objects.get(request.name)
        return found === undefined
          ? { kind: 'none', wasDeleted: this.deleted.has(request.name) }
          : { kind: 'found', bytes: found.bytes }
      }
      case 'create':
        if (this.objects.has(request.name) && !this.overwrites) return { kind: 'taken' }
        this.objects.set(request.name, { bytes: request.bytes, atMs: nowMs })
        return { kind: 'created' }
      case 'delete':
        this.objects.delete(request.name)
        return { kind: 'deleted' }
      case 'list': {
        const names = [...this.objects.keys()].filter((name) => name.startsWith(request.prefix) && name > request.after)
        const objects = names.toSorted().map((name): ListedObject => {
          const { bytes, atMs } = this.objects.get(name) as { bytes: Uint8Array; atMs: number }
          return { name, sizeBytes: bytes.length, atMs }
        })
        return { kind: 'listed', objects: request.isShort ? objects.slice(0, 1_000) : objects }
      }
    }
  }
}

/** Fault probabilities per request, in percent. */
export interface Faults {
  /** The request fails before it reaches the store, or after it took effect. */
  readonly fails: number
  readonly answerLost: number
}

interface Pending {
  readonly task: number
  readonly requests: readonly BucketRequest[]
  readonly dueMs: number
}

/**
 * The far end of a member's links: one bucket peer for each link, with its requests. The test cluster drives it like
 * any other state machine.
 */
class Side {
  readonly #fleet: BucketFleet
  readonly #config: BucketPeerConfig
  readonly #random: Prng
  readonly #peers = new Map<
    number,
    { readonly peer: BucketPeer; isReady: boolean; early: Uint8Array[]; pending: Pending[] }
  >()

  constructor(fleet: BucketFleet, config: BucketPeerConfig) {
    this.#fleet = fleet
    this.#config = config
    this.#random = config.random.fork(9)
  }

  get wakeAt(): number {
    let at = Infinity
    for (const { peer, pending } of this.#peers.values()) {
      at = Math.min(at, peer.wakeAt, ...pending.map(({ dueMs }) => dueMs))
    }
    return at
  }

  handle(input: Input, nowMs: number): readonly Output[] {
    const out: Output[] = []
    if (input.kind === 'opened') {
      const peer = new BucketPeer({ ...this.#config, random: this.#random.fork(input.link) })
      this.#peers.set(input.link, { peer, isReady: false, early: [], pending: [] })
      this.#take(input.link, peer.handle({ kind: 'open' }, nowMs), nowMs, out)
    } else if (input.kind === 'message') {
      const link = this.#peers.get(input.link)
      if (link?.isReady === false) link.early.push(input.bytes)
      else this.#heard(input.link, input.bytes, nowMs, out)
    } else if (input.kind === 'closed') {
      const link = this.#peers.get(input.link)
      if (link !== undefined) this.#take(input.link, link.peer.handle({ kind: 'end' }, nowMs), nowMs, out)
    }
    for (const [number, link] of this.#peers) {
      const due = link.pending.filter(({ dueMs }) => dueMs <= nowMs)
      link.pending = link.pending.filter(({ dueMs }) => dueMs > nowMs)
      for (const { task, requests } of due) {
        const answers = requests.map((request) => this.#answer(request, nowMs))
        this.#take(
          number,
          link.peer.handle({ kind: 'responses', task, responses: answers, storeMs: nowMs }, nowMs),
          nowMs,
          out,
        )
      }
      if (link.peer.wakeAt <= nowMs) this.#take(number, link.peer.handle({ kind: 'timer' }, nowMs), nowMs, out)
    }
    return out
  }

  purge(nowMs: number): void {
    for (const [link, { peer }] of this.#peers) this.#take(link, peer.handle({ kind: 'purge' }, nowMs), nowMs, [])
  }

  #answer(request: BucketRequest, nowMs: number): BucketResponse {
    const { bucket, faults } = this.#fleet
    const dice = this.#random.below(100)
    const failed = { kind: 'failed', error: new SkeinError('peer_unreachable', 'no answer') } as const
    if (bucket.isAway || dice < faults.fails / 2) return failed
    const answer = bucket.answer(request, nowMs)
    if (dice < faults.fails) return failed
    // The driver repeats a request whose response was lost.
    return dice < faults.fails + faults.answerLost ? bucket.answer(request, nowMs) : answer
  }

  #heard(link: number, bytes: Uint8Array, nowMs: number, out: Output[]): void {
    const { frames } = decodePacket(bytes)
    this.#take(link, this.#peers.get(link)?.peer.handle({ kind: 'frames', frames }, nowMs) ?? [], nowMs, out)
  }

  #take(link: number, outputs: readonly BucketOutput[], nowMs: number, out: Output[]): void {
    const at = this.#peers.get(link)
    if (at === undefined) return
    for (const output of outputs) {
      if (output.kind === 'requests') at.pending.push({ ...output, dueMs: nowMs + 10 + this.#random.below(100) })
      else if (output.kind === 'frames') {
        for (const bytes of encodePackets(output.frames)) out.push({ kind: 'send', link, bytes })
      } else if (output.kind === 'ready') {
        at.isReady = true
        for (const bytes of at.early.splice(0)) this.#heard(link, bytes, nowMs, out)
      } else if (output.kind === 'ended') {
        this.#peers.delete(link)
        if (output.error !== undefined) this.#fleet.errors.push(output.error.message)
        out.push({ kind: 'close', link })
      } else if (output.kind === 'purged') this.#fleet.purged++
      else this.#fleet.skipped.push(`${output.name}: ${output.reason}`)
    }
  }
}

export class BucketFleet {
  readonly cluster: TestCluster = new TestCluster()
  readonly bucket: MemoryBucket = new MemoryBucket()
  readonly errors: string[] = []
  readonly skipped: string[] = []
  purged = 0
  maxBytes: number = Infinity
  faults: Faults = { fails: 0, answerLost: 0 }
  readonly #random: Prng
  readonly #timing: BucketPeerConfig['timing']
  /** Snapshots that some member found corrupt. */
  readonly #damaged = new Set<string>()

  constructor(seed: number, timing: BucketPeerConfig['timing'] = {}) {
    this.#random = prng(seed)
    this.#timing = timing
    // The bucket's end has the index directly before that of its member.
    this.cluster.resolveAddress = (_, from) => from - 1
  }

  /** Returns the number of the new member. */
  join(isHost: boolean, member?: ShortLivedMember): number {
    const { cluster } = this
    const at = cluster.machines.length
    const config = {
      address,
      fleet: '00000000000000aa',
      random: this.#random.fork(at),
      isHost,
      corrupt: this.#damaged,
      holds: () => true,
      maxBytes: this.maxBytes,
      ...(member && { member }),
    }
    const side = new Side(this, { ...config, ...(this.#timing && { timing: this.#timing }) })
    // The test cluster keeps rows for each of its state machines.
    cluster.add({ join: [] })
    cluster.machines[at] = side as unknown as Machine
    cluster.add({ address: '', join: [address] })
    return at + 1
  }

  purge(at: number): void {
    const side = this.cluster.machines[at - 1] as unknown as Side
    side.purge(this.cluster.nowMs)
  }

  rootOf(at: number): string {
    const space = this.cluster.machines[at]?.replica.find('s')
    return `${String(space?.tree.root)} ${[...(space?.vector ?? [])].length}`
  }
}
