/** Entry point of `skein`. */
import type { Command } from './command.ts'
import { programName } from './program-name.ts'
import { runProgram } from './run-program.ts'

/**
 * Commands that scripts and agents run frequently are loaded without the other commands. Loading all commands would add
 * 50 ms to startup, and 27 MB of memory to `skein up` and `skein mcp`, which run for hours.
 */
const frequentCommands: Readonly<Record<string, () => Promise<readonly Command[]>>> = {
  up: async () => [(await import('./daemon/commands.ts')).upCommand],
  mcp: async () => [(await import('./daemon/mcp-command.ts')).mcpCommand],
  watch: async () => [(await import('./commands/watch.ts')).watchCommand],
  log: async () => [(await import('./commands/log.ts')).logCommand],
  tasks: async () => (await import('./commands/tasks.ts')).taskCommands,
  ...Object.fromEntries(
    ['get', 'set', 'del', 'ls', 'incr', 'claim', 'release'].map((name) => [name, loadEntryCommands]),
  ),
}

async function loadEntryCommands(): Promise<readonly Command[]> {
  return (await import('./commands/entries.ts')).entryCommands
}

const [, , first = ''] = process.argv
const commands = Object.hasOwn(frequentCommands, first)
  ? await frequentCommands[first]!()
  : (await import('./commands/all-commands.ts')).commands

await runProgram({
  name: 'skein',
  invocation: programName,
  summary: 'a distributed CRDT replica-sync service for agent fleets',
  commands,
  // In the order of the README.
  introduction: [
    { heading: 'See it work', commands: ['demo'] },
    { heading: 'Run a node on each agent host', commands: ['up', 'down', 'status', 'peers', 'verify', 'ui'] },
    {
      heading: 'Read, write and resolve conflicts',
      commands: ['set', 'get', 'ls', 'query', 'watch', 'conflicts'],
    },
    { heading: 'Stop and undo a rogue agent', commands: ['log', 'revoke', 'undo'] },
    {
      heading: 'Embed a node in an agent',
      text: "import { openNode } from 'skein' // docs/guide/embedding.md installs it",
    },
    { heading: 'Measure convergence lag', commands: ['bench'] },
    { heading: 'Test your agents on a cluster', text: "import { cluster } from 'skein/testing'" },
    { heading: 'Built on it', commands: ['tasks', 'budget', 'drift', 'activity'] },
  ],
})
