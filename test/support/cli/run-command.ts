/** Runs a command in this process, which is far cheaper than starting `bin/skein.js`. */
import type { Call, Command, CommandResult } from '../../../packages/cli/command.ts'
import { commands } from '../../../packages/cli/commands/all-commands.ts'
import { matchCommand, parse } from '../../../packages/cli/parse-arguments.ts'
import { Screen } from '../../../packages/cli/terminal.ts'

const nowhere = { write: () => true }

export async function runCommand(
  words: readonly string[],
  more: Partial<Call> = {},
  table: readonly Command[] = commands,
): Promise<CommandResult | undefined> {
  const found = matchCommand(words, table)
  if (found === undefined) throw new Error(`there is no command ${words.join(' ')}`)
  const { args, options } = parse(found.command, found.rest)
  const call: Partial<Call> = {
    program: 'skein',
    command: found.command,
    args,
    json: false,
    environment: { SKEIN_NODE: 'a node elsewhere' },
    screen: new Screen(nowhere, nowhere, {}),
    stop: new AbortController().signal,
    has: (option) => options.has(option),
    text: (option) => options.get(option)?.at(-1),
    texts: (option) => options.get(option) ?? [],
    ...more,
  }
  return found.command.run(call as Call)
}
