/**
 * The interface of checkers, which observe a run independently: they receive its events and report violated invariants.
 */
import type { AppliedDelta, MachineEvent, Space } from '@skein/core/simulator'
import type { ConflictJob } from '@skein/core/conflicts/node'
import type { Host, NodeRun } from './node-driver.ts'
import type { Ledger } from './acknowledged-writes.ts'
import type { SimNetwork } from './network.ts'
import type { SimOptions } from './random-options.ts'
import type { Action } from './scenario.ts'

export interface Violation {
  readonly rule: string
  readonly message: string
  /** When the violation occurred, in virtual time. */
  readonly at: number
}

/** The view of the run that a checker receives. */
export interface CheckerContext {
  readonly now: number
  readonly options: SimOptions
  readonly actions: readonly Action[]
  readonly hosts: readonly Host[]
  readonly network: Pick<SimNetwork, 'backlogUntil'>
  readonly ledger: Ledger
  readonly spaceNames: readonly string[]
  holders(space: string): readonly Host[]
  violate(rule: string, message: string): void
  count(message: string): void
  /** Schedules a callback at the given virtual time. */
  plan(at: number, run: () => void): void
  readonly counts: ReadonlyMap<string, number>
  /**
   * True if a data directory was lost, restored or copied during the run. Guarantees that rely on a node's own disk,
   * such as never overspending a budget, then no longer hold.
   */
  readonly rolledBack: boolean
  readonly healed: boolean
  /**
   * True if a running node was cloned with its memory. A dot may then identify two different writes until the fork is
   * resolved.
   */
  readonly cloned: boolean
  /** When a disk last lost content. */
  readonly lostAt: number
  /** True if a disk has silently lost rows, which may have been the last copies of their content. */
  readonly corrupt: boolean
}

export interface Checker {
  /** A node has started, with its spaces as recovered from disk. */
  opened?(host: Host, nodeRun: NodeRun): void
  /**
   * Called when a node reports that it applied a delta. The node's replica may already hold later changes from the same
   * step of its state machine.
   */
  applied?(host: Host, nodeRun: NodeRun, event: AppliedDelta): void
  merged?(host: Host, nodeRun: NodeRun, space: Space): void
  /** Called when an append or a checkpoint has completed, and the node's state machine has been notified. */
  committed?(host: Host): void
  event?(host: Host, event: MachineEvent): void
  notified?(host: Host, job: ConflictJob): void
  /** The node reports that a peer violated the protocol. */
  peerFault?(host: Host, code: string, message: string): void
  /** Called when a node's state machine has handled an input, and all its outputs have been executed. */
  stepped?(host: Host, nodeRun: NodeRun): void
  sent?(host: Host, nodeRun: NodeRun, bytes: Uint8Array): void
  /**
   * Returns a description of any work that is still pending after all faults have healed and the replicas have
   * converged, or undefined if there is none. The run fails unless that work eventually finishes.
   */
  pendingWork?(): string | undefined
  /** All faults have healed, and the replicas have converged. */
  quiescent?(): void
}
