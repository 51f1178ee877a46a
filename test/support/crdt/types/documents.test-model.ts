/** A replica for tests of the document types: a state, a clock, an entry of one type, and the deltas that it wrote. */
import { assert } from '../../../../src/base/assert.ts'
import { SkeinError } from '../../../../src/base/errors.ts'
import { encodeValue } from '../../../../src/base/encoding/encode-value.ts'
import { pathOf } from '../../../../src/crdt/cell-model-and-merge.ts'
import type { ChangeSet } from '../../../../src/crdt/change-set.ts'
import { ticksPerMs } from '../../../../src/crdt/hybrid-clock.ts'
import type { Delta } from '../../../../src/crdt/delta.ts'
import { originId, type Dot, type OriginId } from '../../../../src/crdt/version-vector.ts'
import { State } from '../state.test-model.ts'
import type { Cells, CrdtType, TypeOperation, Reading } from '../../../../src/crdt/crdt-type-interface.ts'
import {
  materializeDocument,
  type MaterializedDocument,
  type CellSource,
} from '../../../../src/crdt/type-helpers/materialized-document.ts'

const key = 'entry'
const start = 1_700_000_000_000

export type Args = Readonly<Record<string, unknown>>

export class Replica<T> {
  readonly type: CrdtType<T>
  readonly state: State = new State()
  readonly origin: OriginId
  readonly log: Delta[]
  /** The agent of the following writes. */
  agent = 'agent'
  #now: number

  constructor(type: CrdtType<T>, name: number, log: Delta[] = [], aheadMs: number = 0) {
    this.type = type
    this.origin = originId(name.toString(16).padStart(32, '0'))
    this.log = log
    this.#now = start + aheadMs
  }

  write(): { origin: OriginId; time: number; agent: string } {
    return { origin: this.origin, time: this.#now++ * ticksPerMs, agent: this.agent }
  }

  #logged(delta: Delta | undefined): Delta | undefined {
    if (delta !== undefined) this.log.push(delta)
    return delta
  }

  do(name: string, args: Args): Delta | undefined {
    return this.#logged(this.state.local(this.write(), key, this.type, name, args).delta)
  }

  /** Runs several operations in one delta. `fail` rolls them back. */
  all(
    steps: readonly (readonly [name: string, args: Args])[],
    fail: boolean,
    write: ReturnType<this['write']> = this.write() as never,
  ): Delta | undefined {
    return this.#logged(
      this.state.transact(write, (change) => {
        for (const [name, args] of steps) {
          change.run(this.state.entry(key), this.type, this.type.operations[name] as TypeOperation, args)
        }
        if (fail) throw new Error('rolled back')
      }),
    )
  }

  /** Runs both in one delta. The first one is rejected, and the program continues without it. */
  attempt(rejected: readonly [name: string, args: Args], then: readonly [name: string, args: Args]): void {
    const run = (change: ChangeSet, [name, args]: readonly [string, Args]): unknown =>
      change.run(this.state.entry(key), this.type, this.type.operations[name] as TypeOperation, args)
    const delta = this.state.transact(this.write(), (change) => {
      let caught: unknown
      try {
        run(change, rejected)
      } catch (error) {
        caught = error
      }
      assert(caught instanceof SkeinError, 'the first is rejected')
      run(change, then)
    })
    this.#logged(delta)
  }

  /** Writes any value into a cell of this type, as a faulty peer might. */
  raw(value: unknown, path?: unknown): Delta | undefined {
    const operation: TypeOperation = {
      parameters: [],
      run: (_, change) => {
        change.putBytes(pathOf(path ?? [change.time, change.nextIndex()]), encodeValue(value))
        return undefined
      },
    }
    const type = { ...this.type, operations: { raw: operation } }
    return this.#logged(this.state.local(this.write(), key, type, 'raw').delta)
  }

  clear(): void {
    this.#logged(this.state.delete(this.write(), key, () => this.type))
  }

  get cells(): Cells {
    return this.state.entry(key).cells(this.type.id)
  }

  get reading(): Reading<T> {
    return this.type.read(this.cells)
  }

  get value(): T {
    return this.reading.value
  }

  get count(): number {
    return [...this.cells.all()].length
  }

  /** Applies those deltas that can be applied. */
  hear(deltas: readonly Delta[]): void {
    let waiting = deltas.filter((delta) => delta.seq > (this.state.vector.get(delta.origin) ?? 0))
    for (;;) {
      const later = waiting.filter((delta) => !(this.state.ready(delta) && this.state.apply(delta)))
      if (later.length === waiting.length) return
      waiting = later
    }
  }
}

/** The cells that a document does not contain completely. */
export function unread(
  cells: Cells,
  kind: new () => MaterializedDocument<CellSource>,
): { readonly dot: Dot; readonly reason: string }[] {
  const copy = materializeDocument(cells, kind)
  return [...copy.all()].flatMap((part) => {
    const reason = copy.unreadReason(part)
    return reason === undefined ? [] : [{ dot: part.dot, reason }]
  })
}
