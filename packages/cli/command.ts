/**
 * The definition of a command: one function, plus the data that drives the parser, the help and docs/reference/cli.md.
 * To add a command, add an entry to a file in commands/ and a line to the command table.
 */
import { SkeinError } from '../../src/base/errors.ts'
import type { EntryOperation } from '../../src/conflicts/record/choice.ts'
import { parseUntrustedJson } from '../../src/base/json.ts'
import type { Value } from '../../src/base/value.ts'
import type { Client } from './client.ts'
import type { Screen } from './screen.ts'

/** Invalid usage: exit code 2. The command's usage line is printed as well. */
export class UsageError extends Error {}

class Failure extends Error {
  readonly code: string
  readonly hint: string

  constructor(code: string, message: string, hint: string) {
    super(message)
    this.code = code
    this.hint = hint
  }
}

/** The node cannot be reached, or the directory cannot be opened: exit code 3. */
export class UnreachableError extends Failure {}

/** The node responded with an error: exit code 1. */
export class CommandRejectedError extends Failure {
  /** Machine-readable details, such as the name of the invalid argument. */
  readonly details: Readonly<Record<string, unknown>>

  constructor(code: string, message: string, hint: string, details: Readonly<Record<string, unknown>> = {}) {
    super(code, message, hint)
    this.details = details
  }
}

interface Argument {
  /** In upper case: `SPACE`. */
  readonly name: string
  readonly optional?: true
  /** The last argument may be repeated. */
  readonly many?: true
}

export interface Option {
  /** Placeholder for the option's value: `SPACE`, `TIME`. An option without one is a boolean flag. */
  readonly takes?: string
  readonly many?: true
  readonly help: string
}

export type Options = Readonly<Record<string, Option>>

export type Tone = 'good' | 'bad' | 'doubtful' | 'dim'
export type Cell = string | { readonly text: string; readonly tone: Tone }

export interface Table {
  readonly columns: readonly string[]
  readonly rows: readonly (readonly Cell[])[]
  /** Columns omitted on a narrow terminal. */
  readonly minor?: readonly string[] | undefined
  /** Printed if there are no rows. */
  readonly none: string
}

export interface CommandResult {
  /** The output of `--json`. */
  readonly data: unknown
  /** The human-readable output: text or a table. */
  readonly text: string | Table
  /** A line printed below the human-readable output. */
  readonly note?: string
  /** False for a negative result: exit code 1. */
  readonly yes?: boolean
}

export interface Call {
  readonly args: readonly string[]
  readonly json: boolean
  readonly screen: Screen
  readonly environment: Readonly<Record<string, string | undefined>>
  /** Aborts on Ctrl-C and SIGTERM. For commands that run until they are stopped. */
  readonly stop: AbortSignal
  has(option: string): boolean
  text(option: string): string | undefined
  texts(option: string): readonly string[]
  /** Returns a client for the selected node. */
  client(): Client
}

export interface Command {
  /** The name as typed. A subcommand is preceded by its group and a space: `peers forget`. */
  readonly name: string
  /** One-line summary, in the imperative. */
  readonly says: string
  /** Additional paragraphs for the help page. */
  readonly more?: string
  readonly args?: readonly Argument[]
  readonly options?: Options
  readonly examples: readonly string[]
  /** `true` if the command works on files and directories and needs no node. A function decides this per invocation. */
  readonly local?: true | ((call: Call) => boolean)
  /** Runs the command. Returns undefined if it has already printed its output. */
  run(call: Call): Promise<CommandResult | undefined>
}

export const commonOptions: Options = {
  json: { help: 'Print JSON.' },
  help: { help: 'Explain the command.' },
}

/** Options of every command that calls a node. */
export const nodeOptions: Options = {
  node: { takes: 'URL', help: 'The node to ask (SKEIN_NODE; the one of this host).' },
  agent: {
    takes: 'NAME',
    help: "The name of the writer (SKEIN_AGENT; operator). With a token it is the token's agent.",
  },
}

/** The option of every command that works on a data directory. */
export const dirOption: Options = { dir: { takes: 'DIR', help: 'The data directory (SKEIN_DIR; ~/.skein).' } }

/** The option of every command that records a reason. */
export const reasonOption: Options = { reason: { takes: 'TEXT', help: 'The reason, for the record.' } }

export function optionsOf(command: Command): Options {
  return { ...(command.local === true ? {} : nodeOptions), ...command.options, ...commonOptions }
}

export function usageOf(command: Command): string {
  const args = (command.args ?? []).map(({ name, optional, many }) => {
    const label = many === true ? `${name}...` : name
    return optional === true ? `[${label}]` : label
  })
  return ['skein', command.name, ...args].join(' ')
}

export function parseIntegerArgument(text: string, name: string): number {
  if (!/^-?\d+$/.test(text) || !Number.isSafeInteger(Number(text))) {
    throw new UsageError(`${name} is a whole number, not ${text}`)
  }
  return Number(text)
}

/** Returns the integer value of an option, if it is set. */
export function integerOption(call: Call, option: string): number | undefined {
  const text = call.text(option)
  return text === undefined ? undefined : parseIntegerArgument(text, `--${option}`)
}

/** Returns the value of an option that must be a positive integer. Unlimited by default. */
export function countOption(call: Call, option: string, defaultCount: number = Infinity): number {
  const text = call.text(option)
  if (text === undefined) return defaultCount
  const count = parseIntegerArgument(text, `--${option}`)
  if (count < 1) throw new UsageError(`--${option} is 1 or more, not ${text}`)
  return count
}

/**
 * Parses JSON, and treats anything else as a string: `5` is a number, while `five` and `"5"` are strings. Digits that a
 * number cannot represent exactly are also a string.
 */
export function parseValue(text: string): Value {
  try {
    return parseUntrustedJson(Buffer.from(text), JSON.stringify) as Value
  } catch (error) {
    if (error instanceof SkeinError) throw error
    return text
  }
}

/** Parses one operation or a list of them. The node validates them. */
export function parseOperations(text: string): readonly EntryOperation[] {
  return [parseValue(text)].flat() as EntryOperation[]
}

/**
 * Converts `FIELD=VALUE` pairs to the fields of a record. `__proto__` is kept as an ordinary name, which the node
 * rejects.
 */
export function fieldsOf(pairs: readonly string[]): Record<string, unknown> {
  const fields: Record<string, unknown> = {}
  for (const pair of pairs) {
    const at = pair.indexOf('=')
    if (at < 1) throw new UsageError(`${pair} is not FIELD=VALUE`)
    const value = parseValue(pair.slice(at + 1))
    Object.defineProperty(fields, pair.slice(0, at), { value, enumerable: true, configurable: true, writable: true })
  }
  return fields
}

/**
 * Returns the operating system's reason for a file error: `no space left on device` from `ENOSPC: no space left on
 * device, write`.
 */
function osReasonOf({ code, cause }: SkeinError): string {
  const isFileError = code === 'file_failed' || code === 'backup_invalid'
  const reason = isFileError && cause instanceof Error ? /^E[A-Z]+: ([^,]+)/.exec(cause.message)?.[1] : undefined
  return reason === undefined ? '' : `: ${reason}`
}

/**
 * Converts an expected error to its code, message, hint and exit code. Returns undefined for any other error, which
 * indicates a bug.
 */
export function toErrorReport(
  error: unknown,
): { code: string; message: string; hint: string; exit: 1 | 3 } | undefined {
  if (error instanceof SkeinError) {
    // An error that affects the whole data directory counts as an unreachable node.
    const exit = error.code.startsWith('store_') || error.code === 'identity_damaged' ? 3 : 1
    return { code: error.code, message: error.message + osReasonOf(error), hint: error.hint, exit }
  }
  if (!(error instanceof Failure)) return undefined
  return { code: error.code, message: error.message, hint: error.hint, exit: error instanceof UnreachableError ? 3 : 1 }
}
