import { expect, test } from 'vitest'
import { address, MemoryBucket } from '../../../../test/support/bucket-fleet.test-kit.ts'
import { prng } from '../../../base/prng.ts'
import { protocol } from '../../../wire/hello-and-membership-frames.ts'
import type { NodeId, SpaceId } from '../../../wire/frame-types.ts'
import type { BucketInput, BucketOutput } from './input-output.ts'
import { BucketPeer } from './peer.ts'

test('a snapshot that the node does not deliver times out on time, even while a request to the bucket hangs', () => {
  const bucket = new MemoryBucket()
  const fleet = 'aa'.repeat(8)
  const config = { address, fleet, random: prng(1), isHost: true, corrupt: new Set<string>(), maxBytes: Infinity }
  const peer = new BucketPeer({ ...config, holds: () => true })
  const nowMs = 1_800_000_000_000
  const feed = (input: BucketInput): readonly BucketOutput[] =>
    peer.handle(input, nowMs).flatMap((output) => {
      if (output.kind !== 'requests') return [output]
      const responses = output.requests.map((request) => bucket.answer(request, nowMs))
      return feed({ kind: 'responses', task: output.task, responses, storeMs: nowMs })
    })
  const [node, space] = ['01'.repeat(8) as NodeId, '02'.repeat(8) as SpaceId]
  feed({ kind: 'open' })
  feed({
    kind: 'frames',
    frames: [
      { kind: 'hello', ...protocol, fleet, node, epoch: '03'.repeat(8), nowMs, address: '' },
      { kind: 'spaces', spaces: [{ id: space, name: 's', generation: 1 }] },
      { kind: 'vector', space, entries: [], form: 'full', wantsReply: false },
    ],
  })
  // A purge makes the peer request a snapshot from the node.
  expect(feed({ kind: 'purge' })).toContainEqual({
    kind: 'frames',
    frames: [expect.objectContaining({ kind: 'snapshot-request' })],
  })
  // The next poll gets no response.
  expect(peer.handle({ kind: 'timer' }, peer.wakeAt)).toMatchObject([{ kind: 'requests' }])
  expect(peer.wakeAt).toBe(nowMs + 120_000)
  peer.handle({ kind: 'timer' }, peer.wakeAt)
  expect(peer.wakeAt).toBe(Infinity)
})
