/** Campaign reports: goals, systems ahead of Skein, the HTML page, and the baseline. */
import { mkdtempDisposable, readFile, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { expect, test, vi } from 'vitest'
import { differences } from '../harness/baseline.ts'
import { putInto } from '../harness/publish.ts'
import { markdown } from './docs.ts'
import { joined } from './files.ts'
import { details, floodIds, floodSetting, lagIds, plot, rates, settingAt, summary } from './headline-report.ts'
import { Histogram, percentilesMs } from '../../packages/cli/bench/histogram.ts'
import { skippedExitCode } from '../../test/support/exit-codes.ts'
import { unplanned } from './plan.ts'
import { page } from './page.ts'
import { plots } from './plots.ts'
import { readPublished, tableOf } from './published.ts'
import { ahead, judged, ownFailures, valueOf } from './results.ts'
import type { Results, SystemFacts } from './results.ts'
import { convergence } from './run.ts'
import { leftOut, type Figures, type Sample } from './sample.ts'
import { scenarios } from './scenarios.ts'
import type { Kind } from './system.ts'
import { verdict } from '../harness/scenario.ts'

function facts(id: string, kind: Kind): SystemFacts {
  const words = {
    version: '1',
    description: `${id} <runs>`,
    durabilityDescription: 'nothing',
    notComparable: [`${id} is special.`],
  }
  return { id, kind, topology: 'mesh', durability: 'memory', ...words }
}

function samples(system: string, values: readonly Figures[], setting = 'N = 3'): Sample[] {
  return values.map((figures, round) => ({ scenario: 'a', setting, system, round, figures }))
}

function results(all: readonly Sample[]): Results {
  return {
    format: 2,
    command: 'npm run bench -- convergence --all',
    date: '2026-01-02T03:04:05.000Z',
    quick: false,
    seed: 7,
    machine: {
      commit: 'abc123def',
      cpu: 'abacus',
      cores: 2,
      memoryGib: 8,
      system: 'Linux',
      load: 0,
      versions: { node: '24' },
    },
    systems: [facts('skein os', 'skein'), facts('raw ws', 'floor'), facts('peer', 'crdt'), facts('other', 'crdt')],
    absent: [{ id: 'away', reason: 'it is not installed' }],
    excluded: { a: ['other', 'peer'].map((id) => ({ id, reason: 'it is asked once' })) },
    leftOut: ['Scenarios that are not run: (z).'],
    samples: all,
    took: [{ scenario: 'a', setting: 'N = 3', seconds: 61 }],
  }
}

const measured = results([
  ...samples('skein os', [{ p50: 2 }, { p50: 3 }, { p50: 2 }]),
  ...samples('raw ws', [{ p50: 2 }, { p50: 1.5 }, { p50: 1 }]),
  ...samples('peer', [{ p50: 4 }, { p50: 4 }, { p50: 4 }]),
  ...samples('other', [{ p50: 1 }]),
])

test('a goal relative to a floor is the ratio of figures from the same round', () => {
  const over = { ids: ['raw ws'], description: 'the floor' }
  const goal = { setting: 'N = 3', metric: 'p50', of: 'skein os', over, atMost: 1.5 } as const
  expect(judged(measured, 'a', goal)).toMatchObject({
    name: 'skein os / the floor: median lag',
    unit: 'x',
    value: { median: 2 / 1.5, low: 1, high: 2, rounds: 3 },
  })
  expect(judged(measured, 'a', { ...goal, of: 'nobody' })).toBeUndefined()
  expect(judged(measured, 'a', { ...goal, over: { ids: ['nobody'], description: 'nobody' } })).toBeUndefined()
})

test('a scenario that Skein fails misses its goal, and is reported with the reason, even without a goal', () => {
  const [first, ...others] = measured.samples as [Sample]
  const failed = results([{ ...first, figures: {}, failed: 'it <broke>' }, ...others])
  const over = { ids: ['raw ws'], description: 'the floor' }
  const figure = judged(failed, 'a', { setting: 'N = 3', metric: 'p50', of: 'skein os', over, atMost: 1.5 })
  expect(figure).toMatchObject({ name: 'skein os / the floor: median lag', failed: 'it <broke>' })
  expect(figure && verdict(figure)).toBe('short')
  expect(ownFailures(failed)).toEqual(['(a) N = 3, skein os: it <broke>'])
  expect(ownFailures(measured)).toEqual([])
  expect(markdown(failed, scenarios)).toMatch(/the raw WebSocket mesh: median lag \| it <broke> \|/)
  expect(page(failed, scenarios)).not.toContain('NaN')
})

test('a ratio to raw sockets is a reference line, which is neither met nor missed', () => {
  expect(markdown(measured, scenarios)).toContain('mesh: median lag | 1.33 x | 1.00 x to 2.00 x |  |  |')
  expect(page(measured, scenarios)).toMatch(/Reference lines.*the raw WebSocket mesh/)
})

test('a goal relative to a kind of systems is compared with the best of them', () => {
  const over = { kinds: ['crdt'], description: 'the best peer' }
  const goal = { setting: 'N = 3', metric: 'p50', of: 'skein os', over, atMost: 1 } as const
  const figure = judged(measured, 'a', goal)
  expect(figure?.name).toContain('(other)')
  expect(figure?.value.median).toBe(2)
})

test('percentiles of the lag are computed over all rounds together, not as the median of their percentiles', () => {
  const lags = [1_000, 1_000, 9_000].map((us) => {
    const histogram = new Histogram()
    for (let at = 0; at < 10; at++) histogram.record(us)
    return histogram.data()
  })
  const own = lags.map((lag, round): Sample => ({ ...(samples('x', [{ p99: 1 }])[0] as Sample), round, lag }))
  expect(valueOf(own, 'p99')?.median).toBeCloseTo(9, 1)
  expect(valueOf([...own, { ...(own[0] as Sample), failed: 'it ended' }], 'p99')).toBeUndefined()
})

test('systems ahead of Skein are found, for figures where less is better and where more is; floors are left out', () => {
  const found = ahead(measured, { a: ['p50'] })
  expect(found.map(({ system, theirs, ours }) => [system, theirs, ours])).toEqual([['other', 1, 2]])
  const rates = results([
    ...samples('skein os', [{ rate: 10 }]),
    ...samples('peer', [{ rate: 11 }]),
    ...samples('other', [{ rate: 9 }]),
  ])
  expect(ahead(rates, { a: ['rate'] }).map(({ system }) => system)).toEqual(['peer'])
})

test('a system is not ahead because of a larger load, or because a factor below 1 is even lower', () => {
  const found = (own: Figures, other: Figures): string[] =>
    ahead(results([...samples('skein os', [own]), ...samples('peer', [other])]), { a: ['moved', 'offered'] }).map(
      ({ metric }) => metric,
    )
  expect(found({ offered: 10, moved: 0.9 }, { offered: 20, moved: 0.2 })).toEqual([])
  expect(found({ offered: 10, moved: 1.2 }, { offered: 20, moved: 0.2 })).toEqual(['moved'])
})

test('the page and the docs show failures, missing systems and systems ahead, with all text escaped', () => {
  const failed: Sample = { scenario: 'c', setting: 's', system: 'peer', round: 0, figures: {}, failed: 'ended <badly>' }
  const all = results([...measured.samples, failed])
  const html = page(all, scenarios)
  expect(html).toContain('ended &lt;badly&gt;')
  expect(html).not.toContain('<badly>')
  expect(html).not.toContain('<runs>')
  expect(html).not.toMatch(/NaN|undefined|src=|http:/)
  // Skein, the best other system and the floor are in one line, and so are the scenarios of a larger run.
  expect(html).toMatch(
    /How soon do other nodes see.*2 ms<\/b> <small>skein os.*1 ms<\/b> <small>other.*1.5 ms<\/b> <small>raw ws/,
  )
  expect(html).toContain('Scenarios that are not run: (z).')
  for (const words of ['it is not installed', 'peer is special.', 'Where others are ahead', 'short', 'abacus']) {
    expect(html).toContain(words)
  }
  const docs = markdown(all, scenarios)
  for (const words of ['ended <badly>', 'it is not installed', 'other 1 ms, ours 2 ms', 'abacus']) {
    expect(docs).toContain(words)
  }
  for (const text of [html, docs]) {
    expect(text).toContain('Left out: other, peer (it is asked once).')
    expect(text).toContain('Scenarios that are not run: (z).')
  }
})

test('several runs are joined into one report, which takes each scenario from its latest run and says from which', () => {
  const of = (scenario: string, p50: number): Sample[] =>
    samples('skein os', [{ p50 }]).map((sample) => ({ ...sample, scenario }))
  const whole = results([...of('a', 1), ...of('d', 2), ...of('k', 7)])
  const command = 'npm run bench -- convergence --only d'
  const later = { ...results(of('d', 3)), command, date: '2026-01-04T00:00:00.000Z', leftOut: ['It is small.'] }
  const all = joined([whole, later], scenarios)
  expect(all.samples.map(({ scenario, figures }) => [scenario, figures.p50])).toEqual([
    ['a', 1],
    ['k', 7],
    ['d', 3],
  ])
  for (const text of [markdown(all, scenarios), page(all, scenarios)]) {
    expect(text).toMatch(
      /convergence --all.*2026-01-02, seed 7: a, k.*convergence --only d.*2026-01-04, seed 7: d.*d: It is small/s,
    )
    expect(text).not.toMatch(/Scenarios that are not run: \(z\)|are not run:[^.]*\(a\)/)
    expect(text).toMatch(/are not run: \(b\) /)
    expect(text.match(/abacus/g)).toHaveLength(1)
  }
  // Joined again, it still says so.
  expect(joined([all, results(of('a', 4))], scenarios).parts?.map(({ letters }) => letters.join(''))).toEqual([
    'k',
    'd',
    'a',
  ])
})

test('a report can be made from files, and only complete runs go into the docs', async () => {
  await using folder = await mkdtempDisposable(join(tmpdir(), 'skein-report-'))
  const [file, html] = [join(folder.path, 'run.json'), join(folder.path, 'run.html')]
  await writeFile(file, JSON.stringify(measured))
  const output = vi.spyOn(process.stdout, 'write').mockReturnValue(true)
  const warned = vi.spyOn(process.stderr, 'write').mockReturnValue(true)
  expect(await convergence([file, file, '--html', html])).toBe(skippedExitCode)
  expect(await readFile(html, 'utf8')).toContain('2026-01-02, seed 7: a')
  expect(await convergence([file, '--docs'])).toBe(2)
  expect(warned.mock.calls.join()).toMatch(/complete runs.*not run: \(b\)/)
  expect(await convergence([file, '--quick'])).toBe(2)
  output.mockRestore()
  warned.mockRestore()
})

/** Reports a run from a file, and returns the exit code, the terminal output and the page. */
async function reportOf(run: Results): Promise<{ code: number; printed: string; html: string }> {
  await using folder = await mkdtempDisposable(join(tmpdir(), 'skein-report-'))
  const [file, html] = [join(folder.path, 'run.json'), join(folder.path, 'run.html')]
  await writeFile(file, JSON.stringify(run))
  using output = vi.spyOn(process.stdout, 'write').mockReturnValue(true)
  const code = await convergence([file, '--html', html])
  return { code, printed: output.mock.calls.join(''), html: await readFile(html, 'utf8') }
}

test('a run exits with 0 only if it has measured all that it was asked for', async () => {
  const complete = { ...measured, absent: [] }
  const codeWith = async (system: string, failed: string): Promise<number> => {
    const sample = { scenario: 'c', setting: 's', system, round: 0, figures: {}, failed }
    return (await reportOf({ ...complete, samples: [...complete.samples, sample] })).code
  }
  expect((await reportOf(complete)).code).toBe(0)
  expect((await reportOf(measured)).code).toBe(skippedExitCode)
  expect(await codeWith('skein os', leftOut)).toBe(skippedExitCode)
  expect(await codeWith('peer', 'it ended')).toBe(skippedExitCode)
  expect(await codeWith('skein os', 'it ended')).toBe(1)
})

test('a missing system counts only if it was asked for, and so does a name that selects nothing', () => {
  const absent = ['redis memory', 'nats kv os'].map((id) => ({ id, reason: 'it is not installed' }))
  const missing = unplanned([], absent, { quick: false, letters: ['k'], words: ['redis', 'typo'] })
  expect(missing.map(({ id }) => id)).toEqual(['redis memory', 'typo', '(k)'])
})

test('the terminal and the page show the same percentiles, those of all rounds together', async () => {
  const rounds = [23, 69].map((ms, round): Sample => {
    const lag = new Histogram()
    lag.record(1000 * ms)
    return { scenario: 'a', setting: 'N = 3', system: 'skein os', round, figures: percentilesMs(lag), lag: lag.data() }
  })
  const { printed, html } = await reportOf(results(rounds))
  expect(printed).toMatch(/p99 69 ms.*max 69 ms/)
  expect(html).toContain('2 rounds">69<')
})

test('the plots show the published figures; `npm run bench -- convergence --plot` redraws them', async () => {
  for (const { file, draw } of plots) expect(await readFile(file, 'utf8'), file.href).toBe(draw(readPublished()))
})

/** A headline whose default setup takes `ownMs` and 9 ms in its two rounds, and whose other systems take 3 ms. */
function headlineRun(ownMs: number): Results {
  const lags = rates.flatMap((rate) =>
    lagIds.flatMap((id) => {
      const rounds = id === 'skein client disk' ? [ownMs, 9] : [3, 3]
      return samples(
        id,
        rounds.map((p50) => ({ p50, p99: 10 * p50, max: 99, cpuPerWrite: 1 })),
        settingAt(rate),
      )
    }),
  )
  const floods = floodIds.flatMap((id) => samples(id, [{ rate: 100 }], floodSetting))
  const all = results([...lags, ...floods].map((sample) => ({ ...sample, scenario: 'headline' })))
  return { ...all, systems: [...lagIds, ...floodIds].map((id) => facts(id, 'server')) }
}

test('the headline has the same ratios in the summary and the details, with their spread and verdict', () => {
  for (const text of [summary, details]) {
    expect(text(headlineRun(3))).toMatch(
      /default \/ JetStream R3 \| 500 writes\/s \| 2.00 x \(1.00 x to 3.00 x\).*2.00 x: met/,
    )
    expect(text(headlineRun(9))).toMatch(/default \/ JetStream R3 \| 500 writes\/s \| 3.00 x .*missed/)
  }
  expect(summary(headlineRun(3))).toContain('| Skein, default | synced on one node | 6 / 60 | 6 / 60 | 6 / 60 |')
})

test('every published form of the headline names its commit and date, and admits to a quick run', () => {
  for (const text of [plot, summary, details]) {
    expect(text(headlineRun(3))).toMatch(/commit abc123def on 2026-01-02.*2 alternating rounds/)
    expect(text(headlineRun(3))).not.toMatch(/NaN|undefined/)
    expect(text({ ...headlineRun(3), quick: true })).toContain('not to be quoted')
  }
})

test('a plot reads the figures that the docs show, and takes no figure from the text of a failure', () => {
  const failed: Sample = { scenario: 'a', setting: 'N = 3', system: 'peer', round: 0, figures: {}, failed: '7 of 9' }
  const docs = markdown(results([...samples('skein os', [{ p50: 1234.2 }]), failed]), scenarios)
  const figure = tableOf(docs, 'a', 'N = 3')
  expect(['skein os', 'peer', 'other'].map((id) => figure(id, 'p50'))).toEqual([1234, undefined, undefined])
})

test('a later file without Skein cannot replace a scenario in the docs', async () => {
  await using folder = await mkdtempDisposable(join(tmpdir(), 'skein-report-'))
  const [whole, later] = [join(folder.path, 'whole.json'), join(folder.path, 'later.json')]
  const all = scenarios.flatMap(({ letter }) =>
    samples('skein os', [{ p50: 1 }]).map((sample) => ({ ...sample, scenario: letter })),
  )
  await writeFile(whole, JSON.stringify(results(all)))
  await writeFile(later, JSON.stringify(results(samples('peer', [{ p50: 1 }]))))
  using warned = vi.spyOn(process.stderr, 'write').mockReturnValue(true)
  expect(await convergence([whole, later, '--docs'])).toBe(2)
  expect(warned.mock.calls.join()).toContain('scenario a must include skein os')
})

test('the figures of a suite replace its earlier ones, and a new suite gets a section', async () => {
  await using folder = await mkdtempDisposable(join(tmpdir(), 'skein-report-'))
  const file = pathToFileURL(join(folder.path, 'results.md'))
  await writeFile(file, '# Results\n')
  putInto(file, 'hop', 'old')
  putInto(file, 'hop', 'new')
  expect(await readFile(file, 'utf8')).toBe(
    '# Results\n\n## hop\n\n<!-- figures: hop -->\n\nnew\n\n<!-- end of figures: hop -->\n',
  )
})

test('systems ahead of Skein are listed under the reason, or under "No reason is known"', () => {
  const systems = [...measured.systems, { ...facts('shop', 'server'), topology: 'hub' } as const]
  const all = { ...measured, systems, samples: [...measured.samples, ...samples('shop', [{ p50: 1.5 }])] }
  const docs = markdown(all, scenarios)
  expect(docs).toMatch(/One server keeps the state.*:\n\n- a, N = 3, median lag: shop 1.5 ms, ours 2 ms/)
  expect(docs).toMatch(/No reason is known:\n\n- a, N = 3, median lag: other 1 ms, ours 2 ms/)
  const replica = {
    ...measured,
    systems: [facts('skein os', 'skein'), { ...facts('peer', 'crdt'), topology: 'hub' } as const],
  }
  const equal = ['g', 'h'].flatMap((scenario) =>
    [...samples('skein os', [{ equal: 2 }]), ...samples('peer', [{ equal: 1 }])].map((one) => ({ ...one, scenario })),
  )
  const slower = markdown({ ...replica, samples: equal }, scenarios)
  expect(slower).toMatch(/Behind a slow link.*:\n\n- g, .*A restarting.*:\n\n- h, /s)
  expect(slower).not.toContain('No reason is known')
  const html = page(all, scenarios)
  expect(html).toMatch(/<h3>One server keeps the state[^<]*<\/h3><div class="many"><ul><li>a, N = 3.*shop 1.5 ms/)
})

test('an exact figure that changed, is new or is missing is a difference', () => {
  expect(differences({ a: 1, b: 2 }, { a: 1, b: 2 })).toEqual([])
  expect(differences({ a: 1, b: 2, c: 3 }, { a: 1, b: 2.5, d: 4 })).toEqual([
    'b: 2 in the baseline, 2.5 now',
    'c: 3 in the baseline, not measured any more',
    'd: 4, not in the baseline',
  ])
})

test('a count of the write path may move by 3 % in either direction, and a rare event by 1 in 20', () => {
  const moved = (before: number, after: number): boolean =>
    differences({ 'write path, x': before }, { 'write path, x': after }).length > 0
  expect([moved(1000, 1029), moved(1000, 971), moved(0.04, 0.08)]).toEqual([false, false, false])
  expect([moved(1000, 1031), moved(1000, 969), moved(0.04, 0.1)]).toEqual([true, true, true])
  expect(differences({ bytes: 1000 }, { bytes: 1001 })).toHaveLength(1)
})
