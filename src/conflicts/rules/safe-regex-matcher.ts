/**
 * Patterns whose matching time is bounded by the lengths of the text and the pattern. They are regular expressions
 * without groups, backreferences or nested alternation; `a|b` stands for two patterns. Matching simulates all NFA
 * states at once (Thompson, Regular Expression Search Algorithm, 1968), so it never backtracks.
 */

interface Item {
  readonly matches: (unit: string) => boolean
  readonly optional: boolean
  readonly repeats: boolean
}

interface Branch {
  readonly items: readonly Item[]
  readonly fromStart: boolean
  readonly toEnd: boolean
}

type Pattern = readonly Branch[]

/** Maximum items in one alternative of a pattern. `a{3}` counts as three items. */
const maxItems = 256
/** A character, escape or class, with an optional quantifier. */
const itemSyntax =
  /(\[\^?(?:\\(?:[dDwWsSnt]|\W)|[^\]\\])+\]|\\(?:[dDwWsSnt]|\W)|[^\\()[\]{}*+?|^$])(?:([*+?])|\{(\d{1,3})(,?)(\d{0,3})\})?/y

/** Cache of parsed patterns, because a rule matches the same few patterns repeatedly. */
const patternCache = new Map<string, Pattern | undefined>()
const maxCachedPatterns = 64

/** Returns undefined if the text is not a valid pattern. */
export function parsePattern(text: string): Pattern | undefined {
  if (!patternCache.has(text)) {
    if (patternCache.size >= maxCachedPatterns) patternCache.clear()
    patternCache.set(text, parse(text))
  }
  return patternCache.get(text)
}

function parse(text: string): Pattern | undefined {
  const branches: Branch[] = []
  for (let at = 0; at <= text.length; at++) {
    const fromStart = text[at] === '^'
    if (fromStart) at++
    const items: Item[] = []
    itemSyntax.lastIndex = at
    for (let match = itemSyntax.exec(text); match !== null; match = itemSyntax.exec(text)) {
      at = itemSyntax.lastIndex
      const added = itemsOf(match)
      if (added === undefined || items.length + added.length > maxItems) return undefined
      items.push(...added)
    }
    const toEnd = text[at] === '$'
    if (toEnd) at++
    if (at < text.length && text[at] !== '|') return undefined
    branches.push({ items, fromStart, toEnd })
  }
  return branches
}

function itemsOf([, atom = '', sign, from, comma, to]: RegExpExecArray): readonly Item[] | undefined {
  const matches = compileAtom(atom)
  let min = sign === '*' || sign === '?' ? 0 : 1
  let max = sign === '*' || sign === '+' ? Infinity : 1
  if (from !== undefined) {
    min = Number(from)
    max = comma === '' ? min : to === '' ? Infinity : Number(to)
  }
  if (matches === undefined || max < min) return undefined
  const length = max === Infinity ? min + 1 : max
  return Array.from({ length }, (_, at) => ({
    matches,
    optional: at >= min,
    repeats: at === min && max === Infinity,
  }))
}

/**
 * Compiles one character, escape or character class into a test for a single UTF-16 code unit. Returns undefined if it
 * is invalid.
 */
function compileAtom(atom: string): Item['matches'] | undefined {
  const cache = new Map<string, boolean>()
  try {
    const expression = new RegExp(`^${atom === '.' ? '[^\\n\\r]' : atom}$`)
    return (unit) => {
      let matches = cache.get(unit)
      if (matches === undefined) cache.set(unit, (matches = expression.test(unit)))
      return matches
    }
  } catch {
    // The ends of a range are in the wrong order, as in `[z-a]`.
    return undefined
  }
}

export function matchesPattern(pattern: Pattern, text: string): boolean {
  return pattern.some((branch) => matchesBranch(branch, text))
}

function matchesBranch({ items, fromStart, toEnd }: Branch, text: string): boolean {
  const last = items.length
  let states = new Uint8Array(last + 1)
  const enter = (into: Uint8Array, at: number): void => {
    for (; into[at] === 0; at++) {
      into[at] = 1
      if (at === last || !(items[at] as Item).optional) return
    }
  }
  enter(states, 0)
  for (let at = 0; at < text.length; at++) {
    if (!toEnd && states[last] === 1) return true
    const next = new Uint8Array(last + 1)
    for (let state = 0; state < last; state++) {
      const item = items[state] as Item
      if (states[state] === 0 || !item.matches(text[at] as string)) continue
      if (item.repeats) enter(next, state)
      enter(next, state + 1)
    }
    if (!fromStart) enter(next, 0)
    states = next
  }
  return states[last] === 1
}
