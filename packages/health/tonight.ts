/**
 * Renders recent events as sentences, and forecasts when budgets will be exhausted. The console and `skein tonight`
 * share this wording.
 */
import { countText } from '../../src/base/readable.ts'
import type { ValueOf } from '../../src/base/schema.ts'
import type { timeline } from './timeline-operations.ts'

export const factKinds = ['disk', 'empty', 'away', 'agent', 'drift'] as const

export interface Fact extends Readonly<ValueOf<typeof timeline>['facts'][number]> {}

/** A sentence as a list of fragments. A fragment with a fact names the subject of that fact. */
export type EventSentence = readonly (string | { readonly text: string; readonly of: Fact })[]

/** Pairs of time and amount, in chronological order. */
export type Course = readonly (readonly [at: number, amount: number])[]

const minuteMs = 60_000

/** A forecast measures the burn rate over this window, provided that enough of its minutes saw spending. */
const rateWindowMs = 30 * minuteMs
const minSpendings = 10
const stepMs = 5 * minuteMs

/**
 * Returns a budget's burn rate per millisecond, or undefined if there was too little recent spending to estimate it.
 */
export function burnRate(series: Course, atMs: number): number | undefined {
  let spendings = 0
  let spent = 0
  let previous: number | undefined
  for (const [at, left] of series) {
    if (at > atMs) break
    if (previous !== undefined && at > atMs - rateWindowMs && left < previous) {
      spendings++
      spent += previous - left
    }
    previous = left
  }
  return spendings < minSpendings ? undefined : spent / rateWindowMs
}

/** Forecasts when a budget will be exhausted at its current burn rate, rounded to 5 minutes. */
export function forecastExhaustion(series: Course, atMs: number): number | undefined {
  const left = series.findLast(([at]) => at <= atMs)?.[1] ?? 0
  const rate = burnRate(series, atMs)
  if (rate === undefined || left <= 0) return undefined
  const next = Math.ceil((atMs + 1) / stepMs) * stepMs
  return Math.max(next, Math.round((atMs + left / rate) / stepMs) * stepMs)
}

const name = (fact: Fact): EventSentence[number] => ({ text: fact.name, of: fact })

const agents = (count: number): string => countText(count, 'agent')
/** Names the drifted resources of a fact. The kind `runtime-HOST` holds the agent processes on one host. */
function describeResources(fact: Fact): EventSentence[number] {
  const [, host] = /^runtime-(.+)$/.exec(fact.name) ?? []
  return {
    text: host === undefined ? countText(fact.count ?? 0, fact.name) : `${agents(fact.count ?? 0)} on ${host}`,
    of: fact,
  }
}

/** Describes drift, for example `14 machines are missing`. */
export const driftText = (fact: Fact): string =>
  `${sentenceText([describeResources(fact)])} ${fact.count === 1 ? 'is' : 'are'} ${state(fact)}`

/** Display text for each type of drift, shared by the console and the CLI. */
export const driftLabels: Readonly<Record<string, string>> = {
  missing: 'missing',
  different: 'different from what is wanted',
  unlinked: 'not on record',
  unclear: 'unclear',
  extra: 'running unwanted',
  duplicate: 'there twice',
  stuck: 'stuck',
  unowned: 'without an owner',
  quarantined: 'in quarantine',
}

const state = ({ how = '' }: Fact): string => driftLabels[how] ?? 'different from what is wanted'

export interface Event {
  readonly at: number
  readonly says: EventSentence
  readonly of: Fact
}

/** Returns the start and end events of the facts, in chronological order. */
export function eventsOf(facts: readonly Fact[]): readonly Event[] {
  const begins = (fact: Fact): EventSentence => {
    const lost = fact.count === undefined || fact.count === 0 ? '' : `, with ${agents(fact.count)}`
    if (fact.kind === 'away') return [name(fact), ` went away${lost}`]
    if (fact.kind === 'empty') return ['The budget ', name(fact), ' ran out']
    if (fact.kind === 'disk') return ['The disk of ', name(fact), ' began to refuse writes']
    if (fact.kind === 'agent') return [name(fact), ' stopped working']
    return fact.kind === 'drift' ? [describeResources(fact), ` began to be ${state(fact)}`] : []
  }
  const ends = (fact: Fact): EventSentence => {
    if (fact.kind === 'away') return [name(fact), ' was back']
    if (fact.kind === 'empty') return ['The budget ', name(fact), ' was granted more']
    if (fact.kind === 'disk') return ['The disk of ', name(fact), ' took writes again']
    if (fact.kind === 'agent') return [name(fact), ' works again']
    return fact.kind === 'drift' ? [describeResources(fact), ' were as wanted again'] : []
  }
  return facts
    .flatMap((of): Event[] => [
      { at: of.since, says: begins(of), of },
      ...(of.until === undefined ? [] : [{ at: of.until, says: ends(of), of }]),
    ])
    .filter(({ says }) => says.length > 0)
    .toSorted((a, b) => a.at - b.at)
}

/** Returns the text of a sentence, without its links. */
export const sentenceText = (sentence: EventSentence): string =>
  sentence.map((fragment) => (typeof fragment === 'string' ? fragment : fragment.text)).join('')
