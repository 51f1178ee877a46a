/** The human-readable report: a single self-contained HTML page. */
import { goalText, number } from '../harness/report.ts'
import { verdict, type Figure } from '../harness/scenario.ts'
import { brief, escaped, htmlPage, strips } from '../../packages/cli/bench/charts.ts'
import { bars, colours, legend, lines, timelines } from './charts.ts'
import { caveats, method } from './method.ts'
import type { ProcessTook } from './fleet.ts'
import { explainAhead } from './reasons.ts'
import { failureOf, judged, measuredText, notAskedText, originsOf, samplesOf, settingsOf, valueOf } from './results.ts'
import type { Judged, Results, SystemFacts } from './results.ts'
import { metrics, type MetricName } from './sample.ts'
import type { Scenario } from './scenario.ts'

const style = `
tr.skein td:first-child{color:var(--own);font-weight:700}tr.skein{background:var(--tint)}
svg .range{stroke:var(--ink);stroke-width:1;opacity:.55}svg .cut{fill:#d9822b;opacity:.16}
nav{margin:12px 0;font-size:14px}nav a{color:inherit;margin-right:14px}.legend span{margin-right:16px;white-space:nowrap;font-size:13px}.legend i{display:inline-block;width:10px;height:10px;border-radius:50%;margin-right:6px}
.glance td{vertical-align:top;padding:10px 12px 8px 0;white-space:normal;text-align:left;width:24%}.glance th{text-align:left;padding-left:0}.glance td:first-child{width:28%}.glance b{font-size:16px}.bar{height:8px;border-radius:2px;margin-top:4px;min-width:2px}
.many{font-size:13px}.many li{margin:1px 0}.glance a{color:inherit}summary{cursor:pointer;margin:12px 0}ul{padding-left:20px}li{margin:4px 0;max-width:86ch}
`

/** The figures that are charted for a scenario: its headline metric, and those that show the cost. */
const drawn: Readonly<Record<string, readonly MetricName[]>> = {
  c: ['rate', 'peak'],
  d: ['equal', 'overhead'],
  e: ['equal', 'exchanged'],
  f: ['equal'],
  h: ['flows'],
  j: ['equal', 'peak'],
  k: ['rate', 'bytes'],
}

const drawnAsLags = ['a', 'b', 'g', 'i', 'k']

export function page(results: Results, scenarios: readonly Scenario[]): string {
  const there = scenarios.filter(({ letter }) => settingsOf(results, letter).length > 0)
  const goals = there.flatMap(({ letter, goals: of }) => of.flatMap((goal) => judged(results, letter, goal) ?? []))
  const shows = Object.fromEntries(there.map(({ letter, shows: shown }) => [letter, shown]))
  const parts = [
    '<h1>How long until every node knows</h1>',
    ...(results.quick ? ['<p><b>A quick run, to check that everything works. Do not quote its figures.</b></p>'] : []),
    ...originsOf(results).map(
      ({ command, description, lines: about }) =>
        `<p class="soft">${[`<code>${escaped(command)}</code>, ${description}`, ...about.map(escaped)].join('<br>')}</p>`,
    ),
    `<nav>${there.map(({ letter, name }) => `<a href="#${letter}">${letter}. ${escaped(name)}</a>`).join(' ')}<a href="#systems">systems</a><a href="#method">method</a></nav>`,
    `<p class="legend">${legend}</p>`,
    glance(results, there),
    goalTable(goals),
    aheadPart(explainAhead(results, shows)),
    ...there.map((scenario) => section(results, scenario)),
    systemsTable(results),
    results.leftOut.length === 0 ? '' : `<h2>Left out of this run</h2>${list(results.leftOut)}`,
    '<h2 id="method">Method</h2>',
    list(method),
    '<h3>What is not comparable</h3>',
    list([...caveats, ...ownCaveats(results)]),
    took(results),
  ]
  return htmlPage(`Skein: convergence, ${results.date.slice(0, 10)}`, style, parts)
}

function list(sentences: readonly string[]): string {
  if (sentences.length === 0) return ''
  return `<ul>${sentences.map((sentence) => `<li>${escaped(sentence)}</li>`).join('')}</ul>`
}

function rangeText({ value, unit }: Figure): string {
  return value.rounds > 1 ? `${number(value.low, unit)} to ${number(value.high, unit)}` : ''
}

/** One line per scenario for a quick look: Skein, the best of the others, and the floor. */
function glance(results: Results, there: readonly Scenario[]): string {
  const rows = there.flatMap(({ letter, asks, answer }) => {
    const setting = settingsOf(results, letter).find((item) =>
      sorted(results, letter, item, answer).some(([{ id }]) => id === 'skein os'),
    )
    if (setting === undefined) return []
    const all = sorted(results, letter, setting, answer)
    const shown = [
      all.find(([{ id }]) => id === 'skein os'),
      all.find(([{ kind }]) => kind !== 'skein' && kind !== 'floor'),
      all.find(([{ kind }]) => kind === 'floor'),
    ]
    const max = Math.max(...shown.map((item) => item?.[1] ?? 0))
    const { unit, better, description } = metrics[answer]
    const cells = shown.map((item) => {
      if (item === undefined) return '<td class="soft">–</td>'
      const [{ id, kind }, value] = item
      const share = max === 0 ? 0 : (100 * value) / max
      return `<td><b>${brief(value)} ${unit}</b> <small>${escaped(id)}</small><div class="bar" style="width:${share.toFixed(1)}%;background:${colours[kind]}"></div></td>`
    })
    const longer = better === 'more' ? '; longer is better' : ''
    return [
      `<tr><td><a href="#${letter}">${escaped(asks)}</a><br><small>${escaped(`${setting}: ${description}${longer}`)}</small></td>${cells.join('')}</tr>`,
    ]
  })
  if (rows.length === 0) return ''
  return `<h2>At a glance</h2><p>Shorter bars are better unless a line says otherwise. Bars are to be compared within a line.</p><table class="glance"><tr><th></th><th>Skein</th><th>best of the others</th><th>floor: the lower bound</th></tr>${rows.join('')}</table>`
}

function goalTable(goals: readonly Judged[]): string {
  if (goals.length === 0) return ''
  const table = (of: readonly Judged[]): string => {
    const rows = of.map((goal) => {
      const word = verdict(goal) ?? ''
      return `<tr><td>${goal.scenario}</td><td class="words">${escaped(goal.setting)}</td><td class="words">${escaped(goal.name)}</td><td${goal.failed === undefined ? '' : ' class="words"'}>${escaped(measuredText(goal))}</td><td>${rangeText(goal)}</td><td>${goalText(goal.goal ?? {}, goal.unit)}</td><td class="${word}">${word === 'ok' ? 'met' : word}</td></tr>`
    })
    return `<div class="wide"><table><tr><th></th><th></th><th></th><th>measured</th><th>rounds</th><th>goal</th><th></th></tr>${rows.join('')}</table></div>`
  }
  const { ok: met = [], short = [], reference = [] } = Object.groupBy(goals, (goal) => verdict(goal) ?? 'reference')
  return [
    `<h2>Goals</h2><p><b>${met.length} of ${met.length + short.length} goals are met.</b> Ratios are of two measurements that were interleaved within this run.</p>`,
    short.length === 0 ? '' : table(short),
    met.length === 0 ? '' : `<details><summary>Goals that are met</summary>${table(met)}</details>`,
    reference.length === 0 ? '' : `<h3>Reference lines</h3>${table(reference)}`,
  ].join('')
}

function aheadPart(found: ReturnType<typeof explainAhead>): string {
  if (found.length === 0) return ''
  const parts = found.map(([reason, lines]) => `<h3>${escaped(reason)}</h3><div class="many">${list(lines)}</div>`)
  return `<h2>Where others are ahead of Skein at <code>os</code>, and why</h2>${parts.join('')}`
}

function section(results: Results, scenario: Scenario): string {
  const { letter, name, measures } = scenario
  const settings = settingsOf(results, letter)
  const away = notAskedText(results, letter)
  return [
    `<h2 id="${letter}">${letter}. ${escaped(name)}</h2><p>${escaped(measures)}</p>`,
    letter === 'a' ? againstNodes(results, settings) : '',
    ...settings.map((setting) => settingPart(results, scenario, setting)),
    away === '' ? '' : `<p><small>${escaped(away)}</small></p>`,
  ].join('\n')
}

function settingPart(results: Results, { letter, shows }: Scenario, setting: string): string {
  const charts: string[] = []
  if (drawnAsLags.includes(letter)) charts.push(lagChart(results, letter, setting))
  for (const metric of drawn[letter] ?? []) charts.push(barChart(results, letter, setting, metric))
  charts.push(timelineChart(results, letter, setting))
  return `<h3>${escaped(setting)}</h3>${charts.join('\n')}${table(results, letter, setting, shows)}`
}

function sorted(results: Results, letter: string, setting: string, metric: MetricName): [SystemFacts, number][] {
  const sign = metrics[metric].better === 'less' ? 1 : -1
  return results.systems
    .flatMap((facts): [SystemFacts, number][] => {
      const value = valueOf(samplesOf(results, letter, setting, facts.id), metric)
      return value === undefined || Number.isNaN(value.median) ? [] : [[facts, value.median]]
    })
    .sort(([, a], [, b]) => sign * (a - b))
}

function lagChart(results: Results, letter: string, setting: string): string {
  const rows = sorted(results, letter, setting, 'p50').map(([{ id, kind }, p50]) => {
    const of = (metric: MetricName): number => valueOf(samplesOf(results, letter, setting, id), metric)?.median ?? p50
    return {
      name: id,
      colour: colours[kind],
      isBold: kind === 'skein',
      p50,
      p90: of('p90'),
      p99: of('p99'),
      max: of('max'),
    }
  })
  if (rows.length === 0) return ''
  return `<p class="soft">Lag: the dot is the median, the thick line reaches to 90 % of all changes, the thin one to 99 %, and the tick is the maximum. The scale is logarithmic.</p>${strips(`Lag, ${setting}`, rows)}`
}

function barChart(results: Results, letter: string, setting: string, metric: MetricName): string {
  const rows = sorted(results, letter, setting, metric).map(([{ id, kind }, value]) => {
    const { low = value, high = value } = valueOf(samplesOf(results, letter, setting, id), metric) ?? {}
    return { name: id, kind, value, low, high }
  })
  if (rows.length === 0) return ''
  const { description, unit, better } = metrics[metric]
  return `<p class="soft">${escaped(description)}: ${better === 'less' ? 'shorter' : 'longer'} is better</p>${bars(description, rows, unit)}`
}

function againstNodes(results: Results, settings: readonly string[]): string {
  const sizes = settings.map((setting) => [setting, Number(setting.replace('N = ', ''))] as const)
  if (sizes.length < 2) return ''
  const of = results.systems.flatMap(({ id, kind }) => {
    const points = sizes.flatMap(([setting, nodes]): [number, number][] => {
      const value = valueOf(samplesOf(results, 'a', setting, id), 'p50')
      return value === undefined || Number.isNaN(value.median) ? [] : [[nodes, value.median]]
    })
    return points.length < 2 ? [] : [{ name: id, kind, points }]
  })
  return `<h3>Lag against the number of nodes</h3><p class="soft">Median lag in ms; both scales are logarithmic. All nodes share this machine’s cores.</p>${lines('Lag against the number of nodes', of, 'nodes', 'ms')}`
}

function timelineChart(results: Results, letter: string, setting: string): string {
  const rows = results.systems.flatMap(({ id, kind }) => {
    const timeline = samplesOf(results, letter, setting, id).find((sample) => sample.timeline !== undefined)?.timeline
    return timeline === undefined ? [] : [{ name: id, kind, timeline }]
  })
  if (rows.length === 0) return ''
  return `<p class="soft">The changes that arrived in each tenth of a second, with the age of the oldest as height (0.1 ms to 100 s, logarithmic). Gaps mean that nothing arrived.</p>${timelines(setting, rows)}`
}

function table(results: Results, letter: string, setting: string, wanted: readonly MetricName[]): string {
  const own = samplesOf(results, letter, setting)
  const shows = wanted.filter((metric) => own.some(({ figures }) => figures[metric] !== undefined))
  const heads = shows.map((metric) => `<th>${escaped(metrics[metric].description)}${unitOf(metric)}</th>`)
  const rows = results.systems.flatMap(({ id, kind }) => {
    const samples = samplesOf(results, letter, setting, id)
    if (samples.length === 0) return []
    const failure = failureOf(samples)
    const cells =
      failure === undefined
        ? shows.map((metric) => `<td>${cell(results, letter, setting, id, metric)}</td>`).join('')
        : `<td class="words short" colspan="${Math.max(1, shows.length)}">${escaped(failure)}</td>`
    return [`<tr class="${kind}"><td>${escaped(id)}</td>${cells}</tr>`]
  })
  return `<div class="wide"><table><tr><th></th>${heads.join('')}</tr>${rows.join('')}</table></div>`
}

function unitOf(metric: MetricName): string {
  const { unit } = metrics[metric]
  return unit === '' ? '' : `, ${unit}`
}

function cell(results: Results, letter: string, setting: string, id: string, metric: MetricName): string {
  const samples = samplesOf(results, letter, setting, id)
  const value = valueOf(samples, metric)
  if (value === undefined) return ''
  const { low, high, rounds, median } = value
  const about = rounds > 1 && high > low ? [`${brief(low)} to ${brief(high)}, ${rounds} rounds`] : []
  const of = ofEach[metric]
  const each =
    of === undefined ? [] : (samples.at(-1)?.processes ?? []).map((item) => `${item.name} ${brief(of(item))}`)
  if (each.length > 0) about.push(`${rounds > 1 ? 'in the last: ' : ''}${each.join(', ')}`)
  return `<span${about.length === 0 ? '' : ` title="${about.join('; ')}"`}>${brief(median)}</span>`
}

/** Metrics that are also shown for each process, next to their sum. */
const ofEach: Partial<Record<MetricName, (process: ProcessTook) => number>> = {
  cpu: ({ cpuSeconds }) => cpuSeconds,
  peak: ({ peakBytes }) => peakBytes / 1e6,
}

function systemsTable({ systems, absent }: Results): string {
  const rows = systems.map(
    ({ id, kind, topology, version, description, durability, durabilityDescription }) =>
      `<tr class="${kind}"><td>${escaped(id)}</td><td class="words">${escaped(description)}</td><td class="words">${topology}</td><td class="words"><b>${durability}</b>: ${escaped(durabilityDescription)}</td><td class="words">${escaped(version)}</td></tr>`,
  )
  const away = absent.map(({ id, reason }) => `<li><b>${escaped(id)}</b> did not run: ${escaped(reason)}</li>`)
  return `<h2 id="systems">Systems</h2><div class="wide"><table><tr><th></th><th>what runs</th><th></th><th>what survives once acknowledged</th><th>versions</th></tr>${rows.join('')}</table></div>${away.length === 0 ? '' : `<ul>${away.join('')}</ul>`}`
}

function ownCaveats({ systems }: Results): string[] {
  const of = new Map<string, string[]>()
  for (const { id, notComparable } of systems) {
    for (const sentence of notComparable) of.set(sentence, [...(of.get(sentence) ?? []), id])
  }
  return [...of].map(([sentence, ids]) => `${ids.join(', ')}: ${sentence}`)
}

function took({ took: all }: Results): string {
  const total = all.reduce((sum, { seconds }) => sum + seconds, 0)
  const each = all.map(({ scenario, setting, seconds }) => `${scenario} ${escaped(setting)} ${Math.round(seconds)} s`)
  return `<p><small>The run took ${Math.round(total / 60)} minutes: ${each.join('; ')}.</small></p>`
}
