/**
 * A fact is a record that states one thing, such as a memory of an agent. A detector compares a fact with other facts,
 * whereas it compares the writes to any other entry only with each other. A plugin says which entries are facts.
 *
 * A conflict between two facts has one side for each. A pick deletes the other fact (`../resolve/losers.ts`).
 */
import { none } from '../../base/collections/short-lists.ts'
import { compareUtf8 } from '../../base/encoding/bytes.ts'
import { limits } from '../../base/limits.ts'
import { hasDot } from '../../crdt/cell-model-and-merge.ts'
import type { Entry } from '../../crdt/change-set.ts'
import type { CellWrite } from '../../crdt/delta.ts'
import { record } from '../../crdt/types/record.ts'
import { dotName, plainDot } from '../../crdt/dot-codec.ts'
import { fieldNamesOf } from '../../crdt/type-helpers/cell-helpers.ts'
import { liveValues } from '../rules/entry-state.ts'
import { byTime, type CitedValue } from '../rules/finding.ts'
import type { SpaceView } from '../rules/space-view.ts'
import type { CandidatePair, DetectorSide } from './candidate-pairs.ts'
import { reportedId } from './raise-conflict.ts'

export interface FactFormat {
  /** The keys of all facts begin with this prefix. */
  readonly prefix: string
  /** The top-level fields that make up a fact. A write to any other field does not change what the fact states. */
  readonly fields: readonly string[]
  /** Returns the statement that a detector reads, or undefined if the entry holds no fact. */
  textOf(entry: Entry): string | undefined
}

export function isFactCell({ fields }: FactFormat, { type, path }: Pick<CellWrite, 'type' | 'path'>): boolean {
  return type === record.id && fields.includes(fieldNamesOf(path)[0] ?? '')
}

interface Fact {
  readonly side: DetectorSide
  /** Oldest first. */
  readonly values: readonly CitedValue[]
  readonly time: number
}

function readFact(format: FactFormat, entry: Entry): Fact | undefined {
  const text = format.textOf(entry)
  const values = liveValues(entry, record.id)
    .filter((value) => isFactCell(format, value))
    .sort(byTime)
    .slice(-limits.conflictWrites / 2)
  const last = values.at(-1)
  if (text === undefined || last === undefined) return undefined
  const dots = [...new Map(values.map((value) => [dotName(value), plainDot(value)])).values()]
  return { side: { key: entry.key, agent: last.agent, dots, text }, values, time: last.time }
}

/** Pairs two entries for a detector. Returns undefined unless both hold a fact. */
export function pairOfFacts(
  format: FactFormat,
  space: string,
  rule: string,
  entries: readonly Entry[],
): CandidatePair | undefined {
  const [older, newer] = entries
    .flatMap((entry) => readFact(format, entry) ?? none)
    .sort((a, b) => a.time - b.time || compareUtf8(a.side.key, b.side.key))
  if (older === undefined || newer === undefined) return undefined
  const id = reportedId(space, rule, [older.side.key, newer.side.key], [...older.side.dots, ...newer.side.dots])
  return { id, sides: [older.side, newer.side], time: newer.time, cited: [...older.values, ...newer.values] }
}

export function isLiveValue(space: Pick<SpaceView, 'entry'>, value: CitedValue): boolean {
  return hasDot(space.entry(value.key).cells(value.type).get(value.path), value)
}
