/** Works out the update that undoes one agent's edits of a text, from the edit journal (text-journal.ts). */
import type * as Y from 'yjs'
import { SkeinError } from '../../../base/errors.ts'
import type { Cells } from '../../crdt-type-interface.ts'
import { timeToMs } from '../../hybrid-clock.ts'
import type { Sibling } from '../../cell-model-and-merge.ts'
import { yjs } from '../../../rich-text/libraries.ts'
import { EditJournal, savedContentOf, unrecordedUntil } from './text-journal.ts'
import { isInSpans, restorationsOf, spansOf, splitRecord, type EditRecord, type Revert } from './text-records.ts'
import type { Authorship } from './yjs-authors.ts'
import { deletedIds, withDeletedContent } from './yjs-deleted-content.ts'
import { UnitRanges, type UnitRange } from './yjs-id-ranges.ts'
import { Copies, revertEdits } from './yjs-revert.ts'

/** An update that reverts edits, and what the journal must record about it. */
interface RevertUpdate {
  readonly bytes: Uint8Array
  readonly revert: Revert
}

/** The write of one cell of a text: an edit, or a compaction of earlier edits. */
export interface TextCellWrite extends Pick<Sibling, 'origin' | 'seq' | 'time' | 'agent'> {
  readonly isCompacted: boolean
}

interface UndoSource {
  readonly doc: Y.Doc
  readonly authors: Authorship
  readonly journal: Cells
  readonly writes: readonly TextCellWrite[]
}

/**
 * Plans the undo of the edits that an agent made at or after `sinceMs`, and before `untilMs`. Returns undefined if there is
 * nothing to undo. Throws `invalid_operation` if these edits cannot all be undone, or cannot be told from those of others.
 */
export function planUndo(
  source: UndoSource,
  agent: string,
  sinceMs: number,
  untilMs: number,
): (RevertUpdate & { readonly edits: number }) | undefined {
  const { doc, journal } = source
  const { records: stored, collisions } = EditJournal.of(journal)
  const records = stored.flatMap(splitRecord)
  const gone = deletedIds(doc)
  checkRecorded(source, records, gone, agent, sinceMs)
  const reverts = records.flatMap(({ revert }) => revert ?? [])
  const edits = records.filter(({ revert }) => revert === undefined)
  const isUndone = (edit: EditRecord): boolean =>
    reverts.some((revert) => revert.agent === edit.agent && isInSpans(revert.undone, edit))
  const { undone = [], standing = [] } = Object.groupBy(edits, (edit) => (isUndone(edit) ? 'undone' : 'standing'))
  const isAgents = (edit: EditRecord): boolean => edit.agent === agent && timeToMs(edit.time) < untilMs
  const own = standing.filter((edit) => isAgents(edit) && timeToMs(edit.time) >= sinceMs)
  if (own.length === 0) return undefined

  // Content stays deleted if another writer deleted it too, unless a decision has rejected that writer's version. It
  // also stays deleted if the edit that inserted it has been undone.
  const upheld = (isOwn: boolean): UnitRange[] =>
    reverts.flatMap((revert) => ((revert.agent === agent) === isOwn ? revert.upheld : []))
  const restorations = restorationsOf(records)
  const copies = new Copies(restorations)
  const upheldForAgent = new UnitRanges(upheld(true))
  const deletedByOthers = standing.flatMap((edit) => (isAgents(edit) ? [] : edit.deleted))
  const staysDeleted = new UnitRanges([
    ...deletedByOthers.flatMap((range) => upheldForAgent.without(range)),
    ...upheld(false),
    ...undone.flatMap(({ inserted }) => inserted.flatMap((range) => [range, ...copies.follow(range)])),
  ])
  // A block returns with what others had typed into it unseen.
  const vanished = own
    .filter(({ removed }) => removed.length > 0)
    .flatMap((removal) => collisions.unseenBy(removal).flatMap((edit) => collisions.vanished(edit, removal)))
  const erased = [...own.flatMap((edit) => [...edit.deleted, ...edit.lost]), ...vanished]
  const deleted = new UnitRanges(erased.flatMap((range) => staysDeleted.without(range)))
  // An agent's copy may resend other writers' content that a node has lost. That content is not the agent's.
  const isOwnContent = ([client]: UnitRange): boolean => (source.authors.ownerOf(client) ?? agent) === agent
  const inserted = new UnitRanges(own.flatMap((edit) => edit.inserted.filter(isOwnContent)))

  const saved = savedContentOf(journal, gone)
  const { update, restored } = revertEdits(withDeletedContent(doc, saved), { inserted, deleted }, restorations)
  return { bytes: update, revert: { restored, agent, undone: spansOf(own), upheld: [] }, edits: own.length }
}

/** Throws if the agent may have made edits since `sinceMs` that have no record. `gone` is the deleted content. */
function checkRecorded(
  source: UndoSource,
  records: readonly EditRecord[],
  gone: UnitRanges,
  agent: string,
  sinceMs: number,
): void {
  const recorded = new Set(records.map(({ origin, seq }) => `${origin} ${seq}`))
  const notedMs = unrecordedUntil(source.journal, agent)
  // An edit that has neither a record nor a note shows as a cell or, once compacted, as content.
  const { compactions = [], edits = [] } = Object.groupBy(source.writes, ({ isCompacted }) =>
    isCompacted ? 'compactions' : 'edits',
  )
  const unrecorded = edits.filter((edit) => edit.agent === agent && !recorded.has(`${edit.origin} ${edit.seq}`))
  const typed = records.filter((record) => record.isEditor && record.agent === agent)
  let untilMs = Math.max(notedMs, newestMs(unrecorded), newestMs(typed))
  if (notedMs === 0 && hasUnrecordedContent(source, records, gone, agent)) {
    // Compaction drops the times of edits. Assume that they precede the agent's first record.
    const first = records.find((record) => record.agent === agent)
    untilMs = Math.max(untilMs, Math.min(newestMs(compactions), first ? timeToMs(first.time) - 1 : Infinity))
  }
  if (untilMs === 0 || untilMs < sinceMs) return
  const causes = 'typed in an editor, too old or too large'
  throw unavailable(`some edits by ${agent} may not be recorded, because they were ${causes}`, agent, untilMs)
}

/** Reports whether the document shows content that has no record, and whose author is the agent or is unknown. */
function hasUnrecordedContent(
  { doc, authors }: UndoSource,
  records: readonly EditRecord[],
  gone: UnitRanges,
  agent: string,
): boolean {
  const clients = [...doc.store.clients.keys()]
  const ofOthers = clients.flatMap((client) =>
    authors
      .spans(client)
      .flatMap((span): UnitRange[] => (span.agent === agent ? [] : [[client, span.clock, span.end]])),
  )
  const known = new UnitRanges([...gone.all(), ...ofOthers, ...records.flatMap(({ inserted }) => inserted)])
  return clients.some((client) => known.without([client, 0, yjs().getState(doc.store, client)]).length > 0)
}

function newestMs(writes: readonly Pick<Sibling, 'time'>[]): number {
  return writes.reduce((latest, { time }) => Math.max(latest, timeToMs(time)), 0)
}

function unavailable(problem: string, agent: string, untilMs: number): SkeinError {
  const since = untilMs + 1
  return new SkeinError('invalid_operation', `${problem}; to undo only later edits, pass since: ${since}`, {
    agent,
    since,
  })
}
