/** Peers of another protocol version. */
import { expect, test } from 'vitest'
import { encodeValue } from '../../../base/encoding/encode-value.ts'
import type { Opened } from '../../../transport/transport-interface.ts'
import { openWsTransport } from '../../../transport/ws.ts'
import { decodePacket, protocolVersion } from '../../../wire/codec.ts'
import type { Frame } from '../../../wire/frame-types.ts'
import { openNode } from '../../../open/open.ts'

const version1Packets = [encodeValue([0, 1, { unknown: true }]), encodeValue([2, ['notes', 1]])]
const olderReason = /(.+) uses protocol version 1, .* Upgrade \1/

/** A peer that sends these packets on every link. `received` resolves when the first link has closed. */
function playBack(packets: readonly Uint8Array[]): { opened: Opened; received: Promise<readonly Frame[]> } {
  const { promise: received, resolve } = Promise.withResolvers<readonly Frame[]>()
  const opened: Opened = (connection) => {
    const frames: Frame[] = []
    for (const packet of packets) connection.send(packet)
    return {
      message: (bytes) => void frames.push(...decodePacket(bytes).frames),
      drained: () => undefined,
      closed: () => resolve(frames),
    }
  }
  return { opened, received }
}

test.each([
  ['an earlier', version1Packets, olderReason],
  [
    'a later',
    [encodeValue([0, protocolVersion + 1, { unknown: true }])],
    /uses protocol version 3, .* Upgrade [0-9a-f]+$/,
  ],
])(
  '[P4] a peer of %s protocol version learns why it is rejected, gets no data and changes nothing',
  async (_, packets, reason) => {
    const faults: unknown[] = []
    const observer = { fault: (fault: unknown) => void faults.push(fault) }
    await using node = await openNode({ memory: true, listen: 'ws://127.0.0.1:0', observer })
    await node.space('private').register('k').set('secret').durable
    await using transport = openWsTransport()
    const { opened, received } = playBack(packets)
    await transport.dial(node.status().addresses[0] as string, opened, new AbortController().signal)
    const text = expect.stringMatching(reason) as string
    expect(await received).toMatchObject([{ kind: 'hello' }, { kind: 'reject', code: 'version', reason: text }])
    expect(faults).toMatchObject([{ code: 'version', message: text }])
    expect([node.peers.list(), node.status().spaces.map(({ name }) => name)]).toEqual([[], ['private']])
  },
)

test('[P4] a node whose seed has an earlier protocol version does not join, and reports the reason', async () => {
  await using seed = openWsTransport({ listen: ['ws://127.0.0.1:0'] })
  await seed.listen(playBack(version1Packets).opened)
  await using node = await openNode({ memory: true, join: seed.addresses, joinTimeoutMs: 0, observer: {} })
  await expect.poll(() => node.status().unreachableSeeds[0]?.reason).toMatch(olderReason)
  await expect(node.firstCatchUp.whenJoined(1)).rejects.toThrow(olderReason)
  expect([node.peers.list(), node.status().spaces]).toEqual([[], []])
})
