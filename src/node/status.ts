/** The status that a node reports about itself. */
import type { OpeningReport } from '../store/store-interface.ts'
import { listOf, object, oneOf, string, boolean, integer, type Schema, type ValueOf } from '../base/schema.ts'
import { spaceFields } from './api/space-handle.ts'
import { diskStatus } from './storage/disk-guard.ts'

export const unreachableSeeds = {
  ...listOf(object({ address: string, reason: string })),
  description: 'Join addresses that currently lead to no peer, with the reason why the last attempt failed.',
}

export const membership = object({
  state: oneOf(
    ['waiting', 'refused', 'catching-up', 'member', 'evicted'],
    'Only a `member` is ready. `waiting`: no seed has answered. `refused`: the fleet does not admit the node. `catching-up`: it is fetching the data for the first time. `evicted`: it has stopped serving.',
  ),
  'reason?': { ...string, description: 'Why the node is not a member.' },
  'progress?': {
    ...object({
      receivedBytes: integer,
      totalBytes: { ...integer, description: 'An estimate, from the share of the cells that has arrived.' },
      'remainingMs?': { ...integer, description: 'The estimated time until all data has arrived. Merging follows.' },
      'mergedPercent?': { ...integer, description: 'Present once all data has arrived.' },
    }),
    description: 'How far a large first catch-up is.',
  },
})

export const nodeStatus = {
  node: string,
  version: { ...string, description: 'The Skein version that the node runs.' },
  origin: string,
  state: oneOf(
    ['open', 'full', 'failing', 'closed'],
    '`full` or `failing` while the node rejects writes. A `full` node accepts deletions for as long as its reserve lasts.',
  ),
  'disk?': diskStatus,
  waitingBytes: { ...integer, description: 'Bytes that have not been written to disk yet.' },
  addresses: { ...listOf(string), description: 'Where other nodes can dial this one.' },
  listening: {
    ...listOf(string),
    description: 'The bound addresses. They differ from `addresses` only if the node advertises others.',
  },
  join: listOf(string),
  unreachableSeeds,
  membership,
  'lastMember?': { ...boolean, description: 'All other members have left or were forgotten.' },
  opening: { type: 'object', additionalProperties: true } as Schema<OpeningReport>,
  'lastScrub?': object({ atMs: integer, damages: integer }, 'The most recent scrub of the store.'),
  'checking?': object(
    { entries: integer, total: integer },
    'How many entries a running `verify` or backup has checked.',
  ),
  'verified?': object(
    { atMs: integer, equal: boolean },
    'The most recent comparison of all spaces with all peers; see `GET /v1/verify`.',
  ),
  spaces: listOf(object(spaceFields)),
}
const status = object(nodeStatus)
/** Each feature adds the types of its `nodeStatus` here, by declaration merging. */
export interface NodeStatus extends ValueOf<typeof status> {}
