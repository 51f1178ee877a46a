/**
 * Receives the cost metrics that Claude Code sends over OTLP (the OpenTelemetry protocol). Claude Code reports the
 * costs of all repositories to a single address on the host, but each repository has its own node. Whichever node binds
 * the port therefore forwards every report to all nodes on the host, and each node counts only the costs of its own
 * agents. The port is opened only if the user has enabled these reports with `skein init --cost`.
 */
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { homedir } from 'node:os'
import { join } from 'node:path'
import { limits } from '@skein/core/common'
import { defaultDataDir, socketPath } from '@skein/core/data-dir'
import { isPeerOwnUser } from '@skein/core/ws'
import { costPort, costRoute, costSettingsPath, costUrl } from './cost-metrics.ts'

/** Interval for retrying the bind, since the node that has the port may exit, and the user may enable the reports. */
const bindRetryMs = 10_000

function sockets(): readonly (string | undefined)[] {
  const folder = `${defaultDataDir()}-repositories`
  const names = existsSync(folder) ? readdirSync(folder) : []
  return [defaultDataDir(), ...names.map((name) => join(folder, name, 'node'))].map((dir) => socketPath(dir))
}

function areReportsEnabled(): boolean {
  try {
    return readFileSync(join(homedir(), costSettingsPath), 'utf8').includes(costUrl)
  } catch {
    return false
  }
}

export function startOtlpReceiver(): void {
  // Load `node:http` without `import`, which would evaluate all its exports, including a WebSocket client that costs 14
  // MB.
  const { createServer, request } = process.getBuiltinModule('node:http')
  const headers = { 'content-type': 'application/json' }
  const server = createServer((incoming, reply) => {
    const { host = '', 'content-type': type, 'content-encoding': encoding = 'identity' } = incoming.headers
    if (host !== `127.0.0.1:${costPort}` || incoming.url !== costRoute) return void reply.writeHead(403).end()
    // Accept only JSON. This keeps web pages out, because a browser does not let them send JSON to another origin. A
    // gzip body is forwarded as it is, and each node decompresses it.
    const isSupported = type === headers['content-type'] && ['identity', 'gzip'].includes(encoding)
    if (!isSupported) return void reply.writeHead(415).end('the body must be OTLP JSON, plain or gzipped')
    const chunks: Buffer[] = []
    let size = 0
    incoming.on('data', (chunk: Buffer) => {
      size += chunk.length
      if (size > limits.httpBodyBytes) incoming.destroy()
      else chunks.push(chunk)
    })
    incoming.on('error', () => undefined)
    incoming.on('end', () => {
      for (const socket of sockets()) {
        if (socket === undefined) continue
        const encoded = { ...headers, 'content-encoding': encoding }
        const forward = request({ socketPath: socket, method: 'POST', path: costRoute, headers: encoded })
        forward.on('error', () => undefined).on('response', (response) => response.resume())
        forward.end(Buffer.concat(chunks))
      }
      reply.writeHead(200, headers).end('{}')
    })
  })
  // The port has no token, because Claude Code's settings would have to contain it. Reject other users by their uid.
  server.on('connection', (socket) => isPeerOwnUser(socket) || socket.destroy())
  const retryLater = (): void => void setTimeout(listen, bindRetryMs).unref()
  const listen = (): void => (areReportsEnabled() ? void server.listen(costPort, '127.0.0.1').unref() : retryLater())
  server.on('error', retryLater)
  listen()
}
