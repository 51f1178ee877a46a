/**
 * Makes text safe to print. Peers and agents can write any text, and it must not be able to control a terminal. Unprintable
 * characters are escaped as in JSON, so JSON text keeps its meaning.
 */

/** Control characters (including both escape characters), line separators, and bidirectional overrides. */
const unprintable = /[\p{Cc}\u2028\u2029\u202A-\u202E\u2066-\u2069]/gu

export function oneLine(text: string): string {
  return text.replaceAll(unprintable, escapeUnit)
}

/** Like `oneLine`, but keeps line breaks. */
export function readable(text: string): string {
  return text.replaceAll(unprintable, (unit) => (unit === '\n' ? unit : escapeUnit(unit)))
}

function escapeUnit(unit: string): string {
  return `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`
}

export function durationText(ms: number): string {
  if (ms < 1000) return `${Math.round(ms)} ms`
  if (ms < 60_000) return `${(ms / 1000).toFixed(1)} s`
  // Round rather than truncate, so that a duration a few milliseconds short of four hours still reads "4 h".
  if (ms < 3_600_000) return `${Math.round(ms / 60_000)} min`
  if (ms < 172_800_000) return `${Math.round(ms / 3_600_000)} h`
  return `${Math.round(ms / 86_400_000)} d`
}

export function sizeText(sizeBytes: number): string {
  const names = ['B', 'KiB', 'MiB', 'GiB', 'TiB']
  let at = 0
  let size = sizeBytes
  for (; size >= 1024 && at < names.length - 1; at++) size /= 1024
  return `${size >= 100 || at === 0 ? Math.round(size) : size.toFixed(1)} ${names[at] ?? ''}`
}

export function valueText(value: unknown): string {
  return typeof value === 'string' ? value : (JSON.stringify(value) ?? '')
}

export function sentence(words: string): string {
  return `${words.slice(0, 1).toUpperCase()}${words.slice(1)}.`
}

/** Formats names as `ada, bea and 3 more`, showing at most `max` of them. */
export function listText(names: readonly string[], max: number = 3): string {
  if (names.length > max) return `${names.slice(0, max).join(', ')} and ${names.length - max} more`
  return names.length < 2 ? (names[0] ?? '') : `${names.slice(0, -1).join(', ')} and ${names.at(-1) ?? ''}`
}

export function countText(count: number, singular: string, plural: string = `${singular}s`): string {
  return `${count} ${count === 1 ? singular : plural}`
}

/** Quotes a word for a shell, if necessary. */
export function shellQuote(word: string): string {
  return /^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`
}
