/**
 * The interface of checkers, which observe a run independently: they receive its events and report violated invariants.
 */
import type { CustomFunctions } from '../../../src/conflicts/rules/custom.ts'
import type { MachineEvent } from '../../../src/node/machine/input-output.ts'
import type { ConflictJob } from '../../../src/conflicts/decide/conflict-jobs.ts'
import type { AppliedDelta } from '../../../src/replica/replica.ts'
import type { Space } from '../../../src/replica/space.ts'
import type { Host, NodeRun } from './host.ts'
import type { Ledger } from './ledger.ts'
import type { SimOptions } from './options.ts'

export interface Violation {
  readonly rule: string
  readonly what: string
  /** In virtual time. */
  readonly at: number
}

/** The view of the run that a checker receives. */
export interface Scene {
  readonly now: number
  readonly options: SimOptions
  /** The functions that rules of kind `custom` refer to. */
  readonly functions: CustomFunctions | undefined
  readonly hosts: readonly Host[]
  readonly ledger: Ledger
  readonly spaceNames: readonly string[]
  holders(space: string): readonly Host[]
  violate(rule: string, what: string): void
  count(what: string): void
  /** Schedules a callback at the given virtual time. */
  plan(at: number, run: () => void): void
  readonly counts: ReadonlyMap<string, number>
  /** A data directory was lost, restored or copied, so guarantees that depend on a single disk no longer hold. */
  readonly rolledBack: boolean
  readonly healed: boolean
  /** A running node's memory was cloned, so a dot may identify two writes until the fork is resolved. */
  readonly cloned: boolean
  /** When a disk last lost content. */
  readonly lostAt: number
  /** Rows were lost silently, possibly including the last copies of their content. */
  readonly damaged: boolean
}

export interface Checker {
  /** A node has started, with its spaces as loaded from disk. */
  opened?(host: Host, life: NodeRun): void
  /** The node reports a delta. Its replica may already hold later changes from the same step. */
  applied?(host: Host, life: NodeRun, event: AppliedDelta): void
  merged?(host: Host, life: NodeRun, space: Space): void
  /** A batch is on disk, and the machine has been notified. */
  stored?(host: Host): void
  event?(host: Host, event: MachineEvent): void
  notified?(host: Host, job: ConflictJob): void
  /** The node reports that a peer violated the protocol. */
  accused?(host: Host, code: string, what: string): void
  /** The machine has handled an input, and all its outputs have been executed. */
  stepped?(host: Host, life: NodeRun): void
  sent?(host: Host, life: NodeRun, bytes: Uint8Array): void
  /**
   * Describes work that is still pending after all faults have healed and the replicas have converged. That work must
   * eventually finish.
   */
  waitsFor?(): string | undefined
  /** All faults have healed, and the replicas have converged. */
  quiet?(): void
}
