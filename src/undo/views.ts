/** The words with which the command line and the console present an undo. */
import { countText, listText } from '../base/text/format.ts'
import type { UndoChange, UndoProgress, UndoReport } from './report.ts'

export interface UndoRemark {
  readonly isWarning: boolean
  readonly text: string
}

const namesInTitle = 3
const namedSpaces = 20

const entries = (count: number): string => countText(count, 'entry', 'entries')

/** `selection` is what the user has typed, and stands in if it selects no agent. */
export function undoTitle({ dryRun, complete, counts, agents }: UndoReport, selection: string): string {
  const by = agents.length === 0 ? selection : listText(agents, namesInTitle)
  if (counts.touched === 0) return `${by} ${agents.length > 1 ? 'have' : 'has'} changed nothing in this period`
  if (dryRun) return `An undo of ${by} would restore ${entries(counts.restored)}`
  return `The undo of ${by} ${complete ? 'has' : 'is incomplete, and has'} restored ${entries(counts.restored)}`
}

/** Returns what the title and the lists of values do not say. */
export function undoRemarks(report: UndoReport): UndoRemark[] {
  const { dryRun, absent, counts, startedTasks, spending, afterEnd } = report
  const started = listText(startedTasks.map(({ id, state }) => `${id} (${state})`))
  const remarks: readonly (readonly [applies: boolean, isWarning: boolean, text: string])[] = [
    [
      absent.length > 0,
      true,
      `${dryRun ? 'It would be incomplete. ' : ''}Absent: ${absent.join(', ')}. Writes made there may be missing, so undo again once this node reaches all hosts.`,
    ],
    [
      afterEnd !== undefined,
      true,
      `What the same agents wrote after the end stays: ${countText(afterEnd?.changes ?? 0, 'change')}. Check in the log that it is no damage.`,
    ],
    [counts.review > 0, true, `${countText(counts.review, 'change needs', 'changes need')} a person.`],
    [
      counts.overwritten > 0,
      false,
      `Other agents have overwritten ${countText(counts.overwritten, 'damaged value')}. Their writes stay.`,
    ],
    [
      counts.cancelledTasks > 0,
      false,
      `${dryRun ? 'Would cancel' : 'Cancelled'} ${countText(counts.cancelledTasks, 'task')} that it had added.`,
    ],
    [
      counts.startedTasks > 0,
      true,
      `${countText(counts.startedTasks, 'task has', 'tasks have')} started, and external effects stay: ${started}.`,
    ],
    ...spending.map(
      ({ key, amount }) =>
        [true, true, `It and its tasks spent ${amount} from the budget ${key}. That is not refunded.`] as const,
    ),
  ]
  return [...scopeRemarks(report), ...remarks].flatMap(([applies, isWarning, text]) =>
    applies ? { isWarning, text } : [],
  )
}

function scopeRemarks({ agents, unmatched, otherSpaces, notHeld }: UndoReport): [boolean, boolean, string][] {
  return [
    [agents.length > namesInTitle, false, `It covers ${agents.length} agents: ${agents.join(', ')}.`],
    [
      agents.length > 0 && unmatched.length > 0,
      true,
      `No change in this space and period is by ${listText(unmatched, Infinity)}.`,
    ],
    [
      otherSpaces.length > 0,
      true,
      `The same agents wrote in other spaces, which may await their undo: ${listText(otherSpaces, Infinity)}.`,
    ],
    [
      notHeld !== undefined,
      true,
      `They may also have written in ${countText(notHeld?.count ?? 0, 'space')} that this node does not hold: ${listText(notHeld?.names ?? [], namedSpaces)}. Check that on a host that does.`,
    ],
  ]
}

export function undoPlaceText({ key, field }: Pick<UndoChange, 'key' | 'field'>): string {
  return field === undefined ? key : `${key} ${field}`
}

export function undoValueText(value: unknown): string {
  return value === undefined ? '-' : JSON.stringify(value)
}

export function undoProgressText({ pass, stage, done, total }: UndoProgress): string {
  const activity = {
    syncing: 'waiting for the other hosts',
    reading: 'reading the log',
    writing: `${done} of ${entries(total)}`,
  }
  return `pass ${pass}: ${activity[stage]} …`
}
