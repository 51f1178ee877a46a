/** A process whose node hosts the arbiter. It does not hold the refunds, so it cannot bridge a partition. */
import { openNode } from '../../../../src/index.ts'
import { serveCommands } from '../tasks/commands.ts'

export interface HostConfig {
  readonly dir: string
  readonly advertise: string
  readonly sessionMs: number
}

export interface HostCommands {
  /** The id of the node, and the port at which it listens. */
  address(): Promise<{ readonly node: string; readonly port: number }>
}

async function serve({ dir, advertise, sessionMs }: HostConfig): Promise<HostCommands> {
  // Like an operator, start the node once to learn its id.
  const first = await openNode({ dir })
  await first.close()
  const node = await openNode({
    dir,
    listen: 'ws://127.0.0.1:0',
    advertise,
    spaces: [],
    arbiter: `node:${first.id}`,
    arbiterSessionMs: sessionMs,
  })
  return { address: async () => ({ node: node.id, port: Number(new URL(node.status().listening[0] ?? '').port) }) }
}

serveCommands(serve(JSON.parse(process.argv[2] as string) as HostConfig))
