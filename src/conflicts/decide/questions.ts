/**
 * Represents task escalations as conflicts. Whether a task is escalated is derived from its record, so nodes with equal
 * records detect the same escalation. Its branches are the writes that it derives from. If the task is escalated again
 * after a decision, at least one of them is new and reopens the case.
 */
import { limits } from '../../base/limits.ts'
import { none } from '../../base/short-lists.ts'
import { tryDecodeValue } from '../../base/msgpack.ts'
import { isObject, type Value } from '../../base/value.ts'
import { pathOf, type Path } from '../../crdt/merge-cell.ts'
import { CellMap } from '../../crdt/cell-map.ts'
import type { ChangeSet } from '../../crdt/change.ts'
import type { Delta } from '../../crdt/delta.ts'
import type { Cells } from '../../crdt/type.ts'
import { record } from '../../crdt/types/record.ts'
import { requireOperation } from '../../crdt/types/all-types.ts'
import type { MergedEntry } from '../../replica/space-observer.ts'
import type { Space } from '../../replica/space.ts'
import type { TaskEntry } from '../../tasks/attempts.ts'
import { phaseOf, type Escalation } from '../../tasks/phase.ts'
import { parseTask, taskPrefix, type Task } from '../../tasks/task.ts'
import { viewOf, type TaskView } from '../../tasks/view.ts'
import { caseId, caseHead, type Branch, type CaseHead } from '../record/case.ts'
import { ConflictsByKey } from '../record/conflicts-by-key.ts'
import { dotName } from '../dots.ts'
import { Edits, rebuildDeltas } from '../rules/edits.ts'
import type { Finding } from '../record/finding.ts'
import { branchOf } from '../find/finding-builder.ts'
import type { ConflictRule } from '../rules/rule.ts'
import { question as kind, escalationRuleFor } from '../rules/question.ts'

const inputPath = pathOf(['input'])
const optionsPath = pathOf(['options'])
const decisionPath = pathOf(['decision'])
const endPath = pathOf('end')
/** Fields that change often and never cause an escalation. */
const harmless = ['start', 'beat', 'note', 'written', 'priority', 'notBefore', 'after'].map((name) => pathOf(name))

export class TaskEscalations {
  readonly #space: Space
  /** The open or pending escalations, by task key. */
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
  asking(head: Pick<CaseHead, 'kind' | 'subject'>): TaskView | undefined {
    if (!isTaskEscalation(head)) return undefined
    const [, why, fence] = head.subject
    const key = escalatedTaskKey(head)
    const task = readTask(this.#cells(key))
    const question = task && escalationOf(task)
    if (task === undefined || question?.why !== why || question?.fence !== fence) return undefined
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
 * A cheap filter: reports whether this write could escalate the task. Most tasks have one input, no options and one
 * result, and their records need not be read. The written `value` is passed in because looking up a path that occurs
 * only once costs more than this whole check.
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
  return phase.kind === 'asking' ? phase.question : undefined
}

/**
 * Returns the case id of a task's escalation. It does not depend on earlier decisions or declared rules, which other
 * nodes may not have yet.
 */
export function escalationCaseId(space: string, key: string, task: Task): string | undefined {
  const question = escalationOf(task)
  return question && caseId(space, kind.name, subjectOf(key, question), none)
}

function subjectOf(key: string, { why, fence }: Escalation): readonly Value[] {
  return [key, why, fence]
}

function detectEscalation(
  space: string,
  key: string,
  cells: Cells,
  rules: readonly ConflictRule[],
): Finding | undefined {
  const task = readTask(cells)
  const question = task && escalationOf(task)
  const id = task && escalationCaseId(space, key, task)
  if (task === undefined || question === undefined || id === undefined) return undefined
  const live = evidencePaths(task, question).map((path) => {
    return { key, type: record.id, path, siblings: cells.get(path) }
  })
  const branches = rebuildDeltas(live).map((delta): [string, Branch] => {
    const edits = new Edits(delta)
    return [dotName(delta), branchOf(edits, edits.written)]
  })
  return {
    id,
    head: caseHead(escalationRuleFor(key, question.why, rules), { subject: subjectOf(key, question) }, none),
    branches: new Map(branches),
    ancestors: new Map(),
    others: new Map(),
  }
}

function evidencePaths({ attempts }: Task, { why, options, fence }: Escalation): readonly Path[] {
  // Which input is correct does not depend on the attempts, unless one of them has already completed.
  const isAboutWork = why !== 'input' || options.includes('keep')
  const tried = isAboutWork ? attempts.filter((attempt) => attempt.fence <= fence) : none
  const ends = tried.slice(-limits.caseBranches).flatMap(({ id, end, isLost }) => {
    const last = end !== undefined ? 'end' : isLost ? 'lost' : 'start'
    return [last, 'asks', 'kept', 'undone'].map((name) => pathOf(['attempts', id, name]))
  })
  // For an approval, the writer of the input is the requester, even if an application imposed the requirement later.
  const isAboutInput = why === 'input' || why === 'approve' || ends.length === 0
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
export function escalationReason(head: Pick<CaseHead, 'kind' | 'subject'>): { readonly why?: string } {
  const [, why] = head.subject
  return isTaskEscalation(head) && typeof why === 'string' ? { why } : {}
}

/** Returns the key of the task that an escalation is about. */
export function escalatedTaskKey({ subject }: Pick<CaseHead, 'subject'>): string {
  return subject[0] as string
}
