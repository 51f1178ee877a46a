import { expect, test } from 'vitest'
import { set, valueAt } from '../../support/machine/machine.test-kit.ts'
import { prng } from '../../../src/base/prng.ts'
import { decodeBucketObject } from '../../../src/transport/bucket/peer/objects.ts'
import type { BucketTiming } from '../../../src/transport/bucket/peer/timing.ts'
import type { ShortLivedMember } from '../../../src/transport/bucket/peer/writer-names.ts'
import type { NodeId } from '../../../src/wire/frame.ts'
import { BucketFleet, bucketId } from '../../support/bucket-fleet.test-kit.ts'

/** Times of a day, in minutes. */
const fast = {
  hostSnapshotAfter: 10,
  snapshotAfter: 30,
  snapshotMs: 60_000,
  keepMs: 60_000,
  markMs: 30_000,
}

test('two members that never connect converge, and a third one starts from the bucket', () => {
  const fleet = new BucketFleet(1)
  const [ann, bob] = [fleet.join(false), fleet.join(false)]
  fleet.bench.passMs(2_000)
  set(fleet.bench, ann, 'a', 1)
  fleet.bench.passMs(3_000)
  expect(valueAt(fleet.bench, bob, 'a')).toBe(1)
  set(fleet.bench, bob, 'b', 2)
  fleet.bench.passMs(3_000)
  const eve = fleet.join(false)
  fleet.bench.passMs(2_000)
  expect([valueAt(fleet.bench, ann, 'b'), valueAt(fleet.bench, eve, 'a'), valueAt(fleet.bench, eve, 'b')]).toEqual([
    2, 1, 2,
  ])
  expect(new Set([ann, bob, eve].map((at) => fleet.rootOf(at))).size).toBe(1)
  expect([fleet.errors, fleet.skipped]).toEqual([[], []])
})

test('a host makes a snapshot, and a new member starts from it', () => {
  const fleet = new BucketFleet(2, { hostSnapshotAfter: 5 })
  const host = fleet.join(true)
  fleet.bench.passMs(2_000)
  for (let at = 0; at < 30; at++) {
    set(fleet.bench, host, `k-${at}`, at)
    fleet.bench.passMs(1_000)
  }
  expect([...fleet.bucket.objects.keys()].filter((name) => name.includes('/end')).length).toBeGreaterThan(0)
  const eve = fleet.join(false)
  fleet.bench.passMs(3_000)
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
  const { bench } = fleet
  const members = [fleet.join(true), fleet.join(chance.chance(0.5)), fleet.join(false), fleet.join(false)]
  bench.passMs(3_000)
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
      const replica = bench.machines[at]?.replica
      const id = replica?.find('s')?.id
      if (
        id === undefined ||
        bench.stopped.has(at) ||
        (replica?.cut.storedBy(id, bucketId, origin as never) ?? 0) < seq
      )
        continue
      confirmed.set(key, value)
      written.delete(key)
    }
  }
  for (let round = 0; round < 100; round++) {
    for (const at of members) {
      if (bench.stopped.has(at) || chance.chance(0.4)) continue
      const key = `k-${round}-${at}`
      set(bench, at, key, round)
      const replica = bench.machines[at]?.replica
      const origin = replica?.origin ?? ''
      written.set(key, { at, value: round, origin, seq: replica?.find('s')?.vector.get(origin as never) ?? 0 })
    }
    bench.passMs(100 * (1 + chance.below(15)))
    note()
    if (frozen === undefined && chance.chance(0.04)) {
      frozen = { at: chance.pick(members), untilMs: bench.nowMs + 20_000 + chance.below(120_000) }
      bench.stopped.set(frozen.at, [])
      bench.stopped.set(frozen.at - 1, [])
    } else if (frozen !== undefined && bench.nowMs >= frozen.untilMs) {
      bench.goOn(frozen.at - 1)
      bench.goOn(frozen.at)
      frozen = undefined
    }
    // A killed member never returns.
    if (members.length > 2 && chance.chance(0.05) && frozen === undefined) {
      const [killed = 0] = members.splice(chance.below(members.length), 1)
      bench.stopped.set(killed, [])
      bench.stopped.set(killed - 1, [])
      members.push(fleet.join(chance.chance(0.3)))
    }
  }
  if (frozen !== undefined) {
    bench.goOn(frozen.at - 1)
    bench.goOn(frozen.at)
  }
  fleet.faults = { fails: 0, answerLost: 0 }
  bench.passMs(30_000)
  const late = fleet.join(false)
  bench.passMs(30_000)
  const all = [...members, late]
  expect(new Set(all.map((at) => fleet.rootOf(at))).size, fleet.errors.join('\n')).toBe(1)
  const lost = [...confirmed].filter(([key, value]) => valueAt(bench, late, key) !== value)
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
  fleet.bench.passMs(2_000)
  for (let at = 0; at < count; at++) {
    set(fleet.bench, host, `k-${at}`, at)
    fleet.bench.passMs(1_000)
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
  set(fleet.bench, host, 'last', 1)
  fleet.bench.passMs(150_000)
  const eve = fleet.join(false)
  fleet.bench.passMs(20_000)
  expect(fleet.rootOf(eve)).toBe(fleet.rootOf(host))
})

test('[BU5] a bucket that was emptied has everything again within seconds, also if a member writes at once', () => {
  const fleet = new BucketFleet(14)
  const { bench, bucket } = fleet
  const [ann, bob] = [fleet.join(false), fleet.join(false)]
  bench.passMs(2_000)
  for (const key of ['a', 'b', 'c']) {
    set(bench, ann, key, 1)
    bench.passMs(1_000)
  }
  bucket.objects.clear()
  set(bench, ann, 'd', 1)
  bench.passMs(20_000)
  for (const member of [ann, bob]) freeze(fleet, member)
  const late = fleet.join(false)
  bench.passMs(5_000)
  expect(fleet.rootOf(late)).toBe(fleet.rootOf(ann))
})

test.each(['overwritten', 'deleted'])(
  '[BU11] a job waits until members have repaired a log whose end was %s',
  (how) => {
    const fleet = new BucketFleet(15)
    const { bench, bucket } = fleet
    const host = fleet.join(true)
    bench.passMs(2_000)
    for (const key of ['a', 'b', 'c']) {
      set(bench, host, key, 1)
      bench.passMs(1_000)
    }
    freeze(fleet, host)
    const last = [...bucket.objects.keys()].filter((name) => name.includes('log/')).at(-1) ?? ''
    if (how === 'deleted') bucket.deleted.add(last)
    replace(fleet, new RegExp(last), how === 'deleted' ? undefined : rubbish)
    const member: ShortLivedMember = { id: '00000000000000ff' as NodeId }
    const job = fleet.join(false, member)
    bench.passMs(20_000)
    expect([member.name, fleet.errors[0]]).toEqual([undefined, expect.stringContaining('lacks changes')])
    freeze(fleet, host, false)
    bench.passMs(180_000)
    expect([member.name, fleet.rootOf(job)]).toEqual([expect.any(String), fleet.rootOf(host)])
  },
)

test('a fleet whose logs were pruned brings its state into a new bucket', () => {
  const fleet = new BucketFleet(4, fast)
  const host = fleet.join(true)
  const machine = fleet.bench.machines[host]
  fleet.bucket.isAway = true
  for (let at = 0; at < 20; at++) set(fleet.bench, host, `k-${at}`, at)
  fleet.bench.passMs(1_000)
  machine?.replica.cut.forget(bucketId)
  machine?.replica.prune(fleet.bench.nowMs + 1e9, { keepMs: 0, keepBytes: 0 })
  fleet.bucket.isAway = false
  const bob = fleet.join(false)
  fleet.bench.passMs(60_000)
  expect(fleet.rootOf(bob)).toBe(fleet.rootOf(host))
  set(fleet.bench, host, 'next', 1)
  fleet.bench.passMs(10_000)
  expect(valueAt(fleet.bench, bob, 'next')).toBe(1)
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
        return frame.kind === 'tree-cells' ? [frame.cells] : []
      })
      return Buffer.concat(parts).includes(text)
    }).length
  set(fleet.bench, host, 'person', 'a name')
  fleet.bench.passMs(60_000)
  set(fleet.bench, host, 'person', 'nobody')
  fleet.bench.passMs(5_000)
  expect(holds('a name')).toBeGreaterThan(0)
  fleet.purge(host)
  fleet.bench.passMs(400_000)
  expect([fleet.purged, holds('a name')]).toEqual([1, 0])
  const eve = fleet.join(false)
  fleet.bench.passMs(5_000)
  expect(fleet.rootOf(eve)).toBe(fleet.rootOf(host))
})

/** Both ends of a member stand still, or go on. */
function freeze({ bench }: BucketFleet, member: number, isFrozen = true): void {
  for (const at of [member - 1, member]) {
    if (isFrozen) bench.stopped.set(at, [])
    else bench.goOn(at)
  }
}

function snapshotsIn({ bucket }: BucketFleet): readonly string[] {
  return [...bucket.objects.keys()].filter((name) => name.endsWith('/end')).toSorted()
}

test('[BU6] a member that reads slowly misses nothing when a purge cuts the log', () => {
  const fleet = new BucketFleet(9, { hostSnapshotAfter: 3, purgeMs: 32_000 })
  const { bench } = fleet
  const [host, slow] = [fleet.join(true), fleet.join(false)]
  bench.passMs(3_000)
  set(bench, host, 'a', 1)
  fleet.purge(host)
  while (snapshotsIn(fleet).length === 0) bench.passMs(100)
  for (let at = 0; fleet.purged === 0 && at < 100; at++) {
    set(bench, host, `k-${at}`, at)
    // It stands still while the host makes the next snapshot, but too briefly for its machine to notice.
    if (at === 26) freeze(fleet, slow)
    bench.passMs(1_000)
  }
  freeze(fleet, slow, false)
  bench.passMs(30_000)
  expect([fleet.purged, fleet.rootOf(slow)]).toEqual([1, fleet.rootOf(host)])
})

test('[BU2] what the bucket has confirmed is also in the log, not only in a snapshot', () => {
  const fleet = new BucketFleet(10, { hostSnapshotAfter: 3 })
  const { bench } = fleet
  const host = fleet.join(true)
  bench.passMs(3_000)
  // More than one object takes, so some of it still waits when the snapshot is complete.
  const count = 60
  for (let at = 1; at <= count; at++) set(bench, host, `k-${at}`, 'x'.repeat(60_000))
  while (snapshotsIn(fleet).length === 0) bench.passMs(100)
  bench.passMs(1_000)
  const replica = bench.machines[host]?.replica
  const space = replica?.find('s')
  expect(space && replica?.cut.storedBy(space.id, bucketId, replica.origin)).toBe(count)
  freeze(fleet, host)
  replace(fleet, /snap/, rubbish)
  const late = fleet.join(false)
  bench.passMs(10_000)
  expect(fleet.rootOf(late)).toBe(fleet.rootOf(host))
})

test('[BU10] foreign objects lead no member away, and make no host delete a snapshot', () => {
  const { fleet, host } = withEntries(12, 40)
  const { bench, bucket } = fleet
  const folder = /\d{8}/.exec(snapshotsIn(fleet)[0] ?? '')?.[0] ?? ''
  const foreign = ['log/900000000', 'log/notes', 'snap/900000000-0/end', 'snap/900000001-0/end', 'snap/notes/end']
  for (const name of foreign) bucket.objects.set(`${folder}/${name}`, { bytes: rubbish, atMs: bench.nowMs })
  const job = fleet.join(false)
  bench.passMs(5_000)
  set(bench, job, 'job', 1)
  for (let at = 0; at < 100; at++) {
    set(bench, host, `more-${at}`, at)
    bench.passMs(1_000)
  }
  expect(valueAt(bench, host, 'job')).toBe(1)
  for (const member of [host, job]) freeze(fleet, member)
  const late = fleet.join(true)
  bench.passMs(10_000)
  expect(fleet.rootOf(late)).toBe(fleet.rootOf(host))
})

test('[BU2] a write that was confirmed after others deleted the log is not lost', () => {
  const { fleet, host } = withEntries(13, 40)
  const { bench } = fleet
  replace(fleet, /log/, undefined)
  const job = fleet.join(false)
  bench.passMs(3_000)
  set(bench, job, 'job', 1)
  bench.passMs(3_000)
  freeze(fleet, job)
  bench.passMs(60_000)
  expect(valueAt(bench, host, 'job')).toBe(1)
})

test('members that live for less than a second make a snapshot when the log is long', () => {
  const fleet = new BucketFleet(11, { snapshotAfter: 10 })
  const { bench } = fleet
  for (let at = 0; at < 25; at++) {
    const job = fleet.join(false)
    while ((bench.machines[job]?.links.count ?? 0) === 0) bench.passMs(100)
    set(bench, job, `k-${at}`, at)
    bench.passMs(100)
    bench.cut(job)
    bench.passMs(3_000)
    freeze(fleet, job)
  }
  expect(snapshotsIn(fleet)).not.toEqual([])
})

test('a member without room for the state says so, and does not begin', () => {
  const { fleet } = withEntries(7, 20)
  for (let at = 0; at < 10; at++) set(fleet.bench, 1, `long-${at}`, 'x'.repeat(200_000))
  fleet.bench.passMs(120_000)
  fleet.roomBytes = 1_000
  const eve = fleet.join(false)
  fleet.bench.passMs(5_000)
  expect(fleet.errors[0]).toMatch(/has 3 MB, and this process has room for 1 MB. Name the spaces/)
  expect(fleet.bench.machines[eve]?.replica.find('s')).toBeUndefined()
})

const unusable = [
  ['bucket_unfit', 'overwrites an object', (fleet: BucketFleet): void => void (fleet.bucket.overwrites = true)],
  [
    'bucket_foreign',
    'belongs to another fleet',
    ({ bucket, bench }: BucketFleet): void =>
      void bucket.objects.set('skein.json', { bytes: new TextEncoder().encode('{"fleet":"x"}'), atMs: bench.nowMs }),
  ],
] as const

test.each(unusable)('[BU3] %s', (_, what, prepare) => {
  const fleet = new BucketFleet(8)
  prepare(fleet)
  const ann = fleet.join(true)
  set(fleet.bench, ann, 'a', 1)
  fleet.bench.passMs(10_000)
  expect(fleet.errors[0]).toContain(what)
  expect([...fleet.bucket.objects.keys()].filter((name) => name.includes('/'))).toEqual([])
})
