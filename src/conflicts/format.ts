/** Formats conflicts and their decisions for the console, the command line and the audit log. */
import { asFields, isStringArray } from '../base/encoding/value.ts'
import { countText, listText, valueText } from '../base/text/format.ts'
import type { Conflict, ConflictSide, DecisionEvidence, DisputedValue, EntryPreview } from './resolve/evidence.ts'
import type { DisputedNumber } from './resolve/logged-evidence.ts'
import type { Choice, EntryOperation } from './record/choice.ts'
import type { ConflictVerdict } from './record/verdicts.ts'
import { jsonOf } from '../base/encoding/json.ts'

export function holdText(hold: boolean): string {
  return hold ? 'writes to its entries are blocked until the conflict is decided' : 'writes to its entries continue'
}

/** Says who will decide an open conflict. */
export function deciderText({ policy, needsPerson }: Pick<Conflict, 'policy' | 'needsPerson'>): string {
  if (policy !== undefined) return `policy ${policy} is about to decide`
  return needsPerson ? 'a person must decide' : 'it waits for a person or an agent to decide'
}

export function waitingText(count: number): string {
  const subject = countText(count, 'conflict waits', 'conflicts wait')
  return `${subject} for someone to decide: no policy or resolver is about to.`
}

export const notificationAdvice = 'To be notified of conflicts, start every node with `--conflict-targets URL`.'

/**
 * Reports whether a conflict waits for someone who may not know of it. Its notification may still be on its way, so
 * `notificationAdvice` applies only if the node has no target.
 */
export function isUnnoticed({ stage, policy, notifications }: Conflict): boolean {
  return (stage === 'open' || stage === 'proposed') && policy === undefined && notifications.length === 0
}

/**
 * Reports whether a human should decide the conflict now. A snoozed conflict never qualifies. Any other conflict does
 * if:
 * - its rule requires a person,
 * - it is overdue, or
 * - it is escalated, for example because it blocks writes and no policy will decide it.
 */
export function needsHumanDecision(
  conflict: Pick<Conflict, 'needsPerson' | 'overdue' | 'stage' | 'isEscalated'>,
): boolean {
  return conflict.stage !== 'snoozed' && (conflict.needsPerson || conflict.overdue || conflict.isEscalated)
}

/** Describes a decision or proposal. */
export function choiceText(choice: Choice): string {
  const { kind, side, value, entries, operations, action = '' } = choice
  switch (kind) {
    case 'pick':
      if (side === undefined) return passagesText(choice)
      return side === 'deletion' ? 'keep the deletion' : `keep the side of ${side}`
    case 'combine':
      return `combine ${choice.fields?.join(', ')}`
    case 'write':
      if (isOrdinaryWrite(choice)) return 'an ordinary write'
      return operations === undefined
        ? `write “${valueText(entries ?? value)}”`
        : `apply ${operations.map(operationText).join(', ')}`
    case 'keep-both':
      return 'keep it as it is'
    case 'compensate':
      return `compensate ${side === undefined ? 'the effect' : `the effect of ${side}`} with ${action}`
    case 'dismiss':
      return 'dismiss'
    default:
      // A kind introduced by a later version.
      return kind
  }
}

function passagesText({ passages = {}, keepOnce }: Choice): string {
  const byName = Map.groupBy(Object.values(passages), (name) => name)
  const parts = Array.from(byName, ([name, { length }]) => `“${name}” in ${countText(length, 'passage')}`)
  return `keep ${listText(keepOnce === true ? ['identical edits once', ...parts] : parts)}`
}

/** Reports whether a decision only records that a write ended the conflict. */
export function isOrdinaryWrite({ kind, value, entries, operations }: Choice): boolean {
  return kind === 'write' && value === undefined && entries === undefined && operations === undefined
}

function operationText({ key, type: _type, op, ...args }: EntryOperation): string {
  const argumentTexts = Object.entries(args).map(([name, value]) => `${name} ${valueText(value)}`)
  return [key, op, ...argumentTexts].join(' ')
}

/** Names a field of an entry. Only the path of a record names something that a user wrote. */
export function fieldText(key: string, path: unknown): string {
  return isStringArray(path) && path.length > 0 ? `${key} ${path.join('.')}` : key
}

/** Returns the name of the field in a document. Its path begins with the id of the enclosing object. */
export function locationName({ type, path }: DisputedValue): string | undefined {
  return (type === 'doc' || type === 'text') && isStringArray(path) && path.length > 1 ? path.at(-1) : undefined
}

/** Describes the totals of one node in a counter. */
export function totalsText(totals: DisputedValue['value']): string {
  const { added, subtracted } = asFields(totals)
  const parts = [added !== 0 && `added ${valueText(added)}`, subtracted !== 0 && `subtracted ${valueText(subtracted)}`]
  return parts.filter(Boolean).join(', ')
}

/** Describes a disputed value, with its entry and field. */
export function writeText(written: DisputedValue): string {
  const { key, type, path, value, omittedBytes } = written
  const location = locationName(written)
  if (location === undefined && (type === 'text' || type === 'doc')) return `edited ${key}`
  if (type === 'claim') return `held ${key}`
  if (type === 'counter') return `${key}: ${totalsText(value)}`
  const field = type === 'record' ? fieldText(key, path) : location === undefined ? key : `${key} ${location}`
  if (omittedBytes > 0) return `${field} = (${countText(omittedBytes, 'byte')})`
  return value === undefined ? `removed ${field}` : `${field} = ${JSON.stringify(jsonOf(value))}`
}

/** Says how a value came to be on its side, unless it simply is the one that collided. */
export function provenanceText({ agent, original }: DisputedValue): string | undefined {
  if (original === undefined) return undefined
  const collided = original.value === undefined ? '' : `, after ${JSON.stringify(jsonOf(original.value))} had collided`
  return `written later by ${agent}${collided}`
}

/**
 * Names the other sides that the agent of one side had seen when writing. Usually there is none. Only the last write of
 * a side counts, because its earlier ones, such as the room of a stay that was moved later, broke no rule.
 */
export function seenText(
  side: ConflictSide,
  sides: readonly ConflictSide[],
  history: readonly { readonly dot: DisputedValue['dot']; readonly seenBy: readonly string[] }[],
): string | undefined {
  const isSeen = ({ values, won }: ConflictSide): boolean => {
    const last = values.at(-1)
    const { origin, seq } = (last?.original ?? last ?? won)?.dot ?? {}
    return history.some(({ dot, seenBy }) => dot.origin === origin && dot.seq === seq && seenBy.includes(side.name))
  }
  const numbers = sides.flatMap((other, index) => (other !== side && isSeen(other) ? [index + 1] : []))
  return numbers.length === 0 ? undefined : `side ${numbers.join(', ')}`
}

/** Names the other entries that the transactions of a side wrote, if there are any. No pick undoes those writes. */
export function otherEntriesText({ won }: ConflictSide): string | undefined {
  const names = [...(won?.keys ?? []), ...(won?.isTruncated === true ? ['further entries'] : [])]
  return names.length === 0 ? undefined : listText(names)
}

/** Says what an agent did with its conditional write, if another succeeded concurrently. */
export function wonText(side: ConflictSide): string | undefined {
  const others = otherEntriesText(side)
  const afterPick = side.won?.isLeftByPick === true ? ', which the pick has not undone' : ''
  return side.won && side.won.did + (others === undefined ? '' : `, and also wrote ${others}${afterPick}`)
}

/** Names the values that were written after the collision and that this pick would discard, if there are any. */
export function discardsText({ discards = [] }: ConflictSide): string | undefined {
  if (discards.length === 0) return undefined
  const writes = discards.map((value) => `${writeText(value)} by ${value.agent}`)
  return `discards ${countText(writes.length, 'later write')}: ${writes.join(', ')}`
}

/** Says what picking a record does to its rivals, as in `stay/2 gets status = "waitlisted"`. */
export function losersText({ losers }: ConflictSide, { loser = {} }: Pick<Conflict, 'loser'>): string | undefined {
  if (losers === undefined) return undefined
  const { keys, count } = losers
  const names = count > 3 ? `${keys.slice(0, 3).join(', ')} and ${count - 3} more` : listText(keys)
  return `${names} ${count === 1 ? 'gets' : 'get'} ${fieldsText(loser)}`
}

export function fieldsText(fields: NonNullable<Conflict['loser']>): string {
  return Object.entries(fields)
    .map(([name, value]) => `${name} = ${JSON.stringify(jsonOf(value))}`)
    .join(', ')
}

/** Names what would keep the conflict open after this pick, if anything, with the sides that it concerns. */
export function leavesOpenText({ leavesOpen = [] }: ConflictSide): string | undefined {
  const disputes = leavesOpen.map(({ what, sides }) => `${what} (${sides.join(', ')})`)
  return disputes.length === 0 ? undefined : `leaves open: ${listText(disputes)}`
}

/** Names the fields in which this pick would leave what other sides wrote, if there are any. */
export function mixtureText({ result = [] }: ConflictSide): string | undefined {
  const fields = result.flatMap(({ key, fromOtherSides = [] }) =>
    fromOtherSides.map(({ path, side }) => ({ side, name: result.length > 1 ? fieldText(key, path) : path.join('.') })),
  )
  const bySide = Array.from(Map.groupBy(fields, ({ side }) => side))
  const parts = bySide.map(([side, own]) => `${listText(own.map(({ name }) => name))} from ${side}`)
  return parts.length === 0 ? undefined : `also keeps ${parts.join('; ')}`
}

/** Says what a conflict leaves out, if anything. */
export function truncationText({ isTruncated, keys, current }: Conflict): string | undefined {
  if (!isTruncated) return undefined
  return current.length > 0 && current.length < keys.length
    ? `Only ${current.length} of the ${keys.length} entries are shown, and possibly not all values in dispute.`
    : 'More values are in dispute than are shown.'
}

/** Names the values that a decision was about, if they are not those of the sides. */
export function earlierDisputeText({ values, isTruncated }: DecisionEvidence): string | undefined {
  if (values === undefined) return undefined
  const writes = values.map((value) => `${writeText(value)} by ${value.agent}`)
  return `in dispute then: ${writes.join(', ')}${isTruncated === true ? ', and more' : ''}`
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

/** Returns the name that a disputed field or register has in `numbers`. */
export function numberNameOf({ path }: Pick<DisputedValue, 'path'>): string {
  return isStringArray(path) && path.length > 0 ? path.join('.') : 'value'
}

/** Formats a change of a number with its sign, and without the noise of floating-point sums. */
export function signedText(by: number): string {
  return `${by < 0 ? '' : '+'}${Number.isInteger(by) ? by : Number(by.toPrecision(12))}`
}

/** Says where a number started and what each agent did to it, as in `from 10: ada +3, bob +2`. */
export function numberChangesText(number: DisputedNumber): string {
  const { start = 0, changes } = number
  const text = `from ${start}: ${changes.map(({ agent, by }) => `${agent} ${signedText(by)}`).join(', ')}`
  const warning = resetWarning(number)
  return warning === undefined ? text : `${text} (${warning})`
}

/** Two resets log the same changes as two withdrawals of everything, which must both count. Only the decider can tell. */
export function resetWarning({ start = 0, changes }: DisputedNumber): string | undefined {
  const { length } = changes.filter(({ by }) => start !== 0 && by === -start)
  return length > 1 ? `${length} agents each took it to 0; do not combine resets` : undefined
}

/** Says which changes of a number are lost if it ends as `kept`, if any are. */
export function uncombinedText({ combined }: DisputedNumber, kept: unknown): string | undefined {
  if (combined === undefined || typeof kept !== 'number') return 'may lose changes'
  return kept === combined ? undefined : `loses ${signedText(combined - kept)}`
}

/** Returns the advice without the `policyRefusal` with which it begins, for a view that shows that apart. */
export function adviceWithoutRefusal({
  advice,
  policyRefusal = '',
}: Pick<Conflict, 'advice' | 'policyRefusal'>): string {
  return advice.startsWith(policyRefusal) ? advice.slice(policyRefusal.length).trimStart() : advice
}

/** Reports whether `combine` with these fields covers a name in `numbers` or `undecided`. */
export function isNamedIn(fields: readonly string[], name: string): boolean {
  return fields.some((field) => name === field || name.startsWith(`${field}.`))
}

/** Names what combining these fields would not decide, if anything. */
export function combineLeavesOpenText(
  { undecided = [] }: Pick<Conflict, 'undecided'>,
  fields: readonly string[],
): string | undefined {
  const others = undecided.flatMap(({ name, isNumber }) => (isNumber && isNamedIn(fields, name) ? [] : name))
  return others.length === 0 ? undefined : `does not decide ${listText(others)}`
}

/** Returns the names of the numbers that `combine` accepts in at least one of the conflicts. */
export function combinableFields(conflicts: readonly Pick<Conflict, 'numbers'>[]): string[] {
  const numbers = conflicts.flatMap((conflict) => conflict.numbers ?? [])
  return [...new Set(numbers.flatMap(({ field, refusal }) => (refusal === undefined ? field : [])))].sort()
}

interface PreviewedLoss {
  readonly key: string
  readonly field: string
  readonly loss?: string | undefined
  readonly isDeleted?: boolean | undefined
}

/** Sums up what these decisions would delete or give up, in sentences. */
export function lossWarnings(previews: readonly { readonly rows: readonly PreviewedLoss[] }[]): string[] {
  const rows = previews.flatMap((preview) => preview.rows)
  const deleted = [...new Set(rows.flatMap(({ key, isDeleted }) => (isDeleted === true ? key : [])))]
  const fields = [...new Set(rows.flatMap(({ field, loss }) => (loss === undefined ? [] : field)))]
  return [
    deleted.length > 0 && `It deletes ${countText(deleted.length, 'entry', 'entries')}: ${listText(deleted)}.`,
    fields.length > 0 && `It keeps only one side of ${listText(fields, 8)}. What the others wrote there is lost.`,
  ].filter((warning) => warning !== false)
}
