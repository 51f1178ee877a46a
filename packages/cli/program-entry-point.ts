/** The entry point `@skein/cli/program`: the parts from which another package builds a command line of its own. */
export {
  CommandRejectedError,
  dirOption,
  integerOption,
  parseIntegerArgument,
  reasonOption,
  rejectDirWithNode,
  UsageError,
  type Call,
  type Command,
  type CommandResult,
  type Options,
  type Tone,
} from './command.ts'
export { activityOptions, activityQuery } from './commands/activity.ts'
export { auditPagesAfter } from './commands/audit.ts'
export { completionCommand } from './commands/completion.ts'
export { applyEntryOperation } from './commands/entries.ts'
export { awaitTaskResult } from './commands/tasks.ts'
export { configPath, readConfig } from './config-flags.ts'
export type { ConfigProblem, ConfigValues } from './config.ts'
export { upCommand } from './daemon/commands.ts'
export { configCheckCommand, settingsReport } from './daemon/config-command.ts'
export { mcpCommand } from './daemon/mcp-command.ts'
export { resolveSettings, type ResolvedSettings } from './daemon/resolve-settings.ts'
export { ifFound, pagesOf, type Client } from './http-client.ts'
export { invocationOf } from './program-name.ts'
export { readTextFile } from './read-files.ts'
export { runProgram } from './run-program.ts'
export { repeatedCommand } from './suggested-commands.ts'
export type { Loggers } from './telemetry/log.ts'
export { agoText, padded } from './terminal.ts'
