/** Derives metrics from what reconcilers record in this node's spaces. */
import { tryDecodeValue } from '../base/msgpack.ts'
import { isField } from '../conflicts/rules/edits.ts'
import { record } from '../crdt/types/record.ts'
import { parseDetected, fieldsIn, seenPrefix, sweepIn, type Detected, type Sweep } from '../tasks/drift/known.ts'
import { parseRepair, repairSuffix, type Repair } from '../tasks/drift/repair.ts'
import type { AppliedDelta } from '../replica/replica.ts'
import type { Space } from '../replica/space.ts'
import type { SkeinNode } from './node.ts'
import type { NodeHooks } from './part.ts'
import { phaseOf } from '../tasks/phase.ts'
import { parseTask, taskName, taskPrefix } from '../tasks/task.ts'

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
  /** The name of the workflow whose key is the resource's id. */
  readonly workflow: string | undefined
}

/** Maximum resource kinds whose last sweep is remembered. Bounded because any member can write under any name. */
const maxKinds = 1_000

export class DriftWatch implements NodeHooks {
  readonly #node: SkeinNode
  /** The last sweep of each kind, by space. */
  readonly #sweeps = new Map<Space, Map<string, Sweep>>()
  #kinds = 0

  constructor(node: SkeinNode) {
    this.#node = node
  }

  applied({ space, delta, own }: Pick<AppliedDelta, 'space' | 'delta' | 'own'>): void {
    for (const { key, path, value } of delta.writes) {
      // The records of individual resources have a further slash in their keys.
      if (value === undefined || !key.startsWith(seenPrefix) || key.includes('/', seenPrefix.length)) continue
      const kind = key.slice(seenPrefix.length)
      if (isField(path, 'sweep')) this.#recordSweep(space, kind, sweepIn({ sweep: tryDecodeValue(value) }))
      if (!own || !isField(path, 'detected')) continue
      const detected = parseDetected({ detected: tryDecodeValue(value) })
      if (detected !== undefined) this.#node.observer.driftDetected?.(kind, detected)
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
    const repair = parseRepair(task?.inputs[0])
    if (phase?.kind !== 'done' || repair === undefined || fieldsIn(phase.result)['did'] === 'nothing') return
    this.#node.observer.driftRepaired?.(name.slice(0, -repairSuffix.length), {
      ...repair,
      by: task?.settings.approve === true ? 'person' : 'policy',
      tookMs: nowMs - repair.difference.since,
      workflow: this.#workflowOf(space, repair.id),
    })
  }

  #workflowOf(space: Space, id: string): string | undefined {
    const hasTask = (name: string): boolean => !space.entry(`${taskPrefix}${name}/${id}`).cells(record.id).empty
    return [...this.#node.tasks.of(space).dispatcher.index.workflows].find(hasTask)
  }

  ended(space: Space): void {
    this.#kinds -= this.#sweeps.get(space)?.size ?? 0
    this.#sweeps.delete(space)
  }

  /** Yields the last sweep of each kind received since this node started. */
  *sweeps(): Generator<readonly [kind: string, sweep: Sweep, space: Space]> {
    for (const [space, sweeps] of this.#sweeps) for (const [kind, sweep] of sweeps) yield [kind, sweep, space]
  }
}
