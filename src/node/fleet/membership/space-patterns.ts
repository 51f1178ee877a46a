/** The names and patterns of the `spaces` setting. */

/** Reports whether a space matches one of these names or `prefix*` patterns. */
export function matchesSpacePattern(patterns: readonly string[], space: string): boolean {
  return patterns.some((pattern) =>
    pattern.endsWith('*') ? space.startsWith(pattern.slice(0, -1)) : pattern === space,
  )
}
