/** A daemon per host, used through `skein/client` on its Unix socket. Without a join token, the links have no TLS. */
import { join } from 'node:path'
import { connect, SkeinError, type ClientSpace } from '../../packages/client/index.ts'
import { rendezvousWeight } from '../../src/base/rendezvous.ts'
import { Daemon } from '../../test/cluster/daemon.ts'
import { retryWhileStarting } from '../convergence/competitors/program.ts'
import { hostsFrom, Servers, type Client, type Deployment, type Entries, type SwapOutcome } from './deployment.ts'
import type { Bank } from './transfers.ts'

const spaceName = 'bench'

/** It writes at durability `os`, which is that of JetStream. */
export interface SkeinBenchClient extends Client {
  /** Writes at the default durability. */
  readonly synced: Entries
  /** Writes with `local: true`. */
  readonly local: Entries
  readonly space: ClientSpace
  countConflicts(): Promise<number>
}

export interface SkeinDeployment extends Deployment {
  connect(host: number): Promise<SkeinBenchClient>
}

interface SkeinOptions {
  readonly joinToken?: string
  /** The default is three. */
  readonly hostCount?: number
}

export async function startSkein(dir: string, { joinToken, hostCount }: SkeinOptions = {}): Promise<SkeinDeployment> {
  const servers = await Servers.open(hostCount)
  const { hosts } = servers
  const daemons: Daemon[] = []
  const addressOf = (host: number): string => `ws://127.0.0.1:${servers.shaper.ports[host]}`
  const socketOf = (host: number): string => `unix:${daemons[host]?.socketPath}`
  const deployment: SkeinDeployment = {
    name: 'Skein',
    servers,
    async start(host) {
      const seeds = hosts.filter((other) => other !== host && other in daemons)
      const daemon = new Daemon(join(dir, `skein-${host}`), {
        listen: `127.0.0.1:${servers.ports[host]}`,
        advertise: addressOf(host),
        join: seeds.map(addressOf),
        ...(joinToken !== undefined && { joinToken }),
      })
      daemons[host] = daemon
      // `start` spawns the process at once, so the shaper knows it before it dials.
      await Promise.all([daemon.start(), servers.adopt(host, daemon)])
    },
    async settled() {
      for (const host of hosts) {
        await using client = await connect({ node: socketOf(host) })
        await retryWhileStarting(async () => {
          const peers = (await client.status()).peers.filter(({ linked, state }) => linked && state === 'alive')
          if (peers.length < hosts.length - 1) throw new Error(`daemon ${host} has ${peers.length} peers`)
        })
      }
      const weights = daemons.map(({ id }) => rendezvousWeight(id, spaceName))
      return weights.indexOf(Math.min(...weights))
    },
    async connect(host) {
      const client = await connect({ node: hostsFrom(host, hosts).map(socketOf), agent: `agent-${host}` })
      const space = client.space(spaceName)
      return {
        ...entriesOf(space.as({ durability: 'os' })),
        space: space.as({ durability: 'os' }),
        synced: entriesOf(space),
        local: entriesOf(space.as({ durability: 'os', local: true })),
        countConflicts: async () => (await Array.fromAsync(client.conflicts.list())).length,
        [Symbol.asyncDispose]: () => client.close(),
      }
    },
    [Symbol.asyncDispose]: () => servers[Symbol.asyncDispose](),
  }
  for (const host of hosts) await deployment.start(host)
  return deployment
}

export async function bankOf(skein: SkeinDeployment): Promise<Bank> {
  const home = await skein.settled()
  return {
    name: skein.name,
    hasGoals: true,
    delay: (delayMs) => skein.servers.delay(delayMs),
    async connect(host) {
      const client = await skein.connect((home + host) % skein.servers.hosts.length)
      const space = client.space.as({ durability: 'disk' })
      return {
        async transact(accounts, decide) {
          await space.transact(async (tx) => {
            const records = accounts.map((account) => tx.record<{ balance: number }>(account))
            const reads = await Promise.all(records.map((record) => record.get()))
            const balances = decide(reads.map(({ value }) => value?.balance ?? 0))
            for (const [at, balance] of balances.entries()) records[at]?.set({ balance })
          })
        },
        [Symbol.asyncDispose]: () => client[Symbol.asyncDispose](),
      }
    },
  }
}

function entriesOf(space: ClientSpace): Entries {
  const ifAbsent = space.as({ basedOn: '' })
  return {
    async get(key) {
      const read = await space.record<{ value: number }>(key).get()
      return {
        value: read.value?.value,
        swap: (value) => outcomeOf(read.update({ value }).then(({ withoutTurn }) => withoutTurn)),
      }
    },
    create: (key, value) => outcomeOf(ifAbsent.record<{ value: number }>(key).set({ value }).withoutTurn),
  }
}

async function outcomeOf(withoutTurn: Promise<boolean | undefined>): Promise<SwapOutcome> {
  try {
    return (await withoutTurn) === false ? 'inTurn' : 'withoutTurn'
  } catch (error) {
    if (error instanceof SkeinError && error.code === 'version_mismatch') return 'rejected'
    throw error
  }
}
