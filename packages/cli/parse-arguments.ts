/**
 * Parses a command line against a command's options and arguments. Unlike `util.parseArgs`, it treats `-5` as a number,
 * and suggests a similar name for an unknown option.
 */
import { didYouMean } from '@skein/core/base'
import { UsageError, optionsOf, type Command, type Options } from './command.ts'

export interface ParsedArguments {
  readonly args: readonly string[]
  readonly options: ReadonlyMap<string, readonly string[]>
}

/**
 * Finds the command with the longest name that `words` begins with. Options may precede the name or appear between its
 * words.
 */
export function matchCommand(
  words: readonly string[],
  table: readonly Command[],
): { readonly command: Command; readonly rest: readonly string[] } | undefined {
  let best: { command: Command; rest: readonly string[] } | undefined
  for (const command of table) {
    const name = command.name.split(' ')
    if (best !== undefined && name.length <= best.command.name.split(' ').length) continue
    const options = optionsOf(command)
    const afterListVerb = command.acceptsListVerb && withoutName(words, [...name, 'list'], options)
    const rest = afterListVerb ?? withoutName(words, name, options)
    if (rest !== undefined) best = { command, rest }
  }
  return best
}

function withoutName(words: readonly string[], name: readonly string[], options: Options): string[] | undefined {
  const rest: string[] = []
  let at = 0
  for (let next = 0; next < name.length; at++) {
    const word = words[at]
    if (word === name[next] || (next > 0 && isListVerb(word) && isListVerb(name[next]))) next++
    else if (word?.startsWith('-') !== true) return undefined
    else {
      rest.push(word)
      // Skip the option's value as well, so that it is not mistaken for a word of the command's name.
      if (takesValue(word, options)) rest.push(...words.slice(++at, at + 1))
    }
  }
  return [...rest, ...words.slice(at)]
}

/** A subcommand that lists has both spellings, or the other one would be taken for the name of a space. */
const isListVerb = (word: string | undefined): boolean => word === 'ls' || word === 'list'

function takesValue(word: string, options: Options): boolean {
  const name = word.slice(2)
  return Object.hasOwn(options, name) && options[name]?.placeholder !== undefined
}

export function parse(command: Command, words: readonly string[]): ParsedArguments {
  const definitions = optionsOf(command)
  const options = new Map<string, string[]>()
  const args: string[] = []
  for (let at = 0; at < words.length; at++) {
    const word = words[at] as string
    if (word === '--') {
      args.push(...words.slice(at + 1))
      break
    }
    if (word === '-h') options.set('help', [''])
    else if (word.startsWith('--')) {
      const [, name = '', inline] = /^--([^=]*)(?:=([\s\S]*))?$/.exec(word) ?? []
      const option = Object.hasOwn(definitions, name) ? definitions[name] : undefined
      if (option === undefined) {
        throw new UsageError(`unknown option --${name}.${didYouMean(name, Object.keys(definitions), '--')}`)
      }
      if (option.placeholder === undefined) {
        if (inline !== undefined) throw new UsageError(`--${name} takes no value`)
        options.set(name, [''])
        continue
      }
      const value = inline ?? words[++at]
      if (value === undefined) throw new UsageError(`--${name} requires a value: --${name} ${option.placeholder}`)
      const before = options.get(name)
      if (before !== undefined && option.repeatable !== true) throw new UsageError(`--${name} must not be repeated`)
      options.set(name, [...(before ?? []), value])
    } else if (/^-[^\d ]/.test(word)) throw new UsageError(`unknown option ${word}; options begin with --`)
    else args.push(word)
  }
  if (!options.has('help')) checkCount(command, args)
  return { args, options }
}

function checkCount(command: Command, args: readonly string[]): void {
  const expected = command.args ?? []
  const missing = expected.filter(({ optional }) => optional !== true)[args.length]
  if (missing !== undefined) throw new UsageError(`${missing.name} is missing`)
  if (expected.at(-1)?.repeatable !== true && args.length > expected.length) {
    throw new UsageError(`unexpected argument ${args[expected.length] ?? ''}`)
  }
}
