/**
 * Stores the conflicts that this node has detected in one space but that no case records yet (findings). Each finding
 * is written to a local row in the same batch as the delta that caused it. Later additions to the finding get further
 * rows.
 *
 * Once the rows are on disk, only the dots of the conflicting deltas stay in memory. A healing partition may produce a
 * hundred thousand findings, and this node rarely needs their details, because other nodes write most of the cases.
 */
import { equalBytes } from '../../base/encoding/bytes.ts'
import { digestOf } from '../../base/encoding/value-digest.ts'
import { Reader, Writer } from '../../base/encoding/msgpack.ts'
import type { RowReader } from '../../base/row-interfaces.ts'
import { none } from '../../base/collections/short-lists.ts'
import type { Dot } from '../../crdt/version-vector.ts'
import { hasDot } from '../../crdt/cell-model-and-merge.ts'
import { assertIntact } from '../../replica/assert-intact.ts'
import type { Replica } from '../../replica/replica.ts'
import { localKey } from '../../replica/row-keys.ts'
import type { Space } from '../../replica/space.ts'
import { plainDot } from '../dot-codec.ts'
import { deletion } from '../rules/deletion.ts'
import { decodeFinding, encodeFinding, type Finding, type UnnamedFinding } from './finding.ts'

interface Row {
  /** The encoded row, kept in memory until the row is on disk. Undefined after that. */
  bytes: Uint8Array | undefined
  readonly batch: number
}

interface PendingFinding {
  readonly branches: Dot[]
  readonly rows: Row[]
  sizeBytes: number
  /**
   * True if the finding includes the old values of a deleted entry. If another node writes the case, it may not have
   * those values, and this node must then add them.
   */
  hasDeleted: boolean
}

const rowName = 'finding/case/'
const rowPrefix = localKey(rowName)
const row = new Writer()

export class Findings {
  readonly #space: Space
  readonly #replica: Replica
  readonly #rows: RowReader
  readonly #pending = new Map<string, PendingFinding>()
  /** Rows that may not be on disk yet, oldest first. */
  readonly #unstored = new Set<Row>()
  /**
   * The conflicts detected during a snapshot merge (`snapshot-conflicts.ts`), which have no case ids yet. The ids
   * depend on earlier decisions, which cannot be read during the merge.
   */
  #unnamed: UnnamedFinding[] = []

  constructor(space: Space, replica: Replica, rows: RowReader) {
    this.#space = space
    this.#replica = replica
    this.#rows = rows
  }

  get size(): number {
    return this.#pending.size
  }

  get hasUnnamed(): boolean {
    return this.#unnamed.length > 0
  }

  ids(): Iterable<string> {
    return this.#pending.keys()
  }

  has(id: string): boolean {
    return this.#pending.has(id)
  }

  branches(id: string): readonly Dot[] {
    return this.#pending.get(id)?.branches ?? none
  }

  sizeBytes(id: string): number {
    return this.#pending.get(id)?.sizeBytes ?? 0
  }

  hasDeleted(id: string): boolean {
    return this.#pending.get(id)?.hasDeleted === true
  }

  read(id: string): Finding | undefined {
    const parts = this.#pending.get(id)?.rows.flatMap(({ bytes }, at) => {
      const row = bytes ?? this.#rows.get(this.#keyOf(id, at))
      assertIntact(row !== undefined, 'the row of a pending finding is missing')
      const reader = new Reader(row)
      for (let field = 0; field < 2; field++) reader.skip()
      return decodeFinding(reader.bin()) ?? []
    })
    return parts?.reduce((merged, { branches, ancestors, others }) => ({
      ...merged,
      branches: new Map([...merged.branches, ...branches]),
      ancestors: new Map([...merged.ancestors, ...ancestors]),
      others: new Map([...merged.others, ...others]),
    }))
  }

  /** Stores a finding, or an addition to a pending finding with the same id. */
  add(finding: Finding, hasDeleted: boolean): void {
    const bytes = this.#encodeRow(finding)
    const at = this.#pending.get(finding.id)?.rows.length ?? 0
    const added = { bytes, batch: this.#replica.putLocal(this.#keyOf(finding.id, at), bytes) }
    this.#link(finding, added, bytes.length, hasDeleted)
    this.#unstored.add(added)
    for (const unstored of this.#unstored) {
      if (unstored.batch > this.#replica.storedBatch) return
      unstored.bytes = undefined
      this.#unstored.delete(unstored)
    }
  }

  #link({ id, branches }: Finding, added: Row, sizeBytes: number, hasDeleted: boolean): void {
    let pending = this.#pending.get(id)
    if (pending === undefined) {
      this.#pending.set(id, (pending = { branches: [], rows: [], sizeBytes: 0, hasDeleted: false }))
    }
    for (const dot of branches.values()) if (!hasDot(pending.branches, dot)) pending.branches.push(plainDot(dot))
    pending.rows.push(added)
    pending.sizeBytes += sizeBytes
    pending.hasDeleted ||= hasDeleted
  }

  addUnnamed(findings: readonly UnnamedFinding[]): void {
    for (const finding of findings) {
      this.#unnamed.push(finding)
      const complete = { id: '', ancestors: new Map(), others: new Map(), ...finding }
      this.#replica.putLocal(this.#unnamedKeyOf(finding), this.#encodeRow(complete))
    }
  }

  takeUnnamed(): readonly UnnamedFinding[] {
    this.#dropUnnamed(this.#unnamed)
    return this.#unnamed.splice(0)
  }

  /**
   * Deletes a pending finding and its rows. Call this when the finding is no longer needed, for example because a case
   * contains it.
   */
  drop(id: string): void {
    for (const at of this.#pending.get(id)?.rows.keys() ?? none) this.#replica.putLocal(this.#keyOf(id, at), undefined)
    this.#pending.delete(id)
  }

  #dropUnnamed(findings: readonly UnnamedFinding[]): void {
    for (const finding of findings) this.#replica.putLocal(this.#unnamedKeyOf(finding), undefined)
  }

  /** Drops the findings that match the predicate. Returns their ids, omitting findings that have no id yet. */
  purge(matches: (finding: UnnamedFinding & Partial<Finding>) => boolean): readonly string[] {
    const unnamed = this.#unnamed.filter(matches)
    this.#dropUnnamed(unnamed)
    this.#unnamed = this.#unnamed.filter((finding) => !unnamed.includes(finding))
    const matchingIds = [...this.ids()].filter((id) => {
      const finding = this.read(id)
      return finding !== undefined && matches(finding)
    })
    for (const id of matchingIds) this.drop(id)
    return matchingIds
  }

  /** Call this when the space was deleted. */
  clear(): void {
    for (const id of this.ids()) this.drop(id)
    this.#dropUnnamed(this.#unnamed)
  }

  /** Loads one row when the node starts. Returns the findings in it that have an id. */
  load(key: Uint8Array, reader: Reader): readonly Finding[] {
    const bytes = reader.bin()
    const finding = decodeFinding(bytes)
    if (finding === undefined) return none
    if (!startsWith(key, rowPrefix)) {
      this.#unnamed.push(finding)
      return none
    }
    const isKnown = this.has(finding.id)
    this.#link(finding, { bytes: undefined, batch: 0 }, bytes.length, finding.head.kind === deletion.name)
    return isKnown ? none : [finding]
  }

  #encodeRow(finding: Finding): Uint8Array {
    row.begin()
    row.string(this.#space.name)
    row.number(this.#space.generation)
    row.bin(encodeFinding(finding))
    return row.finish()
  }

  /**
   * Returns the key of a finding's row. Row numbers are offset by 1000 to give them equal width, so that they load in
   * order.
   */
  #keyOf(id: string, at: number): Uint8Array {
    return localKey(`${rowName}${this.#space.number}/${id}/${1000 + at}`)
  }

  #unnamedKeyOf({ head: { rule, subject }, branches }: UnnamedFinding): Uint8Array {
    return localKey(`finding/${this.#space.number}/${digestOf([rule, subject, [...branches.keys()].sort()])}`)
  }
}

function startsWith(bytes: Uint8Array, prefix: Uint8Array): boolean {
  return equalBytes(bytes.subarray(0, prefix.length), prefix)
}
