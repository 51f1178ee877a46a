/**
 * Names of log components and levels. They are separate from the logger so that parsing settings does not load it.
 */

/** The components that write log lines. Each line has a `component` field. */
export const logComponents = ['node', 'store', 'transport', 'gossip', 'sync', 'http', 'config'] as const
export type LogComponent = (typeof logComponents)[number]

export const logLevels = ['trace', 'debug', 'info', 'warn', 'error', 'fatal', 'silent'] as const
export type LogLevel = (typeof logLevels)[number]

export interface LogLevels {
  readonly all: LogLevel
  readonly components: Readonly<Partial<Record<LogComponent, LogLevel>>>
}
