/** `npm run bench -- conflicts`: recall and precision of conflict detection, for five merge paths. */
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { inFolder } from '../../harness/temp-dir.ts'
import { meet, mergePaths } from './merge-paths.ts'
import { conflictScenarios } from './scenarios.ts'
import { isExpected, type Judgement } from './scoring.ts'

const invariantRules = new Set(['unique', 'effect', 'reference', 'bound', 'schema'])
const minPrecision = 0.95

const help = `npm run bench -- conflicts [--only TEXT]

Seeds contradictions and harmless pairs for every rule, and prints recall and precision as a Markdown table, for five
ways to meet. Exits with 1 unless, in all five, every contradiction of an invariant is rejected or raised, precision is
at least ${100 * minPrecision} %, and nothing is reported twice.

  --only TEXT  only scenarios whose name contains the text, such as "unique:"
`

export interface MergePathResult {
  readonly mergePath: string
  readonly judgements: readonly Judgement[]
}

const isInvariant = ({ scenario }: Judgement): boolean => invariantRules.has(scenario.rule)

function score(judgements: readonly Judgement[]) {
  const count = (wanted: Judgement['outcome']): number => judgements.filter(({ outcome }) => outcome === wanted).length
  const contradictions = judgements.filter(({ scenario }) => scenario.isContradiction).length
  const found = count('rejected') + count('raised')
  return {
    contradictions,
    harmless: judgements.length - contradictions,
    found,
    rejected: count('rejected'),
    falseAlarms: count('false alarm'),
    duplicates: count('duplicate'),
    unchecked: judgements.filter(({ isUnchecked }) => isUnchecked).length,
    recall: found / contradictions,
    precision: found / (found + count('false alarm')),
  }
}

/** Rounds down, so that a figure never appears to meet a goal that it misses. */
function percent(share: number): string {
  return Number.isNaN(share) ? 'n/a' : `${Math.floor(100 * share + 1e-9)} %`
}

/** The five fleets run at the same time, because they spend most of it waiting to become quiet. */
export async function measureConflicts(only: string = ''): Promise<readonly MergePathResult[]> {
  const scenarios = conflictScenarios.filter(({ name }) => name.includes(only))
  return inFolder(async (dir) => {
    const runs = mergePaths.map(async (mergePath, index) => ({
      mergePath: mergePath.name,
      judgements: await meet(mergePath, scenarios, join(dir, String(index))),
    }))
    // All nodes must be closed before the directory is removed, also if a fleet fails.
    await Promise.allSettled(runs)
    return Promise.all(runs)
  })
}

export function missedGoals(results: readonly MergePathResult[]): readonly string[] {
  return results.flatMap(({ mergePath, judgements }) => {
    const { recall } = score(judgements.filter(isInvariant))
    const { precision, duplicates } = score(judgements)
    return [
      ...(recall < 1 ? [`${mergePath}: recall for invariants must be 100 %, and is ${percent(recall)}`] : []),
      ...(precision < minPrecision
        ? [`${mergePath}: precision must be at least ${percent(minPrecision)}, and is ${percent(precision)}`]
        : []),
      ...(duplicates > 0
        ? [`${mergePath}: each scenario must be reported at most once, and ${duplicates} are not`]
        : []),
    ]
  })
}

/** The table, followed by every scenario with an unexpected outcome, as Markdown. */
export function conflictReport(results: readonly MergePathResult[]): string {
  const header = [
    'How the writes meet',
    'Recall: invariants',
    'Recall: other rules',
    'Precision',
    'Rejected',
    'False alarms',
    'Duplicates',
    'Reported as unchecked',
  ]
  const recallOf = (judgements: readonly Judgement[]): string => {
    const { recall, found, contradictions } = score(judgements)
    return `${percent(recall)} (${found} of ${contradictions})`
  }
  const rows = results.map(({ mergePath, judgements }) => {
    const { precision, rejected, falseAlarms, harmless, duplicates, unchecked } = score(judgements)
    const recalls = [judgements.filter(isInvariant), judgements.filter((each) => !isInvariant(each))].map(recallOf)
    return [mergePath, ...recalls, percent(precision), rejected, `${falseAlarms} of ${harmless}`, duplicates, unchecked]
  })
  const table = [header, header.map(() => '---'), ...rows].map((cells) => `| ${cells.join(' | ')} |`)
  const failures = results.flatMap(({ mergePath, judgements }) =>
    judgements
      .filter((judgement) => !isExpected(judgement))
      .map(({ scenario, outcome, isUnchecked, detail }) => {
        const label = outcome === 'missed' && isUnchecked ? 'Only reported as unchecked' : labels[outcome]
        return { mergePath, line: `- ${label}: ${scenario.name}${detail === '' ? '' : ` [${detail}]`}` }
      }),
  )
  const list = [...Map.groupBy(failures, ({ line }) => line)]
    .map(([line, group]) => `${line} (${group.map(({ mergePath }) => mergePath).join(', ')})`)
    .toSorted()
  return [...table, ...(list.length > 0 ? ['', ...list] : []), ''].join('\n')
}

const labels: Partial<Record<Judgement['outcome'], string>> = {
  missed: 'Missed',
  duplicate: 'Duplicate',
  'false alarm': 'False alarm',
}

export async function benchConflicts(args: readonly string[]): Promise<number> {
  const options = { only: { type: 'string', default: '' }, help: { type: 'boolean', default: false } } as const
  const { values } = parseArgs({ args: [...args], options })
  if (values.help) {
    process.stdout.write(help)
    return 0
  }
  if (!conflictScenarios.some(({ name }) => name.includes(values.only))) {
    process.stderr.write(`--only must be part of the name of a scenario, and "${values.only}" is not\n`)
    return 2
  }
  // The in-process transport has no socket that keeps the process alive while the nodes wait for each other.
  using _keepAlive = setInterval(() => {}, 1000)
  const results = await measureConflicts(values.only)
  const missed = missedGoals(results)
  const verdict = missed.length === 0 ? ['All goals are met.'] : ['Missed goals:', ...missed.map((line) => `  ${line}`)]
  process.stdout.write(`${conflictReport(results)}\n${verdict.join('\n')}\n`)
  return missed.length === 0 ? 0 : 1
}
