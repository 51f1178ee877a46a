/**
 * Starts pairs of nodes at once, each pair in a fleet of its own, and prints how many have met by mDNS. The first
 * argument is the number of pairs. mdns.test.ts runs this in a private network namespace.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { libp2pPlugin } from '../../../packages/libp2p/libp2p.ts'
import { newJoinToken, openNode } from '../../../src/index.ts'

const pairCount = Number(process.argv[2])
/** Only ends a run that would otherwise hang. */
const maxPolls = 2_400

const pairs = await Promise.all(
  Array.from({ length: pairCount }, (_, pair) => {
    const options = {
      memory: true,
      fleet: `pair-${pair}`,
      joinToken: newJoinToken(),
      listen: '/ip4/0.0.0.0/tcp/0',
      plugins: [libp2pPlugin],
      libp2p: { discover: true },
    }
    return Promise.all([openNode(options), openNode(options)])
  }),
)
const countMet = (): number => pairs.filter((pair) => pair.every(({ peers }) => peers.hasConnected)).length
for (let polls = 0; polls < maxPolls && countMet() < pairCount; polls++) await sleep(50)
process.stdout.write(`${countMet()} pairs met`)
await Promise.all(pairs.flat().map((node) => node.close()))
