/**
 * The plan of a run, printed before it starts: the scenarios with their systems, the expected time, and everything that is left out.
 * A run without named scenarios has a time limit that holds on a busy machine too. Each setting gets its share of the
 * time, and systems that do not fit are named.
 */
import type { Absent, Contestant } from './contestant.ts'
import type { Scenario, Setting } from './scenario.ts'

/**
 * The systems for `--quick`, unless others are named: Skein in both forms, a floor that stores data, a CRDT peer and
 * a server.
 */
export const quickSystems: readonly string[] = [
  'skein os',
  'skein client os',
  'raw ws + leveldb',
  'y-websocket',
  'redis memory',
]

/** The time budget of a run, minus a margin for the last measurement to overrun. */
export const maxSeconds: { readonly quick: number; readonly all: number } = { quick: 280, all: 4_200 }

export interface Step {
  readonly scenario: Scenario
  readonly setting: Setting
  readonly among: readonly Contestant[]
  /** The time on two idle cores. */
  readonly seconds: number
}

export interface Plan {
  readonly steps: readonly Step[]
  /** Human-readable sentences. */
  readonly leftOut: readonly string[]
}

export interface PlanOptions {
  readonly quick: boolean
  readonly letters: readonly string[]
  /** Substrings that select systems by name. */
  readonly words: readonly string[]
}

function chosen<System extends { readonly id: string }>(
  all: readonly System[],
  { quick, words }: PlanOptions,
): System[] {
  if (words.length > 0) return all.filter(({ id }) => words.some((word) => id.includes(word)))
  return quick ? all.filter(({ id }) => quickSystems.includes(id)) : [...all]
}

/** Returns the systems and scenarios that the options ask for, and that no step measures. */
export function unplanned(steps: readonly Step[], absent: readonly Absent[], options: PlanOptions): Absent[] {
  const missing = chosen(absent, options)
  const systems = [...missing, ...steps.flatMap(({ among }) => among)]
  const letters = new Set(steps.flatMap(({ scenario, setting }) => [scenario.letter, setting.also]))
  return [
    ...missing,
    ...options.words
      .filter((word) => !systems.some(({ id }) => id.includes(word)))
      .map((id) => ({ id, reason: 'the chosen scenarios have no such system' })),
    ...options.letters
      .filter((letter) => !letters.has(letter))
      .map((letter) => ({ id: `(${letter})`, reason: 'it applies to none of the chosen systems' })),
  ]
}

export function planned(scenarios: readonly Scenario[], all: readonly Contestant[], options: PlanOptions): Plan {
  const { quick, letters } = options
  const among = chosen(all, options)
  const isNamed = (letter?: string): boolean => letter !== undefined && letters.includes(letter)
  const isWanted = ({ letter, settings }: Scenario): boolean =>
    letters.length === 0 || isNamed(letter) || settings.full.some(({ also }) => isNamed(also))
  const steps = scenarios.filter(isWanted).flatMap((scenario) =>
    scenario.settings[quick ? 'quick' : 'full'].flatMap((setting): Step[] => {
      const own = among.filter((one) => (scenario.excludes(one) ?? setting.excludes?.(one)) === undefined)
      return own.length === 0 ? [] : [{ scenario, setting, among: own, seconds: setting.seconds * own.length }]
    }),
  )
  const leftOut: string[] = []
  if (quick) {
    const full = scenarios.filter(isWanted).flatMap(({ letter, settings }) => {
      const small = settings.quick.map(({ label }) => label)
      const labels = settings.full.map(({ label }) => label).filter((label) => !small.includes(label))
      return labels.length === 0 ? [] : [`(${letter}) ${labels.join('; ')}`]
    })
    if (full.length > 0) leftOut.push(`Smaller than a complete run, which also has ${full.join(', ')}.`)
  }
  const away = all.filter((one) => !steps.some((step) => step.among.includes(one))).map(({ id }) => id)
  if (away.length > 0) leftOut.push(`Systems that are left out: ${away.join(', ')}.`)
  const isRun = (scenario: Scenario): boolean => steps.some((step) => step.scenario === scenario)
  leftOut.push(...notRunText(scenarios.filter((scenario) => scenario.settings.full.length > 0 && !isRun(scenario))))
  return { steps, leftOut }
}

const notRun = 'Scenarios that are not run: '

export function notRunText(scenarios: readonly Scenario[]): string[] {
  if (scenarios.length === 0) return []
  return [`${notRun}${scenarios.map(({ letter, name }) => `(${letter}) ${name}`).join(', ')}.`]
}

export function isNotRunText(sentence: string): boolean {
  return sentence.startsWith(notRun)
}

export function minutesText(seconds: number): string {
  return seconds < 90 ? `${Math.ceil(seconds / 10) * 10} s` : `${Math.ceil(seconds / 60)} minutes`
}
