/** Renders audit lines as sentences, for the console and the command line. */
import { countText, durationText, valueText } from '../base/readable.ts'
import { isObject, type Value } from '../base/value.ts'
import type { AuditLine } from '../conflicts/record/audit.ts'
import type { Choice } from '../conflicts/record/choice.ts'
import { choiceText } from '../conflicts/words.ts'

/**
 * `about` names the entries, task or resource that the line concerns. Newer nodes may write kinds of lines that this
 * one does not know.
 */
export function auditText({ what, details, at }: Pick<AuditLine, 'what' | 'details' | 'at'>, about: string): string {
  const rows = (Array.isArray(details) ? details : []) as readonly (readonly Value[])[]
  const fields = isObject(details) ? details : {}
  switch (what) {
    case 'found':
      return `found that ${countText(rows.length, 'write')} to ${about} ${rows.length === 1 ? 'needs' : 'need'} a decision`
    case 'opened':
      return `asked for a decision about ${about}`
    case 'grown':
      return `added a side to the conflict about ${about}`
    case 'reopened':
      return `opened the conflict about ${about} again`
    case 'settled':
      return details === null
        ? `saw that the sides of ${about} agree`
        : `decided about ${about}: ${choiceText(fields as unknown as Choice)}`
    case 'acknowledged':
      return `has seen the conflict about ${about}`
    case 'assigned':
      return `assigned ${about} to ${details === null ? 'nobody' : valueText(details)}`
    case 'snoozed':
      return typeof details === 'number'
        ? `postponed ${about} for ${durationText(Math.max(0, details - at))}`
        : `ended the postponement of ${about}`
    case 'proposed': {
      const { confidence } = fields
      const confidenceText = typeof confidence === 'number' ? `, ${Math.round(100 * confidence)} % sure` : ''
      return `proposed about ${about}: ${choiceText(fields as unknown as Choice)}${confidenceText}`
    }
    case 'notified':
      return `told people about ${about}: ${rows.map(([, , state = '']) => valueText(state)).join(', ')}`
    case 'compensated':
      return `undid something outside for ${about}: ${rows.map(([, , ...more]) => more.filter(Boolean).map(valueText).join(', ')).join('; ')}`
    case 'missing':
      return `lacks ${rows.map((row) => row.map(valueText).join(' ')).join(', ')}`
    case 'wanted':
      return `wants ${about} like this: ${valueText(details)}`
    case 'unwanted':
      return `does not want ${about} any more`
    case 'drifted':
      return `found differences of ${about}: ${valueText(fields['drift'])}`
    case 'repaired': {
      const { did, before, after, uncertain } = fields
      const uncertainText =
        Array.isArray(uncertain) && uncertain.length > 0 ? `. Uncertain: ${valueText(uncertain)}` : ''
      return `repaired ${about} (${valueText(did)}): ${valueText(before)} became ${valueText(after)}${uncertainText}`
    }
    case 'effect':
      return `acted outside for ${about}: ${[fields['end'], fields['receipt']].filter(Boolean).map(valueText).join(', ')}`
    case 'decided':
      return `decided about ${about}: ${valueText(fields['answer'])}`
    case 'rules-apart':
      return `declared rules that lost to others`
    default:
      return `${what}: ${about}`
  }
}
