/** Allocates ports for processes that need their listen port in advance. */
import { createServer } from 'node:net'

/** Allocated by this process. A port looks free until its process listens. */
const given = new Set<number>()

/** Below the range from which the system picks ports, so that no other program gets one while its node is down. */
export async function freePort(): Promise<number> {
  for (;;) {
    const port = 20_000 + Math.floor(Math.random() * 12_000)
    if (given.has(port)) continue
    const server = createServer()
    const isFree = await new Promise<boolean>((resolve) => {
      server.once('error', () => resolve(false))
      server.listen(port, '127.0.0.1', () => resolve(true))
    })
    await new Promise((resolve) => server.close(resolve))
    if (isFree) {
      given.add(port)
      return port
    }
  }
}
