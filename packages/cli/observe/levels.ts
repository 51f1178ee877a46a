/**
 * Names of log components and levels. They are separate from the logger so that parsing settings does not load pino.
 */

/** The components that write log lines. Each line names one as its `part`. */
export const logParts = ['node', 'store', 'transport', 'gossip', 'sync', 'http', 'config'] as const
export type LogPart = (typeof logParts)[number]

export const logLevels = ['trace', 'debug', 'info', 'warn', 'error', 'fatal', 'silent'] as const
export type LogLevel = (typeof logLevels)[number]

export interface LogLevels {
  readonly all: LogLevel
  readonly parts: Readonly<Partial<Record<LogPart, LogLevel>>>
}
