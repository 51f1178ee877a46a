/**
 * The functions of `custom` rules. Each is compiled from its source text in a separate context, without access to the
 * clock, random numbers or the host application. It sees only its arguments, so it returns the same result on every
 * node, and its failures cannot harm the node (`custom-room.ts`). This is not a security boundary and need not be: an
 * application that registers functions already controls the process.
 */
import { Script } from 'node:vm'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import type { CustomFunctions, Meeting } from '../../conflicts/rules/custom.ts'
import { judge } from './custom-room.ts'

/** A function passed to `openNode`. Rules refer to it by name and version. */
export interface CustomRule {
  readonly name: string
  /** Starts at 1. Increment it whenever the function's results may change. */
  readonly version: number
  /** Returns true if the two changes conflict. It must not reference anything outside its own body. */
  readonly run: (meeting: Meeting) => boolean
}

/** Removes nondeterministic globals, and those that allocate off-heap memory, since only the heap is limited. */
const stripGlobals = `for (const name of Object.getOwnPropertyNames(globalThis))
  if (/^(Date|Temporal|Intl|WeakRef|FinalizationRegistry|Atomics|WebAssembly|console|.+Array|.*ArrayBuffer)$/.test(name))
    delete globalThis[name]
delete Math.random`

/**
 * Time per call that does not count towards `slowShare`, because a healing partition can cause a hundred thousand short
 * calls.
 */
const freeMs = 5
/** Maximum candidates per message. Untuned: a few megabytes at most. */
const maxBatchSize = 64
/** The fraction of elapsed time that slow calls may use, apart from a bounded burst. See `#charge`. */
const slowShare = 0.1

export class RegisteredRules implements CustomFunctions {
  readonly #sources = new Map<string, string>()
  /** The time that slow calls used recently, and when it was last updated. */
  readonly #debts = new Map<string, { readonly ms: number; readonly atMs: number }>()

  /** Throws `invalid_argument` if a rule is not valid. */
  constructor(rules: readonly CustomRule[]) {
    for (const { name, version, run } of rules) {
      if (typeof name !== 'string' || name === '') throw invalid('a name is a string that is not empty')
      if (!Number.isSafeInteger(version) || version < 1)
        throw invalid(`the version of ${name} is a whole number from 1 on`)
      if (typeof run !== 'function') throw invalid(`run of ${name} is a function`)
      if (this.has(name, version)) throw invalid(`${name} has version ${version} twice`)
      this.#sources.set(idOf(name, version), sourceOf(name, String(run)))
    }
  }

  has(name: string, version: number): boolean {
    return this.#sources.has(idOf(name, version))
  }

  run(name: string, version: number, meetings: readonly Meeting[]): readonly boolean[] {
    const source = this.#sources.get(idOf(name, version))
    if (source === undefined) throw new RangeError(`there is no function ${name} of version ${version}`)
    const texts = meetings.map(textOf)
    const results: boolean[] = []
    while (results.length < texts.length) {
      const fromMs = performance.now()
      const { says, tookMs } = judge(source, texts.slice(results.length, results.length + maxBatchSize))
      this.#charge(idOf(name, version), fromMs, Math.max(0, tookMs - says.length * freeMs))
      results.push(...says)
    }
    return results
  }

  /**
   * Limits the total time of slow calls, even if each is within its own limit, because the node is blocked while they
   * run.
   */
  #charge(id: string, fromMs: number, slowMs: number): void {
    const { ms, atMs } = this.#debts.get(id) ?? { ms: 0, atMs: fromMs }
    const debtMs = Math.max(0, ms - slowShare * (fromMs - atMs)) + slowMs
    this.#debts.set(id, { ms: debtMs, atMs: performance.now() })
    if (debtMs > limits.customDebtMs) throw new RangeError('its calls take too much time together')
  }
}

/** Wraps a function's text as a script and checks that it compiles. The script runs only in the sandbox. */
function sourceOf(name: string, text: string): string {
  // A method of an object is not an expression by itself.
  for (const form of [`(${text})`, `Object.values({ ${text} })[0]`]) {
    const source = `'use strict'\n${stripGlobals}\nconst judge = ${form}\nObject.freeze(globalThis)`
    try {
      void new Script(source)
      return source
    } catch {
      continue
    }
  }
  throw invalid(`run of ${name} must be written out as a function`)
}

function idOf(name: string, version: number): string {
  return `${version} ${name}`
}

/** Bytes are passed as base64. */
function textOf(meeting: Meeting): string {
  return JSON.stringify(meeting, (_, value: unknown) =>
    value instanceof Uint8Array ? Buffer.from(value).toString('base64') : value,
  )
}

function invalid(message: string): SkeinError {
  return new SkeinError('invalid_argument', `customRules: ${message}`)
}
