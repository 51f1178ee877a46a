/** Where an aged fleet runs: in virtual time for the simulator, or as real processes for a campaign. */
import type { Health } from '../../../packages/health/health-report.ts'
import type { NodeHandle } from '../../../packages/testing/cluster/member-interface.ts'
import type { Network } from '../../../packages/testing/cluster/network.ts'
import type { SkeinNode } from '../../../src/node/node.ts'

/** The end of a link that stands for all sidecars in the rules of the network. No host has this index. */
export const sidecarEnd = 100

export interface JobSettings {
  readonly name: string
  /** The host that the job joins. */
  readonly host: number
  readonly spaces: readonly string[]
  /** Whether it is a long job, to which the rules of `sidecarEnd` apply. */
  readonly isSidecar: boolean
  /** If set, the job can dial only an ingress, which passes each connection to the host that this returns. */
  readonly ingress?: (() => number) | undefined
}

/** A diskless node without an address, like that of `skein run`. */
export interface JobNode {
  readonly node: SkeinNode
  /** Ends its connections without a message, as the kernel does for a killed process. */
  readonly disconnect: () => Promise<void>
}

/** A host is an index. A node with a new identity takes over the index of the one that it replaces. */
export interface Deployment {
  readonly hosts: readonly number[]
  readonly network: Network
  handle(host: number): NodeHandle
  idOf(host: number): string
  health(host: number): Promise<Health>
  deleteSpace(host: number, space: string): Promise<unknown>
  forget(host: number, member: string): Promise<unknown>
  /** Resolves once the host is a member. */
  start(host: number): Promise<void>
  stop(host: number): Promise<void>
  crash(host: number): Promise<void>
  leave(host: number): Promise<void>
  loseDisk(host: number): void
  /** Resolves once the job's command would start. */
  openJob(settings: JobSettings): Promise<JobNode>
  /** Resolves once every host has pruned the log of the space. Rejects if one does not. */
  pruneLog(space: string): Promise<void>
}
