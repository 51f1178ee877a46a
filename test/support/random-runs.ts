/**
 * Sizes and seeds of randomized tests. `npm test` and CI use the quick size and fixed seeds.
 * `npm run test:suite -- properties` sets the full size and, with `--seed`, another first seed.
 */

export const isFullSize: boolean = process.env['SKEIN_TEST_SIZE'] === 'full'

export const firstSeed: number = Number(process.env['SKEIN_TEST_SEED'] ?? 1)
if (!Number.isSafeInteger(firstSeed)) {
  throw new TypeError(`the seed must be an integer, not ${process.env['SKEIN_TEST_SEED']}`)
}

/**
 * Whether a test can require that its rare events occur. The fixed seeds are known to contain them, and a run at full
 * size is large enough. A few seeds from an arbitrary start, which `explore` runs, are judged by their properties alone.
 */
export const coversRareEvents: boolean = isFullSize || firstSeed === 1

/** Selects the value for the size of this run. */
export function sized<T>(quick: T, full: T): T {
  return isFullSize ? full : quick
}

/** Returns as many consecutive seeds as the size of this run calls for. */
export function seeds(quick: number, full: number): number[] {
  return Array.from({ length: sized(quick, full) }, (_, index) => firstSeed + index)
}

/** Returns the first `count` cases, or all of them at full size. */
export function sample<T>(cases: readonly T[], count: number): readonly T[] {
  return sized(cases.slice(0, count), cases)
}
