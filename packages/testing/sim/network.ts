/**
 * Simulated network links, which the nodes' state machines dial. Each link is an ordered stream in both directions. It
 * can be severed (which loses everything in flight), become a black hole, or be slow. In addition, messages on a live
 * link may be lost, duplicated, delayed, reordered or corrupted. No real stream does that, but a protocol that survives
 * it depends less on its transport.
 */
import { prng, type Input, type Prng } from '@skein/core/simulator'
import { describePacket } from './describe-packets.ts'
import type { ActionOf } from './scenario.ts'

type LinkId = Extract<Input, { readonly kind: 'opened' }>['link']

export interface NetworkHost {
  readonly index: number
  readonly address: string
  /**
   * The number of the node's current run, which increases each time its process starts. It is 0 while the node is down.
   */
  readonly nodeRun: number
  /** True while the host has no power. The other ends of its links are then not notified that it is gone. */
  readonly silent: boolean
  receive(input: Input): void
}

export interface NetworkContext {
  readonly now: number
  plan(at: number, run: () => void): void
  count(message: string): void
  log(message: () => string): void
  violate(rule: 'bounds' | 'contract', message: string): void
}

/**
 * The maximum number of bytes that a node's state machine may leave unsent on a link: the amount that its flow-control
 * contract allows, plus one frame.
 */
const maxUnsentBytes = 2 * 1024 * 1024
/**
 * How long a dial to an unresponsive host takes to fail, and how long unacknowledged data takes to close a link. These
 * model the TCP timeouts of Linux, but are shorter.
 */
export const dialTimeoutMs = 3_000
const ackTimeoutMs = 15_000
class LinkEnd {
  readonly party: NetworkHost
  readonly nodeRun: number
  readonly link: LinkId
  /** The opposite end of the link. It refers to this end itself until the dial has created the other end. */
  other: LinkEnd
  open = false
  closed = false
  /** When the send buffer will be empty. */
  leftAt = 0
  /** The lowest rate at which the bytes that have yet to leave were queued. */
  queuedRate: number = Infinity
  /** When the last message will arrive at the other end. */
  arrivesAt = 0
  drainPlanned = false
  /** The link was severed: nothing arrives any more, although this end has not noticed yet. */
  cut = false
  /** Everything that this end sends is lost. */
  mute = false

  constructor(party: NetworkHost, link: LinkId) {
    this.party = party
    this.nodeRun = party.nodeRun
    this.link = link
    this.other = this
  }

  get alive(): boolean {
    return this.open && !this.closed && this.party.nodeRun === this.nodeRun
  }
}

export class SimNetwork {
  readonly #context: NetworkContext
  readonly #hosts: readonly NetworkHost[]
  readonly #latencyMs: readonly [number, number]
  readonly #seed: number
  readonly #chances = new Map<number, Prng>()
  readonly #byAddress: ReadonlyMap<string, NetworkHost>
  readonly #links: Map<LinkId, LinkEnd>[]
  readonly #messageFaults: { readonly action: ActionOf<'netem'>; readonly until: number }[] = []
  /** When the last message leaves that was queued on a slow link. That can be long after the fault has ended. */
  backlogUntil = 0
  readonly #slow: { readonly action: ActionOf<'slow-link'>; readonly until: number }[] = []
  readonly #partitions: { readonly action: ActionOf<'partition'>; readonly since: number; readonly until: number }[] =
    []
  /**
   * The id of the most recent incoming link. Incoming links get odd ids, because a node's state machine gives even ids
   * to the links that it dials.
   */
  #incoming = 1
  sentBytes = 0

  constructor(
    context: NetworkContext,
    hosts: readonly NetworkHost[],
    seed: number,
    latencyMs: readonly [number, number],
  ) {
    this.#context = context
    this.#hosts = hosts
    this.#latencyMs = latencyMs
    this.#seed = seed
    this.#byAddress = new Map(hosts.map((party) => [party.address, party]))
    this.#links = hosts.map(() => new Map<LinkId, LinkEnd>())
  }

  dial(from: NetworkHost, link: LinkId, address: string): void {
    const links = this.#linksOf(from)
    if (links.has(link)) return this.#context.violate('contract', `node ${from.index} dials link ${link} twice`)
    const near = new LinkEnd(from, link)
    links.set(link, near)
    const to = this.#byAddress.get(address)
    const latency = to === undefined ? 1 : this.#latency(from, to)
    const fail = (afterMs: number): void => {
      this.#context.count('link: dialling failed')
      this.#context.plan(this.#context.now + afterMs, () => this.#notifyClosed(near))
    }
    if (to === undefined || to === from) return fail(latency)
    if (to.silent || this.#blocked(from.index, to.index) || this.#blocked(to.index, from.index))
      return fail(dialTimeoutMs)
    this.#context.plan(this.#context.now + latency, () => {
      if (near.closed || near.party.nodeRun !== near.nodeRun) return
      if (to.nodeRun === 0 || to.silent) return fail(latency)
      const far = new LinkEnd(to, (this.#incoming += 2))
      this.#linksOf(to).set(far.link, far)
      near.other = far
      far.other = near
      far.open = true
      const openAt = this.#context.now + latency
      far.arrivesAt = openAt
      this.#context.plan(openAt, () => {
        if (near.party.nodeRun !== near.nodeRun) return this.#closeOtherEnd(far)
        if (near.closed || far.closed) return
        near.open = true
        near.party.receive({ kind: 'opened', link: near.link, outgoing: true })
      })
      to.receive({ kind: 'opened', link: far.link, outgoing: false })
    })
  }

  /**
   * The time by which all messages sent so far will have arrived. This can be well after the faults have healed,
   * because messages that were queued on a slow link keep their delay.
   */
  get quietAt(): number {
    const ends = this.#links.flatMap((links) => [...links.values()])
    return Math.max(0, ...ends.filter(({ alive, cut }) => alive && !cut).map(({ arrivesAt }) => arrivesAt))
  }

  /**
   * Sends a message over a link. Sending on a closed link is ignored rather than reported as a violation, because the
   * node's state machine may not have been notified of the close yet.
   */
  send(from: NetworkHost, link: LinkId, bytes: Uint8Array): void {
    const end = this.#linksOf(from).get(link)
    if (end === undefined || !end.alive) return
    const context = this.#context
    const { other } = end
    const to = other.party
    this.sentBytes += bytes.length
    const chance = this.#chanceOf(from, to)
    const rate = this.#rate(from.index, to.index)
    const leavesAt =
      Math.max(context.now, end.leftAt) + (rate === Infinity ? 0 : Math.ceil((1000 * bytes.length) / rate))
    end.queuedRate = end.leftAt > context.now ? Math.min(end.queuedRate, rate) : rate
    end.leftAt = leavesAt
    if (rate !== Infinity) this.backlogUntil = Math.max(this.backlogUntil, leavesAt)
    if (rate !== Infinity && ((leavesAt - context.now) * end.queuedRate) / 1000 > maxUnsentBytes) {
      context.violate('bounds', `node ${from.index} keeps more than ${maxUnsentBytes} bytes unsent on a slow link`)
    }
    this.#scheduleDrained(end)
    if (end.mute || to.silent || this.#blocked(from.index, to.index)) {
      context.count('message: into the void')
      return this.#scheduleAckTimeout(end)
    }
    const { loss, duplicate, reorder, garble, delayMs } = this.#faultRates(from.index, to.index)
    if (loss > 0 && chance.below(1000) < loss) return context.count('message: lost')
    let arrivesAt = leavesAt + this.#latency(from, to)
    if (delayMs > 0) arrivesAt += chance.below(delayMs + 1)
    if (reorder > 0 && chance.below(1000) < reorder) {
      context.count('message: reordered')
      arrivesAt += chance.below(200)
    } else {
      arrivesAt = Math.max(arrivesAt, end.arrivesAt)
      end.arrivesAt = arrivesAt
    }
    let received = bytes
    if (garble > 0 && chance.below(1000) < garble) {
      context.count('message: garbled')
      received = garbleMessage(bytes, chance)
    }
    context.plan(arrivesAt, () => this.#deliver(other, received))
    if (duplicate > 0 && chance.below(1000) < duplicate) {
      context.count('message: doubled')
      context.plan(arrivesAt + chance.below(500), () => this.#deliver(other, bytes))
    }
  }

  /** Returns the bytes that were sent but have not left yet, as in a socket's send buffer. */
  unsentBytes(from: NetworkHost, to: NetworkHost): number {
    const rate = this.#rate(from.index, to.index)
    if (rate === Infinity) return 0
    const waitsMs = this.#between(from.index, to.index).map(({ leftAt }) => Math.max(0, leftAt - this.#context.now))
    return waitsMs.reduce((sum, ms) => sum + (ms * rate) / 1000, 0)
  }

  close(from: NetworkHost, link: LinkId): void {
    const end = this.#linksOf(from).get(link)
    if (end === undefined) return
    if (end.other !== end) this.#closeOtherEnd(end.other)
    this.#context.plan(this.#context.now, () => this.#notifyClosed(end))
    end.open = false
  }

  /**
   * Closes the links of a process that has exited. The operating system notifies the other ends, unless the host has no
   * power.
   */
  processEnded(party: NetworkHost): void {
    const links = this.#linksOf(party)
    for (const end of links.values()) {
      end.closed = true
      if (end.other !== end && !party.silent) this.#closeOtherEnd(end.other)
    }
    links.clear()
  }

  netem(action: ActionOf<'netem'>): void {
    this.#messageFaults.push({ action, until: action.at + action.forMs })
  }

  slow(action: ActionOf<'slow-link'>): void {
    this.#slow.push({ action, until: action.at + action.forMs })
  }

  partition(action: ActionOf<'partition'>): void {
    this.#partitions.push({ action, since: action.at, until: action.at + action.forMs })
    if (action.how !== 'reset') return
    for (const links of this.#links) {
      for (const end of links.values()) {
        if (end.other === end || action.sides[end.party.index] === action.sides[end.other.party.index]) continue
        this.#sever(end)
      }
    }
  }

  resetLinks(a: number, b: number): void {
    for (const end of this.#between(a, b)) this.#sever(end)
  }

  mute(from: number, to: number): void {
    for (const end of this.#between(from, to)) end.mute = true
  }

  heal(): void {
    this.#messageFaults.length = 0
    this.#slow.length = 0
    this.#partitions.length = 0
    for (const links of this.#links)
      for (const end of links.values()) end.leftAt = Math.min(end.leftAt, this.#context.now)
  }

  #linksOf(party: NetworkHost): Map<LinkId, LinkEnd> {
    return this.#links[party.index] as Map<LinkId, LinkEnd>
  }

  #between(from: number, to: number): LinkEnd[] {
    return [...(this.#links[from] as Map<LinkId, LinkEnd>).values()].filter((end) => end.other.party.index === to)
  }

  /**
   * Returns the random number generator for messages from one node to another. Each direction has its own generator, so
   * that removing a fault from a scenario does not change the random choices for other node pairs.
   */
  #chanceOf(from: NetworkHost, to: NetworkHost): Prng {
    const direction = from.index * this.#hosts.length + to.index
    return this.#chances.getOrInsertComputed(direction, () => prng(this.#seed ^ (0x5eed + 97 * from.index + to.index)))
  }

  #latency(from: NetworkHost, to: NetworkHost): number {
    const [min, max] = this.#latencyMs
    return min + this.#chanceOf(from, to).below(max - min + 1)
  }

  #deliver(end: LinkEnd, bytes: Uint8Array): void {
    if (end.closed || end.cut || end.party.silent) return
    if (!end.open) return this.#context.plan(this.#context.now + 1, () => this.#deliver(end, bytes))
    if (end.party.nodeRun !== end.nodeRun) return this.#closeOtherEnd(end.other)
    this.#context.log(
      () => `node ${end.other.party.index} -> ${end.party.index} (${end.link}): ${describePacket(bytes)}`,
    )
    end.party.receive({ kind: 'message', link: end.link, bytes })
  }

  #scheduleDrained(end: LinkEnd): void {
    if (end.drainPlanned) return
    end.drainPlanned = true
    this.#context.plan(end.leftAt, () => {
      end.drainPlanned = false
      if (!end.alive) return
      if (end.leftAt > this.#context.now) return this.#scheduleDrained(end)
      end.party.receive({ kind: 'drained', link: end.link })
    })
  }

  /** Schedules the timeout after which the operating system closes a link whose messages go unacknowledged. */
  #scheduleAckTimeout(end: LinkEnd): void {
    this.#context.plan(this.#context.now + ackTimeoutMs, () => {
      const { party, other } = end
      const stillDead = end.mute || other.closed || this.#blocked(party.index, other.party.index)
      if (stillDead && end.alive) this.#sever(end)
    })
  }

  #sever(end: LinkEnd): void {
    this.#context.count('link: cut')
    const { other } = end
    other.cut = true
    this.#notifyClosed(end)
    if (other !== end) this.#closeOtherEnd(other)
  }

  /**
   * Notifies `end` that the other end has closed the link. The notification arrives after the network latency or, if
   * traffic in that direction is blocked, after the acknowledgement timeout.
   */
  #closeOtherEnd(end: LinkEnd): void {
    const { party, other } = end
    if (end.closed) return
    const silent = this.#blocked(other.party.index, party.index) || other.mute
    const atMs = this.#context.now + (silent ? ackTimeoutMs : this.#latency(other.party, party))
    // Deliver the close no earlier than the last message that was sent before it.
    this.#context.plan(Math.max(atMs, other.arrivesAt), () => this.#notifyClosed(end))
  }

  #notifyClosed(end: LinkEnd): void {
    if (end.closed || end.party.nodeRun !== end.nodeRun) return
    end.closed = true
    this.#linksOf(end.party).delete(end.link)
    end.party.receive({ kind: 'closed', link: end.link })
  }

  #blocked(from: number, to: number): boolean {
    const { now } = this.#context
    for (const { action, since, until } of this.#partitions) {
      if (now >= until) continue
      const { sides, oneWay, flapMs } = action
      if (sides[from] === sides[to] || (oneWay && sides[from] !== 0)) continue
      if (flapMs > 0 && Math.floor((now - since) / flapMs) % 2 === 1) continue
      return true
    }
    return false
  }

  #rate(from: number, to: number): number {
    let rate = Infinity
    for (const { action, until } of this.#slow) {
      if (this.#context.now < until && action.from === from && action.to === to) rate = action.bytesPerSecond
    }
    return rate
  }

  #faultRates(
    from: number,
    to: number,
  ): Pick<ActionOf<'netem'>, 'loss' | 'duplicate' | 'reorder' | 'garble' | 'delayMs'> {
    for (const { action, until } of this.#messageFaults) {
      if (this.#context.now >= until) continue
      if ((action.from ?? from) === from && (action.to ?? to) === to) return action
    }
    return noFaults
  }
}

const noFaults = { loss: 0, duplicate: 0, reorder: 0, garble: 0, delayMs: 0 } as const

/**
 * Truncates a message or replaces it with noise. Single bits are never flipped, because real transports have checksums.
 */
function garbleMessage(bytes: Uint8Array, chance: Prng): Uint8Array {
  if (bytes.length === 0 || chance.chance(0.5)) return bytes.slice(0, chance.below(bytes.length))
  return Uint8Array.from(bytes, () => chance.below(256))
}
