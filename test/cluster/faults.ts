/**
 * The faults of a run, drawn from the seed before it begins: a list with their times, which is printed if a check
 * fails. Faults overlap. They strike the hosts, the agents' connections, and the guest node. From time to time the
 * hosts have a period without any, for checks that only hold then.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Prng } from '../../src/base/prng.ts'
import { healthyLink } from '../../packages/testing/cluster/network.ts'
import { clientFaults, type ClientFault } from './client-links.ts'
import type { TestCluster } from './cluster.ts'
import type { History } from './history.ts'

export type Fault =
  | { readonly kind: 'kill' | 'stop' | 'pause'; readonly node: number }
  /** Between two groups: black hole or resets, both ways or one. */
  | {
      readonly kind: 'partition'
      readonly side: readonly number[]
      readonly otherSide: readonly number[]
      readonly mode: 'blackhole' | 'reset'
      readonly oneWay: boolean
      /** Ends it early, once `side` has run its failure detector to the end and counts every peer as dead. */
      readonly untilDead?: boolean
    }
  /** A flapping link. */
  | {
      readonly kind: 'flap'
      readonly side: readonly number[]
      readonly otherSide: readonly number[]
      readonly everyMs: number
    }
  | { readonly kind: 'delay'; readonly node: number; readonly delayMs: number; readonly jitterMs: number }
  /** Its wall clock jumps, and jumps back. */
  | { readonly kind: 'clock'; readonly node: number; readonly offsetMs: number }
  | { readonly kind: 'throttle'; readonly node: number; readonly bytesPerSecond: number }
  /** Partitioned, then killed. Writes that are not on its disk survive only on peers that had received them. */
  | {
      readonly kind: 'partition and kill'
      readonly node: number
      readonly side: readonly number[]
      readonly otherSide: readonly number[]
    }
  | { readonly kind: ClientFault; readonly agent: number }

export interface PlannedFault {
  readonly atMs: number
  readonly forMs: number
  readonly fault: Fault
}

/** Long enough for partitioned links to be redialled, and for a few claims after that. */
const faultFreeMs = 38_000

const minGuestLifeMs = 6_000
/** An isolated node doubts its own probes, and may need this long to declare all its peers dead. */
const maxIsolationMs = 60_000
const pollMs = 100
const lastWritesMs = 700

const restarts: ReadonlySet<Fault['kind']> = new Set(['kill', 'stop', 'partition and kill'])

/** Less than the minute at which nodes reject each other. */
export const maxSkewMs = 20_000

export interface PlanSettings {
  /** The number of hosts, which is also the index of the guest. */
  readonly nodes: number
  /** The numbers of the agents, by team. The connections of each team fail equally often. */
  readonly teams: readonly (readonly number[])[]
  readonly lengthMs: number
  readonly withClocks: boolean
  /** A host that is frozen where another would be restarted, so that its process lasts for the whole run. */
  readonly survivor?: number | undefined
}

/** One life of the guest. It starts with an empty disk behind slow links, often to one host only, and is then interrupted. */
export interface GuestLife {
  readonly links: readonly Fault[]
  /** Each `atMs` counts from the end of the previous interruption, or from the guest's first link. */
  readonly interruptions: readonly PlannedFault[]
  /** The time from the last interruption to the end of this life, half of it with fast links. */
  readonly restMs: number
}

export interface Plan {
  readonly lengthMs: number
  readonly faults: readonly PlannedFault[]
  /** They follow each other until the time is over. */
  readonly lives: readonly GuestLife[]
}

export function plan(random: Prng, settings: PlanSettings): Plan {
  const { lengthMs, nodes, teams } = settings
  const [forHosts, forAgents] = [random.fork(0), random.fork(1)]
  const faults = [...planHosts(forHosts, settings), ...teams.flatMap((team) => planAgents(forAgents, team, lengthMs))]
  const lives = Array.from({ length: Math.ceil(lengthMs / minGuestLifeMs) }, () => planGuestLife(random, nodes))
  return { lengthMs, faults: faults.sort((a, b) => a.atMs - b.atMs), lives }
}

function planHosts(random: Prng, { nodes, lengthMs, withClocks, survivor }: PlanSettings): PlannedFault[] {
  const all = Array.from({ length: nodes }, (_, node) => node)
  const planned: PlannedFault[] = []
  const faultFreeFromMs = lengthMs > 2 * faultFreeMs ? Math.floor(lengthMs * 0.45) : Infinity
  for (let atMs = 1_500; atMs < lengthMs - 1_000; atMs += 500 + random.below(3_000)) {
    const forMs = 1_000 + random.below(6_000)
    if (atMs + forMs > faultFreeFromMs && atMs < faultFreeFromMs + faultFreeMs) continue
    const fault = drawFault(random, all, withClocks)
    const endsSurvivor = 'node' in fault && fault.node === survivor && restarts.has(fault.kind)
    planned.push({ atMs, forMs, fault: endsSurvivor ? { kind: 'pause', node: survivor } : fault })
  }
  return planned
}

function planAgents(random: Prng, agents: readonly number[], lengthMs: number): PlannedFault[] {
  const planned: PlannedFault[] = []
  for (let atMs = 1_000; atMs < lengthMs; atMs += 200 + random.below(1_600)) {
    // Half are brief. The others may outlast a client's patience with a silent node.
    const forMs = 100 + random.below(random.chance(0.5) ? 1_000 : 6_000)
    planned.push({ atMs, forMs, fault: { kind: random.pick(clientFaults), agent: random.pick(agents) } })
  }
  return planned
}

function planGuestLife(random: Prng, node: number): GuestLife {
  const hosts = Array.from({ length: node }, (_, host) => host)
  const interruptions = Array.from({ length: 1 + random.below(2) }, (): PlannedFault => {
    const mode = random.chance(0.5) ? 'blackhole' : 'reset'
    const untilDead = random.chance(0.5)
    const fault: Fault =
      !untilDead && random.chance(0.4)
        ? { kind: random.pick(['kill', 'pause'] as const), node }
        : { kind: 'partition', side: [node], otherSide: hosts, mode, oneWay: false, untilDead }
    return { atMs: random.below(2_000), forMs: untilDead ? maxIsolationMs : 1_000 + random.below(10_000), fault }
  })
  const links: Fault[] = [
    { kind: 'delay', node, delayMs: random.below(150), jitterMs: 0 },
    { kind: 'throttle', node, bytesPerSecond: 50_000 + random.below(200_000) },
  ]
  if (random.chance(0.6)) {
    const seed = random.pick(hosts)
    const otherSide = hosts.filter((host) => host !== seed)
    links.push({ kind: 'partition', side: [node], otherSide, mode: 'reset', oneWay: false })
  }
  return { links, interruptions, restMs: minGuestLifeMs + random.below(10_000) }
}

function drawFault(random: Prng, all: readonly number[], withClocks: boolean): Fault {
  if (withClocks && random.chance(0.2)) {
    const offsetMs = random.below(2 * maxSkewMs) - maxSkewMs
    return { kind: 'clock', node: random.pick(all), offsetMs }
  }
  const node = random.pick(all)
  const [side, otherSide] = split(random, all)
  const choice = random.below(20)
  if (choice < 4) return { kind: 'kill', node }
  if (choice < 5) return { kind: 'stop', node }
  if (choice < 8) return { kind: 'pause', node }
  if (choice < 12) {
    // Sometimes only one link fails, and the other nodes bridge it.
    const size = random.chance(0.35) ? 1 : all.length
    return {
      kind: 'partition',
      side: side.slice(0, size),
      otherSide: otherSide.slice(0, size),
      mode: random.chance(0.6) ? 'blackhole' : 'reset',
      oneWay: random.chance(0.25),
    }
  }
  if (choice < 14) return { kind: 'flap', side, otherSide, everyMs: 200 + random.below(800) }
  if (choice < 16) return { kind: 'delay', node, delayMs: 50 + random.below(300), jitterMs: random.below(200) }
  if (choice < 17) return { kind: 'throttle', node, bytesPerSecond: 5_000 + random.below(40_000) }
  return { kind: 'partition and kill', node, side: [node], otherSide: all.filter((other) => other !== node) }
}

/** Splits the nodes at random into halves, or into one node and the rest. */
function split(random: Prng, all: readonly number[]): [number[], number[]] {
  const order = [...all]
  for (let at = order.length - 1; at > 0; at--) {
    const other = random.below(at + 1)
    ;[order[at], order[other]] = [order[other] as number, order[at] as number]
  }
  const size = random.chance(0.3) ? 1 : Math.floor(order.length / 2)
  return [order.slice(0, size), order.slice(size)]
}

interface PeerView {
  readonly state: string
  readonly linked: boolean
}

/** Takes the guest out of the fleet. `lose` cuts it off and kills it. */
export type Retirement = (lose: () => Promise<void>) => Promise<void>

export class Nemesis {
  readonly #retire: Retirement
  readonly #cluster: TestCluster
  readonly #history: History
  readonly stats: Map<string, number> = new Map<string, number>()
  /** The faults of the hosts that have begun and not ended. */
  readonly #active = new Set<Fault>()
  readonly #networkFaults = new Set<Fault>()
  /** Nodes that are down or paused because of a fault. */
  readonly #busy = new Set<number>()
  #endMs = 0

  constructor(cluster: TestCluster, history: History, retire: Retirement = (lose) => lose()) {
    this.#retire = retire
    this.#cluster = cluster
    this.#history = history
  }

  /** Resolves when the time is over, the last fault has ended, and every node is up. */
  async run({ lengthMs, faults, lives }: Plan): Promise<void> {
    const startMs = performance.now()
    this.#endMs = startMs + lengthMs
    this.#history.fault('the run begins', true)
    const running = faults.map(async ({ atMs, forMs, fault }) => {
      await sleep(atMs)
      await this.#runFault(fault, forMs)
    })
    await Promise.all([...running, this.#runGuest(lives), sleep(lengthMs)])
  }

  /** Shortens a duration so that it ends with the run. */
  #clip(forMs: number): number {
    return Math.round(Math.max(0, Math.min(forMs, this.#endMs - performance.now())))
  }

  async #runGuest(lives: readonly GuestLife[]): Promise<void> {
    const cluster = this.#cluster
    const guest = cluster.member(cluster.hosts.length)
    const otherSide = cluster.hosts.map(({ index }) => index)
    const isolation: Fault = { kind: 'partition', side: [guest.index], otherSide, mode: 'reset', oneWay: false }
    for (const { links, interruptions, restMs } of lives) {
      if (this.#clip(minGuestLifeMs) < minGuestLifeMs) return
      this.#count('new node')
      this.#history.fault(`the guest loses its disk, and starts behind ${JSON.stringify(links)}`)
      // Its last writes reach no peer.
      const kill = (): Promise<void> => sleep(lastWritesMs).then(() => cluster.kill(guest.index))
      await this.#retire(() => this.#withNetworkFaults([isolation], kill))
      guest.loseDisk()
      await this.#withNetworkFaults(links, async () => {
        await cluster.restart(guest.index)
        await this.#untilPeers(guest.index, maxIsolationMs, (peers) => peers.some(({ linked }) => linked))
        for (const { atMs, forMs, fault } of interruptions) {
          await sleep(this.#clip(atMs))
          await this.#runFault(fault, forMs)
        }
        await sleep(this.#clip(restMs / 2))
      })
      await sleep(this.#clip(restMs / 2))
    }
  }

  /** Waits until the node's view of its peers meets the condition, for `timeoutMs` at most. */
  async #untilPeers(node: number, timeoutMs: number, isMet: (peers: readonly PeerView[]) => boolean): Promise<void> {
    for (const endMs = performance.now() + this.#clip(timeoutMs); performance.now() < endMs; await sleep(pollMs)) {
      const response = await this.#cluster.member(node).request('GET', '/v1/peers')
      if (response.kind === 'response' && response.status === 200 && isMet(response.body['peers'] as PeerView[])) return
    }
  }

  #count(kind: string): void {
    this.stats.set(kind, (this.stats.get(kind) ?? 0) + 1)
  }

  async #runFault(fault: Fault, plannedMs: number): Promise<void> {
    const forMs = this.#clip(plannedMs)
    if (forMs === 0) return
    const isOnNode = 'node' in fault && !['delay', 'throttle', 'clock'].includes(fault.kind)
    if (isOnNode && this.#busy.has(fault.node)) return
    if (isOnNode) this.#busy.add(fault.node)
    this.#count(fault.kind)
    if (this.#strikesHosts(fault)) this.#active.add(fault)
    this.#history.fault(`${JSON.stringify(fault)} begins, for ${forMs} ms`, this.#active.size === 0)
    try {
      await this.#inject(fault, forMs)
    } finally {
      this.#active.delete(fault)
      if (isOnNode) this.#busy.delete(fault.node)
      this.#history.fault(`${JSON.stringify(fault)} is over`, this.#active.size === 0)
    }
  }

  #strikesHosts(fault: Fault): boolean {
    if ('agent' in fault) return false
    const nodes = 'node' in fault ? [fault.node] : fault.side
    return nodes.some((node) => node < this.#cluster.hosts.length)
  }

  async #inject(fault: Fault, forMs: number): Promise<void> {
    const cluster = this.#cluster
    switch (fault.kind) {
      case 'kill':
      case 'stop':
        await cluster[fault.kind](fault.node)
        await sleep(forMs / 3)
        {
          await cluster.restart(fault.node)
          return
        }
      case 'pause':
        cluster.member(fault.node).pause()
        await sleep(forMs)
        return cluster.member(fault.node).resume()
      case 'lost responses':
      case 'late responses':
      case 'late requests':
        return cluster.clientLinks.disturb(fault.agent, fault.kind, forMs)
      case 'clock':
        this.#history.clockSet(fault.node)
        cluster.member(fault.node).skew(fault.offsetMs)
        await sleep(forMs)
        return cluster.member(fault.node).skew(0)
      case 'partition':
        return this.#withNetworkFaults([fault], () => {
          if (fault.untilDead !== true) return sleep(forMs)
          const areDead = (peers: readonly PeerView[]): boolean => peers.every(({ state }) => state === 'dead')
          return Promise.all(fault.side.map((node) => this.#untilPeers(node, forMs, areDead)))
        })
      case 'delay':
      case 'throttle':
        return this.#withNetworkFaults([fault], () => sleep(forMs))
      case 'flap':
        return this.#withNetworkFaults([fault], async (setUp) => {
          const untilMs = performance.now() + forMs
          for (let isUp = false; performance.now() < untilMs; isUp = !isUp) {
            setUp(isUp)
            await sleep(fault.everyMs)
          }
        })
      case 'partition and kill':
        return this.#withNetworkFaults([fault], async () => {
          await sleep(forMs / 2)
          await cluster.kill(fault.node)
          await sleep(forMs / 4)
          await cluster.restart(fault.node)
          await sleep(forMs / 4)
        })
    }
  }

  /** Applies the faults while `during` runs, which may suspend them with `setUp`. */
  async #withNetworkFaults(
    faults: readonly Fault[],
    during: (setUp: (isUp: boolean) => void) => Promise<unknown>,
  ): Promise<void> {
    const setUp = (isUp: boolean): void => {
      for (const fault of faults) {
        if (isUp) this.#networkFaults.delete(fault)
        else this.#networkFaults.add(fault)
      }
      this.#applyRules()
    }
    setUp(false)
    try {
      await during(setUp)
    } finally {
      setUp(true)
    }
  }

  /** The combined link rules of all active faults. Partitions take precedence over links. */
  #applyRules(): void {
    const { network, members } = this.#cluster
    const nodes = members.map(({ index }) => index)
    for (const from of nodes) {
      for (const to of nodes) {
        if (from === to) continue
        let rule = healthyLink
        for (const fault of this.#networkFaults) {
          if (fault.kind === 'delay' && (fault.node === from || fault.node === to)) {
            rule = { ...rule, delayMs: fault.delayMs, jitterMs: fault.jitterMs }
          }
          if (fault.kind === 'throttle' && (fault.node === from || fault.node === to)) {
            rule = { ...rule, bytesPerSecond: fault.bytesPerSecond }
          }
        }
        for (const fault of this.#networkFaults) {
          if (!('side' in fault)) continue
          const isForward = fault.side.includes(from) && fault.otherSide.includes(to)
          const isBackward = fault.side.includes(to) && fault.otherSide.includes(from)
          const isOneWay = fault.kind === 'partition' && fault.oneWay
          const mode = fault.kind === 'partition' ? fault.mode : fault.kind === 'flap' ? 'reset' : 'blackhole'
          if (isForward || (isBackward && !isOneWay)) rule = { ...rule, partition: mode }
        }
        network.set(from, to, rule)
      }
    }
  }
}
