/** Help pages. They are generated from the command definitions, so the help cannot diverge from the commands. */
import { sentence } from '@skein/core/common'
import { commonOptions, nodeOptions, optionsOf, usageOf, type Command, type Options } from './command.ts'

/** Width of the name column. A longer name gets a line of its own. */
const nameColumn = 26
const maxColumns = 100

/**
 * Renders the help page of a command. `program` is how the user invoked the CLI, so that examples can be copied as
 * printed.
 */
export function helpFor(
  command: Command,
  columns: number,
  program: string = 'skein',
  subcommands: readonly Command[] = [],
): string {
  const width = Math.min(columns, maxColumns)
  const options = optionLines(optionsOf(command), width)
  return [
    usageOf(command),
    '',
    ...wrapText(sentence(command.summary), width),
    ...(command.description === undefined ? [] : ['', ...wrapText(command.description, width)]),
    ...(options.length === 0 ? [] : ['', 'Options:', ...options]),
    ...(subcommands.length === 0
      ? []
      : ['', 'See also:', ...subcommands.flatMap((subcommand) => commandLines(subcommand, width))]),
    '',
    command.examples.length === 1 ? 'Example:' : 'Examples:',
    ...command.examples.map((example) => `  ${example.replace(/^skein /, () => `${program} `)}`),
  ].join('\n')
}

/** The commands listed in the introductory help. */
const starterCommands = [
  'init',
  'issue',
  'assignments',
  'apply',
  'agents',
  'tasks',
  'budget',
  'set',
  'get',
  'ui',
  'health',
  'demo',
]

export function introductoryHelp(table: readonly Command[], columns: number, program: string = 'skein'): string {
  const width = Math.min(columns, maxColumns)
  const starters = starterCommands.flatMap((name) => table.filter((command) => command.name === name))
  return [
    'skein: replicated state for agent fleets',
    '',
    ...starters.flatMap((command) => commandLines(command, width)),
    '',
    ...wrapText(
      `\`${program} help all\` lists all ${table.length} commands, and \`${program} COMMAND --help\` explains one, with an example.`,
      width,
    ),
  ].join('\n')
}

export function helpForAll(table: readonly Command[], columns: number, program: string = 'skein'): string {
  const width = Math.min(columns, maxColumns)
  return [
    'skein: replicated state for agent fleets',
    '',
    ...table.flatMap((command) => commandLines(command, width)),
    '',
    'Options of every command that calls a node:',
    ...optionLines({ ...nodeOptions, ...commonOptions }, width),
    '',
    ...wrapText(
      `A token comes from SKEIN_TOKEN. \`${program} COMMAND --help\` explains a command, with an example.`,
      width,
    ),
    'Exit codes: 0 success; 1 negative result; 2 invalid usage; 3 node unreachable.',
  ].join('\n')
}

function commandLines(command: Command, width: number): string[] {
  return entry(usageOf(command).replace('skein ', ''), command.summary, width)
}

function optionLines(options: Options, width: number): string[] {
  return Object.entries(options).flatMap(([name, { placeholder, help }]) =>
    entry(`--${name}${placeholder === undefined ? '' : ` ${placeholder}`}`, help, width),
  )
}

function entry(name: string, description: string, width: number): string[] {
  const indent = ' '.repeat(nameColumn + 2)
  const [first = '', ...more] = wrapText(description, Math.max(20, width - nameColumn - 2))
  const rest = more.map((line) => indent + line)
  if (name.length > nameColumn - 2) return [`  ${name}`, indent + first, ...rest]
  return [`  ${name.padEnd(nameColumn)}${first}`, ...rest]
}

export function wrapText(text: string, width: number): string[] {
  const lines: string[] = []
  let line = ''
  for (const word of text.split(' ')) {
    if (line !== '' && line.length + 1 + word.length > width) {
      lines.push(line)
      line = word
    } else line = line === '' ? word : `${line} ${word}`
  }
  return [...lines, line]
}
