import { describe, expect, test } from 'vitest'
import { toHex } from '../base/encoding/bytes.ts'
import { register } from '../crdt/types/register.ts'
import type { Frame, NodeId, SpaceId } from '../wire/frame-types.ts'
import { Fleet, differences, type Member } from '../../test/support/anti-entropy/fleet.test-kit.ts'
import { maxPeerBackoffs, PeerBackoff } from './peer-backoff.ts'

const [node, space] = ['aaaaaaaaaaaaaaaa' as NodeId, 'bbbbbbbbbbbbbbbb' as SpaceId]

/**
 * `a` has what `honest` has. `silent` claims to have more, which no log has any more, and never sends frames of these
 * kinds.
 */
function besideSilent(kept: readonly Frame['kind'][], limits = {}): [Fleet, Member, Member, Member] {
  const fleet = new Fleet({ members: 3, limits })
  const [a, honest, silent] = fleet.members as readonly [Member, Member, Member]
  fleet.link(a, honest)
  honest.write('k', register, 'set', { value: 0 })
  fleet.pass(3000)
  for (let i = 0; i < 5; i++) silent.write('s', register, 'set', { value: i })
  silent.prune()
  fleet.filter = ({ from, frame }) => from !== silent.node || !kept.includes(frame.kind)
  fleet.link(a, silent)
  fleet.sendDigest(silent, a)
  fleet.settle()
  return [fleet, a, honest, silent]
}

/** Counts the seconds in which `a` is behind by more than a few writes, while `honest` writes once a second. */
function behind(
  fleet: Fleet,
  a: Member,
  honest: Member,
  silent: Member,
  seconds: number,
  also: () => void = () => undefined,
): number {
  let late = 0
  for (let second = 1; second <= seconds; second++) {
    honest.write('k', register, 'set', { value: second })
    const before = a.read('k', register) as number
    if (before < second - 4) late++
    // `silent` sends digests more often than any other peer, so that it is asked.
    for (let digests = 3; digests > 0; digests--) {
      fleet.sendDigest(silent, a)
      also()
      fleet.pass(333)
    }
  }
  return late
}

describe('an unresponsive peer', () => {
  test('[AE16] delays a space by no more than a few rounds', () => {
    const [fleet, a, honest] = besideSilent(['snapshot-begin', 'snapshot-chunk', 'snapshot-ack'])
    expect(a.space.catchingUp || fleet.frames('snapshot-request').length > 0).toBe(true)
    honest.write('k', register, 'set', { value: 'honest' })
    fleet.pass(10_000)
    expect(a.read('k', register)).toBe('honest')
    expect(toHex(a.space.history.contextDigest())).toBe(toHex(honest.space.history.contextDigest()))
  })

  test.each([
    ['with nothing but digests', ['vector', 'deltas', 'snapshot-begin', 'snapshot-chunk', 'snapshot-ack']],
    ['before an offer', ['snapshot-begin', 'snapshot-chunk', 'snapshot-ack']],
    ['after an offer', ['snapshot-chunk', 'snapshot-ack']],
  ] as const)('[AE16] delays a space less and less, however often it sends digests: %s', (_, kept) => {
    const [fleet, a, honest, silent] = besideSilent(kept)
    expect(behind(fleet, a, honest, silent, 100)).toBeLessThan(30)
    expect(behind(fleet, a, honest, silent, 300)).toBeLessThan(60)
  })

  test('[AE16] gains no time by sending requests', () => {
    const [fleet, a, honest, silent] = besideSilent([
      'vector',
      'deltas',
      'snapshot-begin',
      'snapshot-chunk',
      'snapshot-ack',
    ])
    // `silent` only sends requests, and `honest` receives no digests that would make it ask.
    fleet.filter = ({ from, to, frame }) =>
      frame.kind === 'digest' ? to === a.node : from === a.node || from === honest.node
    const entries = [{ origin: silent.replica.origin, seq: 5 }]
    fleet.pass(20_000)
    const question = { kind: 'vector', space: a.space.id, entries, form: 'full', wantsReply: true } as const
    const ask = (): void => {
      a.sync.handle(silent.node, question, fleet.nowMs)
      fleet.collect(a)
    }
    expect(behind(fleet, a, honest, silent, 100, ask)).toBeLessThan(30)
  })

  test('[AE16] gains no more time by keepalives than a peer may take to read a space', () => {
    const [fleet, a, honest, silent] = besideSilent(['snapshot-begin', 'snapshot-chunk'], { scanTimeoutMs: 20_000 })
    const { session } = fleet.frames('snapshot-request').at(-1) as { session: number }
    const sign = { kind: 'snapshot-ack', space: a.space.id, session, seq: 0, stop: false } as const
    for (let second = 0; second < 25; second++) {
      a.sync.handle(silent.node, sign, fleet.nowMs)
      fleet.sendDigest(honest, a)
      fleet.pass(1000)
    }
    const [first] = a.reports.filter(({ step }) => step === 'snapshot-receive')
    expect([first?.outcome, Math.floor((first?.tookMs ?? 0) / 2000)]).toEqual(['timeout', 10])
    honest.write('k', register, 'set', { value: 1 })
    fleet.pass(4000)
    expect(a.read('k', register)).toBe(1)
  })

  test('[AE16] is asked after all if the preferred peers are catching up themselves', () => {
    const [fleet, a, honest, silent] = besideSilent(['snapshot-begin', 'snapshot-chunk', 'snapshot-ack'])
    behind(fleet, a, honest, silent, 60)
    const { frame: digest } = fleet.sent.findLast(
      ({ from, to, frame }) => from === honest.node && to === a.node && frame.kind === 'digest',
    ) as { frame: Frame }
    fleet.filter = ({ from, frame }) => from !== honest.node || frame.kind !== 'digest'
    a.sync.handle(honest.node, { ...digest, catchingUp: true } as Frame, fleet.nowMs)
    fleet.sendDigest(silent, a)
    fleet.pass(5000)
    expect(a.read('s', register)).toBe(4)
  })

  test('[AE14] is asked for deltas as soon as it responds again, although each side has a peer that it prefers', () => {
    const fleet = new Fleet({ members: 4 })
    const [a, b, c] = fleet.members as readonly [Member, Member, Member]
    const isLeft = (member: NodeId): boolean => member === a.node || member === b.node
    fleet.linkAll()
    for (const member of [a, c]) member.write(member.node, register, 'set', { value: 1 })
    // A pending `synced` makes all nodes send digests.
    const compareFor = (seconds: number): void => {
      for (let left = seconds; left > 0; left--) {
        for (const from of fleet.members) for (const to of fleet.members) fleet.sendDigest(from, to)
        fleet.pass(1000)
      }
    }
    fleet.filter = ({ from, to, frame }) => frame.kind === 'digest' || isLeft(from) === isLeft(to)
    compareFor(100)
    fleet.filter = () => true
    compareFor(15)
    expect(differences(fleet)).toEqual([])
  })

  test('[AE16] is retried if there is no other peer, and its response is accepted', () => {
    const [fleet, a, honest, silent] = besideSilent(['snapshot-begin', 'snapshot-chunk', 'snapshot-ack'])
    fleet.unlink(a, honest)
    fleet.pass(100_000)
    expect(fleet.frames('snapshot-request').length).toBeGreaterThan(3)
    fleet.filter = () => true
    fleet.pass(40_000)
    expect(a.read('s', register)).toBe(4)
    fleet.link(a, honest)
    fleet.pass(5000)
    expect(differences(fleet, [a, honest, silent])).toEqual([])
  })
})

describe('a peer that disconnected', () => {
  test('[AE16] is not waited for while the disk stores what it had sent', () => {
    const fleet = new Fleet({ members: 3, limits: { bootstrapSiblings: 0, cellBytes: 100 } })
    const [a, giver, other] = fleet.members as readonly [Member, Member, Member]
    for (let i = 0; i < 10; i++) giver.write(`k${i}`, register, 'set', { value: i })
    fleet.link(giver, other)
    fleet.pass(3000)
    // Rows of the snapshot still go to the disk, and no peer is left to receive their acknowledgement.
    fleet.filter = ({ to, frame }) => to !== a.node || frame.kind !== 'snapshot-chunk' || frame.seq < 3
    fleet.link(a, giver)
    fleet.commits = false
    fleet.sendDigest(giver, a)
    fleet.settle()
    expect(fleet.sent.filter(({ to, frame }) => to === a.node && frame.kind === 'snapshot-chunk').length).toBe(2)
    fleet.drop(giver.node)
    fleet.commits = true
    fleet.filter = () => true
    fleet.link(a, other)
    fleet.pass(20_000)
    expect(a.space.catchingUp).toBe(false)
    expect(a.read('k9', register)).toBe(9)
  })
})

describe('a peer that reads for a long time', () => {
  test.each([
    ['is waited for if it sends keepalives', 1000, ['done']],
    ['times out without keepalives', 60_000, ['timeout']],
  ])('[AE16] %s', (_, keepaliveMs, outcomes) => {
    const fleet = new Fleet({ members: 2, limits: { keepaliveMs, bootstrapSiblings: 0 } })
    fleet.linkAll()
    const [a, b] = fleet.members as readonly [Member, Member]
    b.write('k', register, 'set', { value: 1 })
    // Its store takes no batch, so there is no stored state to read.
    fleet.commits = false
    fleet.sendDigest(b, a)
    fleet.pass(8500)
    fleet.commits = true
    fleet.pass(5000)
    const received = a.reports.filter(({ step }) => step === 'snapshot-receive')
    expect(received.map(({ outcome }) => outcome)).toEqual(outcomes)
    expect(a.read('k', register)).toBe(1)
  })
})

describe('peer backoff', () => {
  test('[AE16] doubles with each failure up to a limit, and each response cancels one failure', () => {
    const backoff = new PeerBackoff(100_000)
    expect(backoff.isBackedOff(node, space, 0)).toBe(false)
    backoff.failed(node, space, 1000, 0)
    expect([1999, 2000].map((ms) => backoff.isBackedOff(node, space, ms))).toEqual([true, false])
    backoff.failed(node, space, 1000, 0)
    expect([3999, 4000].map((ms) => backoff.isBackedOff(node, space, ms))).toEqual([true, false])
    for (let i = 0; i < 60; i++) backoff.failed(node, space, 1000, 0)
    expect([99_999, 100_000].map((ms) => backoff.isBackedOff(node, space, ms))).toEqual([true, false])
    backoff.responded(node, space)
    expect(backoff.isBackedOff(node, space, 0)).toBe(false)
    expect(backoff.failures(node, space)).toBe(61)
    for (let i = 0; i < 70; i++) backoff.responded(node, space)
    expect(backoff.failures(node, space)).toBe(0)
  })

  test('[AE16] remembers no more peers than its limit', () => {
    const backoff = new PeerBackoff(100_000)
    for (let i = 0; i <= maxPeerBackoffs; i++) {
      backoff.failed(i.toString(16).padStart(16, '0') as NodeId, space, 1000, 0)
    }
    const remembered = (i: number): number => backoff.failures(i.toString(16).padStart(16, '0') as NodeId, space)
    expect([0, 1, maxPeerBackoffs].map(remembered)).toEqual([0, 1, 1])
  })
})
