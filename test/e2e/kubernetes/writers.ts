/** Agents that write new keys without pause, and record which writes were acknowledged. They never repeat a write. */
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from '../../../packages/client/index.ts'
import { progressSpace } from '../../support/containers/replicas.ts'

const intervalMs = 100

export class Writers {
  readonly acknowledged: string[] = []
  /** The number of failed writes by error code. */
  readonly failures: Record<string, number> = {}
  /**
   * Whether a write counts as acknowledged only once a peer has it. By default one disk suffices, which must survive
   * every planned operation.
   */
  waitsForPeer = false

  /** Writes to this address until the process exits. While the address is unreachable, its writes time out. */
  async run(name: string, node: string, token: string): Promise<never> {
    const client = await connect({ node, token, timeoutMs: 0 })
    const space = client.space(progressSpace)
    for (let count = 0; ; count++) {
      const key = `writer-${name}/${count}`
      try {
        const receipt = space.record(key).set({ count })
        await receipt.durable
        if (this.waitsForPeer) await receipt.reached({ peers: 1 })
        this.acknowledged.push(key)
      } catch (error) {
        const { code = String(error) } = error as { readonly code?: string }
        this.failures[code] = (this.failures[code] ?? 0) + 1
      }
      await sleep(intervalMs)
    }
  }
}
