/** Response schemas that several operations share, or from which the types of `FleetView` are derived. */
import {
  listOf,
  number,
  object,
  oneOf,
  string,
  boolean,
  integer,
  anything,
  type FieldsOf,
  type Schema,
  type ValueOf,
} from '../base/schema.ts'
import { peerFields } from '../node/fleet/membership/peer-status.ts'
import { nodeStatus, type NodeStatus } from '../node/status.ts'
import { latencies } from '../node/fleet/monitoring/write-latency.ts'
import type { EntryChanged, WatchGap } from '../node/watch/watch.ts'
import { dot } from '../crdt/entry-version.ts'

export const peer = object({
  ...peerFields,
  'address?': string,
  'lastSeenAgoMs?': { ...number, description: 'Time since its last message.' },
  missing: object(
    { locally: integer, onPeer: integer },
    'Known missing changes: `locally` those that only the peer has, `onPeer` those that only this node has.',
  ),
  queueBytes: { ...integer, description: 'Bytes queued for it.' },
  'pruning?': {
    ...string,
    description: 'How long its missing changes have blocked log pruning. Absent if they block none.',
  },
})

export const verdict = object({
  space: string,
  root: string,
  rows: oneOf(
    ['intact', 'repaired', 'damaged', 'unread'],
    "Whether this node's entries on disk match its root. `unread`: the check did not end, as on a full disk.",
  ),
  damagedKeys: { ...listOf(string), description: 'The stored entries that fail until they are repaired.' },
  peers: listOf(
    object({
      node: string,
      verdict: oneOf(
        ['equal', 'different', 'undecided', 'unreachable', 'name_collision'],
        '`undecided`: the peer has applied other writes than this node, so their roots cannot match yet.',
      ),
      'root?': string,
      keys: { ...listOf(string), description: 'The keys that are known to differ.' },
    }),
  ),
})

export const session = object({
  space: string,
  peer: string,
  outcome: oneOf(['equal', 'synced', 'failed']),
  deltas: integer,
  cells: integer,
  sizeBytes: integer,
})

const coreView = object({
  ...nodeStatus,
  name: { ...string, description: "The node's name: `--name`, or else its host name." },
  'socket?': { ...string, description: "The path of the node's socket. Only a caller with `admin` sees it." },
  latency: latencies,
  peers: listOf(peer),
  fleet: object({
    gaps: integer,
    lagMs: number,
    queueBytes: integer,
    'resuming?': { ...boolean, description: 'The node has restarted, and is fetching what it missed.' },
  }),
})
/** `loadRegistry` adds the `statusFields` of the plugins. */
export const nodeView = coreView as Schema<NodeStatus & ValueOf<typeof coreView>>

export const reached = object({ met: boolean, reached: listOf(string), missing: listOf(string) })

/** The fields of every write response. */
export const writeResponseFields = {
  version: { ...string, description: 'A causal token of this write.' },
  durable: { ...boolean, description: 'The write is as durable as requested.' },
  changed: { ...boolean, description: 'False if the write changed nothing.' },
  'withoutTurn?': {
    ...boolean,
    description: 'For a conditional write: true if it went ahead without its turn.',
  },
  'replayed?': {
    ...boolean,
    description: 'The response was replayed from an earlier request with the same `Idempotency-Key`.',
  },
  'reached?': reached,
}

export const historyFields = {
  dot,
  at: integer,
  agent: string,
  'reason?': string,
  cleared: boolean,
  'purged?': boolean,
  'picked?': boolean,
  changes: listOf(
    object({ type: string, path: anything, 'value?': anything, 'expired?': boolean, supersedes: listOf(dot) }),
  ),
  'replaced?': {
    ...listOf(object({ type: string, path: anything, value: anything, agent: string, at: integer })),
    description: 'The values that the change overwrote or deleted, oldest first, with their authors.',
  },
  'partial?': { ...boolean, description: '`replaced` lacks values that were too large, purged or not kept.' },
}

const entryChanged = object({
  kind: oneOf(['change']),
  space: string,
  key: string,
  'type?': { ...string, description: 'Absent if the entry was deleted.' },
  deleted: boolean,
  agent: string,
  'reason?': string,
  at: { ...integer, description: 'The time of the write, in milliseconds.' },
  dot,
  local: { ...boolean, description: 'Written through this node, not received from a peer.' },
  conflict: { ...boolean, description: 'The entry now has concurrent writes, or is involved in an open conflict.' },
  token: { ...string, description: 'A watch with this as `since` resumes after the change.' },
  'value?': { ...anything, description: 'With `values`: the value of the entry when the event was delivered.' },
} satisfies FieldsOf<EntryChanged>)

const watchGap = object(
  {
    kind: oneOf(['gap']),
    space: string,
    cause: oneOf(['slow', 'pruned', 'restored']),
    token: { ...string, description: 'Where to resume. Unless the cause is `slow`, read the entries again.' },
  } satisfies FieldsOf<WatchGap>,
  'Changes are missing from the watch.',
)

export const watchEvent: Schema = { anyOf: [entryChanged, watchGap] }
