/**
 * The findings of one space that are not yet in a case. Each is stored in a row in the same batch as the delta that
 * caused it, and later additions get further rows. Once the rows are on disk, only the branch dots stay in memory: a
 * healing partition may produce a hundred thousand findings, and other nodes write most of their cases.
 */
import { equalBytes } from '../../base/bytes.ts'
import { digestOf } from '../../base/digest.ts'
import { Reader, Writer } from '../../base/msgpack.ts'
import type { RowReader } from '../../base/rows.ts'
import { none } from '../../base/short-lists.ts'
import type { Dot } from '../../crdt/dot.ts'
import { hasDot } from '../../crdt/merge-cell.ts'
import { assertIntact } from '../../replica/damage.ts'
import type { Replica } from '../../replica/replica.ts'
import { localKey } from '../../replica/row-keys.ts'
import type { Space } from '../../replica/space.ts'
import { plainDot } from '../dots.ts'
import { deletion } from '../rules/deletion.ts'
import { decodeFinding, encodeFinding, type Finding, type UnnamedFinding } from './finding.ts'

interface Row {
  /** Undefined once the row is on disk. */
  bytes: Uint8Array | undefined
  readonly batch: number
}

interface PendingFinding {
  readonly branches: Dot[]
  readonly rows: Row[]
  sizeBytes: number
  /** The finding has values that a deletion removed, which may be missing from a case written by another node. */
  hasDeleted: boolean
}

const rowName = 'finding/case/'
const rowPrefix = localKey(rowName)
/**
 * Legacy rows. Version 0.2 stored many findings in one row, and listed in a second row those that had since been
 * written into a case. The rows are loaded in this order.
 */
const droppedPrefix = localKey('finding/gone/')
const sheetPrefix = localKey('finding/sheet/')
const row = new Writer()

export class Findings {
  readonly #space: Space
  readonly #replica: Replica
  readonly #rows: RowReader
  readonly #pending = new Map<string, PendingFinding>()
  /** Rows that may not be on disk yet, oldest first. */
  readonly #unstored = new Set<Row>()
  /** Snapshot-merge findings (`below-log.ts`). Their ids depend on decisions, which cannot be read during the merge. */
  #unnamed: UnnamedFinding[] = []
  /** While rows of version 0.2 are loaded: dropped positions, by the number of the row. */
  readonly #dropped = new Map<number, readonly number[]>()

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
      assertIntact(row !== undefined, 'a finding that is in no case has no row')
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
    const added = { bytes, batch: this.#replica.keep(this.#keyOf(finding.id, at), bytes) }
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
      this.#replica.keep(this.#unnamedKeyOf(finding), this.#encodeRow(complete))
    }
  }

  takeUnnamed(): readonly UnnamedFinding[] {
    this.#dropUnnamed(this.#unnamed)
    return this.#unnamed.splice(0)
  }

  /** Forgets a finding, because a case contains it. */
  drop(id: string): void {
    for (const at of this.#pending.get(id)?.rows.keys() ?? none) this.#replica.keep(this.#keyOf(id, at), undefined)
    this.#pending.delete(id)
  }

  #dropUnnamed(findings: readonly UnnamedFinding[]): void {
    for (const finding of findings) this.#replica.keep(this.#unnamedKeyOf(finding), undefined)
  }

  /** Drops the findings that match the predicate, and returns the ids of those that had one. */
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
    const isLegacy = [droppedPrefix, sheetPrefix].some((prefix) => startsWith(key, prefix))
    if (isLegacy) return this.#loadLegacy(key, reader)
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

  #loadLegacy(key: Uint8Array, reader: Reader): readonly Finding[] {
    const number = reader.uint()
    this.#replica.keep(key.slice(), undefined)
    if (startsWith(key, droppedPrefix)) {
      const positions = Array.from({ length: reader.array() }, () => reader.uint())
      this.#dropped.set(number, positions)
      return none
    }
    const findings: Finding[] = []
    for (let position = 0; !reader.done; position++) {
      const finding = decodeFinding(reader.bin())
      if (finding === undefined || this.#dropped.get(number)?.includes(position) === true) continue
      if (!this.has(finding.id)) findings.push(finding)
      this.add(finding, finding.head.kind === deletion.name)
    }
    return findings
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
