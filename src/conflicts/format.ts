/** Formats conflicts and their decisions for the console, the command line and the audit log. */
import { valueText } from '../base/text/format.ts'
import type { Conflict, EntryPreview } from './resolve/evidence.ts'
import type { Choice, EntryOperation } from './record/choice.ts'
import type { ConflictVerdict } from './record/verdicts.ts'
import { jsonOf } from '../base/encoding/json.ts'

export const safeOutcomeLabels: Readonly<Record<Conflict['safe'], string>> = {
  'keep-both': 'both values are kept until the conflict is decided',
  hold: 'writes to its entries are blocked until the conflict is decided',
  'keep-last': 'the newest value is visible until the conflict is decided',
}

export const deciderLabels: Readonly<Record<Conflict['decides'], string>> = {
  anyone: 'anyone may decide',
  agent: 'an agent may decide',
  person: 'a person must decide',
}

/** Describes a decision or proposal. */
export function choiceText({ kind, side, value, operations, action = '' }: Choice): string {
  switch (kind) {
    case 'pick':
      return side === 'deletion' ? 'keep the deletion' : `keep the side of ${side}`
    case 'write':
      if (value === undefined && operations === undefined) return 'an ordinary write'
      return operations === undefined
        ? `write “${valueText(value)}”`
        : `apply ${operations.map(operationText).join(', ')}`
    case 'keep-both':
      return 'keep all sides'
    case 'compensate':
      return `compensate ${side === undefined ? 'the effect' : `the effect of ${side}`} with ${action}`
    case 'dismiss':
      return 'dismiss'
    default:
      // A kind introduced by a later version.
      return kind
  }
}

function operationText({ key, type: _type, op, ...args }: EntryOperation): string {
  const argumentTexts = Object.entries(args).map(([name, value]) => `${name} ${valueText(value)}`)
  return [key, op, ...argumentTexts].join(' ')
}

/** Describes an entry as a choice would leave it. */
export function previewText({ key, exists, value }: EntryPreview): string {
  if (!exists) return `${key} does not exist`
  return value === undefined ? `${key} (too long to show)` : `${key} ${JSON.stringify(jsonOf(value))}`
}

/** Formats a verdict: the agent or detector that raised the conflict, and its reason. */
export function verdictText({ agent, model, score, reason }: ConflictVerdict): string {
  const facts = [`raised by ${agent}`, model && `model ${model}`, score !== undefined && `score ${score}`]
  return facts.filter(Boolean).join(', ') + (reason === undefined ? '' : ` (${reason})`)
}
