/** The words with which the command line and the console present an undo. */
import { countText, listText } from '../base/text/format.ts'
import type { UndoChange, UndoProgress, UndoReport } from './report.ts'

export interface UndoRemark {
  readonly isWarning: boolean
  readonly text: string
}

const entries = (count: number): string => countText(count, 'entry', 'entries')

export function undoTitle({ dryRun, complete, counts }: UndoReport, by: string): string {
  if (counts.touched === 0) return `${by} has changed nothing in this period`
  if (dryRun) return `An undo of ${by} would restore ${entries(counts.restored)}`
  return `The undo of ${by} ${complete ? 'has' : 'is incomplete, and has'} restored ${entries(counts.restored)}`
}

/** Returns what the title and the lists of values do not say. */
export function undoRemarks({ dryRun, absent, counts, startedTasks, spending }: UndoReport): UndoRemark[] {
  const started = listText(startedTasks.map(({ id, state }) => `${id} (${state})`))
  const remarks: readonly (readonly [applies: boolean, isWarning: boolean, text: string])[] = [
    [
      absent.length > 0,
      true,
      `${dryRun ? 'It would be incomplete. ' : ''}Absent: ${absent.join(', ')}. Writes made there may be missing, so undo again once this node reaches all hosts.`,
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
  return remarks.flatMap(([applies, isWarning, text]) => (applies ? { isWarning, text } : []))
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
