/**
 * Manages the functions of `custom` rules. Each function is compiled from its source text in a separate context
 * (`rule-sandbox.ts`), without access to the clock, random numbers or the host application. A function therefore
 * returns the same result on every node, and its failures cannot harm the node. The sandbox is not a security boundary:
 * an application that registers functions already controls the process.
 */
import { Script } from 'node:vm'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import type { CustomFunctions, ConflictCandidate } from '../../conflicts/rules/custom.ts'
import { evaluate } from './rule-sandbox.ts'

/** A function passed to `openNode`. Rules refer to it by name and version. */
export interface CustomRule {
  readonly name: string
  /** Starts at 1. Increment it whenever the function's results may change. */
  readonly version: number
  /** Returns true if the two changes conflict. It must not reference anything outside its own body. */
  readonly run: (candidate: ConflictCandidate) => boolean
}

/** Removes nondeterministic globals, and those that allocate off-heap memory, since only the heap is limited. */
const stripGlobals = `for (const name of Object.getOwnPropertyNames(globalThis))
  if (/^(Date|Temporal|Intl|WeakRef|FinalizationRegistry|Atomics|WebAssembly|console|.+Array|.*ArrayBuffer)$/.test(name))
    delete globalThis[name]
delete Math.random`

/**
 * Each call to a rule function may run this long without being charged to the function's time budget (`slowShare`).
 * Short calls are free because a healing partition can legitimately cause a hundred thousand of them.
 */
const freeMs = 5
/** Maximum candidates per message to the sandbox, which keeps a message to a few megabytes. Untuned. */
const maxBatchSize = 64
/**
 * The fraction of elapsed time that a rule function may spend in calls longer than `freeMs`. A limited burst above this
 * is allowed; see `#charge`.
 */
const slowShare = 0.1

export class RegisteredRules implements CustomFunctions {
  readonly #sources = new Map<string, string>()
  /**
   * For each rule function, the time that its slow calls have used beyond their budget, and when that figure was last
   * updated. See `#charge`.
   */
  readonly #debts = new Map<string, { readonly ms: number; readonly atMs: number }>()

  /** Throws `invalid_argument` if a rule is not valid. */
  constructor(rules: readonly CustomRule[]) {
    for (const { name, version, run } of rules) {
      if (typeof name !== 'string' || name === '') throw invalid('name must be a non-empty string')
      if (!Number.isSafeInteger(version) || version < 1)
        throw invalid(`the version of ${name} must be a positive integer`)
      if (typeof run !== 'function') throw invalid(`run of ${name} must be a function`)
      if (this.has(name, version)) throw invalid(`version ${version} of ${name} is registered twice`)
      this.#sources.set(idOf(name, version), sourceOf(name, String(run)))
    }
  }

  has(name: string, version: number): boolean {
    return this.#sources.has(idOf(name, version))
  }

  run(name: string, version: number, candidates: readonly ConflictCandidate[]): readonly boolean[] {
    const source = this.#sources.get(idOf(name, version))
    if (source === undefined) throw new RangeError(`function ${name} version ${version} is not registered`)
    const texts = candidates.map(textOf)
    const results: boolean[] = []
    while (results.length < texts.length) {
      const fromMs = performance.now()
      const { results: batch, tookMs } = evaluate(source, texts.slice(results.length, results.length + maxBatchSize))
      this.#charge(idOf(name, version), fromMs, Math.max(0, tookMs - batch.length * freeMs))
      results.push(...batch)
    }
    return results
  }

  /**
   * Charges `slowMs` to a rule function's time budget, and throws if the budget is exceeded. The node is blocked while
   * a function runs, so the total time must be limited even if each call is within its own limit.
   */
  #charge(id: string, fromMs: number, slowMs: number): void {
    const { ms, atMs } = this.#debts.get(id) ?? { ms: 0, atMs: fromMs }
    const debtMs = Math.max(0, ms - slowShare * (fromMs - atMs)) + slowMs
    this.#debts.set(id, { ms: debtMs, atMs: performance.now() })
    if (debtMs > limits.customDebtMs) throw new RangeError('its calls exceeded the total time budget')
  }
}

/** Wraps a function's text as a script and checks that it compiles. The script runs only in the sandbox. */
function sourceOf(name: string, text: string): string {
  // The source text of a method, such as `run(x) {}`, is not a valid expression. If the text does not compile as an
  // expression, wrap it in an object literal.
  for (const form of [`(${text})`, `Object.values({ ${text} })[0]`]) {
    const source = `'use strict'\n${stripGlobals}\nconst judge = ${form}\nObject.freeze(globalThis)`
    try {
      void new Script(source)
      return source
    } catch {
      continue
    }
  }
  throw invalid(`run of ${name} must be a function with source text, not a native or bound one`)
}

function idOf(name: string, version: number): string {
  return `${version} ${name}`
}

/** Serializes the argument of a rule function as JSON for the sandbox. Byte strings are encoded as base64. */
function textOf(candidate: ConflictCandidate): string {
  return JSON.stringify(candidate, (_, value: unknown) =>
    value instanceof Uint8Array ? Buffer.from(value).toString('base64') : value,
  )
}

function invalid(message: string): SkeinError {
  return new SkeinError('invalid_argument', `customRules: ${message}`)
}
