import { noSiblings, type Path, type Siblings } from './cell-model-and-merge.ts'
import type { Cells } from './crdt-type-interface.ts'

/** An implementation of `Cells` backed by a map. It holds a subset of an entry's cells of one type, in path order. */
export class CellMap implements Cells {
  readonly key: string
  readonly version: undefined = undefined
  readonly memo: { value: unknown } = { value: undefined }
  readonly #cells: ReadonlyMap<Path, Siblings>

  constructor(key: string, cells: ReadonlyMap<Path, Siblings>) {
    this.key = key
    this.#cells = cells
  }

  get(path: Path): Siblings {
    return this.#cells.get(path) ?? noSiblings
  }

  all(from: Path = ''): Iterable<readonly [Path, Siblings]> {
    return from === '' ? this.#cells : [...this.#cells].filter(([path]) => path >= from)
  }

  get empty(): boolean {
    return this.#cells.size === 0
  }
}
