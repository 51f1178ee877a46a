/**
 * The `transition` rule: two writers concurrently moved a state field to different states. The newer state wins the
 * merge, but no allowed transition leads to it from the older state. Each write was valid on its own, yet the merged
 * result skips the allowed transitions.
 */
import { equalBytes } from '../../base/encoding/bytes.ts'
import type { Value } from '../../base/encoding/value.ts'
import { writtenTo } from './delta-edits.ts'
import { byTime, defineRule } from './rule-interface.ts'
import { writtenString } from './incompatible-values.ts'
import { verdictOnField } from './field.ts'
import { listOf, mapOf, string } from '../../base/schema.ts'
import { fieldName } from './common-setting-schemas.ts'

export const transition = defineRule({
  name: 'transition',
  description: 'concurrent state transitions are each valid, but not in sequence',
  severity: 'high',
  safe: 'hold',
  advice: 'Find out which state is correct, and write it.',
  isPerEntry: true,
  openWhile: 'values-conflict',
  settings: {
    'field?': fieldName,
    steps: mapOf(listOf(string), 'Maps each state to the states that may follow it.'),
  },
  touches: (edits, { prefix, settings }) => writtenTo(settings['field'] as string | undefined, edits, prefix),
  evaluate: (a, b, { settings }) => {
    const [from, to] = (byTime(a, b) < 0 ? [a, b] : [b, a]).map(writtenString)
    if (from === undefined || to === undefined || from === to) return undefined
    const steps = settings['steps'] as { readonly [state: string]: Value }
    const next = Object.hasOwn(steps, from) ? (steps[from] as readonly string[]) : []
    return next.includes(to) ? undefined : verdictOnField(a)
  },
  /**
   * Treats concurrent states as agreeing if the writer of the newest state had itself passed through all the other
   * states. For example, one writer set `running` while another set `running` and then `done`. The first writer merely
   * lagged behind.
   */
  agree: (values) => {
    const latest = values.reduce((newest, candidate) => (byTime(newest, candidate) < 0 ? candidate : newest))
    const history = [latest, ...(latest.earlier() ?? [])]
    return values.every(({ value }) => history.some((step) => equalBytes(step.value, value)))
  },
})
