/**
 * A field with states was moved to two states at once, and no allowed step leads from the older one to the newer one, which is shown.
 * Each step was allowed alone, but their merge is not.
 */
import { equalBytes } from '../../base/bytes.ts'
import type { Value } from '../../base/value.ts'
import { writtenTo } from './edits.ts'
import { byTime, kindOfRule, type RuleKind } from './rule.ts'
import { heldText } from './exclusive.ts'
import { verdictOn } from './field.ts'
import { listOf, mapOf, text } from '../../base/schema.ts'
import { someText } from './settings.ts'

export const transition: RuleKind = kindOfRule({
  name: 'transition',
  says: 'two steps of a state machine that were legal alone do not follow one another',
  severity: 'high',
  safe: 'hold',
  advice: 'Find out which state is true, and write it.',
  isPerEntry: true,
  lastsWhile: 'values-conflict',
  settings: {
    'field?': someText,
    steps: mapOf(listOf(text), 'From each state to the states that may follow.'),
  },
  touches: (edits, { prefix, settings }) => writtenTo(settings['field'] as string | undefined, edits, prefix),
  judge: (a, b, { settings }) => {
    const [from, to] = (byTime(a, b) < 0 ? [a, b] : [b, a]).map(heldText)
    if (from === undefined || to === undefined || from === to) return undefined
    const steps = settings['steps'] as { readonly [state: string]: Value }
    const next = Object.hasOwn(steps, from) ? (steps[from] as readonly string[]) : []
    return next.includes(to) ? undefined : verdictOn(a)
  },
  /**
   * True if all other values are earlier states on the way to the latest one: their writers then only lagged behind.
   */
  agree: (rivals) => {
    const shown = rivals.reduce((newest, rival) => (byTime(newest, rival) < 0 ? rival : newest))
    const passed = [shown, ...(shown.earlier() ?? [])]
    return rivals.every(({ value }) => passed.some((step) => equalBytes(step.value, value)))
  },
})
