/**
 * Builds drift reports from the recorded state: how external resources differ from their desired state, and what is
 * being done about it.
 */
import { asFields, decodeCursor, encodeCursor, limits, SkeinError, type Fields } from '@skein/core/base'
import { keyOfTask, PageItems, utf8Length } from '@skein/core/primitives'
import {
  hasPermission,
  maxKeySuffix,
  pathOf,
  record,
  requirePermission,
  type Caller,
  type Paging,
  type Service,
  type StoredEntry,
} from '@skein/core/plugin'
import { pauseOf } from '@skein/core/tasks/node'
import { timeToMs } from '@skein/core/codecs'
import {
  decodeDesiredState,
  decodeRepair,
  decodeSweep,
  desiredStatePrefix,
  entryOfTask,
  outnumberedReason,
  recordedStatePrefix,
  type Difference,
} from '@skein/core/tasks'
import { resourceStatus } from './conditions.ts'
import { differenceGoneReason } from './decisions.ts'
import type { SpaceHandle, TaskView } from '@skein/core'
import type { driftResponse, kindReport, openTask, resourceReport } from './responses.ts'
import type { ValueOf } from '@skein/core/schema'
import { decodeRecordedState, hasUnobservedChange, reconcilerTaskPrefix } from './resource-records.ts'
import { emptyRecordedState, type RecordedState } from './resource-types.ts'

interface DriftQuery extends Paging {
  readonly kind?: string
  readonly id?: string
  readonly all?: boolean
}

export type OpenTask = ValueOf<typeof openTask>

export type ResourceReport = ValueOf<typeof resourceReport>
export type KindReport = ValueOf<typeof kindReport>
export type DriftResponse = ValueOf<typeof driftResponse>

/** Maximum numbers of kinds and of causes in one report. They are far more than an operator would read. */
const maxKinds = 100
const maxCauses = 50
/** Maximum number of a resource's field values that are looked up as possible ids of other resources. */
const maxReferences = 50
const maxRepairsRead = 1_000
const driftPath = pathOf(['drift'])
/** Key prefix of the kinds whose resources are agents, such as `agent` or `agents on host-1`. */
export const agentKindsPrefix: string = `${recordedStatePrefix}agent`

export async function listDrift(
  service: Service,
  caller: Caller,
  name: string,
  query: DriftQuery,
): Promise<DriftResponse> {
  const { kind, id } = query
  requirePermission(caller, 'read', name, kind === undefined ? recordedStatePrefix : `${recordedStatePrefix}${kind}/`)
  const report = new DriftReport(service.requireSpace(name), caller, service.node)
  return id === undefined ? report.page(query) : report.about(id, kind === undefined ? await report.kinds() : [kind])
}

export class DriftReport {
  readonly #space: SpaceHandle
  readonly #caller: Caller
  readonly #node: Service['node']
  readonly #kinds = new Map<string, Promise<KindReport>>()
  #postponed: Promise<ReadonlySet<string>> | undefined

  constructor(space: SpaceHandle, caller: Caller, node: Service['node']) {
    this.#space = space
    this.#caller = caller
    this.#node = node
  }

  async page({ kind, all = false, limit = limits.pageItems / 10, cursor }: DriftQuery): Promise<DriftResponse> {
    const { name } = this.#space
    const prefix = kind === undefined ? recordedStatePrefix : `${recordedStatePrefix}${kind}/`
    const listing = ['f1', name, prefix]
    let [after] = cursor === undefined ? [''] : (decodeCursor(cursor, listing, 'string') as [string])
    const page = new PageItems<ResourceReport>(limit)
    let isTruncated = false
    const read = (entry: StoredEntry) => ({ key: entry.key, recorded: readRecordedState(entry) })
    for await (const { key, recorded } of this.#space.scan(prefix, after, read, this.#caller.id)) {
      isTruncated = page.isFull
      if (isTruncated) break
      page.scan()
      after = key
      const [kind, id] = parseResourceKey(key)
      if (id === undefined || (recorded.drift.length === 0 && !all)) continue
      page.add(await this.resource(kind, id, recorded))
    }
    const kinds = kind === undefined ? await this.kinds() : [kind]
    return {
      resources: page.items,
      kinds: await Promise.all(kinds.map((kindName) => this.kind(kindName))),
      ...(isTruncated && { cursor: encodeCursor(listing, after) }),
    }
  }

  /**
   * Reports on the resource `id` in each of `kinds`. If its fields name other resources that have drift, those are
   * reported too, as possible causes, and so on recursively.
   */
  async about(id: string, kinds: readonly string[]): Promise<DriftResponse> {
    const resources: ResourceReport[] = []
    const ids = new Set([id])
    for (const currentId of ids) {
      for (const kind of kinds) {
        const isDesired = currentId === id && this.desired(kind, id) !== undefined
        const recorded = this.recorded(kind, currentId) ?? (isDesired ? emptyRecordedState : undefined)
        if (recorded === undefined || resources.length >= maxCauses) continue
        const causes = possibleIds(recorded).filter(
          (other) => other !== currentId && kinds.some((of) => (this.recorded(of, other)?.drift.length ?? 0) > 0),
        )
        if (recorded.drift.length > 0 || currentId === id) {
          resources.push({ ...(await this.resource(kind, currentId, recorded)), ...(causes.length > 0 && { causes }) })
          for (const cause of causes) ids.add(cause)
        }
      }
    }
    const tasks = await this.tasksOf(id)
    if (resources.length + tasks.length === 0) {
      throw new SkeinError('not_found', `no resource or open task with id ${id} in space ${this.#space.name}`, { id })
    }
    const concerned = [...new Set(resources.map(({ kind }) => kind))]
    return { resources, kinds: await Promise.all(concerned.map((kind) => this.kind(kind))), tasks }
  }

  /**
   * Lists the kinds of resource. The scan reads one key per kind and then jumps to the next kind, so its cost does not
   * depend on the number of resources.
   */
  async kinds(): Promise<readonly string[]> {
    const kinds = new Set<string>()
    let after = ''
    for (let steps = 0; steps < 2 * maxKinds; steps++) {
      const key = await this.#firstKey(recordedStatePrefix, after)
      if (key === undefined) break
      const [kind, id] = parseResourceKey(key)
      kinds.add(kind)
      after = id === undefined ? key : `${recordedStatePrefix}${kind}/${maxKeySuffix}`
    }
    return [...kinds].slice(0, maxKinds)
  }

  async #firstKey(prefix: string, after: string): Promise<string | undefined> {
    for await (const key of this.#space.scan(prefix, after, (entry) => entry.key)) return key
    return undefined
  }

  recorded(kind: string, id: string): RecordedState | undefined {
    const key = `${recordedStatePrefix}${kind}/${id}`
    return isKey(key) && this.#space.has(key, 'record') ? readRecordedState(this.#space.entry(key)) : undefined
  }

  desired(kind: string, id: string): Fields | undefined {
    const key = `${desiredStatePrefix}${kind}/${id}`
    return isKey(key) && this.#space.has(key, 'record')
      ? decodeDesiredState(this.#space.record(key).get().value)
      : undefined
  }

  async resource(kind: string, id: string, recorded: RecordedState): Promise<ResourceReport> {
    const { drift } = recorded
    const { pause, stale, tasks: name } = await this.kind(kind)
    const { tasks } = await this.#space.tasks.list({ name: `${name}:repair/${id}`, limit: maxRepairsRead })
    const repairs = tasks.filter((task) => {
      const repair = decodeRepair(task)
      if (repair?.id !== id || task.state === 'done') return false
      if (task.state !== 'cancelled') return true
      return (
        task.decision?.reason !== differenceGoneReason && drift.some(({ since }) => since === repair.difference.since)
      )
    })
    const escalations = await this.#openEscalations(drift)
    const postponed = await (this.#postponed ??= this.#postponedRepairs())
    const open = repairs.filter((task) => task.state !== 'cancelled' && !postponed.has(task.id))
    const escalated = open.filter(({ state }) => state === 'escalated').length
    const status = resourceStatus(drift, {
      repairs: pause === undefined ? open.length - escalated : 0,
      escalations: escalated + escalations.length,
      isUnobserved: hasUnobservedChange(this.desired(kind, id), recorded),
      isStale: stale !== undefined,
    })
    const sinceMs = stale === undefined ? this.#changedAt(kind, id, drift) : 0
    return {
      kind,
      tasks: name,
      id,
      ...status,
      ...(sinceMs > 0 && { sinceMs }),
      differences: drift,
      repairs: this.#readable([...repairs, ...escalations]).map((task) =>
        postponed.has(task.id) ? { ...task, postponed: outnumberedReason } : task,
      ),
    }
  }

  async #postponedRepairs(): Promise<ReadonlySet<string>> {
    const tasks = await this.#node.tasks.of(this.#space.access.space)
    return new Set(await tasks.postponedRepairs())
  }

  /**
   * Returns when the resource entered its current state. A resource without drift entered that state when its last
   * difference was resolved, which is the time of the last write to the `drift` field of its record.
   */
  #changedAt(kind: string, id: string, drift: readonly Difference[]): number {
    if (drift.length > 0) return Math.min(...drift.map(({ since }) => since))
    const key = `${recordedStatePrefix}${kind}/${id}`
    if (!this.#space.has(key, 'record')) return 0
    const siblings = this.#space.entry(key).cells(record.id).get(driftPath)
    return siblings.reduce((latest, { time }) => Math.max(latest, timeToMs(time)), 0)
  }

  /** Returns the open escalations about these differences. One escalation may cover many resources. */
  async #openEscalations(drift: readonly Difference[]): Promise<readonly TaskView[]> {
    const ids = new Set(drift.flatMap(({ escalation, decision }) => (decision === undefined ? (escalation ?? []) : [])))
    const all = await Promise.all(
      Array.from(ids)
        .filter(isTask)
        .map((id) => this.#space.tasks.get(id)),
    )
    return all.filter((task) => task?.state === 'escalated') as readonly TaskView[]
  }

  kind(kind: string): Promise<KindReport> {
    return this.#kinds.getOrInsertComputed(kind, () => this.#readKind(kind))
  }

  async #readKind(kind: string): Promise<KindReport> {
    const key = recordedStatePrefix + kind
    const { isSystem, ...sweep } =
      (isKey(key) && this.#space.has(key, 'record') && decodeSweep(this.#space.record(key).get().value)) || {}
    const name = reconcilerTaskPrefix(kind, isSystem)
    const repair = `${name}:repair`
    const pause = isKey(`pause/${repair}`) ? pauseOf(this.#space, repair) : undefined
    const failure = await this.#noteOf(`${name}:sweep/all`)
    const stale = isSystem === true ? await this.#absentController(kind) : undefined
    return {
      kind,
      tasks: name,
      ...sweep,
      ...(stale !== undefined && { stale }),
      ...(failure !== undefined && { failure }),
      ...(pause !== undefined && { pause }),
    }
  }

  /** For a kind that controllers observe, describes the missing controller, if the one that it needs is absent. */
  async #absentController(kind: string): Promise<string | undefined> {
    const hosts = controllerHosts(this.#space)
    if (hosts.size === 0) return 'no controller is running'
    const [, host] = /^runtime-(.+)$/.exec(kind) ?? []
    if (host === undefined || hosts.has(host)) return undefined
    // A retired host leaves its kind behind, but nothing is meant to run there.
    const hasAgents = (await this.#firstKey(`${desiredStatePrefix}${kind}/`, '')) !== undefined
    return hasAgents ? `no controller is running on host ${host}` : undefined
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
    // Listing loads the tasks. Their names are unknown until then.
    await tasks.list({ limit: 1 })
    const { dispatcher } = await this.#node.tasks.of(this.#space.access.space)
    const ids = Array.from(dispatcher.index.counts().keys(), (name) => `${name}/${id}`).filter((taskId) =>
      isKey(keyOfTask(taskId)),
    )
    const all = await Promise.all(ids.map((taskId) => tasks.get(taskId)))
    const doubts = await tasks.list({ name: `doubt/${id}`, state: 'escalated', limit: maxCauses })
    all.push(...doubts.tasks.filter((task) => task.id.startsWith(`doubt/${id}/`)))
    return this.#readable(all.flatMap((task) => (task === undefined || isOver(task) ? [] : [task])))
  }

  /** Summarizes the tasks that the caller may read. */
  #readable(tasks: readonly TaskView[]): readonly OpenTask[] {
    return tasks
      .filter((task) => hasPermission(this.#caller, 'read', this.#space.name, keyOfTask(task.id)))
      .map(({ id, state, summary, escalation, waitsUntil }) => ({
        id,
        state,
        summary,
        ...(waitsUntil !== undefined && { waitsUntil }),
        ...(escalation && { options: escalation.options }),
      }))
  }
}

/**
 * Splits a key `.skein/seen/<kind>/<id>` into the kind and the resource id. The id is undefined for `.skein/seen/<kind>`, the summary
 * of the kind's last sweep.
 */
export function parseResourceKey(key: string): readonly [kind: string, id: string | undefined] {
  const at = key.indexOf('/', recordedStatePrefix.length)
  return at === -1
    ? [key.slice(recordedStatePrefix.length), undefined]
    : [key.slice(recordedStatePrefix.length, at), key.slice(at + 1)]
}

/**
 * Reports whether a key is within the length limit. Keys here are built from the keys and values of other records,
 * which may be too long.
 */
function isKey(key: string): boolean {
  return utf8Length(key) <= limits.keyBytes
}

function isTask(id: string): boolean {
  const key = entryOfTask(id)
  return key !== undefined && isKey(key)
}

function isOver({ state }: TaskView): boolean {
  return state === 'done' || state === 'cancelled'
}

export function readRecordedState(entry: StoredEntry): RecordedState {
  return decodeRecordedState(record.read(entry.cells(record.id)).value)
}

/** Returns the strings in a resource's fields that may be ids of other resources. */
export function possibleIds({ baseline, drift, observed }: RecordedState): readonly string[] {
  const fields = [baseline, ...drift.flatMap(({ to, from }) => [to, from])]
  for (const found of Object.values(observed)) fields.push(...found.map((resource) => resource.fields))
  const values = fields.flatMap((fieldSet) => Object.values(asFields(fieldSet))).flat()
  const names = values.filter((value) => typeof value === 'string' && value !== '')
  return [...new Set(names as readonly string[])].filter((name) => name.isWellFormed()).slice(0, maxReferences)
}

// Finds the agent controllers of a space, which announce themselves through presence.

/**
 * Returns the hosts whose controllers are present. Presence published by a managed agent is ignored, since that agent
 * could be posing as a controller.
 */
export function controllerHosts(space: SpaceHandle): ReadonlySet<string> {
  const hosts = space.presence.list().flatMap(({ agent, value }) => {
    const { host } = asFields(asFields(value)['controller'])
    return typeof host === 'string' && !space.has(`${desiredStatePrefix}agent/${agent}`) ? [host] : []
  })
  return new Set(hosts)
}
