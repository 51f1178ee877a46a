/**
 * Collects the old values that a delta deletes or replaces while it is applied. The delta itself does not contain those
 * values.
 */
import { cellKey } from '../../crdt/change-set.ts'
import { hasDot, type Sibling, type Siblings } from '../../crdt/cell-model-and-merge.ts'
import type { CellWrite } from '../../crdt/delta.ts'
import { typeOf } from '../../crdt/types/all-types.ts'
import type { SpaceObserver } from '../../replica/space-observer-interface.ts'
import type { Ancestor } from '../record/case.ts'
import { dotName } from '../dot-codec.ts'
import type { LiveCell } from '../rules/delta-edits.ts'
import type { Finding } from '../record/finding.ts'
import type { ConflictRule } from '../rules/rule-interface.ts'
import { deletion } from '../rules/deletion.ts'
import { textOverlap } from '../rules/text.ts'

/**
 * Bytes of an entry that a conflict keeps if the entry was deleted concurrently with a write. Enough for most records.
 * Untuned.
 */
const maxCaseClearedBytes = 65_536

export interface DeletedValue {
  readonly key: string
  readonly sibling: Sibling & { readonly name: string }
}

interface Details {
  readonly deleted: DeletedValue[]
  /** The delta's writes that were meant to overwrite a value, but found that this node had already removed it. */
  readonly orphanedWrites: CellWrite[]
  readonly replaced: LiveCell[]
}

export class ChangeDetails {
  #details = noDetails()

  /** Returns what was collected since the last call. */
  take(): Details {
    const details = this.#details
    const { deleted, orphanedWrites, replaced } = details
    if (deleted.length + orphanedWrites.length + replaced.length > 0) this.#details = noDetails()
    return details
  }

  /**
   * Returns an observer of the space that collects deleted and replaced values. It skips the details that none of these
   * rules needs.
   */
  collectFor(rules: readonly ConflictRule[]): SpaceObserver {
    const hasDeletion = rules.some(({ kind }) => kind === deletion)
    // The `text` rule also needs the cleared values, because compacting a text into a snapshot clears the cells of its
    // edits.
    const needsCleared = hasDeletion || rules.some(({ kind }) => kind === textOverlap)
    const wrote = (write: CellWrite, before: Siblings): void => {
      const { key, type, path, supersedes } = write
      if (hasDeletion && before.length === 0 && supersedes.length > 0) this.#details.orphanedWrites.push(write)
      const siblings = before.length === 0 ? before : before.filter((sibling) => hasDot(supersedes, sibling))
      if (siblings.length > 0) this.#details.replaced.push({ key, type, path, siblings })
    }
    return {
      ...(needsCleared && { cleared: (key, sibling) => void this.#details.deleted.push({ key, sibling }) }),
      wrote,
    }
  }
}

function noDetails(): Details {
  return { deleted: [], orphanedWrites: [], replaced: [] }
}

/** Approximate encoded size of the origin, time and agent of a value. */
const writerBytes = 100

/**
 * Adds the values of a deleted entry to a finding, so that a decision in favour of the concurrent update can restore
 * the entry. Returns undefined if there are no such values. Also returns undefined if they exceed the size limit,
 * because an entry is recorded completely or not at all.
 *
 * Only a node that received the update before the deletion can add the values. Any other node has already discarded
 * them when it detects the conflict.
 */
export function withDeletedValues(finding: Finding, deleted: readonly DeletedValue[]): Finding | undefined {
  const { kind, target } = finding.head
  if (kind !== deletion.name || target === undefined || target.path !== undefined) return undefined
  const { key, type } = target
  // Do not record the values of a type that keeps one cell per origin (`countsByOrigin`). Only that origin may write
  // the cell, so a decision made elsewhere could not restore the value.
  if (typeOf(type)?.countsByOrigin === true) return undefined
  const siblings = deleted.filter((candidate) => candidate.key === key).map(({ sibling }) => sibling)
  const ofType = siblings.filter(({ name }) => name.charCodeAt(0) === type)
  const sizeBytes = ofType.reduce((sum, { name, value }) => sum + name.length + value.length + writerBytes, 0)
  if (ofType.length === 0 || sizeBytes > maxCaseClearedBytes) return undefined
  const ancestors = new Map<string, Ancestor>(finding.ancestors)
  for (const { origin, seq, agent, time, name, value } of ofType) {
    const dot = dotName({ origin, seq })
    const existing = ancestors.get(dot)?.parts ?? []
    const part = { key, type, path: name.slice(1), act: 'put', value: value.slice(), omittedBytes: 0, supersedes: [] }
    const others = existing.filter((earlier) => earlier.key !== key || cellKey(earlier.type, earlier.path) !== name)
    ancestors.set(dot, { origin, seq, agent, time, parts: [...others, part] })
  }
  return { ...finding, ancestors }
}
