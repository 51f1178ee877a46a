/** A part of the tests of another project. To add one, write it in a file of its suite, which `run.ts` lists. */
export interface Part {
  /** The project that made the tests. */
  readonly of: string
  readonly part: string
  readonly run: () => Promise<Result>
}

export interface Result {
  readonly version: string
  /** Those in `wrong` must be 0. */
  readonly figures: Readonly<Record<string, number>>
  /** Figures that must not be lower. */
  readonly least: Readonly<Record<string, number>>
  /** Numbers of tests by the reason why they are left out. */
  readonly leftOut?: Readonly<Record<string, number>>
}

const wrong = ['failed', 'refused', 'different', 'server errors']

/** The figures that are worse than they were. */
export function worseIn({ figures, least }: Result): readonly string[] {
  const high = wrong.filter((name) => (figures[name] ?? 0) > 0).map((name) => `${name} must be 0`)
  const low = Object.entries(least).filter(([name, count]) => (figures[name] ?? 0) < count)
  return [...high, ...low.map(([name, count]) => `${name} must be ${count}`)]
}
