/** The libp2p host of both systems that use GossipSub: TCP, Noise, Yamux, and every member dialled. */
import { noise } from '@chainsafe/libp2p-noise'
import { yamux } from '@chainsafe/libp2p-yamux'
import { gossipsub, type GossipSub, type GossipsubOpts } from '@libp2p/gossipsub'
import { identify, type Identify } from '@libp2p/identify'
import { tcp } from '@libp2p/tcp'
import { multiaddr, type Multiaddr } from '@multiformats/multiaddr'
import { createLibp2p, type Libp2p } from 'libp2p'
import type { Address, Place } from '../system.ts'

export type Host = Libp2p<{ pubsub: GossipSub; identify: Identify }>

/** The redial delay for a lost peer. libp2p leaves redialling to the application. */
const redialMs = 200
/** The default accepts five new connections a second from one host, and here all nodes are on one host. */
const inboundConnectionThreshold = 10_000
/** By default, peers are distrusted once fifteen of them are on one host, and then receive nothing. */
const scoreParams = { IPColocationFactorWeight: 0 }

function addressOf({ host, port }: Address): Multiaddr {
  return multiaddr(`/ip4/${host}/tcp/${port}`)
}

export async function openHost(place: Place, options: Partial<GossipsubOpts>): Promise<Host> {
  const { listen, advertise, index, members } = place
  const host = await createLibp2p({
    addresses: { listen: [addressOf(listen).toString()], announce: [addressOf(advertise).toString()] },
    transports: [tcp()],
    connectionEncrypters: [noise()],
    streamMuxers: [yamux()],
    connectionManager: { inboundConnectionThreshold },
    services: {
      identify: identify(),
      pubsub: gossipsub({ allowPublishToZeroTopicPeers: true, scoreParams, ...options }),
    },
  })
  for (const member of members.slice(0, index)) keepDialled(host, addressOf(member))
  return host
}

function keepDialled(host: Host, address: Multiaddr): void {
  const dial = (): void => {
    if (host.status !== 'started') return
    host.dial(address).then(
      (connection) => connection.addEventListener('close', () => setTimeout(dial, redialMs)),
      () => setTimeout(dial, redialMs),
    )
  }
  dial()
}
