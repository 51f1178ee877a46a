/**
 * The faults of a run, drawn from the seed before it begins: a list with their times, which is printed if a check
 * fails. Faults overlap. From time to time there is a period without any, for checks that only hold then.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Prng } from '../../src/base/prng.ts'
import { healthyLink } from '../../packages/testing/cluster/network.ts'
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

export interface PlannedFault {
  readonly atMs: number
  readonly forMs: number
  readonly fault: Fault
}

/** Long enough for partitioned links to be redialled, and for a few claims after that. */
const faultFreeMs = 38_000

/** Less than the minute at which nodes reject each other. */
export const maxSkewMs = 20_000

export function plan(random: Prng, nodes: number, lengthMs: number, withClocks: boolean): PlannedFault[] {
  const all = Array.from({ length: nodes }, (_, node) => node)
  const planned: PlannedFault[] = []
  const faultFreeFromMs = lengthMs > 2 * faultFreeMs ? Math.floor(lengthMs * 0.45) : Infinity
  for (let atMs = 1_500; atMs < lengthMs - 1_000; atMs += 500 + random.below(3_000)) {
    const forMs = 1_000 + random.below(6_000)
    if (atMs + forMs > faultFreeFromMs && atMs < faultFreeFromMs + faultFreeMs) continue
    planned.push({
      atMs,
      forMs: Math.round(Math.min(forMs, lengthMs - atMs)),
      fault: drawFault(random, all, withClocks),
    })
  }
  return planned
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
  if (choice < 7) return { kind: 'pause', node }
  if (choice < 12) {
    return {
      kind: 'partition',
      side,
      otherSide,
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

export class Nemesis {
  readonly #cluster: TestCluster
  readonly #history: History
  readonly stats: Map<string, number> = new Map<string, number>()
  /** All faults that have begun and not ended. */
  readonly #active = new Set<Fault>()
  readonly #networkFaults = new Set<Fault>()
  /** Nodes that are down or paused because of a fault. */
  readonly #busy = new Set<number>()

  constructor(cluster: TestCluster, history: History) {
    this.#cluster = cluster
    this.#history = history
  }

  /** Resolves when the last fault has ended and every node is up. */
  async run(planned: readonly PlannedFault[]): Promise<void> {
    const startMs = performance.now()
    const running: Promise<void>[] = []
    this.#history.fault('the run begins', true)
    for (const { atMs, forMs, fault } of planned) {
      await sleep(Math.max(0, startMs + atMs - performance.now()))
      running.push(this.#runFault(fault, forMs))
    }
    await Promise.all(running)
  }

  async #runFault(fault: Fault, forMs: number): Promise<void> {
    const isOnNode = 'node' in fault && !['delay', 'throttle', 'clock'].includes(fault.kind)
    if (isOnNode && this.#busy.has(fault.node)) return
    if (isOnNode) this.#busy.add(fault.node)
    this.stats.set(fault.kind, (this.stats.get(fault.kind) ?? 0) + 1)
    this.#active.add(fault)
    this.#history.fault(`${JSON.stringify(fault)} begins, for ${forMs} ms`, false)
    try {
      await this.#inject(fault, forMs)
    } finally {
      this.#active.delete(fault)
      if (isOnNode) this.#busy.delete(fault.node)
      this.#history.fault(`${JSON.stringify(fault)} is over`, this.#active.size === 0 ? true : undefined)
    }
  }

  async #inject(fault: Fault, forMs: number): Promise<void> {
    const cluster = this.#cluster
    switch (fault.kind) {
      case 'kill':
      case 'stop':
        await cluster[fault.kind](fault.node)
        await sleep(forMs / 3)
        return void (await cluster.restart(fault.node))
      case 'pause':
        cluster.member(fault.node).pause()
        await sleep(forMs)
        return cluster.member(fault.node).resume()
      case 'clock':
        cluster.member(fault.node).skew(fault.offsetMs)
        await sleep(forMs)
        return cluster.member(fault.node).skew(0)
      case 'partition':
      case 'delay':
      case 'throttle':
        return this.#withNetworkFault(fault, () => sleep(forMs))
      case 'flap':
        return this.#withNetworkFault(fault, async (setUp) => {
          const untilMs = performance.now() + forMs
          for (let isUp = false; performance.now() < untilMs; isUp = !isUp) {
            setUp(isUp)
            await sleep(fault.everyMs)
          }
        })
      case 'partition and kill':
        return this.#withNetworkFault(fault, async () => {
          await sleep(forMs / 2)
          await cluster.kill(fault.node)
          await sleep(forMs / 4)
          await cluster.restart(fault.node)
          await sleep(forMs / 4)
        })
    }
  }

  async #withNetworkFault(fault: Fault, during: (setUp: (isUp: boolean) => void) => Promise<unknown>): Promise<void> {
    this.#networkFaults.add(fault)
    const up = new Set<Fault>()
    const setUp = (isUp: boolean): void => {
      if (isUp) up.add(fault)
      else up.delete(fault)
      this.#applyRules(up)
    }
    this.#applyRules(up)
    try {
      await during(setUp)
    } finally {
      this.#networkFaults.delete(fault)
      this.#applyRules(up)
    }
  }

  /** The combined link rules of all active faults. Partitions take precedence over slowness. */
  #applyRules(up: ReadonlySet<Fault>): void {
    const { network, members } = this.#cluster
    const nodes = members.map(({ index }) => index)
    for (const from of nodes) {
      for (const to of nodes) {
        if (from === to) continue
        let rule = healthyLink
        for (const fault of this.#networkFaults) {
          if (up.has(fault)) continue
          if (fault.kind === 'delay' && (fault.node === from || fault.node === to)) {
            rule = { ...rule, delayMs: fault.delayMs, jitterMs: fault.jitterMs }
          }
          if (fault.kind === 'throttle' && (fault.node === from || fault.node === to)) {
            rule = { ...rule, bytesPerSecond: fault.bytesPerSecond }
          }
        }
        for (const fault of this.#networkFaults) {
          if (!('side' in fault) || up.has(fault)) continue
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
