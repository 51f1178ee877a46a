/**
 * Removes what would otherwise accumulate. It deletes the records of conflicts that closed long ago, together with the
 * rejected values that are still hidden in their entries. It also dismisses conflicts over claims whose leases have
 * long ended. One node does this for the fleet. If two do, both write the same.
 */
import { firstItems, none } from '../../base/collections/short-lists.ts'
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { asFields } from '../../base/encoding/value.ts'
import { limits } from '../../base/limits.ts'
import type { ChangeSet } from '../../crdt/change-set.ts'
import { notesTypeId } from '../../crdt/crdt-type-interface.ts'
import { listNotes, writeNote } from '../../crdt/entry-notes.ts'
import { hiddenRejections } from '../../crdt/field-notes.ts'
import { typeOf } from '../../crdt/types/all-types.ts'
import type { Replica } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import { phaseOf } from '../../tasks/task-state.ts'
import type { DerivedConflict } from '../record/derived-conflict.ts'
import type { ConflictIndex } from '../detect/conflict-index.ts'
import { ConflictRecord } from '../record/conflict-record.ts'
import { crossedPicks, twinsOfPicks } from '../record/crossed-picks.ts'
import { hasUndecidedValues } from '../record/deleted-space-writes.ts'
import { recordKey } from '../system-keys.ts'
import type { Decisions } from './decisions.ts'
import { actionTasks, readExternalTask, type ExternalTask } from './external-tasks.ts'
import { rescuedPrefix, systemAgent } from '../../base/reserved-keys.ts'

/** The agent that dismisses a conflict over a claim. */
const expiryAgent = 'policy:expiry'

export class ConflictRetention {
  readonly #space: Space
  readonly #replica: Replica
  readonly #index: ConflictIndex
  readonly #decisions: Decisions
  /** The ids of conflicts that may be old enough. */
  readonly #due = new Set<string>()

  constructor(space: Space, replica: Replica, index: ConflictIndex, decisions: Decisions) {
    this.#space = space
    this.#replica = replica
    this.#index = index
    this.#decisions = decisions
  }

  get size(): number {
    return this.#due.size
  }

  considerRecord(stored: ConflictRecord, wallMs: number): void {
    if (isOld(stored, wallMs)) this.#due.add(stored.id)
  }

  considerClaims(): void {
    for (const { id, subject } of this.#index.rows.all()) if (subject[0] === 'claim') this.#due.add(id)
  }

  /** Handles a bounded number of conflicts. Those whose write is rejected wait for the next sweep. */
  step(wallMs: number): void {
    const ids = firstItems(this.#due, limits.conflictsPerDelta)
    for (const id of ids) this.#due.delete(id)
    const obsolete = ids.flatMap((id) => {
      const open = this.#index.open(id)
      if (open !== undefined) this.#expireClaim(open, wallMs)
      const stored = ConflictRecord.read(this.#space, id)
      return open === undefined && isOld(stored, wallMs) && !this.#isNeeded(stored) ? [stored] : none
    })
    if (obsolete.length === 0) return
    this.#replica.transact(this.#space, { nowMs: wallMs, agent: systemAgent, reason: 'retention' }, (change) => {
      for (const stored of obsolete) this.#delete(change, stored)
    })
  }

  #expireClaim(conflict: DerivedConflict, wallMs: number): void {
    if (conflict.subject[0] !== 'claim' || conflict.needsPerson) return
    const ends = conflict.cited.map(({ value }) => asFields(value && tryDecodeValue(value))['until'])
    const endMs = Math.max(...ends.map((until) => (typeof until === 'number' ? until : Infinity)))
    if (endMs + limits.claimConflictMs > wallMs || this.#decisions.triage(conflict, wallMs).stage !== 'open') return
    const decision = {
      revision: this.#decisions.revision(conflict),
      agent: expiryAgent,
      reason: 'the claim ended long ago',
    }
    this.#decisions.resolve(conflict.id, { ...decision, choice: { kind: 'dismiss' }, automatic: true }, wallMs)
  }

  /**
   * A record stays while it accepts something that the state still shows, while its action has not finished, and while
   * another conflict lists its pick.
   */
  #isNeeded(stored: ConflictRecord): boolean {
    const { id, subject } = stored
    const isUnfinished = (task: ExternalTask): boolean => {
      const state = readExternalTask(this.#space, task)
      return state !== undefined && !['done', 'cancelled'].includes(phaseOf(state).kind)
    }
    if (actionTasks(stored).some(isUnfinished) || hasUndecidedValues(this.#space.entry(rescuedPrefix + id))) return true
    if (crossedPicks(this.#space, stored, twinsOfPicks(stored)).length > 0) return true
    return subject !== undefined && this.#index.needsRecord(subject, id)
  }

  #delete(change: ChangeSet, { id, subject }: ConflictRecord): void {
    for (const key of [recordKey(id), rescuedPrefix + id]) change.delete(this.#space.entry(key), typeOf)
    if (subject?.[0] !== 'entry') return
    const entry = this.#space.entry(subject[1])
    if (!entry.exists) return change.delete(entry, typeOf)
    for (const value of hiddenRejections(entry)) change.removeSibling(entry, value.type, value.path, value)
    for (const [path] of listNotes(entry.cells(notesTypeId), 'kept')) writeNote(change, entry, path, undefined)
  }
}

function isOld(stored: ConflictRecord, wallMs: number): boolean {
  return stored.exists && stored.lastWriteMs + limits.conflictRetentionMs <= wallMs
}
