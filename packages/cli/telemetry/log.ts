/**
 * Structured logging: JSON lines or a short human-readable format, with a level per component. Lines are written
 * synchronously and in-process, so lines logged before a crash are not lost.
 *
 * Levels are written like `info,gossip=debug`: a default, then per-component overrides. A call below the level is a
 * no-op.
 */
import { oneLine, readable } from '@skein/core/base'
import { logComponents, type LogLevels, type LogComponent } from './log-levels.ts'

/** From the least to the most severe. */
const severities = ['trace', 'debug', 'info', 'warn', 'error', 'fatal'] as const

/** An error alone stands for the field `err`, with its message. */
type LogFunction = (subject: string | object, message?: string) => void

type Logger = Readonly<Record<(typeof severities)[number], LogFunction>> & {
  /** The fields that every line of this logger has. */
  readonly bindings: Record<string, string>
}

export type Loggers = Readonly<Record<LogComponent, Logger>>

/** Destination of log lines. The default is standard error, because standard output carries results. */
interface LogSink {
  write(line: string): unknown
}

interface LogConfig {
  readonly levels: LogLevels
  /** Use the human-readable format instead of JSON. */
  readonly pretty: boolean
  readonly colour: boolean
  readonly sink: LogSink
}

export function openLog({ levels, pretty, colour, sink }: LogConfig): Loggers {
  const loggerOf = (component: LogComponent): object => {
    const bindings = { component }
    const threshold = levels.components[component] ?? levels.all
    const first = threshold === 'silent' ? Infinity : severities.indexOf(threshold)
    const write = (level: string, subject: string | object, message?: string): void => {
      const { msg, ...fields } = fieldsOf(subject)
      const time = new Date().toISOString()
      const line = JSON.stringify(loggable({ level, time, ...bindings, ...fields, msg: message ?? msg }, []))
      sink.write(`${pretty ? prettyLine(line, colour) : line}\n`)
    }
    const functions = severities.map((level, at): [string, LogFunction] => [
      level,
      at < first ? () => undefined : write.bind(undefined, level),
    ])
    return { ...Object.fromEntries(functions), bindings }
  }
  return Object.fromEntries(logComponents.map((component) => [component, loggerOf(component)])) as Loggers
}

function fieldsOf(subject: unknown): { readonly msg?: string; readonly err?: unknown } {
  if (typeof subject !== 'object' || subject === null) return { msg: String(subject) }
  const fields: { readonly err?: unknown } = subject instanceof Error ? { err: subject } : subject
  return fields.err instanceof Error ? { msg: fields.err.message, ...fields } : fields
}

/** Fields that hold secrets. No code should log them, so masking them is only a safeguard. */
const secretFields: ReadonlySet<string> = new Set(['token', 'joinToken', 'authorization'])

/**
 * Levels of objects in a line: enough for the details of an error within an `AggregateError`. An error may refer to any
 * structure, and following all of it could overflow the stack or take exponential time.
 */
const maxDepth = 6

/** Returns a copy that JSON can encode, with secrets masked. `parents` are the objects that contain `value`. */
function loggable(value: unknown, parents: readonly object[]): unknown {
  if (typeof value === 'bigint') return String(value)
  if (typeof value !== 'object' || value === null || value instanceof Date) return value
  if (parents.includes(value)) return '[Circular]'
  if (parents.length === maxDepth) return '[Nested]'
  const path = [...parents, value]
  if (Array.isArray(value)) return value.map((item) => loggable(item, path))
  const fields = [...(value instanceof Error ? Object.entries(errorFields(value)) : []), ...Object.entries(value)]
  // In a nested object, `key` is the key of an entry.
  const isSecret = (name: string): boolean => secretFields.has(name) || (name === 'key' && parents.length === 0)
  return Object.fromEntries(fields.map(([name, field]) => [name, isSecret(name) ? '***' : loggable(field, path)]))
}

/** The message and the stack include those of the error's causes. */
function errorFields(error: Error): object {
  const chain = new Set([error])
  for (const { cause } of chain) if (cause instanceof Error) chain.add(cause)
  return {
    type: error.constructor.name,
    message: Array.from(chain, ({ message }) => message).join(': '),
    stack: Array.from(chain, ({ stack }) => stack).join('\ncaused by: '),
    ...(error instanceof AggregateError && { aggregateErrors: error.errors as unknown }),
  }
}

/** Adds the node's id to all subsequent lines. */
export function bindNodeId(log: Loggers, node: string): void {
  for (const component of logComponents) log[component].bindings['node'] = node
}

const colours: Readonly<Record<string, number>> = { trace: 90, debug: 90, info: 32, warn: 33, error: 31, fatal: 31 }
const standardFields: ReadonlySet<string> = new Set(['level', 'time', 'component', 'msg', 'node'])

/**
 * Formats a JSON line for human readers: time, level, component and message, then the other fields as
 * `name=value`.
 */
export function prettyLine(line: string, colour: boolean): string {
  let fields: Record<string, unknown>
  try {
    fields = JSON.parse(line) as Record<string, unknown>
  } catch {
    return readable(line.trimEnd())
  }
  const { level, time, component, msg, err } = fields
  const paint = (code: number, text: string): string => (colour ? `\u001B[${code}m${text}\u001B[0m` : text)
  const hasCode = typeof err === 'object' && err !== null && 'code' in err
  const extras = Object.entries(hasCode ? { code: err.code, ...fields } : fields)
    .filter(([name]) => !standardFields.has(name) && name !== 'err')
    .map(([name, value]) => paint(90, oneLine(`${name}=${typeof value === 'string' ? value : JSON.stringify(value)}`)))
  // The stack is indented, so that a line break in an error's message cannot forge a log line.
  const hasStack = typeof err === 'object' && err !== null && 'stack' in err
  const stack = hasStack ? [`\n${readable(String(err.stack))}`.replaceAll('\n', '\n  ')] : []
  return [
    // Lines without colour usually go to a file, which is read on another day.
    paint(90, colour ? text(time).slice(11, 23) : text(time)),
    paint(colours[text(level)] ?? 0, text(level).toUpperCase().padEnd(5)),
    `${text(component)}:`,
    text(msg),
    ...extras,
    ...stack,
  ].join(' ')
}

function text(value: unknown): string {
  return typeof value === 'string' ? oneLine(value) : ''
}
