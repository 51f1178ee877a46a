/** The replication status that a node reports: its schema, and the limits on its size. */
import { boolean, integer, listOf, number, object, oneOf, string } from '../../../base/schema.ts'
import type { Serializable, ValueOf } from '../../../base/schema.ts'
import { latencyHistory } from '../journal/time-series.ts'
import { peerFields } from '../membership/peer-status.ts'

/** The maximum length of each list. A longer list is cut to the items that most need attention. */
export const statusLimits = { nodes: 256, origins: 128, spaces: 50 } as const

const node = object({
  node: string,
  name: string,
  state: peerFields.state,
  reachable: boolean,
  linked: { ...boolean, description: 'Whether this node has a connection to it.' },
  'roundTripMs?': { ...number, description: 'Of the last failure-detector probe over that connection.' },
})

const spaceSummary = object({
  name: string,
  root: { ...string, description: "The first 16 digits of this node's Merkle root." },
  entries: integer,
  peers: { ...integer, description: 'The peers that replicate the space, or may do so.' },
  equal: { ...integer, description: 'The reachable peers whose last digest had this root.' },
  different: { ...integer, description: 'The reachable peers that had the same version vector, but another root.' },
  unreachable: integer,
})

const replica = object({
  node: string,
  'vector?': {
    ...listOf(integer),
    description:
      'The sequence number for each of `origins`. For a peer, this is what it last reported as on its disk; it may have more by now. Absent if it has not reported.',
  },
  'lacks?': { ...integer, description: 'Deltas that some replica has and this one has not confirmed, of all origins.' },
  'reportAgeMs?': number,
  stale: {
    ...boolean,
    description: 'The peer is suspect or unreachable, or its report is missing or older than 10 s.',
  },
  'distant?': {
    ...boolean,
    description:
      'The peer is alive, and is not meant to report to this node: a job of another host, or no neighbour in a fleet of over 32 hosts.',
  },
  'root?': object(
    {
      hash: string,
      ageMs: number,
      verdict: oneOf(
        ['equal', 'different', 'undecided'],
        "Compared with this node's current root. `undecided`: the roots cover different writes.",
      ),
    },
    'The first 16 digits of its Merkle root, from its last digest.',
  ),
})

const clocks = object(
  {
    space: string,
    originCount: integer,
    origins: listOf(
      object({
        origin: string,
        name: { ...string, description: "The node's name, followed by the epoch if the node has several origins." },
        newest: { ...integer, description: 'The highest sequence number that any replica is known to have.' },
      }),
    ),
    replicas: listOf(replica),
  },
  'The version vectors of one space. Absent if there is no space.',
)

const session = object({
  atMs: { ...number, description: 'When it ended.' },
  space: string,
  peer: string,
  step: oneOf(['deltas', 'snapshot-receive', 'snapshot-send']),
  outcome: oneOf(['done', 'lost', 'timeout', 'stopped', 'rejected']),
  deltasIn: integer,
  newDeltas: { ...integer, description: 'The received deltas that this node did not have yet.' },
  keys: { ...listOf(string), description: 'The first few keys that the new deltas changed.' },
  deltasOut: integer,
  cellsIn: integer,
  cellsOut: integer,
  bytesIn: integer,
  bytesOut: integer,
  roundTrips: integer,
  tookMs: number,
})

const history = object(
  {
    fromMs: { ...number, description: 'Ten minutes ago, or when the node started.' },
    intervalMs: integer,
    arrival: {
      ...latencyHistory,
      description: 'From a write on another node until it was applied here. Every delta counts. Includes clock skew.',
    },
    acknowledged: {
      ...latencyHistory,
      description:
        'From a write here until all linked replicas had it on disk. Writes are sampled for 30 s after each request for this status.',
    },
    rates: listOf(object({ atMs: number, changes: integer, conflictsOpened: integer, conflictsClosed: integer })),
    outages: listOf(object({ fromMs: number, 'toMs?': number }, 'A period in which a member was unreachable.')),
  },
  'Measurements over all spaces. Requires permission to read all spaces.',
)

export const replicationStatus = object({
  node: string,
  nowMs: number,
  nodeCount: { ...integer, description: 'The size of the fleet, without nodes that have left or were forgotten.' },
  nodes: { ...listOf(node), description: 'This node, and then its peers.' },
  'unreachable?': object({ count: integer, 'sinceMs?': number }, 'Nodes that are down, or beyond a partition.'),
  relays: listOf(
    object(
      { writer: string, relay: string },
      'A link between two peers, inferred from a delta that crossed it in the last minute.',
    ),
  ),
  spaceCount: integer,
  spaces: listOf(spaceSummary),
  'clocks?': clocks,
  sessions: { ...listOf(session), description: 'The latest anti-entropy sessions and the largest recent ones.' },
  'history?': history,
})

export interface ReplicationStatus extends Serializable<ValueOf<typeof replicationStatus>> {}
