/** Renders audit lines as sentences, for the console and the command line. */
import { durationText, valueText } from '../base/text/format.ts'
import { isObject, type Fields } from '../base/encoding/value.ts'
import type { AuditLine } from '../replica/audit-log.ts'
import type { Choice } from './record/choice.ts'
import { choiceText } from './format.ts'

/**
 * Describes an audit line in words. `about` names the entries, task or resource that the line concerns. A kind of line
 * that only newer Skein versions know gets a generic text.
 */
export function auditText({ what, details, at }: Pick<AuditLine, 'what' | 'details' | 'at'>, about: string): string {
  const fields = isObject(details) ? details : {}
  switch (what) {
    case 'opened':
      return `opened a conflict on ${about}`
    case 'ended':
      return `saw the conflict on ${about} end without a decision`
    case 'closed':
      return `decided on ${about}: ${auditedChoiceText(fields)}`
    case 'acknowledged':
      return `acknowledged the conflict on ${about}`
    case 'assigned':
      return fields['to'] === null ? `unassigned ${about}` : `assigned ${about} to ${valueText(fields['to'])}`
    case 'snoozed': {
      const forMs = Number(fields['until']) - at
      return forMs > 0 ? `snoozed ${about} for ${durationText(forMs)}` : `ended the snooze of ${about}`
    }
    case 'proposed': {
      const { confidence } = fields
      const confidenceText = typeof confidence === 'number' ? `, confidence ${Math.round(100 * confidence)} %` : ''
      return `proposed for ${about}: ${auditedChoiceText(fields)}${confidenceText}`
    }
    case 'notified':
      return `sent a notification about ${about}`
    case 'compensated':
      return `ran a compensation for ${about}${fields['result'] === undefined ? '' : `: ${valueText(fields['result'])}`}`
    case 'missing':
      return `found no node with ${valueText(fields['result'] ?? 'the resolver or action')} for ${about}`
    case 'wanted':
      return `set the desired state of ${about}: ${valueText(details)}`
    case 'unwanted':
      return `deleted the desired state of ${about}`
    case 'drifted':
      return `detected drift in ${about}: ${valueText(fields['drift'])}`
    case 'repaired': {
      const { did, before, after, doubts } = fields
      const uncertainText = Array.isArray(doubts) && doubts.length > 0 ? `. Uncertain: ${valueText(doubts)}` : ''
      return `repaired ${about} (${valueText(did)}): ${valueText(before)} became ${valueText(after)}${uncertainText}`
    }
    case 'effect':
      return `performed an effect for ${about}: ${[fields['end'], fields['receipt']].filter(Boolean).map(valueText).join(', ')}`
    case 'decided':
      return `decided on ${about}: ${valueText(fields['choice'] ?? 'an answer')}`
    case 'space-deleted': {
      const { node, reportedBy } = fields
      const origin = typeof node === 'string' ? ` on node ${node}` : ''
      const relay = typeof reportedBy === 'string' && reportedBy !== node ? `, as node ${reportedBy} reported` : ''
      return `deleted the space ${about}${origin}${relay}`
    }
    case 'token-rotated':
      return `replaced the join token with ${about} on node ${valueText(fields['node'])}`
    case 'evicted':
      return `evicted ${about} on node ${valueText(fields['node'])}`
    case 'reclaimed': {
      const { amount, covered = 0, from } = fields
      const holders = Array.isArray(from) && from.length > 0 ? ` from ${from.map(valueText).join(', ')}` : ''
      const overdraft = covered === 0 ? '' : `, and covered an overdraft of ${valueText(covered)}`
      return `reclaimed ${valueText(amount)} of budget ${about}${holders}${overdraft}`
    }
    case 'rules-apart':
      return 'declared rules that lost to a concurrent declaration'
    default:
      return `${what}: ${about}`
  }
}

const abridgedChoiceTexts: Partial<Record<Choice['kind'], string>> = {
  pick: 'keep selected passages',
  write: 'write a value',
}

/** Lines that Skein 0.9 wrote have the whole choice. */
function auditedChoiceText(details: Fields): string {
  const choice = details as unknown as Choice
  return details['isAbridged'] === true ? (abridgedChoiceTexts[choice.kind] ?? choice.kind) : choiceText(choice)
}
