/** Collects the values that the delta being applied deletes or replaces, which the delta itself does not contain. */
import { limits } from '../../base/limits.ts'
import { cellKey } from '../../crdt/change.ts'
import { hasDot, type Sibling, type Siblings } from '../../crdt/merge-cell.ts'
import type { CellWrite } from '../../crdt/delta.ts'
import { typeOf } from '../../crdt/types/all-types.ts'
import type { SpaceObserver } from '../../replica/space-observer.ts'
import type { Ancestor } from '../record/case.ts'
import { dotName } from '../dots.ts'
import type { LiveCell } from '../rules/edits.ts'
import type { Finding } from '../record/finding.ts'
import type { ConflictRule } from '../rules/rule.ts'
import { deletion } from '../rules/deletion.ts'
import { textOverlap } from '../rules/text.ts'

export interface DeletedValue {
  readonly key: string
  readonly sibling: Sibling & { readonly name: string }
}

interface Details {
  readonly deleted: DeletedValue[]
  /** Writes that superseded values which were already gone here. */
  readonly overNothing: CellWrite[]
  readonly replaced: LiveCell[]
}

export class ChangeDetails {
  #details = noDetails()

  /** Returns what was collected since the last call. */
  take(): Details {
    const details = this.#details
    const { deleted, overNothing, replaced } = details
    if (deleted.length + overNothing.length + replaced.length > 0) this.#details = noDetails()
    return details
  }

  /** Returns an observer that collects only what these rules need. */
  collectFor(rules: readonly ConflictRule[]): SpaceObserver {
    const hasDeletion = rules.some(({ kind }) => kind === deletion)
    // A text snapshot clears the cells of the edits that it compacts.
    const needsCleared = hasDeletion || rules.some(({ kind }) => kind === textOverlap)
    const wrote = (write: CellWrite, before: Siblings): void => {
      const { key, type, path, supersedes } = write
      if (hasDeletion && before.length === 0 && supersedes.length > 0) this.#details.overNothing.push(write)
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
  return { deleted: [], overNothing: [], replaced: [] }
}

/** Roughly the bytes for the origin, time and agent of a value. */
const writerBytes = 100

/**
 * Adds the values of a deleted entry to a finding, so that a decision for the concurrent update can restore them. Undefined if there are
 * none, or too many: all of an entry is kept, or nothing. A node that received the deletion before the update does not have them. A node
 * that had the update first adds them to the case.
 */
export function withDeletedValues(finding: Finding, deleted: readonly DeletedValue[]): Finding | undefined {
  const { kind, target } = finding.head
  if (kind !== deletion.name || target === undefined || target.path !== undefined) return undefined
  const { key, type } = target
  // In these types each origin has its own account, so another origin cannot restore a value.
  if (typeOf(type)?.countsByOrigin === true) return undefined
  const siblings = deleted.filter((candidate) => candidate.key === key).map(({ sibling }) => sibling)
  const ofType = siblings.filter(({ name }) => name.charCodeAt(0) === type)
  const sizeBytes = ofType.reduce((sum, { name, value }) => sum + name.length + value.length + writerBytes, 0)
  if (ofType.length === 0 || sizeBytes > limits.caseClearedBytes) return undefined
  const ancestors = new Map<string, Ancestor>(finding.ancestors)
  for (const { origin, seq, agent, time, name, value } of ofType) {
    const dot = dotName({ origin, seq })
    const existing = ancestors.get(dot)?.parts ?? []
    const part = { key, type, path: name.slice(1), act: 'put', value: value.slice(), cutBytes: 0, over: [] }
    const others = existing.filter((earlier) => earlier.key !== key || cellKey(earlier.type, earlier.path) !== name)
    ancestors.set(dot, { origin, seq, agent, time, parts: [...others, part] })
  }
  return { ...finding, ancestors }
}
