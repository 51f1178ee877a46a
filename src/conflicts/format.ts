/** Formats conflicts and their decisions for the console, the command line and the audit log. */
import { valueText } from '../base/text/format.ts'
import type { Dot } from '../crdt/version-vector.ts'
import type { Conflict } from './resolve/evidence.ts'
import type { Choice, EntryOperation } from './record/choice.ts'
import type { ConflictVerdict } from './record/raised-case-verdicts.ts'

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

export function isSameDot(dot: Dot, other: Dot | undefined): boolean {
  return dot.origin === other?.origin && dot.seq === other.seq
}

/** Describes a decision or proposal. If `branches` is given, the chosen side is identified by its number. */
export function choiceText(
  { kind, branch, value, operations, action = '' }: Choice,
  branches: readonly { readonly dot: Dot }[] = [],
): string {
  const number = branches.findIndex(({ dot }) => isSameDot(dot, branch)) + 1
  const side = number > 0 ? `side ${number}` : undefined
  switch (kind) {
    case 'pick':
      return `keep ${side ?? 'one side'}`
    case 'write':
      return operations === undefined
        ? `write “${valueText(value)}”`
        : `apply ${operations.map(operationText).join(', ')}`
    case 'keep-both':
      return 'keep all sides'
    case 'compensate':
      return `compensate ${side ?? 'the effect'} with ${action}`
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

/** Describes the current values of the differing cells of an open conflict. */
export function currentText({ differences }: Pick<Conflict, 'differences'>): string {
  const values = differences.flatMap(({ key, path, agreed, current }) => {
    const newest = current.at(-1)
    if (agreed || newest === undefined) return []
    const name = Array.isArray(path) ? path.map(String).join('.') : key
    return `${name} ${newest.value === undefined ? '(long)' : valueText(newest.value)} by ${newest.agent}`
  })
  return values.join(', ')
}

/** Formats a verdict: the agent or detector that raised the conflict, and its reason. */
export function verdictText({ agent, model, score, reason }: ConflictVerdict): string {
  const facts = [`raised by ${agent}`, model && `model ${model}`, score !== undefined && `score ${score}`]
  return facts.filter(Boolean).join(', ') + (reason === undefined ? '' : ` (${reason})`)
}
