/**
 * Represents task escalations as conflicts. Whether a task is escalated is derived from its record, so nodes with equal
 * records detect the same escalation. The branches of the conflict are the writes that caused the escalation. If the
 * task is escalated again after a decision, at least one of those writes is new, and it reopens the case.
 */
import { taskPrefix } from '../../base/reserved-keys.ts'
import { limits } from '../../base/limits.ts'
import { none } from '../../base/collections/short-lists.ts'
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { isObject, type Value } from '../../base/encoding/value.ts'
import { pathOf, type Path } from '../../crdt/cell-model-and-merge.ts'
import { CellMap } from '../../crdt/cell-map.ts'
import type { ChangeSet } from '../../crdt/change-set.ts'
import type { Delta } from '../../crdt/delta.ts'
import type { Cells } from '../../crdt/crdt-type-interface.ts'
import { record } from '../../crdt/types/record.ts'
import { requireOperation } from '../../crdt/types/all-types.ts'
import type { MergedEntry } from '../../replica/space-observer-interface.ts'
import type { Space } from '../../replica/space.ts'
import type { TaskEntry } from '../../tasks/task-transitions.ts'
import { phaseOf, type Escalation } from '../../tasks/task-state.ts'
import { parseTask, type Task } from '../../tasks/task-record.ts'
import { viewOf, type TaskView } from '../../tasks/task-view.ts'
import { caseId, caseHead, type Branch, type CaseHead } from '../record/case.ts'
import { ConflictsByKey } from '../record/conflicts-by-key.ts'
import { dotName } from '../dot-codec.ts'
import { Edits, rebuildDeltas } from '../rules/delta-edits.ts'
import type { Finding } from '../record/finding.ts'
import { branchOf } from '../detect/finding-builder.ts'
import type { ConflictRule } from '../rules/rule-interface.ts'
import { question as kind, escalationRuleFor } from '../rules/task-escalation.ts'

const inputPath = pathOf(['input'])
const optionsPath = pathOf(['options'])
const decisionPath = pathOf(['decision'])
const endPath = pathOf('end')
/** Fields of a task's record that change often and never cause an escalation. */
const harmless = ['start', 'beat', 'note', 'written', 'priority', 'notBefore', 'after'].map((name) => pathOf(name))

export class TaskEscalations {
  readonly #space: Space
  /**
   * The task escalations that are open, indexed by task key. This includes those whose case has not been written yet.
   */
  readonly open: ConflictsByKey = new ConflictsByKey()

  constructor(space: Space) {
    this.#space = space
  }

  /** Returns the keys of the tasks whose escalation this delta may have started or ended. */
  changedBy({ writes, clears }: Delta): Iterable<string> {
    let keys: Set<string> | undefined
    for (const { key } of clears) if (this.#isEscalated(key)) (keys ??= new Set()).add(key)
    for (const { key, type, path, value } of writes) {
      if (type !== record.id || !key.startsWith(taskPrefix) || keys?.has(key) === true) continue
      if (this.#isEscalated(key) || (!isHarmless(path) && mayEscalate(path, value, this.#cells(key))))
        (keys ??= new Set()).add(key)
    }
    return keys ?? none
  }

  find(key: string, rules: readonly ConflictRule[]): Finding | undefined {
    return detectEscalation(this.#space.id, key, this.#cells(key), rules)
  }

  /** Like `find`, for an entry that is being merged from a snapshot. */
  findMerged({ key, cells }: MergedEntry, rules: readonly ConflictRule[]): Finding | undefined {
    const fields = cells.filter(({ type, merged }) => type === record.id && merged.length > 0)
    const merged = new CellMap(key, new Map(fields.map((field) => [field.path, field.merged])))
    const isCandidate = fields.some(
      (field) => !isHarmless(field.path) && field.merged.some(({ value }) => mayEscalate(field.path, value, merged)),
    )
    return isCandidate ? detectEscalation(this.#space.id, key, merged, rules) : undefined
  }

  /**
   * Returns the current view of an open escalation's task, or undefined if the task is no longer escalated for this
   * reason.
   */
  escalatedTask(head: Pick<CaseHead, 'kind' | 'subject'>): TaskView | undefined {
    if (!isTaskEscalation(head)) return undefined
    const [, reason, fence] = head.subject
    const key = escalatedTaskKey(head)
    const task = readTask(this.#cells(key))
    const escalation = task && escalationOf(task)
    if (task === undefined || escalation === undefined) return undefined
    if (escalation.reason !== reason || escalation.fence !== fence) return undefined
    return viewOf(this.#space.name, key, task, () => ({ state: 'ready', waitMs: 0 }))
  }

  #isEscalated(key: string): boolean {
    return this.open.idsOn(key).length > 0
  }

  #cells(key: string): Cells {
    return this.#space.entry(key).cells(record.id)
  }
}

function isHarmless(path: Path): boolean {
  return harmless.some((end) => path.endsWith(end))
}

/**
 * A cheap filter that reports whether this write could escalate the task. It avoids parsing the records of ordinary
 * tasks, which have one input, no options and one result. The caller passes the written `value`, because looking it up
 * in `cells` would cost more than the rest of the check.
 */
function mayEscalate(path: Path, value: Uint8Array | undefined, cells: Cells): boolean {
  if (path === inputPath) return cells.get(path).length > 1
  if (!path.endsWith(endPath) || cells.get(optionsPath).length > 0 || cells.get(inputPath).length > 1) return true
  const decoded = value && tryDecodeValue(value)
  const end = Array.isArray(decoded) ? (decoded as readonly Value[])[0] : undefined
  return !isObject(end) || end['kind'] !== 'done'
}

function readTask(cells: Cells): Task | undefined {
  return parseTask(record.read(cells))
}

function escalationOf(task: Task): Escalation | undefined {
  const phase = phaseOf(task)
  return phase.kind === 'escalated' ? phase.escalation : undefined
}

/**
 * Returns the case id of a task's escalation. Unlike other case ids, it depends on neither earlier decisions nor
 * declared rules, because other nodes may not have received those yet.
 */
export function escalationCaseId(space: string, key: string, task: Task): string | undefined {
  const escalation = escalationOf(task)
  return escalation && caseId(space, kind.name, subjectOf(key, escalation), none)
}

function subjectOf(key: string, { reason, fence }: Escalation): readonly Value[] {
  return [key, reason, fence]
}

function detectEscalation(
  space: string,
  key: string,
  cells: Cells,
  rules: readonly ConflictRule[],
): Finding | undefined {
  const task = readTask(cells)
  const escalation = task && escalationOf(task)
  const id = task && escalationCaseId(space, key, task)
  if (task === undefined || escalation === undefined || id === undefined) return undefined
  const live = evidencePaths(task, escalation).map((path) => {
    return { key, type: record.id, path, siblings: cells.get(path) }
  })
  const branches = rebuildDeltas(live).map((delta): [string, Branch] => {
    const edits = new Edits(delta)
    return [dotName(delta), branchOf(edits, edits.written)]
  })
  return {
    id,
    head: caseHead(escalationRuleFor(key, escalation.reason, rules), { subject: subjectOf(key, escalation) }, none),
    branches: new Map(branches),
    ancestors: new Map(),
    others: new Map(),
  }
}

function evidencePaths({ attempts }: Task, { reason, options, fence }: Escalation): readonly Path[] {
  // Decide whether to show the task's attempts. For an escalation about conflicting inputs, they matter only if an
  // attempt has already completed. The escalation offers the option `keep` in exactly that situation.
  const isAboutWork = reason !== 'input' || options.includes('keep')
  const tried = isAboutWork ? attempts.filter((attempt) => attempt.fence <= fence) : none
  const ends = tried.slice(-limits.caseBranches).flatMap(({ id, end, isLost }) => {
    const last = end !== undefined ? 'end' : isLost ? 'lost' : 'start'
    return [last, 'requestsEscalation', 'kept', 'undone'].map((name) => pathOf(['attempts', id, name]))
  })
  // Show the write of the task's input if the escalation is about the input, or if there are no attempts to show. Also
  // show it for an approval, because the input's author counts as the requester of the approval.
  const isAboutInput = reason === 'input' || reason === 'approve' || ends.length === 0
  return [...(isAboutInput ? [inputPath] : none), ...ends, decisionPath]
}

/** Returns an accessor for a task's record within a change. */
export function taskEntry(change: ChangeSet, space: Pick<Space, 'entry'>, key: string): TaskEntry {
  const entry = space.entry(key)
  const run = (operation: string, args: Readonly<Record<string, unknown>>): void => {
    change.run(entry, record, requireOperation(record, operation), args)
  }
  return {
    key,
    read: () => record.read(change.cells(entry, record)),
    set: (fields) => run('set', { fields }),
    unset: (paths) => run('unset', { paths }),
    other: (key) => taskEntry(change, space, key),
  }
}

export function isTaskEscalation({ kind: of, subject }: Pick<CaseHead, 'kind' | 'subject'>): boolean {
  return of === kind.name && typeof subject[0] === 'string'
}

/** Returns the reason for the escalation, if the case is a task escalation. */
export function escalationReason(head: Pick<CaseHead, 'kind' | 'subject'>): { readonly escalationReason?: string } {
  const [, reason] = head.subject
  return isTaskEscalation(head) && typeof reason === 'string' ? { escalationReason: reason } : {}
}

/** Returns the key of the task that an escalation is about. */
export function escalatedTaskKey({ subject }: Pick<CaseHead, 'subject'>): string {
  return subject[0] as string
}
