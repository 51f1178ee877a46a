/** Makes a node's conditional writes wait for their turns. */
import type { SpaceHandle } from '../../node/api/space-handle.ts'
import { nextTurn } from '../../node/driver/group-commit.ts'
import type { PlannedWrite, NodeHooks, RuleTurns, WriteTurn } from '../../node/hooks.ts'
import type { SkeinNode } from '../../node/node.ts'
import type { Space } from '../../replica/space.ts'
import { ConditionalCall } from '../conditional-call.ts'
import { maxWaitMs, probeAfterMs } from '../timing.ts'
import { TurnProtocol } from '../turn-protocol.ts'
import { ruleTrial } from './rule-trial.ts'

export function coordinationHooks(node: SkeinNode): WriteTurns {
  return new WriteTurns({
    protocol: node.machine.attach((context) => new TurnProtocol(context)),
    isOpen: node.core.isOpen,
    hasPeers: () => node.machine.hasPeers,
    handleOf: (space, agent) =>
      node.handleOf(space).withOnly({ agent, durability: 'memory', allowReserved: true, skipsTurn: true }),
    ruleTurns: (space) => node.hooks.find((hooks) => hooks.ruleTurns !== undefined)?.ruleTurns?.(space),
    planStep: () => node.driver.wrote(),
    stepIfOverdue() {
      if (node.now() - node.machine.wakeAt >= probeAfterMs) node.driver.feed({ kind: 'local' })
    },
  })
}

interface TurnHost {
  readonly protocol: TurnProtocol
  readonly isOpen: () => boolean
  hasPeers(): boolean
  /** Returns a handle that writes without a turn. During a first catch-up it fails as the write will, so that does not wait. */
  handleOf(space: Space, agent: string): SpaceHandle
  ruleTurns(space: Space): RuleTurns | undefined
  /** Makes the machine take a step after the current synchronous work. */
  planStep(): void
  /** Lets the protocol notice that the event loop has been blocked, which may have cost this node its open turns. */
  stepIfOverdue(): void
}

export class WriteTurns implements NodeHooks {
  /** The conditional writes that have changed the state since the node started, while it had peers. */
  readonly counts: { in_turn: number; without_turn: number } = { in_turn: 0, without_turn: 0 }
  readonly pauses: Set<Promise<void>> = new Set()
  readonly host: TurnHost
  #batch: Promise<void> | undefined

  constructor(host: TurnHost) {
    this.host = host
  }

  turnFor(space: Space, write: PlannedWrite): WriteTurn {
    return new CallTurn(this, space, write)
  }

  /**
   * Resolves in the next iteration of the event loop. The calls that were woken together then share a step and a packet,
   * and a home whose own turns need no I/O still answers its peers.
   */
  nextBatch(): Promise<void> {
    return (this.#batch ??= nextTurn().then(() => (this.#batch = undefined)))
  }

  /** Lets the calls that have begun finish, as if they had not needed to wait. */
  async closing(): Promise<void> {
    const timeout = Promise.withResolvers<'late'>()
    const timer = setTimeout(timeout.resolve, maxWaitMs, 'late')
    while (this.pauses.size > 0 && (await Promise.race([timeout.promise, Promise.all(this.pauses)])) !== 'late')
      await nextTurn()
    clearTimeout(timer)
  }

  stop(): void {
    this.host.protocol.close()
  }
}

class CallTurn implements WriteTurn {
  readonly #turns: WriteTurns
  readonly #space: Space
  readonly #agent: string
  readonly #call: ConditionalCall
  #isSkipped = false

  constructor(turns: WriteTurns, space: Space, write: PlannedWrite) {
    this.#turns = turns
    this.#space = space
    this.#agent = write.agent
    const trial = ruleTrial(write, () => turns.host.ruleTurns(space))
    this.#call = new ConditionalCall(turns.host.protocol, space, write, trial)
  }

  get withoutTurn(): boolean {
    return this.#call.withoutTurn
  }

  get hasPeers(): boolean {
    return this.#turns.host.hasPeers()
  }

  /** Without peers, turns only keep a slow client from starving, so an uncontended call needs none. */
  get #isNeeded(): boolean {
    return this.hasPeers || this.#call.isContended
  }

  wait(): Promise<void> | undefined {
    const { host, pauses } = this.#turns
    if (!host.isOpen() || this.#space.deleted) return undefined
    this.#isSkipped = !this.#isNeeded
    if (this.#isSkipped) return undefined
    host.stepIfOverdue()
    host.planStep()
    const woken = Promise.withResolvers<void>()
    const leftMs = this.#call.wait(host.handleOf(this.#space, this.#agent), performance.now(), woken.resolve)
    if (leftMs === undefined) return undefined
    // The timer also keeps the process running, which those of the machine do not.
    const timer = setTimeout(woken.resolve, leftMs)
    const pause = woken.promise.then(async () => {
      clearTimeout(timer)
      await this.#turns.nextBatch()
      pauses.delete(pause)
    })
    pauses.add(pause)
    return pause
  }

  prepare(): void {
    const { host } = this.#turns
    if (!host.isOpen() || this.#space.deleted || !this.#isNeeded) return
    host.planStep()
    this.#call.prepare(host.handleOf(this.#space, this.#agent))
  }

  end(hasWritten: boolean): void {
    const { host, counts } = this.#turns
    if (!host.isOpen()) return
    const mayBeStale = this.#isSkipped && !hasWritten && !this.#space.deleted
    this.#isSkipped = false
    if (mayBeStale && this.#call.noteIfStale(host.handleOf(this.#space, this.#agent))) host.planStep()
    if (!this.#call.end(hasWritten)) return
    if (hasWritten && host.hasPeers()) counts[this.withoutTurn ? 'without_turn' : 'in_turn']++
    host.planStep()
  }
}
