/** Derives metrics and journal values from what reconcilers record in this node's spaces. */
import { taskPrefix, taskName } from '../../base/reserved-keys.ts'
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { pathOf } from '../../crdt/cell-model-and-merge.ts'
import { record } from '../../crdt/types/record.ts'
import { asFields } from '../../base/encoding/value.ts'
import { decodeDetected, decodeSweep, type Detected, type Sweep } from '../drift/resource-state-codec.ts'
import { repairOfTask, type Repair } from '../drift/repair-task.ts'
import { recordedStatePrefix, repairSuffix } from '../drift/resource-keys.ts'
import type { AppliedDelta } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import type { Journal, Tally } from '../../node/fleet/journal/journal.ts'
import { phaseOf } from '../task-state.ts'
import { parseTask } from '../task-record.ts'

export interface DriftObserver {
  /** A reconciler connected to this node was the first to detect these differences. */
  driftDetected?(kind: string, detected: Detected): void
  /** A repair completed through this node and changed something. */
  driftRepaired?(kind: string, repair: CompletedRepair): void
}

interface CompletedRepair extends Repair {
  readonly by: 'policy' | 'person'
  /** The time from the first observation of the difference to its repair. */
  readonly tookMs: number
  /** The name of the workflow that has a task keyed by the repaired resource's id, if there is one. */
  readonly workflow: string | undefined
}

/**
 * Maximum number of resource kinds for which the last reconciler sweep is remembered. A limit is needed because any
 * member can write records for arbitrary kinds.
 */
const maxKinds = 1_000

const agentPrefix = `${recordedStatePrefix}agent/`
const [readyPath, sweepPath, detectedPath] = [pathOf(['Ready']), pathOf(['sweep']), pathOf(['detected'])]

interface DriftParts {
  readonly observer: DriftObserver
  readonly journal: Pick<Journal, 'set'>
  workflowNames(space: Space): Iterable<string>
}

export class DriftTracker {
  readonly #parts: DriftParts
  /**
   * For each space and resource kind, the summary of the reconciler's last sweep (one pass over all resources of the
   * kind).
   */
  readonly #sweeps = new Map<Space, Map<string, Sweep>>()
  #kinds = 0

  constructor(parts: DriftParts) {
    this.#parts = parts
  }

  applied({ space, delta, own }: Pick<AppliedDelta, 'space' | 'delta' | 'own'>): void {
    for (const { key, path, value } of delta.writes) {
      if (key.startsWith(agentPrefix) && path === readyPath) {
        const { is, reason, since } = asFields(value && tryDecodeValue(value))
        const isDown = is === 'no' && (reason === 'degraded' || reason === 'asks')
        this.#parts.journal.set(['down', space.name, key.slice(agentPrefix.length)], isDown ? -Number(since) : 0)
      }
      // Consider only the record that summarizes a resource kind. Records of individual resources have a further slash
      // in their keys.
      if (value === undefined || !key.startsWith(recordedStatePrefix) || key.includes('/', recordedStatePrefix.length))
        continue
      const kind = key.slice(recordedStatePrefix.length)
      if (path === sweepPath) this.#recordSweep(space, kind, decodeSweep({ sweep: tryDecodeValue(value) }))
      if (!own || path !== detectedPath) continue
      const detected = decodeDetected({ detected: tryDecodeValue(value) })
      if (detected !== undefined) this.#parts.observer.driftDetected?.(kind, detected)
    }
  }

  #recordSweep(space: Space, kind: string, sweep: Sweep | undefined): void {
    const sweeps = this.#sweeps.get(space) ?? new Map<string, Sweep>()
    const isNew = !sweeps.has(kind)
    if (sweep === undefined || (isNew && this.#kinds >= maxKinds)) return
    if (isNew) this.#kinds += 1
    this.#sweeps.set(space, sweeps.set(kind, sweep))
  }

  /** Called when a task completes successfully through this node. */
  done(space: Space, key: string, nowMs: number): void {
    const name = taskName(key)
    if (!name.endsWith(repairSuffix)) return
    const task = parseTask(record.read(space.entry(key).cells(record.id)))
    const phase = task && phaseOf(task)
    const repair = repairOfTask(key, task)
    if (phase?.kind !== 'done' || repair === undefined || asFields(phase.result)['did'] === 'nothing') return
    this.#parts.observer.driftRepaired?.(name.slice(0, -repairSuffix.length), {
      ...repair,
      by: task?.settings.approve === true ? 'person' : 'policy',
      tookMs: nowMs - repair.difference.since,
      workflow: this.#workflowOf(space, repair.id),
    })
  }

  #workflowOf(space: Space, id: string): string | undefined {
    const hasTask = (name: string): boolean => !space.entry(`${taskPrefix}${name}/${id}`).cells(record.id).empty
    return [...this.#parts.workflowNames(space)].find(hasTask)
  }

  sampleJournal(nowMs: number): void {
    for (const [kind, sweep, space] of this.sweeps())
      this.#parts.journal.set(['drift', space.name, kind], driftOf(sweep, nowMs))
  }

  spaceDeleted(space: Space): void {
    this.#kinds -= this.#sweeps.get(space)?.size ?? 0
    this.#sweeps.delete(space)
  }

  /**
   * Yields the summary of the last reconciler sweep of each resource kind. Only sweeps received since this node started
   * are known.
   */
  *sweeps(): Generator<readonly [kind: string, sweep: Sweep, space: Space]> {
    for (const [space, sweeps] of this.#sweeps) for (const [kind, sweep] of sweeps) yield [kind, sweep, space]
  }
}

/**
 * Summarizes one pass of a reconciler: the number of drifted resources, the most frequent kind of difference, and the
 * time of the oldest difference. Returns null if nothing has drifted.
 */
function driftOf({ drift, oldest }: Sweep, nowMs: number): Tally | null {
  const classes = Object.entries(drift)
  const count = classes.reduce((sum, [, n]) => sum + n, 0)
  const [topClass = ''] = classes.toSorted(([, a], [, b]) => b - a)[0] ?? []
  return count === 0 ? null : [count, topClass, oldest ?? nowMs]
}
