import { describe, expect, test } from 'vitest'
import { sizeText } from '@skein/core/base'
import { oneLine, durationText } from '../../src/base/text/format.ts'
import { UsageError, parseValue, type Command } from './command.ts'
import { commands } from './commands/all-commands.ts'
import { helpFor, helpForAll } from './help.ts'
import { matchCommand, parse } from './parse-arguments.ts'
import { Screen, agoText } from './terminal.ts'

const program = { name: 'skein', invocation: 'skein', summary: 'a service', commands, introduction: [] }

const command: Command = {
  name: 'try',
  summary: 'try',
  args: [{ name: 'ONE' }, { name: 'MORE', optional: true, repeatable: true }],
  options: {
    value: { placeholder: 'VALUE', help: '' },
    each: { placeholder: 'X', repeatable: true, help: '' },
    flag: { help: '' },
  },
  examples: ['skein try it'],
  run: () => Promise.resolve(undefined),
}

describe('the arguments and options of a command line', () => {
  const cases: readonly [
    words: string,
    args: readonly string[],
    options: Readonly<Record<string, readonly string[]>>,
  ][] = [
    ['a', ['a'], {}],
    ['a -5 -0.5', ['a', '-5', '-0.5'], {}],
    ['--value=x=y a', ['a'], { value: ['x=y'] }],
    ['--value= a', ['a'], { value: [''] }],
    ['--value --flag a', ['a'], { value: ['--flag'] }],
    ['a --each 1 --flag --each 2', ['a'], { each: ['1', '2'], flag: [''] }],
    ['--flag -- --value -h', ['--value', '-h'], { flag: [''] }],
    ['-h', [], { help: [''] }],
  ]

  test.each(cases)('%s', (words, args, options) => {
    const parsed = parse(command, words.split(' '))
    expect(parsed.args).toEqual(args)
    expect(Object.fromEntries(parsed.options)).toEqual(options)
  })

  test.each(['', 'a --flag=x', 'a --value', 'a --value 1 --value 2', 'a --fl', 'a -f', 'a --constructor'])(
    '`%s` is rejected',
    (words) => {
      expect(() => parse(command, words.split(' ').filter(Boolean))).toThrow(UsageError)
    },
  )

  test.each([
    ['conflicts list', 'conflicts ls', []],
    ['conflicts list board', 'conflicts ls', ['board']],
    ['conflicts ls list', 'conflicts ls', ['list']],
    ['tasks list', 'tasks', []],
    ['tasks --json ls board', 'tasks', ['--json', 'board']],
    ['tasks ls list', 'tasks', ['list']],
    ['tasks show list t-1', 'tasks show', ['list', 't-1']],
    ['activity list', 'activity', []],
    ['budget list', 'budget', []],
    ['drift list board', 'drift', ['board']],
    ['indexes list board', 'indexes', ['board']],
    ['spaces list', 'spaces', []],
    ['get list key', 'get', ['list', 'key']],
    ['peers list', 'peers ls', []],
    ['key agent ls', 'key agent list', []],
  ])('`%s` is `%s`', (line, name, rest) => {
    expect(matchCommand(line.split(' '), commands)).toMatchObject({ command: { name }, rest })
  })

  test('the longest command name wins, and options may precede it', () => {
    expect(matchCommand(['peers', 'ls', '--json'], commands)?.command.name).toBe('peers ls')
    expect(matchCommand(['--json', 'key', 'agent', 'new', 'x'], commands)).toMatchObject({
      command: { name: 'key agent new' },
      rest: ['--json', 'x'],
    })
    expect(matchCommand(['--agent', 'get', 'conflicts', '--severity', 'low', 'ls', 's'], commands)).toMatchObject({
      command: { name: 'conflicts ls' },
      rest: ['--agent', 'get', '--severity', 'low', 's'],
    })
    expect(matchCommand(['--node', 'status'], commands)).toBeUndefined()
    expect(matchCommand(['peers'], commands)?.command.name).toBe('peers')
    expect(matchCommand(['key'], commands)).toBeUndefined()
  })
})

test('a value is read as JSON or as text, and integers beyond the exact range are text', () => {
  const inputs = ['5', 'five', '"5"', '[1, "a"]', '1234567890123456789', '{"id": 1234567890123456789}', '1.10']
  expect(inputs.map(parseValue)).toEqual([
    5,
    'five',
    '5',
    [1, 'a'],
    '1234567890123456789',
    { id: '1234567890123456789' },
    1.1,
  ])
})

describe('the table of commands', () => {
  test('names are unique, and each example calls its own command', () => {
    expect(new Set(commands.map(({ name }) => name)).size).toBe(commands.length)
    for (const { name, examples } of commands) {
      expect(examples.length).toBeGreaterThan(0)
      for (const example of examples) expect(example).toContain(`skein ${name}`)
    }
  })

  test('help fits the given width', () => {
    for (const listed of commands) {
      for (const line of helpFor(program, listed, 80).split('\n')) {
        if (!line.startsWith('  skein ')) expect(line.length).toBeLessThanOrEqual(80)
      }
    }
    for (const line of helpForAll(program, 80).split('\n')) expect(line.length).toBeLessThanOrEqual(80)
  })
})

describe('the screen', () => {
  function written(isTTY: boolean, columns: number, use: (screen: Screen) => void): string {
    let text = ''
    use(new Screen({ write: (more) => (text += more), isTTY, columns }, { write: () => true }, { NO_COLOR: '1' }))
    return text
  }
  const table = {
    columns: ['key', 'value'],
    rows: [
      ['a', 'one'],
      ['longer', '\u001B[2J\u202Ezwei'],
    ],
    none: 'nothing',
  }

  test('a table has aligned columns that fit the terminal, and tab-separated cells in a pipe', () => {
    expect(written(true, 80, (screen) => screen.table(table))).toBe(
      'KEY     VALUE\na       one\nlonger  \\u001b[2J\\u202ezwei\n',
    )
    expect(written(true, 0, (screen) => screen.table(table))).toBe(written(true, 80, (screen) => screen.table(table)))
    expect(written(true, 11, (screen) => screen.table(table))).toBe('KEY     VA…\na       one\nlonger  \\u…\n')
    expect(written(false, 11, (screen) => screen.table(table))).toBe('a\tone\nlonger\t\\u001b[2J\\u202ezwei\n')
    expect(written(true, 80, (screen) => screen.table({ ...table, rows: [] }))).toBe('nothing\n')
  })

  test('sizes and times are printed in readable units', () => {
    expect([0, 1023, 1024, 10 * 2 ** 20, 3 * 2 ** 50].map(sizeText)).toEqual([
      '0 B',
      '1023 B',
      '1.0 KiB',
      '10.0 MiB',
      '3072 TiB',
    ])
    expect([5, 1500, 90_000, 14_399_900, 3e8].map(durationText)).toEqual(['5 ms', '1.5 s', '2 min', '4 h', '3 d'])
    expect([-41_612, 5, 90_000].map(agoText)).toEqual(['now', 'now', '2 min ago'])
    expect(oneLine('a\nb\tc')).toBe('a\\u000ab\\u0009c')
  })
})

test('a value that overflows a number is a string, and an error inside JSON', () => {
  expect(parseValue('123e456')).toBe('123e456')
  expect(() => parseValue('{"size": [1e999]}')).toThrow('must be finite')
})
