/** Every command of `skein-agents`, in the order of the help page. */
import { CommandRejectedError, completionCommand, type Command } from '@skein/cli/program'
import { listCommand, managedAgentCommands } from './commands.ts'
import { controllerCommands } from './controller-commands.ts'
import { customerCommands } from './customer-commands.ts'
import { nodeCommands } from './node-commands.ts'

export const agentsCommands: readonly Command[] = [
  ...nodeCommands,
  ...[listCommand, ...managedAgentCommands, ...controllerCommands, ...customerCommands].map(requiringPlugin),
  completionCommand('skein-agents', () => agentsCommands),
]

/** Explains the error with which a node of `skein up` rejects the operations of the agents plugin. */
function requiringPlugin(command: Command): Command {
  return {
    ...command,
    run: (call) =>
      command.run(call).catch((error: unknown) => {
        if (!(error instanceof CommandRejectedError) || !('operation' in error.details)) throw error
        const hint = `Start it with \`${call.program} up\` instead of \`skein up\`, or choose another node with --node.`
        throw new CommandRejectedError(
          error.code,
          `the node at ${call.client().node} does not serve managed agents`,
          hint,
        )
      }),
  }
}
