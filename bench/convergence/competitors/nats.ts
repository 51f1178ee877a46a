/** A key-value bucket of NATS JetStream on one server or on three, which every process watches. */
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { syncedCluster } from './nats-durability.ts'
import { packagesMissing, versions } from './packages.ts'
import { freeAddresses, programVersion, replicatedHub, retryWhileStarting, running } from './program.ts'
import type { Address, Hub, HubPlace, OpenNode, Place, System } from '../system.ts'

const bucket = 'entries'
/** By default, the client gives up after ten attempts, 2 s apart. The partition of the benchmark is longer. */
const reconnect = { maxReconnectAttempts: -1, reconnectTimeWait: 100, ignoreClusterUpdates: true }
/** The timeout after which a read is repeated. The default of 5 s applies to writes. */
const readMs = 1000

async function connected({ host, port }: Address) {
  const { connect } = await import('@nats-io/transport-node')
  return connect({ servers: `${host}:${port}`, ...reconnect })
}

function startServer(address: Address, dir: string, options: readonly string[] = []): Promise<Hub> {
  mkdirSync(dir, { recursive: true })
  const args = ['-js', '-sd', dir, '-l', join(dir, 'log'), '-a', address.host, '-p', String(address.port)]
  return running('nats-server', [...args, ...options], address)
}

async function startCluster(listen: Address, dir: string, isSynced: boolean): Promise<Hub> {
  const config = join(dir, 'server.conf')
  writeFileSync(config, isSynced ? 'jetstream { sync_interval: always }\n' : 'jetstream {}\n')
  const replicas = await freeAddresses(listen.host, 2)
  const routes = (await freeAddresses(listen.host, 3)).map(({ host, port }) => `nats://${host}:${port}`)
  const servers: Hub[] = []
  for (const [at, address] of [listen, ...replicas].entries()) {
    const cluster = ['--cluster_name', 'bench', '--cluster', routes[at] as string, '--routes', routes.join()]
    servers.push(await startServer(address, join(dir, String(at)), ['-c', config, '-n', `server-${at}`, ...cluster]))
  }
  return replicatedHub(servers, replicas)
}

async function openHub({ listen, dir, variant }: HubPlace): Promise<Hub> {
  const { jetstream } = await import('@nats-io/jetstream')
  const { Kvm } = await import('@nats-io/kv')
  const hub = await (variant === 'os'
    ? startServer(listen, dir)
    : startCluster(listen, dir, variant === syncedCluster.name))
  const connection = await connected(listen)
  const buckets = new Kvm(jetstream(connection, { timeout: readMs }))
  // A cluster does not respond until it has elected a leader.
  await retryWhileStarting(() => buckets.create(bucket, { history: 1, replicas: 1 + (hub.replicas?.length ?? 0) }))
  await connection.close()
  return hub
}

/** A request in flight is lost when the connection breaks. Reads can be repeated. */
async function asked<CommandResponse>(ask: () => Promise<CommandResponse>): Promise<CommandResponse> {
  const { TimeoutError } = await import('@nats-io/transport-node')
  for (;;) {
    try {
      return await ask()
    } catch (error) {
      if (!(error instanceof TimeoutError)) throw error
    }
  }
}

async function openNode({ nearest }: Place): Promise<OpenNode> {
  const { jetstream } = await import('@nats-io/jetstream')
  const { Kvm } = await import('@nats-io/kv')
  if (nearest === undefined) throw new Error('the hub is missing')
  const connection = await connected(nearest)
  const entries = await new Kvm(connection).open(bucket)
  const reader = await new Kvm(jetstream(connection, { timeout: readMs })).open(bucket)
  const watch: AsyncIterable<{ key: string; string(): string }> = await retryWhileStarting(() => entries.watch())
  let back: PromiseWithResolvers<void> | undefined
  void (async () => {
    for await (const { type } of connection.status()) {
      if (type === 'disconnect') back ??= Promise.withResolvers()
      if (type !== 'reconnect') continue
      back?.resolve()
      back = undefined
    }
  })()
  // The client drops requests while it has no connection, so wait until it has one.
  const whenBack = <CommandResponse>(ask: () => Promise<CommandResponse>): Promise<CommandResponse> =>
    asked(async () => {
      await back?.promise
      return ask()
    })
  return {
    async write(key, value) {
      await entries.put(key, value)
    },
    read: (key) => whenBack(async () => (await reader.get(key))?.string()),
    count: () => whenBack(async () => (await reader.status()).values),
    onChange(listener) {
      void (async () => {
        for await (const entry of watch) listener(entry.key, entry.string())
      })()
    },
    ready: () => back === undefined,
    close: () => connection.close(),
  }
}

const program = programVersion('nats-server')

export const system: System = {
  name: 'nats kv',
  kind: 'server',
  topology: 'hub',
  version: `nats-server ${program ?? 'absent'}, ${versions('@nats-io/kv')}`,
  description: 'Each write is a put into a JetStream key-value bucket, which every process watches.',
  variants: [
    {
      name: 'os',
      durability: 'os',
      description: 'one server with a stream in files, synced every two minutes, which is the default of the server',
    },
    {
      name: 'r3',
      durability: 'os',
      description:
        'three servers, each with one process; a write is acknowledged when two of them have it in a file, without a sync',
      isReplicated: true,
    },
  ],
  catchesUp: true,
  restarts: true,
  notComparable: [
    'No client can write without the server, or without two of three servers, and clients hold no state.',
    'A read is a round trip to the server. Replicas read within their process.',
    'Writers are notified of their own writes too.',
    'The last write wins, unless the application makes its write conditional on a revision.',
  ],
  available: () => (program === undefined ? 'nats-server is not installed' : packagesMissing()),
  openNode,
  openHub,
}
