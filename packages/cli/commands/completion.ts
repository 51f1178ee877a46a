/** `skein completion`: shell completion, derived from the command table. */
import type { RootCommand } from '@bomb.sh/tab'
import { UsageError, optionsOf, type Command } from '../command.ts'
import { matchCommand } from '../parse-arguments.ts'

const shells = ['bash', 'zsh', 'fish', 'powershell']

/** The response that tells the completion script to offer file names. */
const offerFiles = ':0'

/** `table` is a function, because the table contains this command. */
export function completionCommand(program: string, table: () => readonly Command[]): Command {
  return {
    name: 'completion',
    summary: 'print a script that completes commands and options in your shell',
    description: `SHELL is one of ${shells.join(', ')}. Load the script in the shell's startup file, as in \`source <(${program} completion bash)\`. For fish, save it as ~/.config/fish/completions/${program}.fish. Bash needs the package bash-completion. The script needs \`${program}\` on the PATH, and calls it with the WORDS typed so far.`,
    args: [{ name: 'SHELL' }, { name: 'WORDS', optional: true, repeatable: true }],
    examples: [`${program} completion bash`, `${program} completion zsh`],
    local: true,
    async run({ args: [shell = '', ...words], screen }) {
      const { RootCommand } = await import('@bomb.sh/tab')
      const root = new RootCommand()
      if (shell === 'complete') {
        // On each Tab, the script runs `skein completion complete -- WORDS`.
        if (expectsPath(words, table())) screen.line(offerFiles)
        else withCommands(root, table()).parse(words)
        return undefined
      }
      if (!shells.includes(shell)) throw new UsageError(`SHELL must be one of ${shells.join(', ')}, not ${shell}`)
      root.setup(program, `${program} completion`, shell)
      // The library's script for bash lacks the fallback to file names.
      if (shell === 'bash') screen.line(`compopt -o default ${program}`)
      return undefined
    },
  }
}

function withCommands(root: RootCommand, table: readonly Command[]): RootCommand {
  // Two commands may use the same option name, one as a flag and one with a value.
  root.optionLookupMode = 'local'
  for (const command of table) {
    const names = command.name.split(' ')
    for (let count = 1; count < names.length; count++) {
      const group = names.slice(0, count).join(' ')
      if (!root.commands.has(group)) root.command(group, '')
    }
    const completed = root.command(command.name, command.summary)
    for (const [name, { placeholder, help }] of Object.entries(optionsOf(command))) {
      const choices = placeholder?.includes('|') === true ? placeholder.split('|') : []
      if (placeholder === undefined) completed.option(name, help)
      else completed.option(name, help, (offer) => choices.forEach((choice) => offer(choice, '')))
    }
  }
  return root
}

/** Whether the last word, which is being typed, is the value of an option or an argument that names a file. */
function expectsPath(words: readonly string[], table: readonly Command[]): boolean {
  const match = matchCommand(words.slice(0, -1), table)
  if (match === undefined || words.at(-1)?.startsWith('-') === true) return false
  const { command, rest } = match
  const previous = rest.at(-1) ?? ''
  const placeholder = previous.startsWith('--') ? optionsOf(command)[previous.slice(2)]?.placeholder : undefined
  if (placeholder !== undefined) return isPath(placeholder)
  const hasSubcommands = table.some(({ name }) => name.startsWith(`${command.name} `))
  return !(hasSubcommands && rest.length === 0) && (command.args ?? []).some(({ name }) => isPath(name))
}

function isPath(placeholder: string): boolean {
  return /^(?:FILE|DIR|PATH)S?$/.test(placeholder)
}
