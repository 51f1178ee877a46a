/** A test that plays many programs clears this. */
export const printed: Set<string> = new Set()
/** Bounds the memory of a program that opens many spaces. */
const maxWarnings = 100

/** Prints a warning, unless this process has printed it before. `node --disable-warning=CODE` suppresses it. */
export function warnOnce(message: string, code: string): void {
  if (printed.has(message) || printed.size >= maxWarnings) return
  printed.add(message)
  const { process } = globalThis as Partial<typeof globalThis>
  if (process === undefined) console.warn(message)
  else process.emitWarning(message, 'SkeinWarning', code)
}
