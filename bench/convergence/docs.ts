/** The section in bench/results.md: the same figures as on the page, as tables. */
import { number, goalText } from '../harness/report.ts'
import { verdict } from '../harness/scenario.ts'
import { brief } from '../../packages/cli/bench/charts.ts'
import { caveats, method } from './method.ts'
import { explainAhead } from './reasons.ts'
import { failureOf, judged, measuredText, notAskedText, originsOf, samplesOf, settingsOf, valueOf } from './results.ts'
import type { Results } from './results.ts'
import { metrics, type MetricName } from './sample.ts'
import type { Scenario } from './scenario.ts'

export function row(cells: readonly string[]): string {
  return `| ${cells.join(' | ')} |`
}

function listed(lines: readonly string[]): string {
  return lines.map((line) => `- ${line}`).join('\n')
}

export function markdown(results: Results, scenarios: readonly Scenario[]): string {
  const there = scenarios.filter(({ letter }) => settingsOf(results, letter).length > 0)
  const goals = there.flatMap(({ letter, goals: of }) => of.flatMap((goal) => judged(results, letter, goal) ?? []))
  const shows = Object.fromEntries(there.map(({ letter, shows: shown }) => [letter, shown]))
  const others = explainAhead(results, shows)
  return [
    ...originsOf(results).flatMap(({ command, description, lines }) => [`\`${command}\`, ${description}.`, ...lines]),
    ...(goals.length === 0
      ? []
      : [
          [
            row(['', 'figure', 'measured', 'rounds', 'goal', '']),
            row(['---', '---', '---', '---', '---', '---']),
            ...goals.map((goal) => {
              const { scenario, setting, name, value, unit } = goal
              const range = value.rounds > 1 ? `${number(value.low, unit)} to ${number(value.high, unit)}` : ''
              return row([
                `${scenario}, ${setting}`,
                name,
                measuredText(goal),
                range,
                goalText(goal.goal ?? {}, unit),
                verdict(goal) ?? '',
              ])
            }),
          ].join('\n'),
        ]),
    ...there.map((scenario) => section(results, scenario)),
    '#### Where others are ahead of Skein at `os`',
    others.length === 0
      ? 'In no figure of this run.'
      : others.map(([reason, lines]) => `${reason}:\n\n${listed(lines)}`).join('\n\n'),
    '#### Systems',
    [
      row(['', 'what runs', 'durability', 'versions']),
      row(['---', '---', '---', '---']),
      ...results.systems.map(({ id, description, topology, durability, durabilityDescription, version }) =>
        row([id, `${description} (${topology})`, `${durability}: ${durabilityDescription}`, version]),
      ),
    ].join('\n'),
    ...results.absent.map(({ id, reason }) => `${id} did not run: ${reason}`),
    ...(results.leftOut.length === 0 ? [] : ['#### Left out of this run', listed(results.leftOut)]),
    '#### Method, and what is not comparable',
    listed([...method, ...caveats]),
  ].join('\n\n')
}

/** The heading of a metric's column. */
export function headingOf(metric: MetricName): string {
  const { description, unit } = metrics[metric]
  return unit === '' ? description : `${description}, ${unit}`
}

function section(results: Results, { letter, name, measures, shows }: Scenario): string {
  const tables = settingsOf(results, letter).map((setting) => {
    const heads = shows.map(headingOf)
    const rows = results.systems.flatMap(({ id }) => {
      const samples = samplesOf(results, letter, setting, id)
      if (samples.length === 0) return []
      const failure = failureOf(samples)
      const cells = shows.map((metric) => {
        const value = valueOf(samples, metric)
        return value === undefined ? '' : brief(value.median)
      })
      return [row([id, ...(failure === undefined ? cells : [failure, ...cells.slice(1)])])]
    })
    return [`**${setting}**`, '', row(['', ...heads]), row(['---', ...heads.map(() => '---:')]), ...rows].join('\n')
  })
  const away = notAskedText(results, letter)
  return [`#### ${letter}. ${name}`, measures, ...tables, ...(away === '' ? [] : [away])].join('\n\n')
}
