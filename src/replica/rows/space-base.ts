import type { RowReader } from '../../base/row-interfaces.ts'
import type { NameTables } from './cell-page.ts'

export interface SpaceIdentity {
  /** The numeric id that identifies the space in this node's rows. */
  readonly number: number
  readonly name: string
  readonly generation: number
}

/** What all parts of a space need to read and write their rows. */
export interface SpaceBase extends SpaceIdentity, NameTables {
  readonly rows: RowReader
}
