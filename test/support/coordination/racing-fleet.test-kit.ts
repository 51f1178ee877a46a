/** Hosts and jobs that take turns in virtual time. A message takes 2 ms, and a handshake occupies its host for 6 ms. */
import { rendezvousWeight } from '../../../src/base/rendezvous.ts'
import { TurnProtocol } from '../../../src/coordination/turn-protocol.ts'
import { lanBroadcast } from '../../../src/gossip/plumtree.ts'
import type { Machine } from '../../../src/node/machine/machine.ts'
import type { NodeId } from '../../../src/wire/frame-types.ts'
import { set, TestCluster, valueAt } from '../machine/machine.test-kit.ts'

const stepMs = 2

interface Win {
  readonly at: number
  readonly value: number
  readonly withoutTurn: boolean
}

export class RacingFleet extends TestCluster {
  /** In the order of their rank, so the first is the home. */
  readonly hosts: number[] = []
  readonly jobs: number[] = []
  /** Called when a node has its turn, just before it writes. */
  beforeWrite: ((at: number) => void) | undefined
  #races = 0

  constructor(hosts: number, jobs: number = 0) {
    super()
    for (let at = 0; at < hosts + jobs; at++) {
      const isJob = at >= hosts
      const job = { address: '', isDiskless: true, join: [`node-${at % hosts}`] }
      const roster = Array.from({ length: hosts }, (_, host) => idOf(host)).filter((node) => node !== idOf(at))
      this.add(isJob ? job : { join: [`node-${at >> 1}`], roster, holdsAll: true })
      this[isJob ? 'jobs' : 'hosts'].push(at)
      if (at === hosts - 1) {
        this.idle(5_000)
        set(this, 0, 'first', 1)
        this.idle(hosts > lanBroadcast.meshMembers ? 30_000 : 0)
      }
    }
    this.hosts.sort((a, b) => rendezvousWeight(idOf(a), 's') - rendezvousWeight(idOf(b), 's'))
    this.idle(3_000)
    this.slowLink = { bytesPerSecond: Infinity, delayMs: stepMs }
    this.handshakeMs = 6
  }

  protected override attachProtocols(machine: Machine): void {
    super.attachProtocols(machine)
    machine.attach((context) => new TurnProtocol(context))
  }

  idle(ms: number): void {
    this.advanceMs(ms, this.slowLink === undefined ? 100 : 20)
    this.outputs.length = 0
  }

  peersOf(at: number): number[] {
    return Array.from((this.machines[at] as Machine).links.peers, ({ node }) => Number.parseInt(node, 16) - 1)
  }

  /** Lets all racers increment a register at once, each unless it finds `limit` there. Returns their writes. */
  race(racers: readonly number[], limit: number = 1, key: string = `race/${this.#races++}`): Win[] {
    const keys = { written: [key], read: [] }
    const wins: Win[] = []
    const waiting = new Set(racers)
    const woken = [...racers]
    const attempt = (at: number): void => {
      const machine = this.machines[at] as Machine
      const tickets = machine.protocolOf(TurnProtocol).ticketsOf(machine.replica.open('s'))
      const value = Number(valueAt(this, at, key) ?? 0) + 1
      if (value > limit) tickets.rejected(keys)
      else {
        const withoutTurn = tickets.enter(keys, () => woken.push(at))
        if (withoutTurn === undefined) return
        this.beforeWrite?.(at)
        set(this, at, key, value)
        tickets.used(keys, true)
        wins.push({ at, value, withoutTurn })
      }
      waiting.delete(at)
    }
    for (const endMs = this.nowMs + 30_000; waiting.size > 0; this.advanceMs(stepMs, stepMs)) {
      if (this.nowMs > endMs) throw new Error(`the calls of ${[...waiting].join()} have not ended`)
      for (const at of woken.splice(0)) {
        attempt(at)
        this.feed(at, { kind: 'local' })
      }
    }
    return wins
  }
}

export function idOf(at: number): NodeId {
  return (at + 1).toString(16).padStart(16, '0') as NodeId
}
