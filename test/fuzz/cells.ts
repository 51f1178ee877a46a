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
import { State } from '../support/crdt/state.test-model.ts'
import type { Cells, CrdtType } from '../../src/crdt/crdt-type-interface.ts'
import { typeOf } from '../../src/crdt/types/all-types.ts'
import { keysOf, readCase, type Case } from '../../src/conflicts/record/case.ts'
import { caseType } from '../../src/conflicts/record/case-crdt-type.ts'
import { latestDecisions, readDecisionHistory } from '../../src/conflicts/record/decision-history.ts'
import { purgeType } from '../../src/replica/purge-record.ts'
import { readTriageState, queueType, defaultDueMs } from '../../src/conflicts/record/triage.ts'
import { listLostRuleSets, readRuleSet, rulesType } from '../../src/conflicts/rule-set.ts'
import { clash, set } from '../support/conflicts/conflicts.test-kit.ts'
import { beginPurge } from '../../src/replica/purge.ts'
import { taken, type Target } from './target.ts'

const write = { origin: originId('a'.repeat(32)), time: 3_686_400_000_000_000, agent: 'agent-7' }

/** [type, path, value, path, value, …]. */
function told(type: TypeId, cells: Cells): Uint8Array {
  const parts = Array.from(cells.all(), ([path, siblings]) =>
    siblings.flatMap(({ value }): Value[] => [pathValue(path), decodeValue(value)]),
  )
  return encodeValue([type, ...parts.flat()])
}

interface Known {
  readonly corpus: readonly Uint8Array[]
  readonly case: Case
  readonly cells: Cells
}
let made: Known | undefined

/** A conflict with all kinds of cells, and a purge. */
function conflict(): Known {
  const [history, left, right, , id] = clash()
  const choice = { kind: 'write', value: 3 } as const
  const { revision } = left.conflicts.cases(left.space).read(id) as Case
  left.triage('acknowledge', {})
  left.triage('assign', { to: 'ann' })
  left.triage('snooze', { until: history.nowMs + 1e6 })
  left.triage('propose', { proposal: { choice, revision, confidence: 0.5 } })
  const corpus = (): Uint8Array[] =>
    left.keys().flatMap((key) => {
      const entry = left.space.entry(key)
      return entry.types().map((type) => told(type, entry.cells(type)))
    })
  const open = corpus()
  left.resolve(id, { kind: 'write', value: 3 })
  set('k', { a: 5 })(right)
  history.heal()
  beginPurge(left.replica, left.space, 'k', [], { nowMs: history.nowMs, agent: 'ann', reason: undefined })
  left.commit()
  const cells = left.space.entry(`.skein/system/case/${id}`).cells(caseType.id)
  return { corpus: [...open, ...corpus()], case: left.conflicts.cases(left.space).read(id) as Case, cells }
}

const readers: ReadonlyMap<TypeId, (cells: Cells) => unknown> = new Map<TypeId, (cells: Cells) => unknown>([
  [rulesType.id, (cells) => [readRuleSet(cells), listLostRuleSets(cells)]],
  [purgeType.id, (cells) => purgeType.read(cells)],
  [
    caseType.id,
    (cells) => {
      latestDecisions(readDecisionHistory(cells))
      const found = readCase('id', cells)
      return found && [keysOf(found), readTriageState(found, cells, cells, defaultDueMs, 0)]
    },
  ],
  [
    queueType.id,
    (cells) => {
      const { case: about, cells: its } = (made ??= conflict())
      return readTriageState(about, its, cells, defaultDueMs, 0)
    },
  ],
])

export function cellsTarget(states: () => readonly State[], types: readonly CrdtType[]): Target {
  return {
    name: 'cells',
    corpus: () => [
      ...(made ??= conflict()).corpus,
      ...states().flatMap((state) =>
        state.keys().flatMap((key) => {
          const entry = state.entry(key)
          return types.filter(({ id }) => entry.types().includes(id)).map(({ id }) => told(id, entry.cells(id)))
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
