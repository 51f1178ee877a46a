/** One part of another project's tests. To add one, define it in its suite's file, which `run.ts` lists. */
export interface Part {
  /** The project that wrote the tests. */
  readonly of: string
  readonly part: string
  readonly run: () => Promise<Result>
}

export interface Result {
  readonly version: string
  /** The counts named in `mustBeZero` must be 0. A part with `skipped` tests has not passed. */
  readonly figures: Readonly<Record<string, number>>
  /** Lower bounds for counts. */
  readonly min: Readonly<Record<string, number>>
  /** The number of tests that do not apply to Skein, by reason. */
  readonly leftOut?: Readonly<Record<string, number>>
}

const mustBeZero = ['failed', 'rejected', 'different', 'server errors', 'lost', 'stale turns']

/** Describes the counts that violate their bounds. */
export function regressions({ figures, min }: Result): readonly string[] {
  const high = mustBeZero.filter((name) => (figures[name] ?? 0) > 0).map((name) => `${name} must be 0`)
  const low = Object.entries(min).filter(([name, count]) => (figures[name] ?? 0) < count)
  return [...high, ...low.map(([name, count]) => `${name} must be ${count}`)]
}
