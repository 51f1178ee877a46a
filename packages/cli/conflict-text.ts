/** A conflict as text, for `skein conflicts` and the demo. */
import { countText, durationText, listText, oneLine, sentence, shellQuote, valueText } from '@skein/core/base'
import type {
  Conflict,
  ConflictSide,
  DisputedNumber,
  DisputedPassage,
  Dot,
  EntryPreview,
  PremiseChange,
} from '@skein/core'
import {
  adviceWithoutRefusal,
  choiceText,
  combinableFields,
  deciderText,
  discardsText,
  leavesOpenText,
  mixtureText,
  earlierDisputeText,
  fieldText,
  losersText,
  lossWarnings,
  numberChangesText,
  otherEntriesText,
  previewText,
  provenanceText,
  severities,
  truncationText,
  verdictText,
  wonText,
  writeText,
} from '@skein/core/conflicts'
import type { ConflictGroup, ConflictView, DecisionPreview, PreviewRow } from '@skein/core/conflicts/node'
import { programName } from './program-name.ts'
import { short } from './terminal.ts'

/** Formats the conflict's stage, owner and due time. */
export function stageText({ stage, owner, snoozed, overdue, dueAt }: Conflict, nowMs: number): string {
  if (stage === 'resolved' || stage === 'dismissed') return stage
  const phrases = [
    stage === 'snoozed' && snoozed !== undefined ? `snoozed for ${durationText(snoozed.untilMs - nowMs)}` : stage,
    ...(owner === undefined || stage === 'snoozed' ? [] : [`owned by ${owner}`]),
    overdue ? `overdue for ${durationText(nowMs - dueAt)}` : `due in ${durationText(dueAt - nowMs)}`,
  ]
  return oneLine(phrases.join(', '))
}

function jsonText(value: unknown): string {
  return JSON.stringify(value)
}

function previewsText(previews: readonly EntryPreview[]): string {
  return previews.map(previewText).join(', ')
}

/** With its history, a conflict also shows the reasons that the writers gave. */
type ShownConflict = Conflict & Partial<Pick<ConflictView, 'history'>>

function because(reason: string | undefined): string {
  return reason === undefined ? '' : ` (${reason})`
}

/** Formats a side: its disputed values, and what picking it would leave. */
function sideLines(side: ConflictSide, index: number, conflict: ShownConflict): string[] {
  const { name, agent, at, values, won, result } = side
  const isOwn = (dot: Dot): boolean => [...values, ...(won ? [won] : [])].some((value) => isSameDot(value.dot, dot))
  const { reason } = conflict.history?.findLast(({ dot }) => isOwn(dot)) ?? {}
  const written = values.map((value) => writeText(value) + because(provenanceText(value)))
  const did = agent === undefined ? ['deleted the entry'] : [...new Set(written)]
  const losers = losersText(side, conflict)
  const shown = result?.filter(({ exists, value }) => !conflict.passages || !exists || value !== undefined) ?? []
  return [
    `side ${index + 1}, ${name}${at === undefined ? '' : ` at ${new Date(at).toISOString()}`}: ${[wonText(side), did.join(', ')].filter(Boolean).join('; ')}${because(reason)}`,
    ...(losers === undefined ? [] : [`--pick ${shellQuote(name)} keeps ${side.key}, and ${losers}`]),
    ...(shown.length === 0 || losers !== undefined ? [] : [`--pick ${name} leaves: ${previewsText(shown)}`]),
    ...[mixtureText(side), discardsText(side), leavesOpenText(side)].flatMap((text) =>
      text === undefined ? [] : `--pick ${name} ${text}`,
    ),
  ]
}

/** Formats a passage of a text: how it reads now, and its versions. */
function passageLines({ id, merged, isSameEdit, sides }: DisputedPassage): string[] {
  const names = listText(sides.map(({ name }) => name))
  const versions = isSameEdit
    ? [`the same edit by ${names}: ${jsonText(sides[0]?.text)}`]
    : sides.map(({ name, text }) => `${name}: ${jsonText(text)}`)
  return [`passage ${id}, merged: ${jsonText(merged)}`, ...versions.map((version) => `- ${version}`)]
}

/** Returns the options that decide all passages of a text. The user fills in a side where the versions differ. */
function passageOptions(passages: readonly DisputedPassage[]): string {
  const options = passages.flatMap(({ id, isSameEdit }) => (isSameEdit ? [] : `--passage ${id}=SIDE`))
  const allDiffer = options.length > 0 && options.length === passages.length
  return (allDiffer ? options : ['--keep-once', ...options]).join(' ')
}

function isSameDot(a: Dot, b: Dot): boolean {
  return a.origin === b.origin && a.seq === b.seq
}

function premiseText({ key, path, read, actual, agent, at }: PremiseChange): string {
  const before = read === undefined ? 'was read' : `was read as ${jsonText(read)}`
  const change = actual === undefined ? 'changed it' : `set it to ${jsonText(actual)}`
  return `premise: ${fieldText(key, path)} ${before}, but ${agent} had ${change} at ${new Date(at).toISOString()}`
}

/** Says where the sides started, and what each did to a number. */
function startLines({ disputedKey = '', numbers = [], started = [] }: Conflict): string[] {
  const starts = started.map(
    ({ path, value }) => `${fieldText(disputedKey, path)} ${value === undefined ? 'absent' : `= ${jsonText(value)}`}`,
  )
  return [...(starts.length > 0 ? [`started as: ${starts.join(', ')}`] : []), ...numbers.map(numberLine)]
}

function numberLine(number: DisputedNumber): string {
  const { field, value, combined, refusal } = number
  if (refusal !== undefined) return `${field} cannot be combined: ${refusal}`
  if (combined === undefined) return `${field} is now ${value}, after many changes`
  return `${field} ${numberChangesText(number)}; now ${value}, combined ${combined}`
}

/** The user fills in the names, because nothing else tells an amount from a timestamp. */
const combineChoice = '--combine FIELD,...'

/** Unless a pick repairs the entries, the advice is to correct one, or to accept a race for a single entry. */
function exampleChoice({ kind, sides, numbers, passages, current: [first] }: Conflict): string {
  if (passages !== undefined) return passageOptions(passages)
  const needsCorrection = numbers !== undefined || sides.some(otherEntriesText)
  if (!needsCorrection && sides.some(({ canPick }) => canPick)) return '--pick SIDE'
  if (first === undefined || kind === 'deleted-space' || (kind === 'race' && !needsCorrection)) return '--keep-both'
  return correctionChoice(first.key)
}

function correctionChoice(key: string): string {
  return `--entries ${shellQuote(`{${jsonText(key)}: …}`)}`
}

/** Where a policy has refused to combine, a correction comes first. */
function exampleChoices(conflict: Conflict): string[] {
  const [standing] = conflict.sides.flatMap(({ won }) => (won?.isLeftByPick === true ? won.keys : []))
  if (standing !== undefined) return [correctionChoice(standing), '--keep-both']
  if (combinableFields([conflict]).length === 0) return [exampleChoice(conflict)]
  return conflict.policyRefusal === undefined ? [combineChoice] : [exampleChoice(conflict), combineChoice]
}

/** Formats a conflict: its reasons, sides, verdicts, proposals and decisions, and the command that resolves it. */
export function conflictLines(conflict: ShownConflict, nowMs: number): string[] {
  const { id, revision, space, severity, summary, reasons, sides, proposals, decisions, task } = conflict
  const { verdicts = [], premises = [], passages = [] } = conflict
  const current = conflict.current.filter(({ key }) => !passages.some((passage) => passage.key === key))
  const commands =
    task?.escalation === undefined
      ? exampleChoices(conflict).map(
          (choice) => `conflicts resolve ${short(id)} --revision ${shellQuote(revision)} ${choice}`,
        )
      : [`tasks decide ${space} ${task.id} ${task.escalation.options.join('|') || 'CHOICE'}`]
  return [
    `conflict ${short(id)} in ${space}, ${severity}, ${stageText(conflict, nowMs)}`,
    summary,
    ...(conflict.keys.length > 1 && conflict.disputedKey !== undefined ? [`in dispute: ${conflict.disputedKey}`] : []),
    ...reasons.map(({ rule, description }) => `rule ${rule}: ${description}`),
    ...(task === undefined
      ? sides.flatMap((side, index) => sideLines(side, index, conflict))
      : [`input: ${valueText(task.input)}`]),
    ...[truncationText(conflict) ?? []].flat(),
    ...(task?.context === undefined ? [] : [`context: ${valueText(task.context)}`]),
    ...startLines(conflict),
    ...premises.map(premiseText),
    ...(current.length === 0 ? [] : [`now: ${previewsText(current)}`]),
    ...passages.flatMap(passageLines),
    ...verdicts.map(verdictText),
    ...proposals.map(({ agent, choice, reason }) => {
      return `proposed by ${agent}: ${choiceText(choice)}${because(reason)}`
    }),
    ...decisions.map((decision) => {
      const decided = `decided by ${decision.agent}: ${choiceText(decision.choice)}${because(decision.reason)}`
      return [decided, earlierDisputeText(decision) ?? []].flat().join('; ')
    }),
    ...(conflict.state === 'open'
      ? [
          ...(conflict.policyRefusal === undefined ? [] : [conflict.policyRefusal]),
          `${adviceWithoutRefusal(conflict)} ${sentence(deciderText(conflict))}`,
          ...commands.map((command) => `${programName} ${command} --reason '…'`),
        ]
      : []),
  ].map(oneLine)
}

/**
 * Formats a group: all its conflicts if they are few, or else one, and the commands that list and decide them all.
 * Critical conflicts deserve a decision each, so none is suggested for them.
 */
export function groupLines(similar: ConflictGroup): string[] {
  const { space, group, count, examples } = similar
  const { severity } = examples[0] as Conflict
  const isLarge = count > examples.length
  const filter = `${shellQuote(space)} --group ${shellQuote(group)}`
  const resolve = `${programName} conflicts resolve --all --space ${filter}`
  const lines = [
    ...examples
      .slice(0, isLarge ? 1 : count)
      .flatMap(({ id, summary, numbers = [], policyRefusal, ...conflict }) => [
        `${short(id)} ${summary} ${sentence(deciderText(conflict))}`,
        ...numbers.map((number) => `  ${numberLine(number)}`),
        ...(policyRefusal === undefined ? [] : [`  ${policyRefusal}`]),
      ]),
    ...(isLarge ? [`list all: ${programName} conflicts ls ${filter}`] : []),
    ...(severity === 'critical' ? [] : suggestionLines(similar, resolve)),
  ]
  const heading = `${countText(count, 'conflict')} in ${space}, ${severity}, group ${group}`
  return [oneLine(heading), ...lines.map((line) => `  ${oneLine(line)}`)]
}

/** Suggests a command for a group. It never has `--yes`, so running it first shows what it would do. */
function suggestionLines({ count, choices, examples }: ConflictGroup, resolve: string): string[] {
  const has = (kind: string): boolean => examples.some(({ reasons }) => reasons.some((reason) => reason.kind === kind))
  const fields = combinableFields(examples)
  if (fields.length > 0 && examples.some(({ policyRefusal }) => policyRefusal !== undefined)) {
    return [
      `check each: ${programName} conflicts show ID`,
      `  Only if every change was an addition, and none a reset or an opening balance, use ${combineChoice}`,
    ]
  }
  if (fields.length > 0) {
    return [
      `combine: ${resolve} ${combineChoice}`,
      `  Of ${listText(fields, 8)}, name the counts and amounts, but no timestamp. If there is none, use --keep-both.`,
    ]
  }
  // Any other choice would make the loss of an update final.
  if (examples.some(({ numbers = [] }) => numbers.length > 0)) return [`correct each: ${programName} conflicts show ID`]
  if (has('text')) return [`keep once: ${resolve} --keep-once`]
  if (choices.includes('keep-first') && examples.some(({ loser }) => loser !== undefined))
    return [`keep the older records: ${resolve} --keep-first`]
  if (count === 1) return []
  // To accept a violation repairs nothing.
  if (['unique', 'overlap', 'bound', 'check', 'reference', 'schema'].some(has))
    return [`correct each: ${programName} conflicts show ID`]
  if (choices.includes('keep-last') && !has('race') && !has('claim')) return [`decide all: ${resolve} --keep-last`]
  return choices.includes('keep-both') ? [`accept all: ${resolve} --keep-both`] : []
}

/** Conflicts that a dry run prints. Its totals cover all. */
const maxDryRunConflicts = 50

/**
 * Formats what `resolve --all` would do, the most destructive first. It counts by severity, so that a critical conflict
 * does not pass among many low ones.
 */
export function dryRunLines(previews: readonly DecisionPreview[]): string[] {
  const harmOf = ({ rows }: DecisionPreview): number =>
    rows.some(({ isDeleted }) => isDeleted) ? 2 : Number(rows.some(({ loss }) => loss !== undefined))
  const shown = previews.toSorted((a, b) => harmOf(b) - harmOf(a)).slice(0, maxDryRunConflicts)
  const decided = previews.filter(({ staysOpen }) => staysOpen === undefined)
  const bySeverity = Map.groupBy(decided, ({ severity }) => severity)
  const counts = severities
    .toReversed()
    .flatMap((each) => (bySeverity.has(each) ? `${bySeverity.get(each)?.length} ${each}` : []))
  const partial = previews.filter(({ isPartial }) => isPartial).length
  const open = previews.length - decided.length
  const effects = [
    ...(decided.length === 0 && partial > 0
      ? []
      : [countText(decided.length, 'conflict') + because(counts.join(', ') || undefined)]),
    ...(partial === 0 ? [] : [`a part of ${countText(partial, 'conflict')}`]),
  ]
  return [
    ...shown.flatMap(({ id, summary, rows, staysOpen }) =>
      [...(rows.length > 0 ? rows.map(rowText) : [summary]), ...(staysOpen ? [`stays open: ${staysOpen}`] : [])].map(
        (line) => `${short(id)} ${line}`,
      ),
    ),
    ...(shown.length < previews.length ? [`and ${previews.length - shown.length} more, which --json shows`] : []),
    `--yes would decide ${effects.join(' and ')}${open === 0 ? '' : `, and leave ${open} open`}.`,
    ...lossWarnings(previews),
  ].map(oneLine)
}

function rowText({ key, field, sides, before, after, loss, isDeleted }: PreviewRow): string {
  if (isDeleted === true) return `deletes ${key}: ${before}`
  const change = before === after ? `stays ${before}` : `${before} → ${after}`
  return `${key} ${field}: ${change}${loss === undefined ? '' : `, ${loss}`}${because(sides || undefined)}`
}
