/**
 * Every command, in the order of the help page. To add a command, define it in a file in this folder and list it below.
 */
import type { Command } from '../command.ts'
import { activityCommand } from './activity.ts'
import { arbiterCommands } from './arbiter.ts'
import { benchCommand } from '../bench/command.ts'
import { budgetCommands } from './budgets.ts'
import { clusterCommand } from './cluster.ts'
import { completionCommand } from './completion.ts'
import { configCheckCommand } from '../daemon/config-command.ts'
import { conflictCommands } from './conflicts.ts'
import { demoCommands } from './demo.ts'
import { doctorCommand } from './doctor.ts'
import { documentCommands } from './documents.ts'
import { driftCommands } from './drift.ts'
import { entryCommands } from './entries.ts'
import { logCommand } from './log.ts'
import { backupCommands } from './backup.ts'
import { fleetCommands } from './fleet-status.ts'
import { joinTokenCommands } from './join-tokens.ts'
import { exportImportCommands } from './export-import.ts'
import { mcpCommand } from '../daemon/mcp-command.ts'
import { memoryCommands } from './memory.ts'
import { lastWriteWinsCommand, rulesCommand } from './rules.ts'
import { purgeCommand } from './purge.ts'
import { queryCommands } from './queries.ts'
import { signedTokenCommands } from './signed-tokens.ts'
import { taskCommands } from './tasks.ts'
import { tokenCommands } from './tokens.ts'
import { findCommand } from './find.ts'
import { healthCommand } from './health.ts'
import { uiCommand } from './open-console.ts'
import { downCommand, runCommand, upCommand } from '../daemon/commands.ts'
import { undoCommand } from './undo.ts'
import { watchCommand } from './watch.ts'

export const commands: readonly Command[] = [
  upCommand,
  downCommand,
  runCommand,
  uiCommand,
  healthCommand,
  findCommand,
  mcpCommand,
  ...entryCommands,
  logCommand,
  undoCommand,
  ...documentCommands,
  ...queryCommands,
  watchCommand,
  ...taskCommands,
  ...memoryCommands,
  ...budgetCommands,
  activityCommand,
  ...driftCommands,
  ...conflictCommands,
  purgeCommand,
  ...fleetCommands,
  benchCommand,
  ...arbiterCommands,
  rulesCommand,
  lastWriteWinsCommand,
  ...backupCommands,
  ...exportImportCommands,
  ...joinTokenCommands,
  ...tokenCommands,
  ...signedTokenCommands,
  ...demoCommands,
  clusterCommand,
  doctorCommand,
  configCheckCommand,
  completionCommand('skein', () => commands),
]
