/**
 * Selects the pairs of writes that a contradiction detector evaluates. The pairs are derived from the current state
 * alone, so nodes with equal entries select the same pairs under the same ids, whether they synchronized through the
 * log or through a snapshot.
 */
import { lazyModule } from '../../base/lazy-module.ts'
import { jsonOf } from '../../base/encoding/json.ts'
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { isObject, type Value } from '../../base/encoding/value.ts'
import type { Entry } from '../../crdt/change-set.ts'
import type { Delta } from '../../crdt/delta.ts'
import type { Dot } from '../../crdt/version-vector.ts'
import { sameDot } from '../../crdt/cell-model-and-merge.ts'
import { log } from '../../crdt/types/log.ts'
import { record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import { text } from '../../crdt/types/text/text.ts'
import { plainDot } from '../../crdt/dot-codec.ts'
import { putsOf, type Put } from '../rules/delta-edits.ts'
import { fieldNamesOf } from '../../crdt/type-helpers/cell-helpers.ts'
import { meaningSettings, type MeaningSettings } from '../rules/meaning.ts'
import type { ConflictRule } from '../rules/rule-interface.ts'
import type * as EditedPassages from './edited-passages.ts'
import { liveWrites } from './load-written-values.ts'
import type { Timed, CitedValue } from '../rules/finding.ts'
import { isCellOfField } from '../rules/rule-record.ts'
import { reportedId } from './raise-conflict.ts'

const editedPassages: () => typeof EditedPassages = lazyModule(() => import.meta.resolve('./edited-passages.ts'))

/** One of the two statements that a contradiction detector compares. */
export interface DetectorSide {
  readonly key: string
  readonly agent: string
  /**
   * The dot of the write that made this statement. For a text, the dots of all edits that one writer made to the
   * passage.
   */
  readonly dots: readonly Dot[]
  /**
   * The content: a string verbatim, other values as JSON, a record as `field: value` lines, or the passage of a text.
   */
  readonly text: string
}

export interface CandidatePair {
  /** Identifies the report, if the detector finds a contradiction. */
  readonly id: string
  /** The older side first. */
  readonly sides: readonly [DetectorSide, DetectorSide]
  /** For a text: the passage as it reads after the merge. */
  readonly merged?: string
  /** The hybrid logical clock time of the newest write in the pair. */
  readonly time: number
  /** For two facts: the values that make them up. */
  readonly cited?: readonly CitedValue[]
}

/** A live write to a register, record or log. */
interface ValueWrite extends DetectorSide, Timed {
  readonly paths: readonly string[]
}

/** The types whose content is compared. */
export const comparedTypes: readonly number[] = [register.id, record.id, log.id, text.id]

/**
 * Pairs the writes to one entry for a detector, newest first. Only the newest writes are compared, as many as the rule's
 * `window` setting allows.
 */
export function pairsWithin(space: string, rule: ConflictRule, entry: Entry): CandidatePair[] {
  const { window, fields } = meaningSettings(rule)
  const pair = (older: DetectorSide, newer: DetectorSide, time: number): CandidatePair => {
    const plain = ({ key, agent, dots, text }: DetectorSide): DetectorSide => ({ key, agent, dots, text })
    const id = reportedId(space, rule.name, [entry.key], [...older.dots, ...newer.dots])
    return { id, sides: [plain(older), plain(newer)], time }
  }
  const deltas = liveWrites(entry)
  const writes = deltas.flatMap((delta) => valueWriteOf(entry.key, delta, fields) ?? []).slice(-window)
  const valuePairs = differingPairs(writes)
    .filter(([older, newer]) => areIndependent(older, newer))
    .map(([older, newer]) => pair(older, newer, newer.time))
  const edits = deltas.filter((delta) => delta.writes.some(({ type }) => type === text.id)).slice(-window)
  // A contradiction within a text needs two different writers. With only one, the document need not be loaded.
  const hasSeveralWriters = new Set(edits.map(({ origin, agent }) => `${origin} ${agent}`)).size > 1
  const timeOf = ({ dots }: DetectorSide): number => edits.find((edit) => sameDot(edit, dots.at(-1) as Dot))?.time ?? 0
  const passagePairs = (hasSeveralWriters ? editedPassages().passagesOf(entry, edits) : []).flatMap(
    ({ key, merged, sides }) => {
      const statements = sides.map(({ agent, dots, text }) => ({ key, agent, dots, text }))
      return differingPairs(statements.sort((a, b) => timeOf(a) - timeOf(b))).map(([older, newer]) => {
        return { ...pair(older, newer, timeOf(newer)), merged }
      })
    },
  )
  const newestPassagePairs = passagePairs.sort((a, b) => a.time - b.time).slice(-window * window)
  return [...valuePairs, ...newestPassagePairs].reverse().sort((a, b) => b.time - a.time)
}

/** Returns all pairs whose texts differ, in list order. */
function differingPairs<Side extends DetectorSide>(sides: readonly Side[]): (readonly [Side, Side])[] {
  return sides.flatMap((newer, at) =>
    sides.slice(0, at).flatMap((older) => (older.text === newer.text ? [] : [[older, newer] as const])),
  )
}

/**
 * Reports whether two writes should be compared. Two writes by the same agent are compared only if
 * they wrote the same cell concurrently.
 */
function areIndependent(a: ValueWrite, b: ValueWrite): boolean {
  return a.agent !== b.agent || a.paths.some((path) => b.paths.includes(path))
}

/** Renders a write for the detector. Returns undefined if its compared fields contain no string. */
function valueWriteOf(key: string, delta: Delta, fields: MeaningSettings['fields']): ValueWrite | undefined {
  const isCompared = ({ type, path }: Put): boolean =>
    type === record.id
      ? fields?.some((field) => isCellOfField(field, type, path)) !== false
      : type === register.id || type === log.id
  const cells = putsOf(delta)
    .filter(isCompared)
    .map((put) => ({ ...put, value: tryDecodeValue(put.value) ?? null }))
  if (!cells.some(({ value }) => hasString(value))) return undefined
  const lines = cells.flatMap(({ type, path, value }) => {
    const rendered = typeof value === 'string' ? value : JSON.stringify(jsonOf(value))
    if (type !== record.id) return [rendered]
    // Skip the `{}` marker of a nested object. A record stores the object's fields in separate cells, and each of those
    // gets its own line.
    return isObject(value) ? [] : [`${fieldNamesOf(path).join('.')}: ${rendered}`]
  })
  const { agent, time } = delta
  const dot = plainDot(delta)
  return { ...dot, time, key, agent, dots: [dot], text: lines.join('\n'), paths: cells.map(({ path }) => path) }
}

function hasString(value: Value): boolean {
  if (typeof value !== 'object' || value === null) return typeof value === 'string'
  return !(value instanceof Uint8Array) && Object.values(value).some((inner: Value) => hasString(inner))
}
