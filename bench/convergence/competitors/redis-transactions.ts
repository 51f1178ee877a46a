/** One Redis server on host 0, with WATCH and MULTI. Like Skein at `disk`, it syncs a write before it answers. */
import { join } from 'node:path'
import { createClient, WatchError } from '@redis/client'
import { freePort } from '../../../test/cluster/ports.ts'
import type { Bank, Teller } from '../../coordination/transfers.ts'
import { Shaper } from '../shaper.ts'
import { startServer } from './redis.ts'

const host = '127.0.0.1'

export async function startRedisBank(stack: AsyncDisposableStack, dir: string): Promise<Bank> {
  const port = await freePort()
  const syncing = ['--appendonly', 'yes', '--appendfsync', 'always']
  const server = await startServer({ host, port }, join(dir, 'redis'), syncing)
  stack.defer(() => server.close())
  // The second party stands for the clients on the other hosts.
  const shaper = await Shaper.open([port, await freePort()], 1)
  stack.defer(() => shaper.close())
  await shaper.parties([[], [process.pid]])
  return {
    name: 'Redis',
    hasGoals: false,
    delay: (delayMs) => shaper.between([0], [1], { delayMs }),
    connect: (from) => connect(from === 0 ? port : (shaper.ports[0] as number)),
  }
}

async function connect(port: number): Promise<Teller> {
  const client = await createClient({ socket: { host, port } }).connect()
  return {
    async transact(accounts, decide) {
      for (;;) {
        // Both commands share a round trip.
        const [, balances] = await Promise.all([client.watch([...accounts]), client.mGet([...accounts])])
        const multi = client.multi()
        for (const [at, balance] of decide(balances.map(Number)).entries()) multi.set(accounts[at] as string, balance)
        try {
          await multi.exec()
          return
        } catch (error) {
          if (!(error instanceof WatchError)) throw error
        }
      }
    },
    [Symbol.asyncDispose]: () => client.close(),
  }
}
