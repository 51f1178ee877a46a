/** Reads the files that `--json` has written, and joins several runs into one report. */
import { readFileSync } from 'node:fs'
import { isNotRunText, notRunText } from './plan.ts'
import { lettersOf, partsOf, type Results } from './results.ts'
import type { Scenario } from './scenario.ts'

type Runs = readonly [Results, ...Results[]]

export function readResults(paths: readonly string[]): Runs {
  const [first, ...others] = paths.map((path) => {
    const results = JSON.parse(readFileSync(path, 'utf8')) as Results
    if (results.format !== 2) throw new Error(`${path} was not written by this version of bench -- convergence --json`)
    return results
  })
  if (first === undefined) throw new Error('name at least one file')
  return [first, ...others]
}

function systemsOf(runs: readonly Results[]): Results['systems'] {
  return [...new Map(runs.flatMap(({ systems }) => systems.map((facts) => [facts.id, facts]))).values()]
}

/**
 * Combines the runs into one report. Each scenario is taken from the last run that measured it, because ratios need
 * figures that were measured together.
 */
export function joined(runs: Runs, scenarios: readonly Scenario[]): Results {
  if (runs.length === 1) return runs[0]
  const last = new Map(runs.flatMap((run) => lettersOf(run).map((letter) => [letter, run])))
  const own = (run: Results, letters: readonly string[]): string[] => letters.filter((item) => last.get(item) === run)
  const used = runs.filter((run) => own(run, lettersOf(run)).length > 0)
  const systems = systemsOf(used)
  const absent = new Map(used.flatMap((run) => run.absent.map((item) => [item.id, item])))
  return {
    ...runs[0],
    quick: used.some(({ quick }) => quick),
    parts: used.flatMap((run) =>
      partsOf(run).flatMap((part) => {
        const letters = own(run, part.letters)
        return letters.length === 0 ? [] : [{ ...part, letters }]
      }),
    ),
    systems,
    absent: [...absent.values()].filter(({ id }) => !systems.some((facts) => facts.id === id)),
    excluded: Object.fromEntries([...last].map(([letter, { excluded }]) => [letter, excluded[letter] ?? []])),
    leftOut: [
      ...used.flatMap((run) => {
        const sentences = run.leftOut.filter((sentence) => !isNotRunText(sentence))
        return sentences.map((sentence) => `${own(run, lettersOf(run)).join(', ')}: ${sentence}`)
      }),
      ...notRunText(scenarios.filter(({ letter }) => !last.has(letter))),
    ],
    samples: used.flatMap((run) => run.samples.filter(({ scenario }) => last.get(scenario) === run)),
    took: used.flatMap((run) => run.took.filter(({ scenario }) => last.get(scenario) === run)),
  }
}
