/**
 * Preloaded into each node process (`--import`). It redirects the node's connections to other nodes through the proxies
 * that belong to this node; see `Proxies.openEndpoints`. It patches `net.Socket`, so that it works with every transport
 * and every version of Skein, and so that the daemon needs no option for tests.
 */
import { Socket } from 'node:net'

const redirects = JSON.parse(process.env['CLUSTER_REDIRECTS'] ?? '{}') as Readonly<Record<number, number>>
const connect = Reflect.get(Socket.prototype, 'connect') as (this: Socket, ...args: unknown[]) => Socket

Socket.prototype.connect = function (this: Socket, ...args: unknown[]): Socket {
  // `net.connect` passes all its arguments in one array.
  const list = (Array.isArray(args[0]) ? args[0] : args) as ({ host?: string; port?: number | string } | undefined)[]
  const [options] = list
  const port = options?.host === '127.0.0.1' ? redirects[Number(options.port)] : undefined
  if (port !== undefined) list[0] = { ...options, port }
  return connect.apply(this, args)
}
