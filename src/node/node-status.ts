/** The status that a node reports about itself. */
import type { OpeningReport } from '../store/store.ts'
import { listOf, object, oneOf, string, boolean, integer, type Schema, type ValueOf } from '../base/schema.ts'
import { spaceFields } from './api/space-handle.ts'
import { arbiterStatus } from './fleet/checked-arbiter.ts'

export const unreached = {
  ...listOf(object({ address: string, why: string })),
  description: 'Join addresses that lead to no other node at present, and why the last attempt failed.',
}

export const nodeStatus = {
  node: string,
  version: { ...string, description: 'The version of Skein that it runs.' },
  origin: string,
  state: oneOf(
    ['open', 'full', 'failing', 'closed'],
    '`full` or `failing` while the disk refuses writes. Those that have returned are kept in memory, and tried again.',
  ),
  waitingBytes: { ...integer, description: 'Bytes that the disk does not have yet.' },
  addresses: { ...listOf(string), description: 'Where other nodes can dial this one.' },
  listening: { ...listOf(string), description: 'They differ from `addresses` only if the node advertises others.' },
  join: listOf(string),
  unreached,
  opening: { type: 'object', additionalProperties: true } as Schema<OpeningReport>,
  'scrubbed?': object({ atMs: integer, damages: integer }, 'The last time that the files were read back.'),
  'verified?': object(
    { atMs: integer, equal: boolean },
    'The last time that all spaces were compared with all other nodes: see `GET /v1/verify`.',
  ),
  'arbiter?': arbiterStatus,
  'bucket?': object(
    { name: string, requests: integer, 'snapshotMs?': integer },
    'The bucket through which the node exchanges changes, and the requests to it since the start of the node.',
  ),
  spaces: listOf(object(spaceFields)),
}
const status = object(nodeStatus)
export interface NodeStatus extends ValueOf<typeof status> {}
