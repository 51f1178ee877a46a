/** Entry point of `skein-agents`. */
import { invocationOf, runProgram } from '@skein/cli/program'
import { agentsCommands } from './cli/all-commands.ts'

await runProgram({
  name: 'skein-agents',
  invocation: invocationOf('skein-agents'),
  summary: 'runs agents from manifests and subscriptions on a Skein fleet',
  commands: agentsCommands,
  introduction: [
    { heading: 'Run a node with a controller', commands: ['up'] },
    { heading: 'Declare agents', commands: ['apply', 'list', 'why', 'logs'] },
    { heading: 'Override a manifest', commands: ['stop', 'start', 'rollback', 'delete'] },
    { heading: 'Sell agents', commands: ['customers', 'reconcile'] },
    { heading: 'Everything else, on the same node', text: `${invocationOf('skein')} help` },
  ],
})
