/**
 * Runs the convergence benchmark on a few real processes, to check that every reported figure was measured and that
 * lost writes are detected.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempDisposable, readdir } from 'node:fs/promises'
import { constants, tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { expect, test, vi } from 'vitest'
import { Arrivals } from './arrivals.ts'
import { nowUs, untilUs } from './clock.ts'
import { contestants, type Contestant } from './contestant.ts'
import { typing } from '../harness/typing.ts'
import { Fleet } from './fleet.ts'
import { campaign } from './campaign.ts'
import { maxSeconds, planned, quickSystems, type Plan } from './plan.ts'
import { convergence } from './run.ts'
import { relinkFigures } from './runs/bulk.ts'
import { highestRate } from './runs/load.ts'
import type { Figures, Sample } from './sample.ts'
import type { Run, Scenario, Setting } from './scenario.ts'
import { scenarios } from './scenarios.ts'
import { lagAmong, writePaced, soonUs } from './stage.ts'
import { stamped, stampOf } from './stamp.ts'
import { loadSystem, systemFiles } from './systems.ts'
import { burst } from './writing.ts'

async function contestant(id: string): Promise<Contestant> {
  const found = (await contestants()).present.find((one) => one.id === id)
  if (found === undefined) throw new Error(`${id} is not there`)
  return found
}

test('a stamp can be read from its value, which has the requested length', () => {
  const stamp = {
    phase: 3,
    writer: 1,
    seq: 77,
    dueUs: 123456789012.3,
    writtenUs: 123456789013.4,
    earlier: 2,
    everyUs: 5000,
  }
  expect(stampOf(stamped(stamp, 128))).toEqual(stamp)
  expect(stamped(stamp, 128)).toHaveLength(128)
  expect(stampOf('what somebody else wrote')).toBeUndefined()
})

test('a write also counts for earlier writes to its key that it replaced, each once', () => {
  const arrivals = new Arrivals()
  const stamp = { phase: 1, writer: 0, seq: 7, writtenUs: 9_000, everyUs: 2_000 }
  for (const earlier of [0, 3, 3, 2]) {
    arrivals.add('key', { ...stamp, earlier, dueUs: 1_000 + 2_000 * earlier }, 8_000)
  }
  const { count, lag } = arrivals.result()
  expect(count).toBe(4)
  expect(lag.counts.map(([bucket]) => bucket)).toHaveLength(4)
  expect(lag.max).toBe(7_000)
})

test('a temporarily partitioned node is awaited, and one that never returns counts as slow instead of being omitted', async () => {
  await using fleet = await Fleet.open(await contestant('raw ws'), { nodes: 3, isShaped: true })
  const keys = { of: 'own', name: 'late', count: 3 } as const
  const order = { keys, valueBytes: 96, rate: 300, writes: 30, exactly: false, withinMs: 60_000 }
  const lagsOf = async (phase: number, withinMs: number): Promise<Figures> => {
    const done = await writePaced(fleet.members, { ...order, phase, firstUs: soonUs() })
    return (await lagAmong(fleet.members, { phase, withinMs, ...done })).figures
  }
  await fleet.cut([2], 'hold')
  const [late] = await Promise.all([lagsOf(1, 60_000), sleep(1_000).then(() => fleet.shaper?.heal())])
  expect(late.seen).toBe(100)
  expect(late.p50).toBeGreaterThan(500)
  await fleet.cut([2], 'hold')
  const never = await lagsOf(2, 4_000)
  expect(never.seen).toBeCloseTo(100 / 3)
  expect(never.p50).toBeGreaterThan(4_000)
})

test('no write is made before it is due, even if a timer fires early', async () => {
  for (let at = 0; at < 40; at++) {
    const dueUs = nowUs() + 1_000 + 137 * at
    await untilUs(dueUs, at % 4 === 0)
    expect(nowUs()).toBeGreaterThanOrEqual(dueUs)
  }
})

test('a burst that would take minutes is aborted early, but not one that merely starts late', async () => {
  const node = { read: () => undefined, count: () => 0, onChange() {}, ready: () => true, close() {} }
  const keys = { of: 'own', name: 'slow', count: 10 } as const
  const order = { kind: 'burst', phase: 0, keys, count: 8_000, window: 1, valueBytes: 96, withinMs: 1_000 } as const
  const startUs = nowUs()
  const slow = burst({ ...node, write: () => sleep(1) }, 0, { ...order, startUs })
  await expect(slow).rejects.toThrow(/given up, with [\d,]+ of 8,000 writes after ([3-9]|\d\d+) s/)
  let writes = 0
  const late = { ...node, write: () => (writes++ === 0 ? sleep(3_200) : undefined) }
  expect(await burst(late, 0, { ...order, startUs: nowUs() })).toMatchObject({ written: 8_000, rejected: 0 })
})

test('the search for the highest rate ends when the rate no longer grows', async () => {
  const rates = [1_000, 2_000, 2_500, 2_510, 9_000]
  expect(await highestRate(async (at) => rates[at] ?? 0)).toBe(2_510)
})

test('an unwritable output file is reported before anything is measured', async () => {
  const stderr = vi.spyOn(process.stderr, 'write').mockReturnValue(true)
  expect(await convergence(['--quick', '--systems', 'raw tcp', '--json', tmpdir()])).toBe(2)
  expect(stderr.mock.calls.join()).toContain('EISDIR')
  stderr.mockRestore()
})

test('a signal stops the benchmark and all its fleets, and leaves no data behind', async () => {
  await using folder = await mkdtempDisposable(join(tmpdir(), 'skein-signal-'))
  const program = fileURLToPath(new URL('../harness/run.ts', import.meta.url))
  const bench = spawn(process.execPath, [program, 'convergence', '--only', 'a', '--systems', 'raw tcp'], {
    env: { ...process.env, TMPDIR: folder.path },
    stdio: 'ignore',
  })
  const ended = once(bench, 'exit')
  const nodes = async (): Promise<string[]> =>
    (await readdir(folder.path, { recursive: true })).filter((path) => /^skein-convergence-.*node-\d$/.test(path))
  await vi.waitFor(async () => expect(await nodes()).toContainEqual(expect.stringMatching('node-2')), 100_000)
  bench.kill('SIGINT')
  expect(await ended).toEqual([128 + constants.signals.SIGINT, null])
  expect((await readdir(folder.path)).filter((name) => name.startsWith('skein'))).toEqual([])
})

/** Runs a single setting of a test scenario with these systems. */
function ran(run: Run, ids: readonly string[], withinSeconds = 120, time = Infinity): Promise<Sample[]> {
  return ranAll([{ label: 'small', rounds: 1, withinSeconds, seconds: 1, run }], ids, time)
}

async function ranAll(settings: readonly Setting[], ids: readonly string[], time = Infinity): Promise<Sample[]> {
  const scenario: Scenario = {
    letter: 'x',
    name: 'small',
    asks: '',
    answer: 'p50',
    measures: '',
    shows: [],
    settings: { full: settings, quick: [] },
    excludes: () => undefined,
    goals: [],
  }
  const samples: Sample[] = []
  const among = await Promise.all(ids.map(contestant))
  await campaign({
    steps: settings.map((setting) => ({ scenario, setting, among, seconds: 1 })),
    withinSeconds: time,
    onSample: (sample) => samples.push(sample),
    progress: () => undefined,
    finished: () => undefined,
  })
  return samples
}

test('a complete run fits its time budget, covers every scenario, and lists what it omits', async () => {
  // Includes systems that are not installed here.
  const systems = await Promise.all(systemFiles.map(async (file) => ({ file, system: await loadSystem(file) })))
  const all = systems.flatMap(({ file, system }) =>
    system.variants.map((variant) => ({ id: `${system.name} ${variant.name}`.trim(), file, system, variant })),
  )
  const wishes = { letters: [], words: [] }
  const quick = planned(scenarios, all, { ...wishes, quick: true })
  const whole = planned(scenarios, all, { ...wishes, quick: false })
  const letters = ({ steps }: Plan): string => [...new Set(steps.map(({ scenario }) => scenario.letter))].join('')
  const seconds = ({ steps }: Plan): number => steps.reduce((sum, step) => sum + step.seconds, 0)
  // (j) is measured in the runs of (e).
  expect(letters(quick)).toBe('abcdefghik')
  expect(letters(whole)).toBe('abcdefghik')
  expect(seconds(quick)).toBeLessThan(maxSeconds.quick)
  expect(seconds(whole)).toBeLessThan(maxSeconds.all)
  expect(quickSystems.filter((id) => !all.some((one) => one.id === id))).toEqual([])
  expect(quick.leftOut.join(' ')).toMatch(/N = 32.* 10 in 1,000,000.*skein disk.*nats kv/s)
  expect(whole.leftOut).toEqual([])
  expect(letters(planned(scenarios, all, { quick: true, letters: ['j'], words: [] }))).toBe('e')
})

test('if the time is too short, one system is measured, and the others are reported as left out', async () => {
  const burst = { kind: 'burst', nodes: 2, valueBytes: 96, warming: 10, count: 20, keys: 'distinct' } as const
  const warming = [{ writes: 9, rate: 100 }]
  const slices = { slices: 2, sliceWrites: 10, isTogether: true }
  for (const run of [burst, { kind: 'lag', nodes: 2, rate: 100, valueBytes: 96, warming, ...slices } as const]) {
    const samples = await ran(run, ['raw tcp', 'raw ws'], 120, 0)
    const said = new Map(samples.map(({ system, failed }) => [system, failed]))
    expect(said).toEqual(
      new Map([
        ['raw tcp', undefined],
        ['raw ws', 'left out: the time of this run was over'],
      ]),
    )
  }
})

test('(a) lag: every process sees every write of the others, and the bytes are counted', async () => {
  const warming = [9, 30].map((writes) => ({ writes, rate: 100 }))
  const slices = { slices: 2, sliceWrites: 30, isTogether: true }
  const samples = await ran({ kind: 'lag', nodes: 3, rate: 100, valueBytes: 128, warming, ...slices }, [
    'raw tcp',
    'skein os',
  ])
  expect(samples.map(({ system, round, failed }) => [system, round, failed])).toEqual([
    ['raw tcp', 0, undefined],
    ['skein os', 0, undefined],
    ['skein os', 1, undefined],
    ['raw tcp', 1, undefined],
  ])
  for (const { figures, lag: measured, processes = [] } of samples) {
    expect(figures.seen).toBe(100)
    expect(measured?.counts.reduce((sum, [, count]) => sum + count, 0)).toBe(60)
    expect(figures.peak).toBeGreaterThan(20)
    expect(processes.map(({ name }) => name)).toEqual(['node 0', 'node 1', 'node 2'])
    expect(processes.reduce((sum, { cpuSeconds }) => sum + cpuSeconds, 0)).toBeCloseTo(figures.cpu ?? 0)
    expect(processes.reduce((sum, { sentBytes = 0 }) => sum + sentBytes, 0)).toBeCloseTo(30 * (figures.bytes ?? 0))
  }
  // Two messages with a length, a key and a value each: the exact number of sent bytes.
  const perWrite = 2 * (4 + 2 + 'lag-0-0'.length + 128)
  expect(samples.find(({ system }) => system === 'raw tcp')?.figures.bytes).toBe(perWrite)
})

test('(c) throughput: a burst of writes ends when all nodes have all of them, on distinct keys and on one', async () => {
  for (const keys of ['distinct', 'one'] as const) {
    const [sample] = await ran({ kind: 'burst', nodes: 2, valueBytes: 96, warming: 100, count: 200, keys }, [
      'skein memory',
    ])
    expect(sample?.failed).toBeUndefined()
    expect(sample?.figures.rate).toBeGreaterThan(0)
  }
})

const missed = { kind: 'missed', valueBytes: 96, warming: 50, count: 100 } as const

test('(d) catch-up: missed writes arrive when the links heal', async () => {
  const [skein] = await ran(missed, ['skein os'])
  expect(skein?.failed).toBeUndefined()
  const { overhead = 0, encoded = 0 } = skein?.figures ?? {}
  // Its own encoding is longer than key and value, and shorter than what is sent.
  expect(encoded).toBeGreaterThan(1)
  expect(overhead).toBeGreaterThan(encoded)
})

test('(d) catch-up: a system that never retransmits missed writes fails, and its entry count is reported', async () => {
  const [raw] = await ran(missed, ['raw ws'], 8)
  expect(raw?.failed).toMatch(/raw ws, node 2 has \d+ of 250 entries/)
})

test('a system that fails is marked as failed in every scenario of the run, is not tried with larger ones, and runs last', async () => {
  const shared = { rounds: 1, withinSeconds: 8, seconds: 1 }
  const warming = [{ writes: 9, rate: 100 }]
  const lag = { kind: 'lag', nodes: 2, rate: 100, valueBytes: 96, warming, slices: 1, sliceWrites: 10 } as const
  const settings: Setting[] = [
    { ...shared, label: 'small', run: missed, also: 'j' },
    { ...shared, label: 'larger', run: { ...lag, isTogether: true }, after: { setting: 'small' } },
    { ...shared, label: 'other', run: { ...lag, isTogether: false } },
  ]
  const samples = await ranAll(settings, ['raw ws', 'raw ws + leveldb'])
  expect(samples.map(({ scenario, setting, system, failed }) => [scenario, setting, system, failed])).toEqual([
    ['x', 'small', 'raw ws', expect.stringMatching('entries')],
    ['j', 'small', 'raw ws', expect.stringMatching('entries')],
    ['x', 'small', 'raw ws + leveldb', undefined],
    ['x', 'larger', 'raw ws', 'not tried, since small was not completed'],
    ['x', 'larger', 'raw ws + leveldb', undefined],
    ['x', 'other', 'raw ws + leveldb', undefined],
    ['x', 'other', 'raw ws', undefined],
  ])
})

test('(e, j) bulk: few differences cost few bytes, and a new node gets all entries', async () => {
  const samples = await ran({ kind: 'bulk', valueBytes: 96, entries: 1_000, differing: 10, relinks: 3 }, ['skein os'])
  expect(samples.map(({ scenario, failed }) => [scenario, failed])).toEqual([
    ['e', undefined],
    ['j', undefined],
  ])
  // The encoded bytes of one exchange include membership gossip that was sent meanwhile. An estimate of that is
  // subtracted, so the result may be zero.
  expect(samples[0]?.figures.envelope ?? 0).toBeLessThan(2_000)
  expect(samples[0]?.figures.trips).toBe(1)
  expect(samples[1]?.figures.overhead).toBeGreaterThan(1)
})

test('(e) bulk: bytes are the median of several exchanges, and negative differences are left out', () => {
  const once = { equal: 0.2, first: 0.1, entryBytes: 1_300, encodedBytes: 1_700, trips: [1] }
  const times = [2_700, 2_650, 9_000].map((bytes, at) => ({ ...once, bytes, idleBytes: [600, 5_000, 700][at] ?? 0 }))
  expect(relinkFigures(times, 1)).toMatchObject({ envelope: 300, exchanged: 700, trips: 1 })
  const noisy = times.map((one) => ({ ...one, idleBytes: 1_200 }))
  expect(relinkFigures(noisy, 1)).toEqual({ equal: 0.2, first: 0.1, exchanged: 200, trips: 1 })
})

test('(f) partition: both halves converge after the heal, and nothing crosses the partition', async () => {
  const run = { kind: 'partition', nodes: 2, valueBytes: 96, rate: 50, beforeSeconds: 1, cutSeconds: 4 } as const
  const [sample] = await ran(run, ['skein memory'])
  expect(sample?.failed).toBeUndefined()
  expect(sample?.figures.lost).toBe(0)
  const { arrivals = [], marks = [] } = sample?.timeline ?? {}
  const [cut = 0, healed = 0] = marks.map(({ second }) => second)
  // On a busy machine, data sent before the partition may be read after it began.
  expect(arrivals.filter(([second]) => second > cut + 2 && second < healed - 0.3)).toEqual([])
  expect(arrivals.some(([second, , maxMs]) => second > healed - 0.3 && maxMs > 1_000)).toBe(true)
})

test('(g) slow peer: the report has the memory held for it, and the slowdown of the others', async () => {
  const load = { nodes: 3, valueBytes: 96, warming: 50, rate: 100, seconds: 1, bytesPerSecond: 2_000 }
  const [sample] = await ran({ kind: 'slow', ...load }, ['skein memory'])
  expect(sample?.failed).toBeUndefined()
  const { p99 = 0, p99Before = 0, moved, held } = sample?.figures ?? {}
  expect(moved).toBe(p99 / p99Before)
  expect(held).toBeGreaterThanOrEqual(0)
})

test('(h) crash: after a kill no acknowledged write is missing, and new writes arrive', async () => {
  const times = { beforeSeconds: 1, downSeconds: 0, afterSeconds: 1 }
  const [sample] = await ran({ kind: 'crash', nodes: 2, valueBytes: 96, rate: 60, ...times }, ['skein os'])
  expect(sample?.failed).toBeUndefined()
  expect(sample?.figures.lost).toBe(0)
  expect(sample?.figures.flows).toBeGreaterThan(0)
  // Counted from the start of the process, which has to load first.
  expect(sample?.figures.equal).toBeGreaterThan(0.1)
})

test('(k) documents: all nodes read the typed text, and see the changes to fields of a document', async () => {
  const run = { kind: 'documents', nodes: 2, valueBytes: 96, count: 60, writes: 20, rate: 50 } as const
  const [text, json] = await ran(run, ['skein memory'])
  expect([text?.setting, text?.failed]).toEqual(['text, 60 edits', undefined])
  expect(text?.figures.rate).toBeGreaterThan(0)
  expect([json?.setting, json?.failed, json?.figures.seen]).toEqual(['JSON, 50 edits a second', undefined, 100])
  const [raw] = await ran(run, ['raw ws'], 2)
  expect(raw?.failed).toMatch(/no texts/)
})

test('generated typing repeats for a seed, stays within its text, and has pastes and deletions', () => {
  const edits = typing(10_000)
  expect(typing(100)).toEqual(edits.slice(0, 100))
  expect(typing(100, 2)).not.toEqual(typing(100))
  let length = 0
  for (const { at, removed, inserted } of edits) {
    expect(at >= 0 && at + removed <= length).toBe(true)
    length += inserted.length - removed
  }
  expect(edits.some(({ inserted }) => inserted.length > 1)).toBe(true)
  expect(edits.some(({ removed }) => removed > 1)).toBe(true)
})
