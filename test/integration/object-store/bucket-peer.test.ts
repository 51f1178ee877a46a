import { expect, test } from 'vitest'
import { set, valueAt } from '../../support/machine/machine.test-kit.ts'
import { prng } from '../../../src/base/prng.ts'
import { decodeBucketObject } from '../../../src/transport/bucket/peer/object-format.ts'
import type { BucketTiming } from '../../../src/transport/bucket/peer/timing.ts'
import type { ShortLivedMember } from '../../../src/transport/bucket/peer/writer-name-leases.ts'
import type { NodeId } from '../../../src/wire/frame-types.ts'
import { BucketFleet, bucketId } from '../../support/bucket-fleet.test-kit.ts'

/** Bucket timing, scaled from a day to minutes. */
const fast = {
  hostSnapshotAfter: 10,
  snapshotAfter: 30,
  snapshotMs: 60_000,
  retentionMs: 60_000,
  markMs: 30_000,
}

test('two members that never connect converge, and a third one starts from the bucket', () => {
  const fleet = new BucketFleet(1)
  const [ann, bob] = [fleet.join(false), fleet.join(false)]
  fleet.cluster.advanceMs(2_000)
  set(fleet.cluster, ann, 'a', 1)
  fleet.cluster.advanceMs(3_000)
  expect(valueAt(fleet.cluster, bob, 'a')).toBe(1)
  set(fleet.cluster, bob, 'b', 2)
  fleet.cluster.advanceMs(3_000)
  const eve = fleet.join(false)
  fleet.cluster.advanceMs(2_000)
  expect([
    valueAt(fleet.cluster, ann, 'b'),
    valueAt(fleet.cluster, eve, 'a'),
    valueAt(fleet.cluster, eve, 'b'),
  ]).toEqual([2, 1, 2])
  expect(new Set([ann, bob, eve].map((at) => fleet.rootOf(at))).size).toBe(1)
  expect([fleet.errors, fleet.skipped]).toEqual([[], []])
})

test('a host makes a snapshot, and a new member starts from it', () => {
  const fleet = new BucketFleet(2, { hostSnapshotAfter: 5 })
  const host = fleet.join(true)
  fleet.cluster.advanceMs(2_000)
  for (let at = 0; at < 30; at++) {
    set(fleet.cluster, host, `k-${at}`, at)
    fleet.cluster.advanceMs(1_000)
  }
  expect([...fleet.bucket.objects.keys()].filter((name) => name.includes('/end')).length).toBeGreaterThan(0)
  const eve = fleet.join(false)
  fleet.cluster.advanceMs(3_000)
  expect(fleet.rootOf(eve)).toBe(fleet.rootOf(host))
  expect([fleet.errors, fleet.skipped]).toEqual([[], []])
})

test.each(
  Array.from(
    { length: Number(process.env['BUCKET_SEEDS'] ?? 8) },
    (_, at) => at + Number(process.env['BUCKET_FROM'] ?? 1),
  ),
)('[BU2] members are equal after faults, and nothing confirmed is lost: seed %i', (seed) => {
  const chance = prng(seed)
  const fleet = new BucketFleet(seed, fast)
  const { cluster } = fleet
  const members = [fleet.join(true), fleet.join(chance.chance(0.5)), fleet.join(false), fleet.join(false)]
  cluster.advanceMs(3_000)
  fleet.faults = { fails: 4, answerLost: 8 }
  /** The values that the bucket has confirmed, by key. */
  const confirmed = new Map<string, number>()
  const written = new Map<
    string,
    { readonly at: number; readonly value: number; readonly seq: number; readonly origin: string }
  >()
  let frozen: { readonly at: number; readonly untilMs: number } | undefined
  const note = (): void => {
    for (const [key, { at, value, seq, origin }] of written) {
      const replica = cluster.machines[at]?.replica
      const id = replica?.find('s')?.id
      if (
        id === undefined ||
        cluster.stopped.has(at) ||
        (replica?.frontier.storedBy(id, bucketId, origin as never) ?? 0) < seq
      )
        continue
      confirmed.set(key, value)
      written.delete(key)
    }
  }
  for (let round = 0; round < 100; round++) {
    for (const at of members) {
      if (cluster.stopped.has(at) || chance.chance(0.4)) continue
      const key = `k-${round}-${at}`
      set(cluster, at, key, round)
      const replica = cluster.machines[at]?.replica
      const origin = replica?.origin ?? ''
      written.set(key, { at, value: round, origin, seq: replica?.find('s')?.vector.get(origin as never) ?? 0 })
    }
    cluster.advanceMs(100 * (1 + chance.below(15)))
    note()
    if (frozen === undefined && chance.chance(0.04)) {
      frozen = { at: chance.pick(members), untilMs: cluster.nowMs + 20_000 + chance.below(120_000) }
      cluster.stopped.set(frozen.at, [])
      cluster.stopped.set(frozen.at - 1, [])
    } else if (frozen !== undefined && cluster.nowMs >= frozen.untilMs) {
      cluster.resume(frozen.at - 1)
      cluster.resume(frozen.at)
      frozen = undefined
    }
    // A killed member never returns.
    if (members.length > 2 && chance.chance(0.05) && frozen === undefined) {
      const [killed = 0] = members.splice(chance.below(members.length), 1)
      cluster.stopped.set(killed, [])
      cluster.stopped.set(killed - 1, [])
      members.push(fleet.join(chance.chance(0.3)))
    }
  }
  if (frozen !== undefined) {
    cluster.resume(frozen.at - 1)
    cluster.resume(frozen.at)
  }
  fleet.faults = { fails: 0, answerLost: 0 }
  cluster.advanceMs(30_000)
  const late = fleet.join(false)
  cluster.advanceMs(30_000)
  const all = [...members, late]
  expect(new Set(all.map((at) => fleet.rootOf(at))).size, fleet.errors.join('\n')).toBe(1)
  const lost = [...confirmed].filter(([key, value]) => valueAt(cluster, late, key) !== value)
  expect(lost).toEqual([])
  expect(confirmed.size).toBeGreaterThan(20)
})

/** Two members with this many entries, and a new one afterwards. */
function withEntries(
  seed: number,
  count: number,
  timing: Partial<BucketTiming> = fast,
): { fleet: BucketFleet; host: number } {
  const fleet = new BucketFleet(seed, timing)
  const host = fleet.join(true)
  fleet.cluster.advanceMs(2_000)
  for (let at = 0; at < count; at++) {
    set(fleet.cluster, host, `k-${at}`, at)
    fleet.cluster.advanceMs(1_000)
  }
  return { fleet, host }
}

/** Changes the objects whose names match. */
function replace(fleet: BucketFleet, name: RegExp, bytes: Uint8Array | undefined): void {
  for (const [one, object] of fleet.bucket.objects) {
    if (!name.test(one)) continue
    if (bytes === undefined) fleet.bucket.objects.delete(one)
    else fleet.bucket.objects.set(one, { ...object, bytes })
  }
}

const rubbish = new TextEncoder().encode('rubbish')

const losses = [
  ['everything is deleted', /./, undefined],
  ['the mark is deleted', /json/, undefined],
  ['the log is deleted', /log/, undefined],
  ['all snapshots are deleted', /snap/, undefined],
  ['a part of the log is damaged', /log\/\d+[05]$/, rubbish],
  ['a snapshot is damaged', /snap.*end/, rubbish],
] as const

test.each(losses)('[BU5] a new member gets everything after %s', (_, name, bytes) => {
  const { fleet, host } = withEntries(3, 40)
  replace(fleet, name, bytes)
  set(fleet.cluster, host, 'last', 1)
  fleet.cluster.advanceMs(150_000)
  const eve = fleet.join(false)
  fleet.cluster.advanceMs(20_000)
  expect(fleet.rootOf(eve)).toBe(fleet.rootOf(host))
})

test('[BU5] a bucket that was emptied has everything again within seconds, also if a member writes at once', () => {
  const fleet = new BucketFleet(14)
  const { cluster, bucket } = fleet
  const [ann, bob] = [fleet.join(false), fleet.join(false)]
  cluster.advanceMs(2_000)
  for (const key of ['a', 'b', 'c']) {
    set(cluster, ann, key, 1)
    cluster.advanceMs(1_000)
  }
  bucket.objects.clear()
  set(cluster, ann, 'd', 1)
  cluster.advanceMs(20_000)
  for (const member of [ann, bob]) freeze(fleet, member)
  const late = fleet.join(false)
  cluster.advanceMs(5_000)
  expect(fleet.rootOf(late)).toBe(fleet.rootOf(ann))
})

test.each(['overwritten', 'deleted'])(
  '[BU11] a job waits until members have repaired a log whose end was %s',
  (how) => {
    const fleet = new BucketFleet(15)
    const { cluster, bucket } = fleet
    const host = fleet.join(true)
    cluster.advanceMs(2_000)
    for (const key of ['a', 'b', 'c']) {
      set(cluster, host, key, 1)
      cluster.advanceMs(1_000)
    }
    freeze(fleet, host)
    const last = [...bucket.objects.keys()].filter((name) => name.includes('log/')).at(-1) ?? ''
    if (how === 'deleted') bucket.deleted.add(last)
    replace(fleet, new RegExp(last), how === 'deleted' ? undefined : rubbish)
    const member: ShortLivedMember = { id: '00000000000000ff' as NodeId }
    const job = fleet.join(false, member)
    cluster.advanceMs(20_000)
    expect([member.name, fleet.errors[0]]).toEqual([undefined, expect.stringContaining('is missing changes')])
    freeze(fleet, host, false)
    cluster.advanceMs(180_000)
    expect([member.name, fleet.rootOf(job)]).toEqual([expect.any(String), fleet.rootOf(host)])
  },
)

test('a fleet whose logs were pruned brings its state into a new bucket', () => {
  const fleet = new BucketFleet(4, fast)
  const host = fleet.join(true)
  const machine = fleet.cluster.machines[host]
  fleet.bucket.isAway = true
  for (let at = 0; at < 20; at++) set(fleet.cluster, host, `k-${at}`, at)
  fleet.cluster.advanceMs(1_000)
  machine?.replica.frontier.forget(bucketId)
  machine?.replica.prune(fleet.cluster.nowMs + 1e9, { retentionMs: 0, retentionBytes: 0 })
  fleet.bucket.isAway = false
  const bob = fleet.join(false)
  fleet.cluster.advanceMs(60_000)
  expect(fleet.rootOf(bob)).toBe(fleet.rootOf(host))
  set(fleet.cluster, host, 'next', 1)
  fleet.cluster.advanceMs(10_000)
  expect(valueAt(fleet.cluster, bob, 'next')).toBe(1)
})

test('[BU4] the log is deleted once two snapshots cover it, and snapshots before those', () => {
  const { fleet } = withEntries(5, 300)
  const names = [...fleet.bucket.objects.keys()]
  expect(names.filter((name) => name.includes('/end')).length).toBeLessThanOrEqual(3)
  expect(names.filter((name) => name.includes('log/')).length).toBeLessThan(150)
  expect(fleet.errors).toEqual([])
})

test('[BU6] a purged value is in no object', () => {
  const { fleet, host } = withEntries(6, 20)
  const holds = (text: string): number =>
    [...fleet.bucket.objects].filter(([name, { bytes }]) => {
      const frames = name.includes('/') ? decodeBucketObject(bytes) : []
      const parts = frames.flatMap((frame) => {
        if (frame.kind === 'deltas') return frame.runs.flatMap(({ bodies }) => bodies)
        return frame.kind === 'snapshot-chunk' ? [frame.cells] : []
      })
      return Buffer.concat(parts).includes(text)
    }).length
  set(fleet.cluster, host, 'person', 'a name')
  fleet.cluster.advanceMs(60_000)
  set(fleet.cluster, host, 'person', 'nobody')
  fleet.cluster.advanceMs(5_000)
  expect(holds('a name')).toBeGreaterThan(0)
  fleet.purge(host)
  fleet.cluster.advanceMs(400_000)
  expect([fleet.purged, holds('a name')]).toEqual([1, 0])
  const eve = fleet.join(false)
  fleet.cluster.advanceMs(5_000)
  expect(fleet.rootOf(eve)).toBe(fleet.rootOf(host))
})

/** Pauses or resumes both ends of a member. */
function freeze({ cluster }: BucketFleet, member: number, isFrozen = true): void {
  for (const at of [member - 1, member]) {
    if (isFrozen) cluster.stopped.set(at, [])
    else cluster.resume(at)
  }
}

function snapshotsIn({ bucket }: BucketFleet): readonly string[] {
  return [...bucket.objects.keys()].filter((name) => name.endsWith('/end')).toSorted()
}

test('[BU6] a member that reads slowly misses nothing when a purge truncates the log', () => {
  const fleet = new BucketFleet(9, { hostSnapshotAfter: 3, purgeMs: 32_000 })
  const { cluster } = fleet
  const [host, slow] = [fleet.join(true), fleet.join(false)]
  cluster.advanceMs(3_000)
  set(cluster, host, 'a', 1)
  fleet.purge(host)
  while (snapshotsIn(fleet).length === 0) cluster.advanceMs(100)
  for (let at = 0; fleet.purged === 0 && at < 100; at++) {
    set(cluster, host, `k-${at}`, at)
    // It is paused while the host creates the next snapshot, but too briefly for its machine to notice.
    if (at === 26) freeze(fleet, slow)
    cluster.advanceMs(1_000)
  }
  freeze(fleet, slow, false)
  cluster.advanceMs(30_000)
  expect([fleet.purged, fleet.rootOf(slow)]).toEqual([1, fleet.rootOf(host)])
})

test('[BU2] what the bucket has confirmed is also in the log, not only in a snapshot', () => {
  const fleet = new BucketFleet(10, { hostSnapshotAfter: 3 })
  const { cluster } = fleet
  const host = fleet.join(true)
  cluster.advanceMs(3_000)
  // This exceeds one object, so some of it is still queued when the snapshot is complete.
  const count = 60
  for (let at = 1; at <= count; at++) set(cluster, host, `k-${at}`, 'x'.repeat(60_000))
  while (snapshotsIn(fleet).length === 0) cluster.advanceMs(100)
  cluster.advanceMs(1_000)
  const replica = cluster.machines[host]?.replica
  const space = replica?.find('s')
  expect(space && replica?.frontier.storedBy(space.id, bucketId, replica.origin)).toBe(count)
  freeze(fleet, host)
  replace(fleet, /snap/, rubbish)
  const late = fleet.join(false)
  cluster.advanceMs(10_000)
  expect(fleet.rootOf(late)).toBe(fleet.rootOf(host))
})

test('[BU10] foreign objects mislead no member, and make no host delete a snapshot', () => {
  const { fleet, host } = withEntries(12, 40)
  const { cluster, bucket } = fleet
  const folder = /\d{8}/.exec(snapshotsIn(fleet)[0] ?? '')?.[0] ?? ''
  const foreign = ['log/900000000', 'log/notes', 'snap/900000000-0/end', 'snap/900000001-0/end', 'snap/notes/end']
  for (const name of foreign) bucket.objects.set(`${folder}/${name}`, { bytes: rubbish, atMs: cluster.nowMs })
  const job = fleet.join(false)
  cluster.advanceMs(5_000)
  set(cluster, job, 'job', 1)
  for (let at = 0; at < 100; at++) {
    set(cluster, host, `more-${at}`, at)
    cluster.advanceMs(1_000)
  }
  expect(valueAt(cluster, host, 'job')).toBe(1)
  for (const member of [host, job]) freeze(fleet, member)
  const late = fleet.join(true)
  cluster.advanceMs(10_000)
  expect(fleet.rootOf(late)).toBe(fleet.rootOf(host))
})

test('[BU2] a write that was confirmed after others deleted the log is not lost', () => {
  const { fleet, host } = withEntries(13, 40)
  const { cluster } = fleet
  replace(fleet, /log/, undefined)
  const job = fleet.join(false)
  cluster.advanceMs(3_000)
  set(cluster, job, 'job', 1)
  cluster.advanceMs(3_000)
  freeze(fleet, job)
  cluster.advanceMs(60_000)
  expect(valueAt(cluster, host, 'job')).toBe(1)
})

test('members that live for less than a second make a snapshot when the log is long', () => {
  const fleet = new BucketFleet(11, { snapshotAfter: 10 })
  const { cluster } = fleet
  for (let at = 0; at < 25; at++) {
    const job = fleet.join(false)
    while ((cluster.machines[job]?.links.count ?? 0) === 0) cluster.advanceMs(100)
    set(cluster, job, `k-${at}`, at)
    cluster.advanceMs(100)
    cluster.partition(job)
    cluster.advanceMs(3_000)
    freeze(fleet, job)
  }
  expect(snapshotsIn(fleet)).not.toEqual([])
})

test('a member without enough memory for the state reports that, and does not start', () => {
  const { fleet } = withEntries(7, 20)
  for (let at = 0; at < 10; at++) set(fleet.cluster, 1, `long-${at}`, 'x'.repeat(200_000))
  fleet.cluster.advanceMs(120_000)
  fleet.maxBytes = 1_000
  const eve = fleet.join(false)
  fleet.cluster.advanceMs(5_000)
  expect(fleet.errors[0]).toMatch(/holds 3 MB, but this process has memory for only 1 MB. Name the spaces/)
  expect(fleet.cluster.machines[eve]?.replica.find('s')).toBeUndefined()
})

const unusable = [
  ['bucket_unsupported', 'overwrote an object', (fleet: BucketFleet): void => void (fleet.bucket.overwrites = true)],
  [
    'bucket_foreign',
    'belongs to another fleet',
    ({ bucket, cluster }: BucketFleet): void =>
      void bucket.objects.set('skein.json', { bytes: new TextEncoder().encode('{"fleet":"x"}'), atMs: cluster.nowMs }),
  ],
] as const

test.each(unusable)('[BU3] %s', (_, what, prepare) => {
  const fleet = new BucketFleet(8)
  prepare(fleet)
  const ann = fleet.join(true)
  set(fleet.cluster, ann, 'a', 1)
  fleet.cluster.advanceMs(10_000)
  expect(fleet.errors[0]).toContain(what)
  expect([...fleet.bucket.objects.keys()].filter((name) => name.includes('/'))).toEqual([])
})
