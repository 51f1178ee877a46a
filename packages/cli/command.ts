/**
 * The definition of a command: one function, plus the data that drives the parser, the help and docs/reference/cli.md.
 * To add a command, add an entry to a file in commands/ and a line to the command table.
 */
import { isObject, parseUntrustedJson, SkeinError, type Value } from '@skein/core/base'
import type { EntryOperation } from '@skein/core'
import type { Client } from './http-client.ts'
import type { Screen } from './terminal.ts'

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

/** The node cannot be reached or is not ready, or the directory cannot be opened: exit code 3. */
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
  /** The argument's name in the usage line, in upper case: `SPACE`. */
  readonly name: string
  readonly optional?: true
  /** The argument may be given several times. Applies only to a command's last argument. */
  readonly repeatable?: true
}

export interface Option {
  /**
   * The word that stands for the option's value in help texts: `SPACE`, `TIME`. An option without a placeholder takes
   * no value: it is a boolean flag.
   */
  readonly placeholder?: string
  readonly repeatable?: true
  readonly help: string
}

export type Options = Readonly<Record<string, Option>>

export type Tone = 'good' | 'bad' | 'warning' | 'dim'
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
  /** False if the command ran but its answer is negative, such as a failed check. The exit code is then 1. */
  readonly ok?: boolean
}

export interface Call {
  /** How the user invoked the program, for hints that name another of its commands. */
  readonly program: string
  readonly command: Command
  readonly args: readonly string[]
  readonly json: boolean
  readonly screen: Screen
  readonly environment: Readonly<Record<string, string | undefined>>
  /** Aborts on Ctrl-C and SIGTERM. For commands that run until they are stopped. */
  readonly stop: AbortSignal
  has(option: string): boolean
  readonly text: (option: string) => string | undefined
  texts(option: string): readonly string[]
  /**
   * Returns an HTTP client for the node that the command calls: the node named by `--node` or SKEIN_NODE, or else the
   * default node.
   */
  client(): Client
}

export interface Command {
  /** The name as typed. A subcommand is preceded by its group and a space: `peers forget`. */
  readonly name: string
  /** Set if `list` or `ls` may follow the name, as in `tasks list`. It is then not taken for the first argument. */
  readonly acceptsListVerb?: true
  /** One-line summary, in the imperative. */
  readonly summary: string
  /** Additional paragraphs for the help page. */
  readonly description?: string
  readonly args?: readonly Argument[]
  readonly options?: Options
  readonly examples: readonly string[]
  /**
   * `true` if the command works on files and directories and needs no node. If that depends on the arguments, give a
   * function, which is called for each invocation.
   */
  readonly local?: true | ((call: Call) => boolean)
  /**
   * Set if the command acts on one particular node, so that another cannot stand in for it. The command then rejects a
   * list of nodes. If that depends on the arguments, give a function.
   */
  readonly singleNode?: true | ((call: Call) => boolean)
  /** Runs the command. Returns undefined if it has already printed its output. */
  run(call: Call): Promise<CommandResult | undefined>
}

/** An executable with its commands, such as `skein`. */
export interface Executable {
  /** The name of the executable, with which the examples of its commands begin. */
  readonly name: string
  /** How the user invoked it, so that printed commands can be copied. */
  readonly invocation: string
  readonly summary: string
  readonly commands: readonly Command[]
  /** The sections of the introductory help. A section lists commands, or has a text. */
  readonly introduction: readonly { readonly heading: string; readonly commands?: string[]; readonly text?: string }[]
}

export const commonOptions: Options = {
  json: { help: 'Print JSON.' },
  help: { help: 'Show help for the command.' },
}

/** Options of every command that calls a node. */
export const nodeOptions: Options = {
  node: {
    placeholder: 'URL',
    help: 'The node to call, or a comma-separated list to try (SKEIN_NODE; your default node).',
  },
  agent: {
    placeholder: 'NAME',
    help: "The agent to attribute writes to (SKEIN_AGENT; operator). With a token, it is the token's agent.",
  },
}

/** The option of every command that works on a data directory. */
export const dirOption: Options = { dir: { placeholder: 'DIR', help: 'The data directory (SKEIN_DIR; ~/.skein).' } }

/** The option of every command that works on the data directory of an existing node. */
export const nodeDirOption: Options = {
  dir: { placeholder: 'DIR', help: 'The data directory (SKEIN_DIR; that of your default node).' },
}

/** The option of every command that records a reason. */
export const reasonOption: Options = { reason: { placeholder: 'TEXT', help: 'The reason, which is recorded.' } }

/** The option of every command that filters records. */
export const whereOption: Options = {
  where: {
    placeholder: 'CONDITION',
    repeatable: true,
    help: 'FIELD=VALUE, the same with `!=`, `<`, `<=`, `>` or `>=`, or a JSON filter. Join conditions with `and`, or repeat the option.',
  },
}

export function optionsOf(command: Command): Options {
  return { ...(command.local === true ? {} : nodeOptions), ...command.options, ...commonOptions }
}

export function usageOf(command: Command, program: string = 'skein'): string {
  const args = (command.args ?? []).map(({ name, optional, repeatable }) => {
    const label = repeatable === true ? `${name}...` : name
    return optional === true ? `[${label}]` : label
  })
  return [program, command.name, ...args].join(' ')
}

/** Throws if `option` is set although the command would ignore it, because the argument or option `required` is missing. */
export function rejectWithout(call: Call, option: string, required: string): void {
  if (call.has(option)) throw new UsageError(`--${option} requires ${required}`)
}

/** Throws if the command would ignore `--dir`, because a node is named as well. */
export function rejectDirWithNode(call: Call): void {
  if (call.has('dir') && (call.has('node') || call.environment['SKEIN_NODE']))
    throw new UsageError('--dir selects a node, so it excludes --node and SKEIN_NODE')
}

export function parseIntegerArgument(text: string, name: string): number {
  if (!/^-?\d+$/.test(text) || !Number.isSafeInteger(Number(text))) {
    throw new UsageError(`${name} must be an integer, not ${text}`)
  }
  return Number(text)
}

/** Returns the integer value of an option, if it is set. */
export function integerOption(call: Call, option: string): number | undefined {
  const text = call.text(option)
  return text === undefined ? undefined : parseIntegerArgument(text, `--${option}`)
}

/** Returns the value of an option that must be a positive integer, or `defaultCount` if the option is not set. */
export function countOption(call: Call, option: string, defaultCount: number = Infinity): number {
  const text = call.text(option)
  if (text === undefined) return defaultCount
  const count = parseIntegerArgument(text, `--${option}`)
  if (count < 1) throw new UsageError(`--${option} must be at least 1, not ${text}`)
  return count
}

/**
 * Parses a command-line value as JSON. Text that is not valid JSON is taken as a string: `5` is a number, while `five`
 * and `"5"` are strings. Digits that a JavaScript number cannot represent exactly are also taken as a string.
 */
export function parseValue(text: string): Value {
  let value: Value
  try {
    value = parseUntrustedJson(Buffer.from(text), JSON.stringify) as Value
  } catch (error) {
    if (error instanceof SkeinError) throw error
    return text
  }
  if (!hasInfinity(value)) return value
  // Such as the commit hash 123e456. As a number, it would be sent as null.
  if (typeof value === 'number') return text
  throw new UsageError(`invalid value ${text}: its numbers must be finite`)
}

function hasInfinity(value: unknown): boolean {
  if (typeof value === 'number') return !Number.isFinite(value)
  return typeof value === 'object' && value !== null && Object.values(value).some(hasInfinity)
}

/**
 * Parses the JSON of one entry operation, or of a list of operations. They are not validated here, because the node
 * validates them.
 */
export function parseOperations(text: string): readonly EntryOperation[] {
  return [parseValue(text)].flat() as EntryOperation[]
}

/**
 * Converts `FIELD=VALUE` pairs to the fields of a record. Dots select nested fields, as in `--where`, unless they follow
 * a backslash.
 */
export function fieldsOf(pairs: readonly string[]): Record<string, unknown> {
  const fields: Record<string, unknown> = {}
  for (const pair of pairs) {
    const at = pair.indexOf('=')
    // JSON and URLs may contain `=`, but what precedes it is not meant as the name of a field.
    const isBareValue = /^(?:[{[]|\w+:\/\/[^=]*\?)/.test(pair)
    if (at < 1 || isBareValue)
      throw new UsageError(`invalid field ${pair}: must be FIELD=VALUE. To store a single value, use --value`)
    const field = pair.slice(0, at)
    const path = fieldPathOf(pair)
    if (path.includes(''))
      throw new UsageError(`invalid field ${field}: a dot must stand between two names. Write \\. for a dot in a name`)
    if (!addField(fields, path, parseValue(pair.slice(at + 1))))
      throw new UsageError(`invalid field ${field}: an earlier pair sets it, a part of it, or a field around it`)
  }
  return fields
}

/** Returns the names that lead to the field of a `FIELD=VALUE` pair. */
export function fieldPathOf(pair: string): readonly string[] {
  const field = pair.slice(0, pair.indexOf('='))
  return field.split(/(?<!\\)\./).map((name) => name.replaceAll('\\.', '.'))
}

/**
 * Returns false if the field, or one around it, already has a value. A field named `__proto__` becomes an ordinary
 * property instead of setting the prototype, so that the node sees the field and rejects it.
 */
function addField(fields: object, [name = '', ...rest]: readonly string[], value: unknown): boolean {
  if (!Object.hasOwn(fields, name)) {
    Object.defineProperty(fields, name, {
      value: rest.length === 0 ? value : {},
      enumerable: true,
      configurable: true,
      writable: true,
    })
    if (rest.length === 0) return true
  }
  const inner: unknown = Reflect.get(fields, name)
  return rest.length > 0 && isObject(inner) && addField(inner, rest, value)
}

/**
 * Extracts the operating system's reason from a file error, as a suffix for the error message. For example, the cause
 * `ENOSPC: no space left on device, write` gives `: no space left on device`. Returns an empty string for other errors.
 */
function osReasonOf({ code, cause }: SkeinError): string {
  const reason =
    code === 'file_failed' && cause instanceof Error ? /^E[A-Z]+: ([^,]+)/.exec(cause.message)?.[1] : undefined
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
    // An error that affects the whole node or data directory gets exit code 3, like an unreachable node.
    const exit = error.code.startsWith('store_') || error.code === 'evicted' ? 3 : 1
    return { code: error.code, message: error.message + osReasonOf(error), hint: error.hint, exit }
  }
  if (!(error instanceof Failure)) return undefined
  return { code: error.code, message: error.message, hint: error.hint, exit: error instanceof UnreachableError ? 3 : 1 }
}
