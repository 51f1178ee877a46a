import { yamux } from '@chainsafe/libp2p-yamux'
import { StreamMessageEvent, type MessageStream, type StreamMuxerFactory } from '@libp2p/interface'
import { expect, test } from 'vitest'
import { FrameWatch, guardMuxer } from './yamux-guard.ts'
import { fc } from '../../test/support/fast-check.ts'

function frame(kind: number, length: number, body = kind === 0 ? length : 0): Uint8Array {
  const bytes = new Uint8Array(12 + body)
  bytes[1] = kind
  new DataView(bytes.buffer).setUint32(8, length)
  return bytes.fill(255, 12)
}

test('[K2] a frame that is too large is detected from its header, wherever the stream is split', async () => {
  const good = fc.oneof(
    fc.nat({ max: 300 }).map((length) => frame(0, length)),
    fc.tuple(fc.constantFrom(1, 2, 3), fc.nat()).map(([kind, length]) => frame(kind, length)),
  )
  await fc.assert(
    fc.property(fc.array(good), fc.array(fc.nat()), fc.boolean(), (frames, cuts, isBad) => {
      const bytes = Buffer.concat([...frames, ...(isBad ? [frame(0, 301, 0)] : [])])
      const watch = new FrameWatch(300)
      let at = 0
      let isFine = true
      for (const end of [...cuts.map((cut) => cut % (bytes.length + 1)).sort((a, b) => a - b), bytes.length]) {
        isFine &&= watch.accepts(bytes.subarray(at, end))
        at = end
      }
      expect(isFine).toBe(!isBad)
    }),
  )
})

/** A connection whose peer sends pings, and reads the responses only on request. */
class PingingConnection extends EventTarget {
  readonly log: unknown = Object.assign(() => {}, { trace() {}, error() {}, newScope: () => this.log })
  queuedFrames = 0
  isAborted = false

  get writableNeedsDrain(): boolean {
    return this.queuedFrames > 0
  }

  send(): boolean {
    this.queuedFrames++
    return false
  }

  abort(): void {
    this.isAborted = true
  }

  read(): void {
    this.queuedFrames = 0
    this.dispatchEvent(new Event('drain'))
  }

  ping(count: number): void {
    const ping = Uint8Array.of(0, 2, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0)
    this.dispatchEvent(new StreamMessageEvent(Buffer.alloc(count * ping.length, ping)))
  }
}

test('[K42] a peer that does not read the responses to its pings is disconnected', () => {
  const flood = (createFactory: () => StreamMuxerFactory, isReading: boolean): PingingConnection => {
    const connection = new PingingConnection()
    createFactory().createStreamMuxer(connection as unknown as MessageStream)
    for (let batch = 0; batch < 10 && !connection.isAborted; batch++) {
      connection.ping(1_000)
      if (isReading) connection.read()
    }
    return connection
  }
  const unguarded = yamux({ enableKeepAlive: false })
  const guarded = guardMuxer(unguarded, 300)
  expect(flood(unguarded, false)).toMatchObject({ isAborted: false, queuedFrames: 10_000 })
  expect(flood(guarded, false).isAborted).toBe(true)
  expect(flood(guarded, true).isAborted).toBe(false)
})
