/** Formats the commands that the output of a command suggests, so that they act on what that command has shown. */
import { shellQuote } from '@skein/core/base'
import { optionsOf, type Call } from './command.ts'

interface Changes {
  readonly args?: readonly string[]
  /** Options that replace the given ones: a value, true for a flag, or false to leave the option out. */
  readonly options?: Readonly<Record<string, string | boolean>>
}

/** Returns the command of this call with some changes. It keeps every other option that was given. */
export function repeatedCommand(call: Call, { args = call.args, options = {} }: Changes): string {
  const kept = Object.entries(optionsOf(call.command)).flatMap(([name, { placeholder }]) => {
    if (Object.hasOwn(options, name)) return []
    return call.texts(name).flatMap((text) => optionWords(name, placeholder === undefined || text))
  })
  const all = [...kept, ...Object.entries(options).flatMap(([name, value]) => optionWords(name, value))]
  const isPlain = args.every((word) => !word.startsWith('-'))
  const words = isPlain ? [...args, ...all] : [...all, '--', ...args]
  return [call.program, call.command.name, ...words.map(shellQuote)].join(' ')
}

/** Returns another command, as it must be typed to reach the node of this call. */
export function followUpCommand(call: Call, name: string, words: readonly string[]): string {
  const node = call.texts('node').flatMap((url) => optionWords('node', url))
  return [call.program, ...[...name.split(' '), ...node, ...words].map(shellQuote)].join(' ')
}

function optionWords(name: string, value: string | boolean): string[] {
  if (value === false) return []
  return value === true ? [`--${name}`] : [`--${name}`, value]
}
