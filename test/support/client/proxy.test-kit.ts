/** A faulty network between a client and its node. */
import { connect as dial, createServer, type AddressInfo, type Socket } from 'node:net'

/** Starts a proxy between a client and a node that can drop responses and break connections. */
export async function startProxy(port: number): Promise<
  AsyncDisposable & {
    readonly url: string
    deaf: boolean
    cut(): void
    reset(): void
    readonly swallowed: () => number
  }
> {
  const sockets = new Set<Socket>()
  let swallowed = 0
  const state = { deaf: false }
  const server = createServer((client) => {
    const node = dial(port, '127.0.0.1')
    for (const socket of [client, node]) {
      sockets.add(socket)
      socket.on('error', () => undefined)
      socket.on('close', () => {
        sockets.delete(socket)
        client.destroy()
        node.destroy()
      })
    }
    client.on('data', (data) => node.write(data))
    node.on('data', (data) => {
      if (state.deaf) swallowed += data.length
      else client.write(data)
    })
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    get deaf() {
      return state.deaf
    },
    set deaf(is: boolean) {
      state.deaf = is
    },
    cut() {
      state.deaf = false
      for (const socket of sockets) socket.destroy()
    },
    /** Unlike after `cut`, the node sees an error, and not a client that has closed its connection. */
    reset() {
      state.deaf = false
      for (const socket of sockets) socket.resetAndDestroy()
    },
    swallowed: () => swallowed,
    async [Symbol.asyncDispose]() {
      for (const socket of sockets) socket.destroy()
      await new Promise((resolve) => server.close(resolve))
    },
  }
}
