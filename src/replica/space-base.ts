import type { RowReader } from '../base/rows.ts'
import type { NameTables } from './page.ts'

export interface SpaceIdentity {
  /** Identifies the space in the rows of this node. */
  readonly number: number
  readonly name: string
  readonly generation: number
}

/** What all parts of a space need to read and write their rows. */
export interface SpaceBase extends SpaceIdentity, NameTables {
  readonly rows: RowReader
}
