/**
 * Simulated fleets for tests and benchmarks: membership and broadcast machines in virtual time, with delays, losses, stalls and
 * partitions from a seed. Frames are not encoded. The simulator in packages/testing/sim runs whole nodes.
 */
import { EventQueue } from '../../../src/base/collections/scheduled-event-heap.ts'
import { prng, type Prng } from '../../../src/base/prng.ts'
import type { Dot, MemberState, NodeId, OriginId, SpaceId } from '../../../src/wire/frame-types.ts'
import {
  Broadcast,
  type BroadcastFrame,
  type BroadcastInput,
  type BroadcastTiming,
} from '../../../src/gossip/plumtree.ts'
import { emptyMemberInfo } from '../../../src/gossip/member-table.ts'
import { Membership, type MembershipFrame, type MembershipInput } from '../../../src/gossip/swim.ts'
import type { MembershipTiming } from '../../../src/gossip/swim-timing.ts'
import { NeighbourRings, type RingMember } from '../../../src/gossip/neighbour-rings.ts'

export function nodeId(index: number): NodeId {
  const word = (seed: number): string => (Math.imul(index + seed, 0x9e3779b1) >>> 0).toString(16).padStart(8, '0')
  return (word(1) + word(0x51ed270b)) as NodeId
}

export const space: SpaceId = '00000000000000aa' as SpaceId

export function originOf(node: NodeId): OriginId {
  return `${node}00000000000000ff` as string as OriginId
}

/** Virtual time, with its scheduled events. */
class Timeline {
  nowMs = 0
  readonly #agenda = new EventQueue()

  at(timeMs: number, run: () => void): void {
    this.#agenda.plan(timeMs, run)
  }

  run(forMs: number): void {
    const endMs = this.nowMs + forMs
    while (this.#agenda.nextAt <= endMs) {
      this.nowMs = this.#agenda.nextAt
      this.#agenda.next()?.run()
    }
    this.nowMs = endMs
  }
}

export interface NetworkConditions {
  /** The one-way delay: uniform between the two values. */
  readonly delayMs: readonly [number, number]
  readonly loss: number
  /** The share of a delay between overlays that is random; the rest is fixed for the pair. Default 0.2. */
  readonly chance?: number
}

export const lan: NetworkConditions = { delayMs: [0.2, 0.8], loss: 0 }

// --- membership -------------------------------------------------------------------------------------------------

interface Host {
  readonly node: NodeId
  machine: Membership
  up: boolean
  frozenUntilMs: number
  inbox: { readonly from: NodeId; readonly frame: MembershipFrame }[]
  timerMs: number
}

export interface Seen {
  readonly atMs: number
  readonly by: NodeId
  readonly of: NodeId
  readonly before: MemberState | undefined
  readonly state: MemberState
}

/** Membership machines that can reach each other, except where `cut` says otherwise. */
export class Fleet extends Timeline {
  readonly hosts: Map<NodeId, Host> = new Map()
  readonly seen: Seen[] = []
  readonly random: Prng
  sent = 0
  conditions: NetworkConditions
  /** Whether messages from the first to the second are lost. */
  cut: (from: NodeId, to: NodeId) => boolean = () => false
  readonly #timing: Partial<MembershipTiming>

  constructor(seed: number, conditions: NetworkConditions = lan, timing: Partial<MembershipTiming> = {}) {
    super()
    this.random = prng(seed)
    this.conditions = conditions
    this.#timing = timing
  }

  start(node: NodeId, address: string = `ws://${node}`): Membership {
    const self = { ...emptyMemberInfo, node, address, zone: 'here', release: '1.0.0' }
    const machine = new Membership({ self, random: this.random.fork(this.hosts.size), timing: this.#timing })
    const host: Host = { node, machine, up: true, frozenUntilMs: 0, inbox: [], timerMs: Infinity }
    this.hosts.set(node, host)
    this.input(node, { kind: 'timer' })
    return machine
  }

  /** Starts nodes that each have a link to the first one. */
  startMany(count: number): NodeId[] {
    const nodes = Array.from({ length: count }, (_, at) => nodeId(at))
    for (const node of nodes) {
      this.start(node)
      if (node !== nodes[0]) this.meet(node, nodes[0] as NodeId)
    }
    return nodes
  }

  meet(a: NodeId, b: NodeId): void {
    this.input(a, { kind: 'linked', node: b, address: `ws://${b}` })
    this.input(b, { kind: 'linked', node: a, address: `ws://${a}` })
  }

  machine(node: NodeId): Membership {
    return this.#host(node).machine
  }

  kill(node: NodeId): void {
    this.#host(node).up = false
  }

  /** Stalls the node's event loop: messages wait, and timers are late. */
  freeze(node: NodeId, forMs: number): void {
    const host = this.#host(node)
    host.frozenUntilMs = this.nowMs + forMs
    this.at(host.frozenUntilMs, () => this.#thaw(host))
  }

  input(node: NodeId, input: MembershipInput): void {
    const host = this.#host(node)
    for (const output of host.machine.handle(input, Math.floor(this.nowMs))) {
      if (output.kind === 'changed') {
        const { node: of, state } = output.member
        this.seen.push({ atMs: this.nowMs, by: node, of, before: output.before, state })
      } else if (output.kind === 'send') {
        this.sent++
        const to = this.hosts.get(output.to)
        if (to === undefined || this.cut(node, output.to) || this.random.chance(this.conditions.loss)) continue
        const [least, most] = this.conditions.delayMs
        const delayMs = least + ((most - least) * this.random.uint32()) / 2 ** 32
        this.at(this.nowMs + delayMs, () => this.#deliver(to, node, output.frame))
      }
    }
    const { wakeAt } = host.machine
    if (wakeAt === host.timerMs) return
    host.timerMs = wakeAt
    this.at(Math.max(wakeAt, this.nowMs), () => this.#wake(host, wakeAt))
  }

  #deliver(to: Host, from: NodeId, frame: MembershipFrame): void {
    if (!to.up) return
    if (this.nowMs < to.frozenUntilMs) to.inbox.push({ from, frame })
    else this.input(to.node, { kind: 'message', from, frame })
  }

  #wake(host: Host, atMs: number): void {
    if (!host.up || host.timerMs !== atMs || this.nowMs < host.frozenUntilMs) return
    host.timerMs = Infinity
    this.input(host.node, { kind: 'timer' })
  }

  #thaw(host: Host): void {
    if (!host.up || this.nowMs < host.frozenUntilMs) return
    const { inbox } = host
    host.inbox = []
    host.timerMs = Infinity
    // Like a real event loop: first the late timers, then the messages that have arrived.
    this.input(host.node, { kind: 'timer' })
    for (const { from, frame } of inbox) this.input(host.node, { kind: 'message', from, frame })
  }

  #host(node: NodeId): Host {
    const host = this.hosts.get(node)
    if (host === undefined) throw new Error(`no host ${node}`)
    return host
  }
}

// --- broadcast --------------------------------------------------------------------------------------------------

export interface Overlay {
  readonly node: NodeId
  readonly index: number
  readonly machine: Broadcast
  readonly applied: Map<OriginId, number>
  readonly hops: Map<OriginId, number>
  /** Pushes that wait for an earlier delta. */
  readonly waiting: Map<string, { readonly from: Overlay; readonly hops: number }>
}

export interface Spread {
  /** For each delta, the most hops to any node. */
  readonly hops: number[]
  readonly payloads: number
  readonly notices: number
  readonly ihaveDots: number
  readonly prunes: number
  readonly pulls: number
  /** For each delta, the time from its write to the last node. */
  readonly lastMs: number[]
  readonly missing: number
}

/** Broadcast machines over one shared roster. Each pair has a delay of its own, plus a random part. */
export class Overlays extends Timeline {
  readonly all: Overlay[] = []
  readonly byNode: Map<NodeId, Overlay> = new Map()
  readonly roster: NeighbourRings = new NeighbourRings()
  readonly random: Prng
  conditions: NetworkConditions
  down: Set<string> = new Set()
  #loss = 0
  readonly #timers = new Map<Overlay, number>()
  #payloads = 0
  #notices = 0
  #noticeDots = 0
  #prunes = 0
  #pulls = 0

  constructor(seed: number, count: number, conditions: NetworkConditions = lan, timing: Partial<BroadcastTiming> = {}) {
    super()
    this.random = prng(seed)
    this.conditions = conditions
    this.#loss = conditions.loss
    const members: RingMember[] = Array.from({ length: count }, (_, at) => ({
      node: nodeId(at + seed * 100_003),
      zone: '',
      spaces: new Set([space]),
    }))
    for (const member of members) this.roster.set(member)
    for (const self of members) {
      const applied = new Map<OriginId, number>()
      const machine = new Broadcast({
        self,
        roster: this.roster,
        applied: (_, origin) => applied.get(origin) ?? 0,
        timing,
      })
      const overlay = {
        node: self.node,
        index: this.all.length,
        machine,
        applied,
        hops: new Map<OriginId, number>(),
        waiting: new Map(),
      }
      this.all.push(overlay)
      this.byNode.set(self.node, overlay)
    }
    for (const overlay of this.all) this.input(overlay, { kind: 'hold', space })
  }

  set loss(loss: number) {
    this.#loss = loss
  }

  input(overlay: Overlay, input: BroadcastInput, hops = 0): void {
    for (const output of overlay.machine.handle(input, Math.floor(this.nowMs))) {
      switch (output.kind) {
        case 'connect':
          if (this.#cut(overlay.node, output.node)) break
          this.input(overlay, { kind: 'linked', node: output.node })
          this.input(this.#get(output.node), { kind: 'linked', node: overlay.node })
          break
        case 'disconnect':
          break
        case 'push':
          this.#payloads++
          this.#travel(overlay, output.to, (to) => this.#receive(overlay, to, output.dot, hops + 1, 'push'))
          break
        case 'send': {
          const { frame } = output
          if (frame.kind === 'ihave') {
            this.#notices++
            this.#noticeDots += frame.dots.length
          } else if (frame.kind === 'prune') this.#prunes++
          else this.#pulls++
          this.#travel(overlay, output.to, (to) => this.#hear(overlay, to, frame))
        }
      }
    }
    const { wakeAt } = overlay.machine
    if (wakeAt === Infinity || this.#timers.get(overlay) === wakeAt) return
    this.#timers.set(overlay, wakeAt)
    this.at(Math.max(wakeAt, this.nowMs), () => this.#wake(overlay, wakeAt))
  }

  /** Writes a delta at that node. */
  write(overlay: Overlay): Dot {
    const origin = originOf(overlay.node)
    const seq = (overlay.applied.get(origin) ?? 0) + 1
    overlay.applied.set(origin, seq)
    overlay.hops.set(origin, 0)
    const dot = { origin, seq }
    this.input(overlay, { kind: 'applied', space, dot, sizeBytes: 100, cause: 'local' })
    return dot
  }

  unlink(a: Overlay, b: Overlay): void {
    this.down.add(pair(a.node, b.node))
    this.input(a, { kind: 'unlinked', node: b.node, failed: false })
    this.input(b, { kind: 'unlinked', node: a.node, failed: false })
  }

  link(a: Overlay, b: Overlay): void {
    this.down.delete(pair(a.node, b.node))
    this.input(a, { kind: 'linked', node: b.node })
    this.input(b, { kind: 'linked', node: a.node })
  }

  /** The node dies, and all others know. */
  remove(overlay: Overlay): void {
    this.roster.delete(overlay.node)
    this.byNode.delete(overlay.node)
    this.all.splice(this.all.indexOf(overlay), 1)
    for (const one of this.all) {
      this.input(one, { kind: 'unlinked', node: overlay.node, failed: false })
      this.input(one, { kind: 'roster' })
    }
  }

  /** The node comes back, and has caught up with all writes. */
  restore(overlay: Overlay): void {
    this.byNode.set(overlay.node, overlay)
    const [first] = this.all as [Overlay]
    for (const [origin, seq] of first.applied) overlay.applied.set(origin, seq)
    this.all.push(overlay)
    this.roster.set({ node: overlay.node, zone: '', spaces: new Set([space]) })
    for (const overlay of this.all) this.input(overlay, { kind: 'roster' })
  }

  /** Writes one delta at each writer and measures how they spread. */
  measure(writers: readonly Overlay[], forMs: number): Spread {
    const before = [this.#payloads, this.#notices, this.#noticeDots, this.#prunes, this.#pulls] as const
    const startedMs = this.nowMs
    const dots = writers.map((writer) => this.write(writer))
    const reached = new Map(dots.map(({ origin }) => [origin, { hops: 0, lastMs: 0 }]))
    this.#watch = (overlay, { origin }) => {
      const entry = reached.get(origin)
      if (entry === undefined) return
      entry.hops = Math.max(entry.hops, overlay.hops.get(origin) ?? 0)
      entry.lastMs = this.nowMs - startedMs
    }
    this.run(forMs)
    this.#watch = () => {}
    let missing = 0
    for (const { applied } of this.all) {
      for (const { origin, seq } of dots) if ((applied.get(origin) ?? 0) < seq) missing++
    }
    return {
      hops: dots.map(({ origin }) => reached.get(origin)?.hops ?? 0),
      lastMs: dots.map(({ origin }) => reached.get(origin)?.lastMs ?? 0),
      payloads: this.#payloads - before[0],
      notices: this.#notices - before[1],
      ihaveDots: this.#noticeDots - before[2],
      prunes: this.#prunes - before[3],
      pulls: this.#pulls - before[4],
      missing,
    }
  }

  #watch: (overlay: Overlay, dot: Dot) => void = () => {}

  #wake(overlay: Overlay, atMs: number): void {
    if (this.#timers.get(overlay) !== atMs) return
    this.#timers.delete(overlay)
    this.input(overlay, { kind: 'timer' })
  }

  #hear(from: Overlay, to: Overlay, frame: BroadcastFrame): void {
    if (frame.kind === 'pull') {
      for (const { origin, seq } of frame.after) {
        for (let next = seq + 1; next <= (to.applied.get(origin) ?? 0); next++) {
          const dot = { origin, seq: next }
          const hops = (to.hops.get(origin) ?? 0) + 1
          this.#payloads++
          this.#travel(to, from.node, () => this.#receive(to, from, dot, hops, 'answer'))
        }
      }
    }
    this.input(to, { kind: 'message', from: from.node, frame })
  }

  #receive(from: Overlay, to: Overlay, dot: Dot, hops: number, kind: 'push' | 'answer'): void {
    const had = to.applied.get(dot.origin) ?? 0
    if (dot.seq <= had) {
      if (kind === 'push') this.input(to, { kind: 'duplicate', space, dot, from: from.node, hops })
    } else if (dot.seq > had + 1) {
      to.waiting.set(`${dot.origin}/${dot.seq}`, { from, hops })
      this.input(to, { kind: 'held', space, dot, from: from.node })
    } else {
      to.applied.set(dot.origin, dot.seq)
      to.hops.set(dot.origin, hops)
      this.#watch(to, dot)
      const cause = kind === 'push' ? 'push' : 'catch-up'
      this.input(to, { kind: 'applied', space, dot, sizeBytes: 100, cause, from: from.node, hops }, hops)
      const next = { origin: dot.origin, seq: dot.seq + 1 }
      const waits = to.waiting.get(`${next.origin}/${next.seq}`)
      if (waits === undefined) return
      to.waiting.delete(`${next.origin}/${next.seq}`)
      this.#receive(waits.from, to, next, waits.hops, 'push')
    }
  }

  #travel(from: Overlay, to: NodeId, arrive: (to: Overlay) => void): void {
    if (this.#cut(from.node, to) || this.random.chance(this.#loss)) return
    const target = this.byNode.get(to)
    if (target === undefined) return
    const [least, most] = this.conditions.delayMs
    const base = fraction(from.index, target.index)
    const jitter = this.random.uint32() / 2 ** 32
    const { chance = 0.2 } = this.conditions
    const delayMs = least + (most - least) * ((1 - chance) * base + chance * jitter)
    this.at(this.nowMs + delayMs, () => arrive(target))
  }

  #cut(a: NodeId, b: NodeId): boolean {
    return this.down.size > 0 && this.down.has(pair(a, b))
  }

  #get(node: NodeId): Overlay {
    const overlay = this.byNode.get(node)
    if (overlay === undefined) throw new Error(`no overlay ${node}`)
    return overlay
  }
}

function pair(a: NodeId, b: NodeId): string {
  return a < b ? a + b : b + a
}

/** A fixed value for each pair, the same in both directions. */
function fraction(a: number, b: number): number {
  let h = Math.imul(Math.min(a, b) + 1, 0x9e3779b1) ^ Math.imul(Math.max(a, b) + 1, 0x85ebca6b)
  h = Math.imul(h ^ (h >>> 15), 0x2c1b3c6d)
  return ((h ^ (h >>> 13)) >>> 0) / 2 ** 32
}
