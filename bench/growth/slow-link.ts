/** What bulk data costs the other traffic on a slow link, and how much of a catch-up is sent twice. */
import * as simulated from '../../test/support/machine/slow-link.test-kit.ts'
import { exactly } from '../harness/measure.ts'
import type { Figure, Outcome, Scenario } from '../harness/scenario.ts'

const pieceBytes = 250_000

function countSimulated(): Promise<Outcome> {
  const cluster = simulated.clusterOf(2)
  cluster.slowLink = simulated.slowLink
  const { sentBytes } = simulated.chatDuring(cluster, simulated.writeFile(cluster, 8, pieceBytes))
  const { receivedBytes, duplicates } = simulated.catchUpUnderLiveWrites(1000, 3)
  const figures: Figure[] = [
    { name: 'a file of 2 MB beside small writes', unit: 'bytes', value: exactly(sentBytes) },
    { name: 'a catch-up of 1 MB under live writes', unit: 'bytes', value: exactly(receivedBytes) },
    { name: 'duplicate pushes during that catch-up', unit: 'copies', value: exactly(duplicates) },
  ]
  return Promise.resolve({ figures })
}

export const simulatedLink: Scenario = {
  name: 'simulated link',
  measures:
    'A file beside small writes, and a catch-up under live writes, between state machines at 2 Mbit/s, where the counts repeat exactly.',
  run: countSimulated,
}
