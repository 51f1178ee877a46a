/**
 * Builds drift reports from the recorded state: how external resources differ from their desired state, and what is
 * being done about it.
 */
import type { Fields } from '../../src/base/value.ts'
import { utf8Length } from '../../src/base/bytes.ts'
import { SkeinError } from '../../src/base/errors.ts'
import { limits } from '../../src/base/limits.ts'
import { maxKeySuffix } from '../../src/service/prefixes.ts'
import { PageItems } from '../../src/base/page-items.ts'
import { timeToMs } from '../../src/crdt/clock.ts'
import { pathOf } from '../../src/crdt/merge-cell.ts'
import { record } from '../../src/crdt/types/record.ts'
import { emptyRecordedState, type Difference, type RecordedState } from '../../src/tasks/drift/difference.ts'
import {
  fieldsIn,
  hasUnobservedChange,
  knownIn,
  seenPrefix,
  sweepIn,
  reconcilerTaskPrefix,
  wantIn,
  wantPrefix,
} from '../../src/tasks/drift/known.ts'
import { parseRepair } from '../../src/tasks/drift/repair.ts'
import { resourceStatus } from './conditions.ts'
import type { StoredEntry } from '../../src/replica/entry.ts'
import { entryOfTask, keyOfTask } from '../../src/tasks/task.ts'
import type { TaskView } from '../../src/tasks/view.ts'
import type { SpaceHandle } from '../../src/node/api/space-handle.ts'
import { hasPermission, requirePermission, type Caller } from '../../src/service/access-rights.ts'
import { pauseOf } from '../../src/node/tasks/pause.ts'
import { encodeCursor, decodeCursor } from '../../src/base/json.ts'
import type { Paging, Service } from '../../src/service/service.ts'
import type { driftResponse, kindReport, openTask, resourceReport } from './operations.ts'
import type { ValueOf } from '../../src/base/schema.ts'

interface DriftQuery extends Paging {
  readonly kind?: string
  readonly id?: string
  readonly all?: boolean
}

export type OpenTask = ValueOf<typeof openTask>

export type ResourceReport = ValueOf<typeof resourceReport>
export type KindReport = ValueOf<typeof kindReport>
export type DriftResponse = ValueOf<typeof driftResponse>

/** Untuned: far more kinds and causes than an operator would read. */
const maxKinds = 100
const maxCauses = 50
/** Maximum number of a resource's values that are tried as ids of other resources. */
const maxReferences = 50
const maxRepairsRead = 1_000
const driftPath = pathOf(['drift'])
/** Key prefix of the kinds whose resources are agents, such as `agent` or `agents on host-1`. */
export const agentKindsPrefix: string = `${seenPrefix}agent`

export async function listDrift(
  service: Service,
  caller: Caller,
  name: string,
  query: DriftQuery,
): Promise<DriftResponse> {
  const { kind, id } = query
  requirePermission(caller, 'read', name, kind === undefined ? seenPrefix : `${seenPrefix}${kind}/`)
  const report = new DriftReport(service.known(name), caller, () => service.node.tasks.names(name))
  return id === undefined ? report.page(query) : report.about(id, kind === undefined ? await report.kinds() : [kind])
}

export class DriftReport {
  readonly #space: SpaceHandle
  readonly #caller: Caller
  /** Returns the names of the open tasks, once the tasks have been loaded. */
  readonly #taskNames: () => Iterable<string>
  readonly #kinds = new Map<string, Promise<KindReport>>()

  constructor(space: SpaceHandle, caller: Caller, taskNames: () => Iterable<string>) {
    this.#space = space
    this.#caller = caller
    this.#taskNames = taskNames
  }

  async page({ kind, all = false, limit = limits.pageItems / 10, cursor }: DriftQuery): Promise<DriftResponse> {
    const { name } = this.#space
    const prefix = kind === undefined ? seenPrefix : `${seenPrefix}${kind}/`
    const listing = ['f1', name, prefix]
    let [after] = cursor === undefined ? [''] : (decodeCursor(cursor, listing, 'string') as [string])
    const page = new PageItems<ResourceReport>(limit)
    let isTruncated = false
    const read = (entry: StoredEntry) => ({ key: entry.key, known: readRecordedState(entry) })
    for await (const { key, known } of this.#space.scan(prefix, after, read, this.#caller.id)) {
      isTruncated = page.isFull
      if (isTruncated) break
      page.scan()
      after = key
      const [kind, id] = parseResourceKey(key)
      if (id === undefined || (known.drift.length === 0 && !all)) continue
      page.add(await this.thing(kind, id, known))
    }
    const kinds = kind === undefined ? await this.kinds() : [kind]
    return {
      things: page.items,
      kinds: await Promise.all(kinds.map((kindName) => this.kind(kindName))),
      ...(isTruncated && { cursor: encodeCursor(listing, after) }),
    }
  }

  /** Reports on a resource in all kinds and, transitively, on the drifted resources that it references. */
  async about(id: string, kinds: readonly string[]): Promise<DriftResponse> {
    const things: ResourceReport[] = []
    const ids = new Set([id])
    for (const currentId of ids) {
      for (const kind of kinds) {
        const isDesired = currentId === id && this.want(kind, id) !== undefined
        const recorded = this.known(kind, currentId) ?? (isDesired ? emptyRecordedState : undefined)
        if (recorded === undefined || things.length >= maxCauses) continue
        const causes = possibleIds(recorded).filter(
          (other) => other !== currentId && kinds.some((of) => (this.known(of, other)?.drift.length ?? 0) > 0),
        )
        if (recorded.drift.length > 0 || currentId === id) {
          things.push({ ...(await this.thing(kind, currentId, recorded)), ...(causes.length > 0 && { causes }) })
          for (const cause of causes) ids.add(cause)
        }
      }
    }
    const tasks = await this.tasksOf(id)
    if (things.length + tasks.length === 0) {
      throw new SkeinError('not_found', `nothing called ${id} is on record in space ${this.#space.name}`, { id })
    }
    const concerned = [...new Set(things.map(({ kind }) => kind))]
    return { things, kinds: await Promise.all(concerned.map((kind) => this.kind(kind))), tasks }
  }

  /** Lists the kinds with a skip scan, so the cost does not depend on the number of resources. */
  async kinds(): Promise<readonly string[]> {
    const kinds = new Set<string>()
    let after = ''
    for (let steps = 0; steps < 2 * maxKinds; steps++) {
      const key = await this.#firstKey(after)
      if (key === undefined) break
      const [kind, id] = parseResourceKey(key)
      kinds.add(kind)
      after = id === undefined ? key : `${seenPrefix}${kind}/${maxKeySuffix}`
    }
    return [...kinds].slice(0, maxKinds)
  }

  async #firstKey(after: string): Promise<string | undefined> {
    for await (const key of this.#space.scan(seenPrefix, after, (entry) => entry.key)) return key
    return undefined
  }

  known(kind: string, id: string): RecordedState | undefined {
    const key = `${seenPrefix}${kind}/${id}`
    return isKey(key) && this.#space.has(key, 'record') ? readRecordedState(this.#space.entry(key)) : undefined
  }

  want(kind: string, id: string): Fields | undefined {
    const key = `${wantPrefix}${kind}/${id}`
    return isKey(key) && this.#space.has(key, 'record') ? wantIn(this.#space.record(key).get().value) : undefined
  }

  async thing(kind: string, id: string, recorded: RecordedState): Promise<ResourceReport> {
    const { drift } = recorded
    const { pause, tasks: name } = await this.kind(kind)
    const { tasks } = await this.#space.tasks.list({ name: `${name}:repair/${id}`, limit: maxRepairsRead })
    const repairs = tasks.filter((task) => {
      const repair = parseRepair(task.input)
      if (repair?.id !== id || task.state === 'done') return false
      return task.state !== 'dropped' || drift.some(({ since }) => since === repair.difference.since)
    })
    const questions = await this.#openEscalations(drift)
    const open = repairs.filter(({ state }) => state !== 'dropped')
    const escalated = open.filter(({ state }) => state === 'asking').length
    const status = resourceStatus(drift, {
      repairs: pause === undefined ? open.length - escalated : 0,
      questions: escalated + questions.length,
      isUnseen: hasUnobservedChange(this.want(kind, id), recorded),
    })
    const sinceMs = this.#changedAt(kind, id, drift)
    return {
      kind,
      tasks: name,
      id,
      ...status,
      ...(sinceMs > 0 && { sinceMs }),
      differences: drift,
      repairs: this.#readable([...repairs, ...questions]),
    }
  }

  /**
   * Returns when the resource entered its current state. Without drift, that is the last write of its differences, when
   * the last one resolved.
   */
  #changedAt(kind: string, id: string, drift: readonly Difference[]): number {
    if (drift.length > 0) return Math.min(...drift.map(({ since }) => since))
    const key = `${seenPrefix}${kind}/${id}`
    if (!this.#space.has(key, 'record')) return 0
    const siblings = this.#space.entry(key).cells(record.id).get(driftPath)
    return siblings.reduce((latest, { time }) => Math.max(latest, timeToMs(time)), 0)
  }

  /** Returns the open escalations. One may cover many resources. */
  async #openEscalations(drift: readonly Difference[]): Promise<readonly TaskView[]> {
    const ids = new Set(drift.flatMap(({ question, answer }) => (answer === undefined ? (question ?? []) : [])))
    const all = await Promise.all(
      Array.from(ids)
        .filter(isTask)
        .map((id) => this.#space.tasks.get(id)),
    )
    return all.filter((task) => task?.state === 'asking') as readonly TaskView[]
  }

  kind(kind: string): Promise<KindReport> {
    let report = this.#kinds.get(kind)
    if (report === undefined) this.#kinds.set(kind, (report = this.#readKind(kind)))
    return report
  }

  async #readKind(kind: string): Promise<KindReport> {
    const key = seenPrefix + kind
    const { isOfSystem, ...sweep } =
      (this.#space.has(key, 'record') && sweepIn(this.#space.record(key).get().value)) || {}
    const name = reconcilerTaskPrefix(kind, isOfSystem)
    const repair = `${name}:repair`
    const pause = isKey(`pause/${repair}`) ? pauseOf(this.#space, repair) : undefined
    const failure = await this.#noteOf(`${name}:sweep/all`)
    return {
      kind,
      tasks: name,
      ...sweep,
      ...(failure !== undefined && { failure }),
      ...(pause !== undefined && { pause }),
    }
  }

  /** Returns the note of a task's last attempt, if it is a string that the caller may read. */
  async #noteOf(id: string): Promise<string | undefined> {
    const key = keyOfTask(id)
    if (!isKey(key) || !hasPermission(this.#caller, 'read', this.#space.name, key)) return undefined
    const note = (await this.#space.tasks.get(id))?.attempts.at(-1)?.note
    return typeof note === 'string' ? note : undefined
  }

  async tasksOf(id: string): Promise<readonly OpenTask[]> {
    const { tasks } = this.#space
    await tasks.list({ limit: 1 })
    const ids = Array.from(this.#taskNames(), (name) => `${name}/${id}`).filter((taskId) => isKey(keyOfTask(taskId)))
    const all = await Promise.all(ids.map((taskId) => tasks.get(taskId)))
    const doubts = await tasks.list({ name: `doubt/${id}`, state: 'asking', limit: maxCauses })
    all.push(...doubts.tasks.filter((task) => task.id.startsWith(`doubt/${id}/`)))
    return this.#readable(all.flatMap((task) => (task === undefined || isOver(task) ? [] : [task])))
  }

  /** Summarizes the tasks that the caller may read. */
  #readable(tasks: readonly TaskView[]): readonly OpenTask[] {
    return tasks
      .filter((task) => hasPermission(this.#caller, 'read', this.#space.name, keyOfTask(task.id)))
      .map(({ id, state, says, question, waitsUntil }) => ({
        id,
        state,
        says,
        ...(waitsUntil !== undefined && { waitsUntil }),
        ...(question && { options: question.options }),
      }))
  }
}

/** Splits a key into the kind and id of a resource. The record of the kind itself has no id. */
export function parseResourceKey(key: string): readonly [kind: string, id: string | undefined] {
  const at = key.indexOf('/', seenPrefix.length)
  return at === -1 ? [key.slice(seenPrefix.length), undefined] : [key.slice(seenPrefix.length, at), key.slice(at + 1)]
}

/** Checks the length of a derived key. Other records, and the values in them, may supply parts that are too long. */
function isKey(key: string): boolean {
  return utf8Length(key) <= limits.keyBytes
}

function isTask(id: string): boolean {
  const key = entryOfTask(id)
  return key !== undefined && isKey(key)
}

function isOver({ state }: TaskView): boolean {
  return state === 'done' || state === 'dropped'
}

export function readRecordedState(entry: StoredEntry): RecordedState {
  return knownIn(record.read(entry.cells(record.id)).value)
}

/** Returns the strings in a resource's fields that may be ids of other resources. */
export function possibleIds({ agreed, drift, looks }: RecordedState): readonly string[] {
  const fields = [agreed, ...drift.flatMap(({ to, from }) => [to, from])]
  for (const found of Object.values(looks)) fields.push(...found.map((resource) => resource.fields))
  const values = fields.flatMap((fieldSet) => Object.values(fieldsIn(fieldSet))).flat()
  const names = values.filter((value) => typeof value === 'string' && value !== '')
  return [...new Set(names as readonly string[])].filter((name) => name.isWellFormed()).slice(0, maxReferences)
}
