/** A node of a cluster that runs in this process. */
import { openNode, SkeinError, type NodePlugin, type OpenOptions, type SkeinNode } from '@skein/core'
import { redirected } from '@skein/core/transport'
import type { ClusterMember, NodeOptions } from './member-interface.ts'
import type { MemoryNetwork } from './memory-network.ts'
import { peerAddress, portOf, type NodeEndpoint } from './network.ts'

/** Connects an embedded node to the network of its cluster. */
export interface Attachment extends Pick<NodeEndpoint, 'advertise' | 'bound'> {
  /** Returns the network options for one run of the node. */
  options(): Promise<OpenOptions>
}

export function attachInMemory(network: MemoryNetwork, index: number, count: number): Attachment {
  const address = `memory:${index}`
  const join = Array.from({ length: count }, (_, other) => `memory:${other}`).filter((other) => other !== address)
  return {
    advertise: address,
    bound: () => undefined,
    options: async () => ({ join, transports: [network.transport({ address })] }),
  }
}

export function attachToEndpoint(endpoint: NodeEndpoint, joinToken: string): Attachment {
  const { transport, listen, advertise, join, redirects } = endpoint
  const redirect = async (address: string): Promise<string> => {
    const port = redirects[portOf(address)]
    return port === undefined ? address : peerAddress(transport, '127.0.0.1', port)
  }
  const redirection: NodePlugin = { name: 'cluster', wrapTransport: (inner) => redirected(inner, redirect) }
  return {
    advertise,
    bound: (address) => endpoint.bound(address),
    async options() {
      const plugins = transport === 'libp2p' ? [{ ...(await loadLibp2pPlugin()), ...redirection }] : [redirection]
      return { transport, listen, advertise, join, joinToken, plugins }
    },
  }
}

async function loadLibp2pPlugin(): Promise<NodePlugin> {
  const { libp2pPlugin } = await import('skein-libp2p').catch((error: unknown) => {
    if ((error as NodeJS.ErrnoException).code !== 'ERR_MODULE_NOT_FOUND') throw error
    const message = 'a cluster over libp2p requires the package skein-libp2p: install it beside Skein'
    throw new SkeinError('misconfigured', message, { transport: 'libp2p' }, error)
  })
  return libp2pPlugin
}

export class EmbeddedMember implements ClusterMember<SkeinNode> {
  readonly url = undefined
  readonly token = undefined
  readonly failure = undefined
  readonly #dir: string
  readonly #options: NodeOptions
  readonly #attachment: Attachment
  #node: SkeinNode | undefined

  constructor(dir: string, options: NodeOptions, attachment: Attachment) {
    this.#dir = dir
    this.#options = options
    this.#attachment = attachment
  }

  get handle(): SkeinNode {
    if (this.#node === undefined) throw new SkeinError('closed', 'the node has not been started')
    return this.#node
  }

  get id(): string {
    return this.handle.id
  }

  get address(): string {
    return this.#attachment.advertise
  }

  get isRunning(): boolean {
    return this.#node?.isOpen === true
  }

  get spaces(): OpenOptions['spaces'] {
    return this.#options.spaces
  }

  async start(): Promise<void> {
    // The test may have begun to close the node itself, and the directory is locked until that has finished.
    await this.stop()
    const network = await this.#attachment.options()
    this.#node = await openNode({
      // A node without an observer prints a warning if it starts in isolation, which a test may well intend.
      observer: {},
      // The nodes start one after another, and a test may restart one in a partition.
      joinTimeoutMs: 0,
      ...this.#options,
      ...(this.#options.memory !== true && { dir: this.#dir }),
      ...network,
      plugins: [...(this.#options.plugins ?? []), ...(network.plugins ?? [])],
    })
    this.#attachment.bound(this.#node.status().listening[0])
  }

  async stop(): Promise<void> {
    await this.#node?.close().catch((error: unknown) => {
      // A test that stops a partitioned diskless node intends the loss.
      if (!(error instanceof SkeinError) || error.code !== 'writes_lost') throw error
    })
    this.#attachment.bound(undefined)
  }

  /**
   * Halts the node before closing it, so that it stores nothing more: neither pending writes nor what a graceful
   * shutdown records. The cluster has already disconnected it, so its peers receive no leave announcement.
   */
  async kill(): Promise<void> {
    if (this.isRunning) {
      this.handle.halt(new SkeinError('closed', 'the node was killed'))
      this.handle.tasks.runtime?.exclusive.abandon()
    }
    await this.stop()
  }
}
