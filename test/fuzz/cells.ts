/**
 * The cells of an entry, with any content that a peer may have written. All types read them, and so does the code for
 * rules, conflicts and purges. Cells without a meaning must count as nothing, and must not stop anything.
 */
import { binaryString } from '../../src/base/encoding/bytes.ts'
import { SkeinError } from '../../src/base/errors.ts'
import { encodeValue } from '../../src/base/encoding/encode-value.ts'
import { Reader, decodeValue, skipValue } from '../../src/base/encoding/msgpack.ts'
import type { Value } from '../../src/base/encoding/value.ts'
import { pathValue, type Path, type TypeId } from '../../src/crdt/cell-model-and-merge.ts'
import { originId } from '../../src/crdt/version-vector.ts'
import { othersOf, racersOf, winsType, wonKey } from '../../src/crdt/wins.ts'
import { State } from '../support/crdt/state.test-model.ts'
import type { Entry } from '../../src/crdt/change-set.ts'
import { notesTypeId, type Cells, type CrdtType } from '../../src/crdt/crdt-type-interface.ts'
import { typeOf } from '../../src/crdt/types/all-types.ts'
import { claim, claimAfterSettling } from '../../src/crdt/types/claim.ts'
import { record } from '../../src/crdt/types/record.ts'
import { DerivedConflict } from '../../src/conflicts/record/derived-conflict.ts'
import { ConflictRecord, recordType } from '../../src/conflicts/record/conflict-record.ts'
import { hiddenRejections } from '../../src/crdt/field-notes.ts'
import { readStoredRuleSets, readRuleSet, rulesType } from '../../src/conflicts/rule-set.ts'
import { findDoubleClaim } from '../../src/conflicts/rules/double-claim.ts'
import { EntryState } from '../../src/conflicts/rules/entry-state.ts'
import { purgeType } from '../../src/replica/erasure/purge-record.ts'
import { beginPurge } from '../../src/replica/erasure/purge.ts'
import { clash, set, startMs, type Site } from '../support/conflicts/conflicts.test-kit.ts'
import { taken, type Target } from './target.ts'

const write = { origin: originId('a'.repeat(32)), time: 3_686_400_000_000_000, agent: 'agent-7' }

/** [type, path, value, path, value, …]. */
function encodeSample(type: TypeId, cells: Cells): Uint8Array {
  const parts = Array.from(cells.all(), ([path, siblings]) =>
    siblings.flatMap(({ value }): Value[] => [pathValue(path), decodeValue(value)]),
  )
  return encodeValue([type, ...parts.flat()])
}

interface Known {
  readonly corpus: readonly Uint8Array[]
  readonly site: Site
  readonly conflict: DerivedConflict
}
let made: Known | undefined

/** A history with all kinds of cells: the record of a conflict, the notes of entries, a double claim and a purge. */
function conflictHistory(): Known {
  const [history, left, right, , id] = clash()
  const conflict = left.layer.index.open(id) as DerivedConflict
  const corpus: Uint8Array[] = []
  const collect = (): void => {
    left.commit()
    for (const entry of left.keys().map((key) => left.space.entry(key)))
      corpus.push(...entry.storedTypes.map((type) => encodeSample(type, entry.cells(type))))
  }
  left.triage({ kind: 'acknowledged' })
  left.triage({ kind: 'assigned', to: 'ann' })
  left.triage({ kind: 'snoozed', until: history.nowMs + 1e6 })
  left.triage({ kind: 'proposed', choice: { kind: 'write', value: 3 }, confidence: 0.5 })
  collect()
  left.pick('agent-a')
  right.pick('agent-b')
  left.writeBasedOn(['k', 'plan'], 'plan', { a: 1 })
  const acquire = (site: Site): boolean => site.write('lock', claim, 'acquire', { ttlMs: 60_000 })
  for (const site of [left, right]) acquire(site)
  collect()
  history.heal()
  right.write('lock', claim, 'renew', { fence: 1, ttlMs: 60_000 })
  left.resolve(id, { kind: 'keep-both' })
  set('k', { a: 5 })(right)
  history.heal()
  beginPurge(left.replica, left.space, 'plan', [], { nowMs: history.nowMs, agent: 'ann', reason: undefined })
  collect()
  return { corpus, site: left, conflict }
}

/** Shows every conflict that a record describes, and a known one under that record. */
function readRecord(cells: Cells): unknown {
  const { site, conflict } = (made ??= conflictHistory())
  const stored = new ConflictRecord(conflict.id, cells)
  const subject = stored.subject ?? conflict.subject
  const recorded = [stored.found, ...stored.decisions.map(({ reasons }) => reasons)].filter(({ length }) => length > 0)
  const conflicts = [conflict.reasons, ...recorded].flatMap((reasons) =>
    (['open', 'closed'] as const).map((state) => new DerivedConflict(subject, state, reasons, stored)),
  )
  return [
    stored.keys,
    conflict.reasons.map((reason) => stored.accepts(reason)),
    conflicts.map((each) => site.layer.decisions.evidence(each, startMs, { hasDetails: true })),
  ]
}

/** Reads notes beside a value of the write that made them, and in an entry without values. */
function readNotes(notes: Cells): unknown {
  const { site } = (made ??= conflictHistory())
  const written = new State()
  written.local(write, 'k', record, 'set', { fields: { a: 1 } })
  return [written.entry('k'), site.space.entry('absent')].map((values) => {
    const cells = (type: TypeId): Cells => (type === notesTypeId ? notes : values.cells(type))
    const entry: Entry = { key: 'plan', types: () => values.types(), cells }
    return [new EntryState(entry, (key) => site.space.entry(key), []), hiddenRejections(entry)]
  })
}

function readWins(cells: Cells): unknown {
  const racers = racersOf(cells)
  return [wonKey(cells), findDoubleClaim('lock', racers), racers.map((win) => othersOf(win, racers))]
}

const readers: ReadonlyMap<TypeId, (cells: Cells) => unknown> = new Map<TypeId, (cells: Cells) => unknown>([
  [rulesType.id, (cells) => [readRuleSet(cells), readStoredRuleSets(cells)]],
  [purgeType.id, (cells) => purgeType.read(cells)],
  [recordType.id, readRecord],
  [notesTypeId, readNotes],
  [claim.id, (cells) => claimAfterSettling(cells, { agent: 'agent-a', values: [] })],
  [winsType.id, readWins],
])

export function cellsTarget(states: () => readonly State[], types: readonly CrdtType[]): Target {
  return {
    name: 'cells',
    corpus: () => [
      ...(made ??= conflictHistory()).corpus,
      ...states().flatMap((state) =>
        state.keys().flatMap((key) => {
          const entry = state.entry(key)
          return types.filter(({ id }) => entry.types().includes(id)).map(({ id }) => encodeSample(id, entry.cells(id)))
        }),
      ),
    ],
    run(bytes) {
      const reader = new Reader(bytes)
      const cells: Uint8Array[] = []
      let type = 0
      try {
        decodeValue(bytes)
        for (let left = reader.array() - 1, at = reader.at; left >= 0; left--) {
          const end = skipValue(bytes, at)
          cells.push(bytes.subarray(at, end))
          at = end
        }
        type = reader.uint(0xffff)
      } catch (error) {
        if (error instanceof SkeinError && error.code === 'malformed') return error.message
        throw error
      }
      const read = readers.get(type)
      const known = typeOf(type)
      if (read === undefined && known === undefined) return 'no type'
      const state = new State()
      const put = {
        parameters: [],
        run: (_: Cells, change: { putBytes(path: Path, value: Uint8Array): void }): undefined => {
          for (let at = 1; at + 1 < cells.length; at += 2) {
            change.putBytes(binaryString(cells[at] as Uint8Array), cells[at + 1] as Uint8Array)
          }
        },
      }
      state.local(write, 'k', { id: type, name: 'any', operations: { put } } as never, 'put')
      const written = state.entry('k').cells(type)
      read?.(written)
      known?.read(written)
      return taken
    },
  }
}
