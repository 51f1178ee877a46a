/** A key-value bucket of JetStream with three replicas, for the coordination suite. The client has its default timeouts. */
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { JetStreamApiCodes, JetStreamApiError, jetstream, jetstreamManager } from '@nats-io/jetstream'
import { Kvm, type KV } from '@nats-io/kv'
import { connect } from '@nats-io/transport-node'
import {
  freePorts,
  hosts,
  hostsFrom,
  Servers,
  spawnServer,
  type Deployment,
  type SwapOutcome,
} from '../../coordination/deployment.ts'
import { retryWhileStarting } from './program.ts'

const bucket = 'entries'
/** While the servers elect a leader, they leave requests unanswered. Only the setup uses this timeout. */
const setup = { timeout: 1000 }

interface JetStreamDeployment extends Deployment {
  /** Opens the bucket for direct gets, which any replica may answer. */
  openBucket(stack: AsyncDisposableStack, host: number): Promise<KV>
}

export async function startJetStream(dir: string, isSynced = false): Promise<JetStreamDeployment> {
  const config = join(dir, 'nats.conf')
  writeFileSync(config, isSynced ? 'jetstream { sync_interval: always }\n' : 'jetstream {}\n')
  const servers = await Servers.open()
  const clientPorts = await freePorts()
  const routeOf = (host: number): string => `127.0.0.1:${servers.shaper.ports[host]}`
  const connectFrom = (host: number) =>
    connect({
      servers: hostsFrom(host).map((at) => `127.0.0.1:${clientPorts[at]}`),
      noRandomize: true,
      ignoreClusterUpdates: true,
      maxReconnectAttempts: -1,
      reconnectTimeWait: 100,
    })
  const deployment: JetStreamDeployment = {
    name: 'JetStream',
    servers,
    async start(host) {
      const home = join(dir, `nats-${host}`)
      mkdirSync(home, { recursive: true })
      const flags = {
        config,
        name: String(host),
        store_dir: home,
        log: join(home, 'log'),
        addr: '127.0.0.1',
        port: String(clientPorts[host]),
        cluster_name: 'bench',
        cluster: `nats://127.0.0.1:${servers.ports[host]}`,
        cluster_advertise: routeOf(host),
        routes: hosts.map((at) => `nats://${routeOf(at)}`).join(),
      }
      const args = Object.entries(flags).flatMap(([flag, value]) => [`--${flag}`, value])
      await servers.adopt(host, spawnServer('nats-server', ['--jetstream', ...args]))
      await retryWhileStarting(async () => (await connect({ port: clientPorts[host] as number })).close())
    },
    async settled() {
      await using connection = await connectFrom(0)
      return await retryWhileStarting(async () => {
        const { cluster } = await (await jetstreamManager(connection, setup)).streams.info(`KV_${bucket}`)
        const followers = cluster?.replicas?.filter(({ current, active }) => current && active < 1e9) ?? []
        if (!cluster?.leader || followers.length < hosts.length - 1) throw new Error('a replica is behind')
        return Number(cluster.leader)
      })
    },
    async openBucket(stack, host) {
      const connection = stack.adopt(await connectFrom(host), (opened) => opened.close())
      return new Kvm(connection).open(bucket, { allow_direct: true })
    },
    async connect(host) {
      const connection = await connectFrom(host)
      const entries = await new Kvm(connection).open(bucket)
      return {
        async get(key) {
          const entry = await entries.get(key)
          return { value: entry?.json<number>(), swap: (value) => swap(entries, key, value, entry?.revision ?? 0) }
        },
        create: (key, value) => swap(entries, key, value, 0),
        [Symbol.asyncDispose]: () => connection.close(),
      }
    },
    [Symbol.asyncDispose]: () => servers[Symbol.asyncDispose](),
  }
  for (const host of hosts) await deployment.start(host)
  await using connection = await connectFrom(0)
  const buckets = new Kvm(jetstream(connection, setup))
  await retryWhileStarting(() => buckets.create(bucket, { history: 1, replicas: hosts.length }))
  return deployment
}

/** This is the client's `update`, which does not accept the revision 0 of an absent key. */
async function swap(entries: KV, key: string, value: number, previousSeq: number): Promise<SwapOutcome> {
  try {
    await entries.put(key, String(value), { previousSeq })
    return 'inTurn'
  } catch (error) {
    const { StreamWrongLastSequence, StreamWrongLastSequenceUnknown } = JetStreamApiCodes
    const code = error instanceof JetStreamApiError ? error.code : undefined
    if (code === StreamWrongLastSequence || code === StreamWrongLastSequenceUnknown) return 'rejected'
    throw error
  }
}
