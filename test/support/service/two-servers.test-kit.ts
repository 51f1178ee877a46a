import { cluster, type SizedCluster, type EmbeddedClusterOptions } from '@skein/testing/cluster'
import type { SkeinNode } from '../../../src/node/node.ts'
import { createHttp } from '../../../src/service/http/create-http-api.ts'

interface TwoServers extends AsyncDisposable {
  readonly fleet: SizedCluster<SkeinNode, 2>
  readonly urls: readonly [string, string]
}

/** Two nodes with disks, each with a server that requires no token. */
export async function serveTwo(options: EmbeddedClusterOptions = {}): Promise<TwoServers> {
  await using stack = new AsyncDisposableStack()
  const fleet = stack.use(await cluster(2, options))
  const serve = async (index: 0 | 1): Promise<string> =>
    stack.use(await createHttp({ node: fleet.nodes[index], port: 0, auth: 'none' })).url
  const urls = [await serve(0), await serve(1)] as const
  return Object.assign(stack.move(), { fleet, urls })
}
