import { expect, test } from 'vitest'
import { MessageReader, encodeMessageHeader, streamMarkers, type StreamRead } from './message-framing.ts'
import { fc } from '../../test/support/fast-check.ts'

function readAll(bytes: Uint8Array, cuts: readonly number[], messageBytes = 1000): StreamRead[] {
  const reader = new MessageReader(messageBytes)
  const reads: StreamRead[] = []
  let at = 0
  for (const end of [...cuts.map((cut) => cut % (bytes.length + 1)).sort((a, b) => a - b), bytes.length]) {
    reader.read(bytes.subarray(at, end), (read) => reads.push(read) > 0)
    at = end
  }
  return reads
}

test('[K1] messages and markers are reassembled, wherever the stream is split', async () => {
  const item = fc.oneof(fc.uint8Array({ maxLength: 300 }), fc.constantFrom('ping', 'pong', 'bye'))
  await fc.assert(
    fc.property(fc.array(item), fc.array(fc.nat()), (items, cuts) => {
      const parts = items.flatMap((item) =>
        typeof item === 'string'
          ? [encodeMessageHeader(streamMarkers[item])]
          : [encodeMessageHeader(item.length), item],
      )
      const reads = readAll(Buffer.concat(parts), cuts)
      const back = reads.map((read) => (read.kind === 'message' ? Uint8Array.from(read.bytes) : read.kind))
      expect(back).toEqual(items)
    }),
  )
})

test('[K2] a message over the limit is reported once, and nothing after it is read', () => {
  const good = Buffer.concat([encodeMessageHeader(3), Buffer.from('abc')])
  for (const length of [1001, 2 ** 31, 0xffff_fffc]) {
    const reads = readAll(Buffer.concat([good, encodeMessageHeader(length), good, good]), [8, 9, 13])
    expect(reads.map(({ kind }) => kind)).toEqual(['message', 'broken'])
  }
})

test('[K2] a claimed length takes no memory before its bytes arrive', () => {
  const reader = new MessageReader(2 ** 30)
  const before = process.memoryUsage().arrayBuffers
  reader.read(encodeMessageHeader(2 ** 30), () => true)
  reader.read(new Uint8Array(10), () => true)
  expect(process.memoryUsage().arrayBuffers - before).toBeLessThan(2 ** 20)
})
