/** Help pages. They are generated from the command definitions, so the help cannot diverge from the commands. */
import { sentence } from '@skein/core/common'
import { commonOptions, nodeOptions, optionsOf, usageOf, type Command, type Options } from './command.ts'

/** Width of the name column. A longer name gets a line of its own. */
const usageColumn = 26
/** The same for a list of bare command names. */
const shortNameColumn = 12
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

const title = 'skein: a distributed CRDT replica-sync service for agent fleets'

/** The sections of the introductory help, in the order of the README. A section lists commands, or has a text. */
const introduction: readonly { readonly heading: string; readonly commands?: string[]; readonly text?: string }[] = [
  { heading: 'See it work', commands: ['demo'] },
  { heading: 'Run a node on each agent host', commands: ['up', 'down', 'status', 'peers', 'verify', 'ui'] },
  { heading: 'Read, write and resolve conflicts', commands: ['set', 'get', 'ls', 'query', 'watch', 'conflicts'] },
  { heading: 'Embed a node in an agent', text: "import { openNode } from 'skein'" },
  { heading: 'Measure convergence lag', commands: ['bench'] },
  { heading: 'Test your agents on a cluster', text: "import { cluster } from 'skein/testing'" },
  { heading: 'Built on it', commands: ['tasks', 'budget', 'drift', 'agents', 'init'] },
]

export function introductoryHelp(table: readonly Command[], columns: number, program: string = 'skein'): string {
  const width = Math.min(columns, maxColumns)
  const sections = introduction.flatMap(({ heading, commands = [], text }) => [
    '',
    `${heading}:`,
    ...commands
      .flatMap((name) => table.filter((command) => command.name === name))
      .flatMap(({ name, summary }) => entry(name, summary, width, shortNameColumn)),
    ...(text === undefined ? [] : [`  ${text}`]),
  ])
  return [
    title,
    ...sections,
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
    title,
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

function entry(name: string, description: string, width: number, nameColumn: number = usageColumn): string[] {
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
