/** Returns the shortest runs that repeat a failure: single simulation seeds, single test files, or else the whole run. */
export function failedRuns(suite: string, options: string, output: string): string[] {
  const matches = (pattern: RegExp): string[] => [
    ...new Set(Array.from(output.matchAll(pattern), ([, text = '']) => text)),
  ]
  const flags = options.replaceAll(/ ?--(?:seeds|from) \d+/g, '')
  const runs = []
  if (suite === 'simulation') runs.push(...matches(/^seed (\d+) failed /gm).map((seed) => `--seed ${seed}${flags}`))
  if (suite === 'properties') runs.push(...matches(/^failed: (\S+)$/gm).map((path) => `${options} ${path}`))
  return (runs.length === 0 ? [options] : runs).map((run) => `${suite} ${run}`)
}
