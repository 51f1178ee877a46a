/**
 * A TCP proxy that delays both directions, for kernels without netem. It runs in its own network namespace.
 * Arguments: the delay in milliseconds, the first port to listen on, and one `HOST:PORT` target per port.
 */
import { once } from 'node:events'
import { connect, createServer, type Socket } from 'node:net'

const [delay, firstPort, ...targets] = process.argv.slice(2)

/** Timers of equal duration fire in the order in which they were set, so the bytes stay in order. */
function forward(from: Socket, to: Socket): void {
  from.on('data', (chunk) => setTimeout(() => to.write(chunk), Number(delay)))
  from.on('close', () => setTimeout(() => to.end(), Number(delay)))
  from.on('error', () => undefined)
}

for (const [at, target] of targets.entries()) {
  const [host = '', port] = target.split(':')
  const server = createServer({ noDelay: true }, (near) => {
    const far = connect({ host, port: Number(port), noDelay: true })
    forward(near, far)
    forward(far, near)
  })
  await once(server.listen(Number(firstPort) + at, '0.0.0.0'), 'listening')
}
process.stdout.write('ready\n')
