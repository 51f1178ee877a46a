/** An option that is added to a command or an operation must not depend on a further list that is kept by hand. */
import { execFileSync } from 'node:child_process'
import { writeFile } from 'node:fs/promises'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { agentsCommands } from '../../packages/agents/cli/all-commands.ts'
import { agentsPlugin } from '../../packages/agents/plugin.ts'
import { optionsOf, toErrorReport, type Command } from '../../packages/cli/command.ts'
import { commands } from '../../packages/cli/commands/all-commands.ts'
import { defaultPlugins } from '../../packages/cli/daemon/plugins.ts'
import { Client } from '../../packages/cli/http-client.ts'
import { matchCommand, parse } from '../../packages/cli/parse-arguments.ts'
import { repeatedCommand } from '../../packages/cli/suggested-commands.ts'
import { Screen } from '../../packages/cli/terminal.ts'
import { openNode } from '../../src/index.ts'
import { argumentLocations } from '../../src/service/http/request-mapping.ts'
import { runCommand } from '../support/cli/run-command.ts'
import { operations } from '../support/daemon-routes.ts'
import { serveNode, temporaryDir } from '../support/service/http/server.test-kit.ts'

const registries = { skein: commands, 'skein-agents': agentsCommands }
const all = Object.entries(registries).flatMap(([program, table]) =>
  table.map((command) => ({ program, command, title: `${program} ${command.name}` })),
)

/**
 * For each command that has a preview or suggests itself: its arguments, and the options with which the suggestion
 * differs. Without those, it must suggest no repetition.
 */
const previews: Readonly<Record<string, { readonly words: string; readonly changes?: readonly string[] }>> = {
  'skein undo': {
    words: 'shop --by rogue --by other --since 10m --prefix -o --amount n --split --timeout 1s',
    changes: ['since', 'yes'],
  },
  'skein log': { words: 'shop --since 10m --prefix -o', changes: ['by'] },
  'skein ls': { words: 'shop order* --limit 3 --local', changes: [] },
  'skein budget reclaim': { words: 'shop' },
  'skein conflicts resolve': { words: '--all --keep-last' },
  'skein drift pause': { words: 'shop absent --reason incident' },
  'skein peers evict': { words: 'absent' },
  'skein peers forget': { words: 'absent' },
  'skein purge': { words: 'shop --prefix -o --dry-run' },
  'skein spaces delete': { words: 'shop' },
  'skein spaces rules': { words: 'shop DIR/rules.json --dry-run' },
  'skein tasks release': { words: 'shop refund/9 --from 6dedb4efc6684685' },
  'skein-agents apply': {
    words: 'DIR/bea.yaml --space eu --now --reason more --dry-run',
    changes: ['dry-run', 'fingerprint'],
  },
  'skein-agents delete': { words: 'ada --space eu --reason gone', changes: ['yes'] },
}

/** Splits a command line as the shell does, without its program. */
const wordsOf = (line: string): string[] =>
  execFileSync('sh', ['-c', `printf '%s\\0' ${line}`], { encoding: 'utf8' })
    .split('\0')
    .slice(1, -1)

const parsed = (command: Command, words: readonly string[]) =>
  parse(command, matchCommand(words, [command])?.rest ?? [])

const stack = new AsyncDisposableStack()
let dir: string
let client: Client

beforeAll(async () => {
  const folder = stack.use(await temporaryDir())
  const it = stack.use(await serveNode(await openNode({ memory: true, plugins: [...defaultPlugins(), agentsPlugin] })))
  ;({ dir } = folder)
  client = new Client({ node: it.server.url, token: undefined, agent: 'eve' })
  await it.node.space('shop').as({ agent: 'rogue' }).record('-o/1').set({ n: 1 })
  await writeFile(folder.path('rules.json'), '[]')
  await writeFile(folder.path('bea.yaml'), 'agent: bea\ntenant: acme\nplan: pro\n')
  await writeFile(
    folder.path('ada.yaml'),
    'plan: pro\nruntime: { image: a }\n---\nagent: ada\ntenant: acme\nplan: pro\n',
  )
  await runCommand(['apply', folder.path('ada.yaml'), '--space', 'eu'], { client: () => client }, agentsCommands)
})
afterAll(() => stack.disposeAsync())

test('every command that can be confirmed has its preview tested', () => {
  const confirmable = all.filter(({ command: { options = {} } }) => 'yes' in options || 'dry-run' in options)
  expect(confirmable.map(({ title }) => title).filter((title) => !(title in previews))).toEqual([])
})

test.for(Object.entries(previews))(
  'a repetition that %s suggests keeps every option, also a new one',
  async ([title, { words, changes }], { skip }) => {
    skip(process.platform === 'win32', 'the test splits commands with a POSIX shell')
    const { program, command: declared } = all.find((each) => each.title === title) as (typeof all)[number]
    const command = { ...declared, options: { ...declared.options, skip: { placeholder: 'PREFIX', help: '' } } }
    const typed = `${command.name} ${words}`.split(' ').map((word) => word.replace('DIR', dir))
    typed.push('--skip', "it's $HOME", '--node', 'unix:/a b')
    const lines: string[] = []
    const output = { write: (line: string) => lines.push(line) > 0 }
    const result = await runCommand(typed, { program, client: () => client, screen: new Screen(output, output, {}) }, [
      command,
    ]).catch((error: unknown) => {
      const report = toErrorReport(error)
      if (report === undefined) throw error
      return { text: report.message, note: report.hint }
    })
    lines.push(typeof result?.text === 'string' ? result.text : '', result?.note ?? '')
    const suggested = lines.join('\n').match(new RegExp(`${title} .*`, 'g')) ?? []
    const unchanged = (line: readonly string[]) =>
      [...parsed(command, line).options].filter(([name]) => changes?.includes(name) !== true)
    expect(suggested.map((line) => new Map(unchanged(wordsOf(line))))).toEqual(
      changes ? [new Map(unchanged(typed))] : [],
    )
  },
)

test('every command can be repeated with all its arguments and options', async ({ skip }) => {
  skip(process.platform === 'win32', 'the test splits commands with a POSIX shell')
  for (const { program, command: declared, title } of all) {
    const options = Object.entries(optionsOf(declared)).flatMap(([name, { placeholder, repeatable }]) =>
      placeholder === undefined ? [`--${name}`] : [`--${name}=--a 'b'`, ...(repeatable ? [`--${name}=`] : [])],
    )
    const typed = [
      ...declared.name.split(' '),
      ...options,
      '--',
      ...(declared.args ?? []).map(({ name }) => `-${name} *`),
    ]
    const command: Command = { ...declared, run: async (call) => ({ data: null, text: repeatedCommand(call, {}) }) }
    const line = (await runCommand(typed, { program }, [command]))?.text as string
    expect(parsed(command, wordsOf(line)), title).toEqual(parsed(command, typed))
  }
})

test('a request with fields in its body has only the settings that all requests share in its query', () => {
  const shared = ['space', 'after', 'basedOn', 'durability', 'force', 'local', 'timeoutMs', 'ttlMs', 'type', 'wait']
  const strays = operations
    .filter(({ http, body }) => http !== undefined && Array.isArray(body))
    .flatMap((operation) =>
      argumentLocations(operation)
        .filter((location) => location.in === 'query' && !shared.includes(location.argument))
        .map(({ argument }) => `${argument} is missing from the body of ${operation.http}`),
    )
  expect(strays).toEqual([])
})
