/** `npm run bench -- conflicts`: recall and precision of conflict detection, for five merge paths. */
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { inFolder } from '../../harness/temp-dir.ts'
import { meet, mergePaths } from './merge-paths.ts'
import { conflictScenarios } from './scenarios.ts'
import { isAboutInvariant, isExpected, type Judgement } from './scoring.ts'

const minPrecision = 0.95

const help = `npm run bench -- conflicts [--only TEXT]

Seeds contradictions and harmless pairs for every rule, and prints recall and precision as a Markdown table, for five
ways to meet. Exits with 1 unless, in all five, every contradiction of an invariant is rejected or raised, precision is
at least ${100 * minPrecision} %, and nothing is reported twice. The four ways to meet after a partition must also have the same
findings, except for collisions of edits in texts and documents, which only the log shows.

  --only TEXT  only scenarios whose name contains the text, such as "unique:"
`

export interface MergePathResult {
  readonly mergePath: string
  readonly isPartitioned: boolean
  readonly judgements: readonly Judgement[]
}

const isInvariant = ({ scenario }: Judgement): boolean => isAboutInvariant(scenario)
const isEdit = ({ scenario }: Judgement): boolean => scenario.isAboutEdits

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
    retries: count('retry'),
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
      isPartitioned: mergePath.isPartitioned,
      judgements: await meet(mergePath, scenarios, join(dir, String(index))),
    }))
    // All nodes must be closed before the directory is removed, also if a fleet fails.
    await Promise.allSettled(runs)
    return Promise.all(runs)
  })
}

/** Lists the scenarios, other than collisions of edits, whose findings depend on how a partition healed. */
function differences(results: readonly MergePathResult[]): readonly string[] {
  const healed = results
    .filter(({ isPartitioned }) => isPartitioned)
    .flatMap(({ mergePath, judgements }) =>
      judgements.filter((each) => !isEdit(each)).map((each) => ({ ...each, mergePath })),
    )
  return [...Map.groupBy(healed, ({ scenario }) => scenario.name)].flatMap(([name, runs]) => {
    if (runs.every(({ detail }) => detail === runs[0]!.detail)) return []
    const found = runs.map(({ mergePath, detail }) => `${mergePath}: ${detail}`).join(' | ')
    return [`${name}: the findings must be the same however a partition heals, and are [${found}]`]
  })
}

export function missedGoals(results: readonly MergePathResult[]): readonly string[] {
  const missed = results.flatMap(({ mergePath, judgements }) => {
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
  return [...missed, ...differences(results)]
}

/** The table, followed by every scenario with an unexpected outcome, as Markdown. */
export function conflictReport(results: readonly MergePathResult[]): string {
  const header = [
    'How the writes meet',
    'Recall: invariants',
    'Recall: other rules',
    'Recall: texts and documents',
    'Precision',
    'Rejected',
    'False alarms',
    'Duplicates',
    'Harmless writes to retry',
  ]
  const recallOf = (judgements: readonly Judgement[]): string => {
    const { recall, found, contradictions } = score(judgements)
    return `${percent(recall)} (${found} of ${contradictions})`
  }
  const rows = results.map(({ mergePath, judgements }) => {
    const { precision, rejected, falseAlarms, harmless, duplicates, retries } = score(judgements)
    const recalls = [
      judgements.filter(isInvariant),
      judgements.filter((each) => !isInvariant(each) && !isEdit(each)),
      judgements.filter(isEdit),
    ].map(recallOf)
    return [mergePath, ...recalls, percent(precision), rejected, `${falseAlarms} of ${harmless}`, duplicates, retries]
  })
  const table = [header, header.map(() => '---'), ...rows].map((cells) => `| ${cells.join(' | ')} |`)
  const failures = results.flatMap(({ mergePath, judgements }) =>
    judgements
      .filter((judgement) => !isExpected(judgement))
      .map(({ scenario, outcome, detail }) => {
        return {
          mergePath,
          line: `- ${labels[outcome]}: ${scenario.name}${detail === 'nothing' ? '' : ` [${detail}]`}`,
        }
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
  const verdict =
    missed.length === 0
      ? ['All goals are met. Apart from texts and documents, the findings are the same however a partition heals.']
      : ['Missed goals:', ...missed.map((line) => `  ${line}`)]
  process.stdout.write(`${conflictReport(results)}\n${verdict.join('\n')}\n`)
  return missed.length === 0 ? 0 : 1
}
