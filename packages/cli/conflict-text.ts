/** A conflict as text, for `skein conflicts` and the demo. */
import { countText, durationText, listText, oneLine, sentence, shellQuote, valueText } from '@skein/core/base'
import type { Conflict, ConflictSide, DisputedPassage, Dot, EntryPreview, PremiseChange } from '@skein/core'
import {
  choiceText,
  deciderLabels,
  discardsText,
  leavesOpenText,
  mixtureText,
  earlierDisputeText,
  fieldText,
  otherEntriesText,
  previewText,
  provenanceText,
  verdictText,
  wonText,
  writeText,
} from '@skein/core/conflicts'
import type { ConflictGroup, ConflictView } from '@skein/core/conflicts/node'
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
  const shown = result?.filter(({ exists, value }) => !conflict.passages || !exists || value !== undefined) ?? []
  return [
    `side ${index + 1}, ${name}${at === undefined ? '' : ` at ${new Date(at).toISOString()}`}: ${[wonText(side), did.join(', ')].filter(Boolean).join('; ')}${because(reason)}`,
    ...(shown.length === 0 ? [] : [`--pick ${name} leaves: ${previewsText(shown)}`]),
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

/** Unless a pick repairs the entries, the advice is to correct one, or to accept a race for a single entry. */
function exampleChoice({ kind, sides, current: [first] }: Conflict): string {
  const spansEntries = sides.some(otherEntriesText)
  if (!spansEntries && sides.some(({ canPick }) => canPick)) return '--pick SIDE'
  if (first === undefined || kind === 'deleted-space' || (kind === 'race' && !spansEntries)) return '--keep-both'
  return `--entries ${shellQuote(`{${jsonText(first.key)}: …}`)}`
}

/** Formats a conflict: its reasons, sides, verdicts, proposals and decisions, and the command that resolves it. */
export function conflictLines(conflict: ShownConflict, nowMs: number): string[] {
  const { id, revision, space, severity, summary, reasons, sides, proposals, decisions, task } = conflict
  const { verdicts = [], premises = [], passages = [] } = conflict
  const current = conflict.current.filter(({ key }) => !passages.some((passage) => passage.key === key))
  const decide =
    task?.escalation === undefined
      ? `conflicts resolve ${short(id)} --revision ${shellQuote(revision)} ${conflict.passages ? passageOptions(passages) : exampleChoice(conflict)}`
      : `tasks decide ${space} ${task.id} ${task.escalation.options.join('|') || 'CHOICE'}`
  return [
    `conflict ${short(id)} in ${space}, ${severity}, ${stageText(conflict, nowMs)}`,
    summary,
    ...reasons.map(({ rule, description }) => `rule ${rule}: ${description}`),
    ...(task === undefined
      ? sides.flatMap((side, index) => sideLines(side, index, conflict))
      : [`input: ${valueText(task.input)}`]),
    ...(conflict.isTruncated ? ['More values are in dispute than are shown.'] : []),
    ...(task?.context === undefined ? [] : [`context: ${valueText(task.context)}`]),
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
      ? [`${conflict.advice} ${sentence(deciderLabels[conflict.decides])}`, `${programName} ${decide} --reason '…'`]
      : []),
  ].map(oneLine)
}

/**
 * Formats a group: all its conflicts if they are few, or else one, and the commands that list and decide them all.
 * Critical conflicts deserve a decision each, so none is suggested for them.
 */
export function groupLines({ space, group, count, choices, examples }: ConflictGroup): string[] {
  const { severity } = examples[0] as Conflict
  const isLarge = count > examples.length
  const filter = `${shellQuote(space)} --group ${shellQuote(group)}`
  const choice = choices.find((kind) => kind === 'keep-last' || kind === 'keep-both')
  const verb = choice === 'keep-both' ? 'accept' : 'decide'
  const lines = [
    ...examples.slice(0, isLarge ? 1 : count).map(({ id, summary }) => `${short(id)} ${summary}`),
    ...(isLarge ? [`list all: ${programName} conflicts ls ${filter}`] : []),
    ...(count > 1 && choice && severity !== 'critical'
      ? [`${verb} all: ${programName} conflicts resolve --all --space ${filter} --${choice}`]
      : []),
  ]
  const heading = `${countText(count, 'conflict')} in ${space}, ${severity}, group ${group}`
  return [oneLine(heading), ...lines.map((line) => `  ${oneLine(line)}`)]
}
