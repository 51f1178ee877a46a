/** Text from agents and peers cannot control the terminal of its reader, and reaches a pipe unchanged. */
import { expect, test, vi } from 'vitest'
import { runDemo } from './demo/demo-harness.ts'
import type { Client } from './http-client.ts'
import type { Call } from './command.ts'
import { watchCommand } from './commands/watch.ts'
import { Screen } from './terminal.ts'

const evil = 'a\u001B]52;c;eA==\u0007\u009B2J\u001B[31m\r\nb'
const harmless = 'a\\u001b]52;c;eA==\\u0007\\u009b2J\\u001b[31m\\u000d\nb'

/** Returns what was written to stdout and stderr. */
function written(isTTY: boolean, use: (screen: Screen) => void): readonly [out: string, errors: string] {
  let [out, errors] = ['', '']
  use(
    new Screen(
      { isTTY, columns: 200, write: (text) => (out += text) },
      { isTTY, columns: 200, write: (text) => (errors += text) },
      {},
    ),
  )
  return [out, errors]
}

test('control characters are escaped on a terminal, except our own colours; a pipe gets the original text', () => {
  const print = (screen: Screen): void => {
    screen.line(`${screen.paint('bad', 'x')} ${evil}`)
    screen.warn(evil)
  }
  expect(written(true, print)).toEqual([`\u001B[31mx\u001B[0m ${harmless}\n`, `${harmless}\n`])
  expect(written(false, print)).toEqual([`x ${evil}\n`, `${evil}\n`])
  expect(written(true, (screen) => screen.progress(evil))[1]).toBe(harmless.replace('\n', '\\u000a'))
  // Escaping does not change the value of JSON.
  const [json] = written(true, (screen) => screen.line(JSON.stringify({ evil })))
  expect(json).not.toContain('\u009B')
  expect(JSON.parse(json)).toEqual({ evil })
})

function gridAt(columns: number, rows: readonly (readonly string[])[]): string[] {
  const output = { isTTY: true, columns, write: () => true }
  return new Screen(output, output, { NO_COLOR: '1' }).grid(['key', 'value', 'by'], rows)
}

test('wide characters take two columns, and combining marks none', () => {
  const keys = ['注文', '👩‍💻', '🇩🇪', '❤️', 'e\u0301']
  const rows = keys.map((key) => [key, 'v', 'b'])
  expect(gridAt(80, rows)).toEqual([
    'KEY   VALUE  BY',
    '注文  v      b',
    '👩‍💻    v      b',
    '🇩🇪    v      b',
    '❤️    v      b',
    'e\u0301     v      b',
  ])
})

test('a long cell is truncated, and the columns after it stay visible', () => {
  const rows = [
    ['a', 'x'.repeat(200), 'ada'],
    ['b', '注'.repeat(100), 'bob'],
    ['c', 'short', 'cy'],
  ]
  expect(gridAt(40, rows)).toEqual([
    `KEY  VALUE${' '.repeat(25)}  BY`,
    `a    ${'x'.repeat(29)}…  ada`,
    `b    ${'注'.repeat(14)}…   bob`,
    `c    short${' '.repeat(25)}  cy`,
  ])
})

test('a table may have hundreds of thousands of rows', () => {
  const rows = Array.from({ length: 200_000 }, (_, at) => [String(at)])
  const [out] = written(true, (screen) => screen.table({ columns: ['n'], rows, none: '' }))
  expect(out.split('\n')).toHaveLength(200_002)
})

test('`watch` prints one line for each change, even if a key or reason contains line breaks', async () => {
  const change = { kind: 'change', key: evil, type: 'record', agent: evil, reason: evil, at: 0, local: true }
  const connected = { space: () => ({ watch: () => [change] }), [Symbol.asyncDispose]: () => Promise.resolve() }
  const client = { call: () => Promise.resolve(), connect: () => Promise.resolve(connected) }
  for (const isTTY of [true, false]) {
    let out = ''
    const screen = new Screen({ isTTY, write: (text) => (out += text) }, { write: () => true }, { NO_COLOR: '1' })
    const text = (option: string): string | undefined => (option === 'count' ? '1' : undefined)
    const call: Partial<Call> = {
      args: ['s'],
      json: false,
      screen,
      text,
      has: () => false,
      texts: () => [],
      client: () => client as unknown as Client,
    }
    await watchCommand.run(call as Call)
    const all = harmless.replace('\n', '\\u000a')
    expect(out).toBe(`1970-01-01T00:00:00.000Z  ${all}  record, by ${all}, ${all}\n`)
  }
})

test('on a terminal, the nodes of a demo run until Ctrl-C', async () => {
  const ctrlC = new AbortController()
  let out = ''
  const screen = new Screen({ isTTY: true, write: (text) => (out += text) }, { write: () => true }, { NO_COLOR: '1' })
  const call: Partial<Call> = { json: false, screen, stop: ctrlC.signal, has: () => true }
  const over = runDemo(call as Call, async () => ({ ok: true }))
  await vi.waitFor(() => expect(out).toContain('Ctrl-C stops them.'), 60_000)
  const [url = ''] = /http:\S+/.exec(out) ?? []
  expect(await (await fetch(url)).text()).toContain('<title>Skein</title>')
  ctrlC.abort()
  expect(await over).toMatchObject({ ok: true })
  await expect(fetch(url)).rejects.toThrow()
})
