/** Renders audit lines as sentences, for the console and the command line. */
import { countText, durationText, valueText } from '../../base/text/format.ts'
import { isObject, type Value } from '../../base/encoding/value.ts'
import type { AuditLine } from '../../conflicts/record/audit-log.ts'
import type { Choice } from '../../conflicts/record/choice.ts'
import { choiceText } from '../../conflicts/format.ts'

/**
 * Describes an audit line in words. `about` names the entries, task or resource that the line concerns. A kind of line
 * that only newer Skein versions know gets a generic text.
 */
export function auditText({ what, details, at }: Pick<AuditLine, 'what' | 'details' | 'at'>, about: string): string {
  const rows = (Array.isArray(details) ? details : []) as readonly (readonly Value[])[]
  const fields = isObject(details) ? details : {}
  switch (what) {
    case 'found':
      return `detected that ${countText(rows.length, 'write')} to ${about} ${rows.length === 1 ? 'needs' : 'need'} a decision`
    case 'opened':
      return `opened a conflict on ${about}`
    case 'extended':
      return `added a side to the conflict on ${about}`
    case 'reopened':
      return `reopened the conflict on ${about}`
    case 'closed':
      return details === null
        ? `closed the conflict on ${about}, because its sides agree`
        : `decided on ${about}: ${choiceText(fields as unknown as Choice)}`
    case 'acknowledged':
      return `acknowledged the conflict on ${about}`
    case 'assigned':
      return details === null ? `unassigned ${about}` : `assigned ${about} to ${valueText(details)}`
    case 'snoozed':
      return typeof details === 'number'
        ? `snoozed ${about} for ${durationText(Math.max(0, details - at))}`
        : `ended the snooze of ${about}`
    case 'proposed': {
      const { confidence } = fields
      const confidenceText = typeof confidence === 'number' ? `, confidence ${Math.round(100 * confidence)} %` : ''
      return `proposed for ${about}: ${choiceText(fields as unknown as Choice)}${confidenceText}`
    }
    case 'notified':
      return `notified targets of ${about}: ${rows.map(([, , state = '']) => valueText(state)).join(', ')}`
    case 'compensated':
      return `ran a compensation for ${about}: ${rows.map(([, , ...more]) => more.filter(Boolean).map(valueText).join(', ')).join('; ')}`
    case 'missing':
      return `found no node with ${rows.map((row) => row.map(valueText).join(' ')).join(', ')}`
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
      return `decided on ${about}: ${valueText(fields['choice'])}`
    case 'space-deleted': {
      const { node, reportedBy } = fields
      const origin = typeof node === 'string' ? ` on node ${node}` : ''
      const relay = typeof reportedBy === 'string' && reportedBy !== node ? `, as node ${reportedBy} reported` : ''
      return `deleted the space ${about}${origin}${relay}`
    }
    case 'key-rotated':
      return `replaced the fleet key with ${about} on node ${valueText(fields['node'])}`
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
