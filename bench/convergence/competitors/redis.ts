/** Redis as the single source of truth, with pub/sub for notifications: a common alternative to replication. */
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { packagesMissing, versions } from './packages.ts'
import { freeAddresses, programVersion, replicatedHub, retryWhileStarting, running } from './program.ts'
import type { Address, Hub, HubPlace, OpenNode, Place, System } from '../system.ts'

const channel = 'changes'
const reconnectMs = 100

export function startServer(address: Address, dir: string, options: readonly string[]): Promise<Hub> {
  mkdirSync(dir, { recursive: true })
  const place = ['--bind', address.host, '--port', String(address.port), '--dir', dir]
  return running('redis-server', [...place, '--save', '', ...options], address)
}

async function openHub({ listen, dir, variant }: HubPlace): Promise<Hub> {
  if (variant === 'memory') return startServer(listen, dir, ['--appendonly', 'no'])
  const syncing = ['--appendonly', 'yes', '--appendfsync', 'always', '--repl-diskless-sync-delay', '0']
  const servers = [await startServer(listen, dir, syncing)]
  // Like a peer in Skein, a replica shows a write before it has synced it.
  const following = [
    '--appendonly',
    'yes',
    '--appendfsync',
    'everysec',
    '--replicaof',
    listen.host,
    String(listen.port),
  ]
  const replicas = await freeAddresses(listen.host, 2)
  for (const replica of replicas) servers.push(await startServer(replica, join(dir, String(replica.port)), following))
  const { createClient } = await import('@redis/client')
  const primary = await createClient({ socket: listen }).connect()
  await retryWhileStarting(async () => {
    const online = (await primary.info('replication')).match(/state=online/g)?.length ?? 0
    if (online < replicas.length) throw new Error(`${online} of ${replicas.length} replicas are online`)
  })
  primary.destroy()
  return replicatedHub(servers, replicas)
}

async function openNode({ hub, nearest }: Place): Promise<OpenNode> {
  const { createClient } = await import('@redis/client')
  const client = createClient({ socket: { ...hub, reconnectStrategy: () => reconnectMs } })
  const follower = createClient({ socket: { ...nearest, reconnectStrategy: () => reconnectMs } })
  // Both clients reconnect by themselves, but without a listener the first error would end the process.
  for (const one of [client, follower]) one.on('error', () => undefined)
  await Promise.all([client.connect(), follower.connect()])
  let changed: (key: string, value: string) => void = () => undefined
  await follower.subscribe(channel, (message) => {
    const at = message.indexOf(' ')
    changed(message.slice(0, at), message.slice(at + 1))
  })
  return {
    async write(key, value) {
      // Both commands are sent in one packet and run in order, so subscribers can read the value when they are
      // notified.
      await Promise.all([client.set(key, value), client.publish(channel, `${key} ${value}`)])
    },
    read: async (key) => (await client.get(key)) ?? undefined,
    count: () => client.dbSize(),
    onChange(listener) {
      changed = listener
    },
    ready: () => client.isReady && follower.isReady,
    close() {
      client.destroy()
      follower.destroy()
    },
  }
}

const program = programVersion('redis-server')

export const system: System = {
  name: 'redis',
  kind: 'server',
  topology: 'hub',
  version: `redis-server ${program ?? 'absent'}, ${versions('@redis/client')}`,
  description:
    'Each write is a SET on the primary server and, in the same packet, a PUBLISH to a channel that every process subscribes to.',
  variants: [
    { name: 'memory', durability: 'memory', description: 'one server, no snapshots, no log' },
    {
      name: 'replicated',
      durability: 'disk',
      description:
        'the primary syncs before it responds or replicates (appendfsync always); two replicas sync once a second, and each process subscribes at its own server',
      isReplicated: true,
    },
  ],
  catchesUp: true,
  restarts: true,
  notComparable: [
    'It has a single primary: no client can write while it is down or unreachable, and clients hold no state.',
    'A read is a round trip to the server. Replicas read within their process.',
    'Messages that are published while a subscriber is disconnected never reach it. It finds the state on the server, but is not notified.',
    'The last write wins, even if its writer had not seen the earlier one.',
  ],
  available: () => (program === undefined ? 'redis-server is not installed' : packagesMissing()),
  openNode,
  openHub,
}
