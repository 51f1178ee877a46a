/** An injected fault: a small edit that an engineer could make by mistake, and the tests that must detect it. */
interface Edit {
  readonly name: string
  readonly file: string
  /** Occurs exactly once in the file. */
  readonly find: string
  readonly replace: string
}

/** Simulator seeds, at least one of which must violate an invariant. */
export interface Seeds {
  readonly seeds: number
  /** 1 by default. */
  readonly from?: number
  /** Also corrupts stored rows in some seeds. */
  readonly corruption?: boolean
  /** The workload of the agents. By default, a mix of all writes. */
  readonly work?: 'mixed' | 'tasks' | 'exclusive' | 'conflicts'
}

/** A run of `npm run test:suite -- crash` that must detect the fault. */
export interface Crash {
  readonly job: string
  readonly case: string
}

export type Fault = Edit & ({ readonly tests: readonly string[] } | { readonly sim: Seeds } | { readonly crash: Crash })
