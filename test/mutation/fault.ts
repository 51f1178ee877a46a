/** A planted fault: a small edit that an engineer could make by mistake, and the tests that must notice it. */
interface Edit {
  readonly name: string
  readonly file: string
  /** Occurs exactly once in the file. */
  readonly find: string
  readonly replace: string
}

/** Seeds of the simulator among which one must break a rule. */
export interface Seeds {
  readonly seeds: number
  /** 1 by default. */
  readonly from?: number
  /** In some of them, rows are damaged too. */
  readonly damage?: boolean
  /** The only work of the agents, in place of the mix of all writes. */
  readonly work?: 'tasks' | 'exclusive'
}

/** A run of `npm run test:suite -- crash` that must find it. */
export interface Crash {
  readonly job: string
  readonly case: string
}

export type Fault = Edit & ({ readonly tests: readonly string[] } | { readonly sim: Seeds } | { readonly crash: Crash })
