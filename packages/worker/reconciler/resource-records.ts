/**
 * Encodes the records and repair tasks of a reconciler, and decodes the recorded state of a resource.
 * src/tasks/drift/resource-state-codec.ts has their layout.
 */
import { asFields, asList, limits, type Fields, type Value } from '@skein/core/base'
import { encodeValue } from '@skein/core/codecs'
import { systemTaskPrefix } from '@skein/core/primitives'
import { anyFields, mapOf, object, parseLenient, string } from '@skein/core/schema'
import {
  cellContent,
  decodeDifference,
  type Difference,
  type Drift,
  type DriftClass,
  type DriftCounts,
  type Repair,
  type RepairAction,
  type Sweep,
} from '@skein/core/tasks'
import { isAsDesired, type RecordedState } from './resource-types.ts'

const texts = mapOf(string)
const observedResource = object({
  id: string,
  'desiredId?': string,
  fields: anyFields,
  'link?': { ...string, pattern: '^https?://', examples: ['https://…'] },
})

/** The result of an observation task. The differences themselves are in the records. */
export type ObservationSummary = Omit<Sweep, 'at'>

/** Returns the fields to store in `want/<kind>/<id>`. */
export function encodeDesiredState(fields: Fields): Fields {
  return Object.keys(fields).length === 0 ? { exists: true } : fields
}

/**
 * Returns the desired state with null for each field that it has lost. A field that is absent is not compared, so the
 * provider would keep its value. A map loses its field with its last key, also if two writers each remove one, and a
 * record loses all but the changed fields if it is concurrently deleted.
 */
export function withRemovedFields(desired: Fields, { desiredFields = [] }: RecordedState): Fields {
  const removed = desiredFields.filter((field) => !Object.hasOwn(desired, field))
  return removed.length === 0 ? desired : { ...desired, ...Object.fromEntries(removed.map((field) => [field, null])) }
}

/**
 * Reports whether the desired state has changed since the resource was last observed. An observation records each
 * desired field in one of two places: in `baseline` if the providers agreed with it, and in a difference in `drift` if
 * they did not. A desired value that neither place accounts for must therefore be new.
 */
export function hasUnobservedChange(desired: Fields | undefined, recorded: RecordedState): boolean {
  const { baseline, drift, observed } = recorded
  if (desired === undefined) return drift.length === 0 && Object.keys(observed).length > 0
  return Object.entries(withRemovedFields(desired, recorded)).some(
    ([field, value]) => !isAsDesired(baseline[field], value) && !drift.some(({ to = {} }) => Object.hasOwn(to, field)),
  )
}

/** Returns the fields to store in `.skein/seen/<kind>/<id>`. Writing them leaves the omitted parts unchanged. */
export function encodeRecordedState(state: Partial<RecordedState>): Fields {
  const { externalIds, desiredFields = [], baseline, drift, observed } = state
  return {
    ...(externalIds !== undefined && { externalIds }),
    ...(desiredFields.length > 0 && { desiredFields: Object.fromEntries(desiredFields.map((field) => [field, true])) }),
    ...(baseline !== undefined && { baseline: [baseline] }),
    ...(drift !== undefined && { drift: [drift] }),
    ...(observed !== undefined && { observed: [observed] }),
  } as unknown as Fields
}

export function decodeRecordedState(value: unknown): RecordedState {
  const { externalIds, desiredFields, baseline, drift, observed } = asFields(value)
  return {
    externalIds: parseLenient(texts, externalIds) ?? {},
    ...(desiredFields !== undefined && { desiredFields: Object.keys(asFields(desiredFields)) }),
    baseline: asFields(cellContent(baseline)),
    drift: asList(cellContent(drift)).flatMap((item) => decodeDifference(item) ?? []),
    observed: Object.fromEntries(
      Object.entries(asFields(cellContent(observed))).map(([adapter, resources]) => {
        return [
          adapter,
          asList(resources).flatMap((resource) => parseLenient(observedResource, resource) ?? []),
        ] as const
      }),
    ),
  }
}

/**
 * Returns the prefix of a reconciler's task names, such as `machine` in `machine:look`. With `isSystem`, as for Skein's
 * own controllers, the prefix marks them as system tasks.
 */
export function reconcilerTaskPrefix(kind: string, isSystem: boolean = false): string {
  return isSystem ? systemTaskPrefix + kind : kind
}

/** Returns the field to store in `.skein/seen/<kind>`. */
export function encodeSweep(result: Sweep): Fields {
  return { sweep: [result] }
}

/** Returns why the adapter could not be queried about this resource, or undefined if it responded. */
export function observationFailure(failed: Sweep['failed'], adapter: string, id: string): string | undefined {
  return failed[adapter] ?? failed[`${adapter}/${id}`]
}

/**
 * Encodes newly detected differences as the value of the `detected` cell. Differences that may still resolve by
 * themselves (`lag`) are omitted. Returns undefined if no others remain.
 */
export function detectedCell(at: number, differences: readonly Drift[]): Value | undefined {
  const confirmed = differences.filter(({ triage }) => triage !== 'lag')
  if (confirmed.length === 0) return undefined
  let leftBytes = limits.auditDetailBytes / 2
  const first = confirmed.filter((drift) => (leftBytes -= encodeValue({ ...drift }).length) > 0)
  const outOfBand = confirmed.filter(({ isOutOfBand }) => isOutOfBand === true).length
  return [{ at, drift: countDrift(confirmed), outOfBand, differences: first as unknown as Value }]
}

/** Counts differences by class, excluding those that may still resolve by themselves (`lag`). */
function countDrift(differences: Iterable<Difference>): DriftCounts {
  const counts: Partial<Record<DriftClass, number>> = {}
  for (const { class: kind, triage } of differences) if (triage !== 'lag') counts[kind] = (counts[kind] ?? 0) + 1
  return counts
}

export function summarizeDrift(differences: readonly Difference[]): Pick<Sweep, 'drift' | 'oldest'> {
  const since = differences.filter(({ triage }) => triage !== 'lag').map((entry) => entry.since)
  return {
    drift: countDrift(differences),
    ...(since.length > 0 && { oldest: since.reduce((oldest, time) => Math.min(oldest, time)) }),
  }
}

/**
 * The result of a repair task. Together with the task's context, it forms the audit record.
 */
export interface RepairResult {
  readonly did: RepairAction | 'nothing'
  /** When the repair was made. */
  readonly at?: number
  readonly before?: Fields
  readonly after?: Fields
  /** The adapters that responded to the last observation before the repair. */
  readonly looked?: readonly string[]
  /** Descriptions of what remains uncertain after the repair. */
  readonly doubts?: readonly string[]
}

/**
 * The input of a repair task. It holds only the parts of the task's id, so all nodes that add the task write the same
 * input.
 */
export interface RepairInput extends Pick<Repair, 'id' | 'number'>, Pick<Difference, 'class' | 'adapter'> {}

/** Splits a repair into its task's input and context. The context holds what depends on the observer. */
export function encodeRepair({ id, difference, number, repeats, needsMajority }: Repair): {
  readonly input: RepairInput
  readonly context: Fields
} {
  return {
    input: { id, class: difference.class, adapter: difference.adapter, number },
    context: { difference, repeats, ...(needsMajority === true && { needsMajority }) },
  }
}
