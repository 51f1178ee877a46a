/**
 * The entry point of `skein-client` for browsers, Deno and Bun, which use the standard WebSocket API. Nothing that this
 * file imports may depend on Node.js.
 */
import { connectOver, type ConnectOptions, type SkeinClient } from './client.ts'
import { dialFromWeb } from './dial-from-web.ts'
export * from './common-exports.ts'

/** Connects to a node, and resolves once it has responded. */
export function connect(options: ConnectOptions = {}): Promise<SkeinClient> {
  return connectOver(dialFromWeb, options)
}
