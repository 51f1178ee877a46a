import type { SkeinClient } from '@skein/client'
import type { OpenOptions, SkeinNode } from '@skein/core'

/** What a test holds of a node: the node itself if it runs in this process, and otherwise a client. */
export type NodeHandle = SkeinNode | SkeinClient

/** The options of `openNode` that the cluster sets itself. */
export const reservedOptions = [
  'dir',
  'listen',
  'advertise',
  'join',
  'transport',
  'transports',
  'joinToken',
  'synced',
] as const

export type NodeOptions = Omit<OpenOptions, (typeof reservedOptions)[number]>

/** One node of a cluster, across its restarts. */
export interface ClusterMember<Handle extends NodeHandle> {
  /** The handle of the current run, or the closed handle of the last run. */
  readonly handle: Handle
  /** The node id, which stays the same for as long as the node keeps its data directory. */
  readonly id: string
  /** The address that peers dial. */
  readonly address: string
  /** The URL of the HTTP API, while the node serves one. */
  readonly url: string | undefined
  /** A token with all permissions for that URL, if the node requires one. */
  readonly token: string | undefined
  /** Whether the node has been started, and the cluster has not stopped or killed it since. */
  readonly isRunning: boolean
  /** Set if the node has exited by itself since it was last started. */
  readonly failure: Error | undefined
  /** The `spaces` option of the node. */
  readonly spaces: OpenOptions['spaces']
  start(): Promise<void>
  /** Shuts the node down gracefully. Does nothing if it is not running. */
  stop(): Promise<void>
  /** Ends the node abruptly. Does nothing if it is not running. */
  kill(): Promise<void>
}
