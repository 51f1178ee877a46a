/**
 * The `transition` rule: a state field was concurrently moved to two states, and no allowed transition leads from the
 * older one to the newer, visible one. Each step was allowed on its own, but their merge is not.
 */
import { equalBytes } from '../../base/bytes.ts'
import type { Value } from '../../base/value.ts'
import { writtenTo } from './edits.ts'
import { byTime, defineRule, type RuleKind } from './rule.ts'
import { writtenString } from './exclusive.ts'
import { verdictOnField } from './field.ts'
import { listOf, mapOf, string } from '../../base/schema.ts'
import { nonEmptyString } from './settings.ts'

export const transition: RuleKind = defineRule({
  name: 'transition',
  says: 'two steps of a state machine that were legal alone do not follow one another',
  severity: 'high',
  safe: 'hold',
  advice: 'Find out which state is true, and write it.',
  isPerEntry: true,
  lastsWhile: 'values-conflict',
  settings: {
    'field?': nonEmptyString,
    steps: mapOf(listOf(string), 'From each state to the states that may follow.'),
  },
  touches: (edits, { prefix, settings }) => writtenTo(settings['field'] as string | undefined, edits, prefix),
  judge: (a, b, { settings }) => {
    const [from, to] = (byTime(a, b) < 0 ? [a, b] : [b, a]).map(writtenString)
    if (from === undefined || to === undefined || from === to) return undefined
    const steps = settings['steps'] as { readonly [state: string]: Value }
    const next = Object.hasOwn(steps, from) ? (steps[from] as readonly string[]) : []
    return next.includes(to) ? undefined : verdictOnField(a)
  },
  /**
   * True if all other values are earlier states on the way to the latest one: their writers then only lagged behind.
   */
  agree: (values) => {
    const latest = values.reduce((newest, candidate) => (byTime(newest, candidate) < 0 ? candidate : newest))
    const history = [latest, ...(latest.earlier() ?? [])]
    return values.every(({ value }) => history.some((step) => equalBytes(step.value, value)))
  },
})
