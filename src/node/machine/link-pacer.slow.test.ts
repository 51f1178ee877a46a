import { describe, expect, test } from 'vitest'
import {
  catchUpUnderLiveWrites,
  chatDuring,
  chatLagMs,
  clusterOf,
  has,
  put,
  slowLink,
  timeUntil,
  writeFile,
} from '../../../test/support/machine/slow-link.test-kit.ts'
import { limits } from '../../base/limits.ts'
import { decodePacket, encodePacket } from '../../wire/codec.ts'
import { compressPacket } from '../../wire/compression.ts'
import type { Fragment, Frame, SpaceId } from '../../wire/frame-types.ts'
import { firstRollCallSeq } from './input-output.ts'
import { LinkPacer, Reassembly } from './link-pacer.ts'

describe('on a slow link', () => {
  test.each([
    ['a few large pushes', 3, 250_000],
    ['more large values than the queue holds', 8, 250_000],
    ['many small values', 1000, 1000],
  ])('[G22] %s delay a small write little, fill the link, and are sent once', (_name, pieces, pieceBytes) => {
    const cluster = clusterOf(2)
    cluster.slowLink = slowLink
    const quietMs = chatLagMs(cluster)
    const { medianLagMs, tookMs, sentBytes } = chatDuring(cluster, writeFile(cluster, pieces, pieceBytes))
    expect(medianLagMs).toBeLessThan(3 * quietMs)
    expect(tookMs).toBeLessThan((1200 * pieces * pieceBytes) / slowLink.bytesPerSecond)
    expect(sentBytes).toBeLessThan(1.15 * pieces * pieceBytes)
    expect(cluster.faults()).toEqual([])
  })

  test('[G22] a snapshot delays a small write little', () => {
    const cluster = clusterOf(2)
    cluster.partition(1)
    for (let piece = 0; piece < 8; piece++) put(cluster, 0, 'archive', `piece/${piece}`, 200_000)
    cluster.slowLink = slowLink
    cluster.heal(1)
    timeUntil(cluster, () => cluster.machines[1]?.replica.find('archive')?.target !== undefined)
    const { medianLagMs } = chatDuring(cluster, () => has(cluster, 1, 'archive', 'piece/7'))
    expect(medianLagMs).toBeLessThan(3 * slowLink.delayMs)
  })

  test('a snapshot does not start over while a large chunk is arriving', () => {
    const cluster = clusterOf(2)
    cluster.partition(1)
    for (let piece = 0; piece < 5; piece++) put(cluster, 0, 'archive', `piece/${piece}`, 250_000)
    cluster.slowLink = { ...slowLink, bytesPerSecond: 30_000 }
    cluster.heal(1)
    timeUntil(cluster, () => has(cluster, 1, 'archive', 'piece/4'))
    expect(cluster.receivedBytes.get(1)).toBeLessThan(1.15 * 5 * 250_000)
  })

  test('[G22] the window follows a link that becomes slower and longer', () => {
    const cluster = clusterOf(2)
    timeUntil(cluster, writeFile(cluster, 2, 200_000))
    cluster.slowLink = slowLink
    const { medianLagMs, tookMs } = chatDuring(cluster, writeFile(cluster, 12, 250_000))
    expect(medianLagMs).toBeLessThan(3 * slowLink.delayMs)
    expect(tookMs).toBeLessThan(1.3 * 12_000)
  })

  test.each([2, 3] as const)(
    '[G23] a node that catches up gets live writes about once, among %i nodes',
    { tags: 'nightly' },
    (nodes) => {
      const { writtenBytes, receivedBytes } = catchUpUnderLiveWrites(1000, nodes)
      expect(receivedBytes).toBeLessThan(1.15 * writtenBytes)
    },
  )

  test('a node that leaves first sends the deltas that were waiting', () => {
    const cluster = clusterOf(2)
    cluster.slowLink = slowLink
    const hasArrived = writeFile(cluster, 3, 200_000)
    cluster.feed(0, { kind: 'leave' })
    cluster.stopped.set(0, [])
    cluster.advanceMs(3000)
    expect(hasArrived()).toBe(true)
  })
})

test('[G22] a fast link stays full while the nodes pause for irregular times', () => {
  const cluster = clusterOf(2)
  cluster.slowLink = { bytesPerSecond: 100_000_000, delayMs: 0 }
  const hasArrived = writeFile(cluster, 12, 250_000)
  let turns = 0
  for (; !hasArrived() && turns < 1000; turns++) {
    const pauseMs = [1, 1, 150, 40, 200, 90, 120][turns % 7] as number
    cluster.advanceMs(pauseMs, pauseMs)
  }
  expect(turns).toBeLessThan(50)
})

describe('[G8] a fragment cannot multiply the limits of a packet', () => {
  const fragmentOf = (bytes: Uint8Array): Fragment => ({
    kind: 'fragment',
    space: files,
    isLast: true,
    packet: 1,
    offset: 0,
    bytes,
  })
  const marks = encodePacket(Array.from({ length: 300 }, (_, seq) => ({ kind: 'mark', isEcho: true, seq: seq % 9 })))

  test.each<[string, () => Uint8Array]>([
    ['beside another', () => encodePacket([fragmentOf(marks), fragmentOf(marks)])],
    ['in a compressed packet', () => compressPacket(encodePacket([fragmentOf(marks)]))],
    ['inside another', () => encodePacket([fragmentOf(encodePacket([fragmentOf(marks)]))])],
  ])('%s', (_name, packet) => {
    const cluster = clusterOf(2)
    const [peer] = cluster.machines[0]?.links.peers ?? []
    cluster.feed(0, { kind: 'message', link: peer?.link ?? 0, bytes: packet() })
    expect(cluster.faults()).toEqual(['0 protocol'])
  })
})

const spaceAt = (index: number): SpaceId => index.toString(16).padStart(16, '0') as SpaceId
const files = spaceAt(0)

function chunkOf(space: SpaceId, sizeBytes: number): Frame {
  return { kind: 'snapshot-chunk', space, session: 1, seq: 1, cells: new Uint8Array(sizeBytes).fill(7), last: false }
}

/** A pacer, and a receiver that echoes its marks when told to. */
class PacedLink {
  readonly arrived: Frame[] = []
  readonly marks: number[] = []
  readonly pacer: LinkPacer
  readonly #fragments = new Reassembly()

  constructor(isPacing: boolean = true) {
    this.pacer = new LinkPacer(isPacing, (bytes) => this.#receive(bytes))
  }

  send(...frames: Frame[]): void {
    for (const frame of frames) this.pacer.send(encodePacket([frame]), this.pacer.laneOf(frame, false), 0)
  }

  echoAll(): void {
    for (let seq = this.marks.shift(); seq !== undefined; seq = this.marks.shift()) this.pacer.echoed(seq, 0)
  }

  #receive(bytes: Uint8Array | undefined): void {
    for (const frame of bytes === undefined ? [] : decodePacket(bytes).frames) {
      if (frame.kind === 'mark') this.marks.push(frame.seq)
      else if (frame.kind === 'fragment') this.#receive(this.#fragments.add(frame))
      else this.arrived.push(frame)
    }
  }
}

test('[G22] frames of one space and roll calls follow the bulk, while probes, channels and other spaces overtake it', () => {
  const link = new PacedLink()
  const following: Frame[] = [
    chunkOf(files, 200_000),
    { kind: 'ihave', space: files, dots: [] },
    { kind: 'ping', seq: firstRollCallSeq, updates: [] },
  ]
  const overtaking: Frame[] = [
    { kind: 'ping', seq: 1, updates: [] },
    { kind: 'channel', channel: 'turns', body: new Uint8Array(1) },
    { kind: 'ihave', space: spaceAt(1), dots: [] },
  ]
  link.send(...following, ...overtaking)
  expect(link.arrived).toEqual(overtaking)
  link.echoAll()
  expect(link.arrived.slice(3).map(({ kind }) => kind)).toEqual(following.map(({ kind }) => kind))
  expect([link.pacer.waitingBytes, link.pacer.wakeAt]).toEqual([0, Infinity])
})

test('the packets of more spaces than the receiver joins at a time all arrive', () => {
  const link = new PacedLink()
  for (let index = 0; index < 18; index++) link.send(chunkOf(spaceAt(index % 9), 70_000 + 9000 * index))
  link.echoAll()
  expect(link.arrived).toHaveLength(18)
})

test('a lost echo does not block the link', () => {
  const link = new PacedLink()
  link.send(chunkOf(files, 200_000))
  link.marks.length = 0
  link.pacer.timer(link.pacer.wakeAt)
  link.echoAll()
  expect(link.arrived).toHaveLength(1)
})

test('a peer that has not announced pacing gets whole packets at once, and no marks', () => {
  const link = new PacedLink(false)
  link.send(chunkOf(files, 900_000))
  expect([link.arrived.length, link.marks]).toEqual([1, []])
})

test.each<[string, readonly Partial<Fragment>[]]>([
  ['has a gap', [{}, { offset: 2000, isLast: true }]],
  ['mixes two packets', [{}, { offset: 1000, packet: 2, isLast: true }]],
  ['has a tiny fragment', [{ bytes: new Uint8Array(1) }, { offset: 1, isLast: true }]],
  ['is too large', [{}, { offset: 1000, bytes: new Uint8Array(limits.packetBytes), isLast: true }]],
  [
    'was displaced by four others',
    [...[0, 1, 2, 3, 4].map((at) => ({ space: spaceAt(at) })), { offset: 1000, isLast: true }],
  ],
])('[G8] a packet that %s is dropped', (_name, fragments) => {
  const reassembly = new Reassembly()
  const first: Fragment = {
    kind: 'fragment',
    space: files,
    isLast: false,
    packet: 1,
    offset: 0,
    bytes: new Uint8Array(1000),
  }
  expect(fragments.flatMap((fragment) => reassembly.add({ ...first, ...fragment }) ?? [])).toEqual([])
})
