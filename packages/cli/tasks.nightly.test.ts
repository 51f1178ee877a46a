/** The task commands, run as an operator or an agent would run them. */
import { afterAll, beforeAll, expect, test } from 'vitest'
import { temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { daemon, skein, type Daemon, type CliResult } from '../../test/support/cli/cli.test-kit.ts'
import { Client } from './http-client.ts'
import type { Call } from './command.ts'
import { taskCommands } from './commands/tasks.ts'
import { matchCommand, parse } from './parse-arguments.ts'

let folder: Awaited<ReturnType<typeof temporaryDir>>
let node: Daemon
/** The commands that these tests have run. */
const ran = new Set<string>()

beforeAll(async () => {
  folder = await temporaryDir()
  node = await daemon(['--dir', folder.path('data')])
})

afterAll(async () => {
  await node.stop()
  await folder[Symbol.asyncDispose]()
})

function run(words: readonly string[]): Promise<CliResult> {
  ran.add(matchCommand(words, taskCommands)?.command.name ?? '')
  return skein(words, { environment: { SKEIN_NODE: node.ready.http } })
}

async function output(words: readonly string[]): Promise<string> {
  const { code, out, err } = await run(words)
  expect({ code, err }).toEqual({ code: 0, err: '' })
  return out
}

async function post(path: string, body: object): Promise<unknown> {
  const headers = { 'content-type': 'application/json' }
  return (await fetch(node.ready.http + path, { method: 'POST', headers, body: JSON.stringify(body) })).json()
}

async function json(words: readonly string[]): Promise<unknown> {
  return JSON.parse(await output([...words, '--json']))
}

const worker = ['--agent', 'agent-7'] as const
const next = async (): Promise<string> => {
  const taken = (await json(['tasks', 'next', 'fleet', 'review', '--wait', '20s', ...worker])) as { attempt: string }
  return taken.attempt
}

test('a task is added, taken, renewed and finished, and blocks a dependent task until then', async () => {
  const add = ['tasks', 'add', 'fleet', 'review/40', '{"pr":40}', '--priority', '1']
  expect(await output(add)).toBe('added\n')
  expect(await output(add)).toBe('already exists with the same input\n')
  await output(['tasks', 'add', 'fleet', 'report/7', '--after', 'review/40'])
  expect(await output(['tasks', 'fleet'])).toBe(
    'report/7\tblocked\tBlocked by review/40.\t\nreview/40\tready\tReady for a worker.\t\n',
  )
  const attempt = await next()
  expect(await run(['tasks', 'next', 'fleet', 'review', 'report'])).toEqual({
    code: 1,
    out: 'no task is ready\n',
    err: '',
  })
  expect(await output(['tasks', 'heartbeat', 'fleet', 'review/40', attempt, '--note', 'read 3 files'])).toBe(
    'lease renewed\n',
  )
  expect(await output(['tasks', 'show', 'fleet', 'review/40'])).toMatch(
    /^review\/40: running\.\nagent-7 is running attempt 1\.\n[^]*\n {2}\S+ {2}agent-7 {2}running {2}read 3 files {2}\S+\n$/,
  )
  const finish = ['tasks', 'finish', 'fleet', 'review/40', attempt]
  expect((await run([...finish, 'merge', '--error', 'no access'])).code).toBe(2)
  expect(await output([...finish, 'merge'])).toBe('finished\n')
  expect((await run([...finish, '--error', 'no access'])).err).toMatch(/^stale_fence: /)
  expect(await json(['tasks', 'show', 'fleet', 'review/40'])).toMatchObject({ state: 'done', result: 'merge' })
  expect(await json(['tasks', 'fleet', '--state', 'ready'])).toMatchObject({ tasks: [{ id: 'report/7' }] })
  expect(await json(['tasks', 'fleet', '--by', 'agent-7'])).toMatchObject({ tasks: [{ id: 'review/40' }] })
  expect(await output(['tasks', 'fleet', '--kind', 'effect'])).toBe('')
})

test('a failed task is escalated, and can be retried or cancelled', async () => {
  await output(['tasks', 'add', 'fleet', 'review/43', '43', '--attempts', '1'])
  const fail = async (): Promise<string> => {
    await output(['tasks', 'finish', 'fleet', 'review/43', await next(), '--error', 'no access'])
    const task = await output(['tasks', 'show', 'fleet', 'review/43'])
    expect(task).toMatch(
      /failed: no access .*\nNext:\n {2}\S+ tasks decide fleet review\/43 retry {2}if the cause has been fixed: .*\n {2}\S+ .* drop .*\n$/,
    )
    return /^conflict +(\S+)/m.exec(task)?.[1] ?? ''
  }
  const shown = await skein(['conflicts', 'show', await fail()], { environment: { SKEIN_NODE: node.ready.http } })
  expect(shown.out).toMatch(/^conflict \S+ in fleet, medium, open, .*\nreview\/43: All attempts failed\./)
  expect(shown.out).toMatch(/ tasks decide fleet review\/43 retry\|drop --reason '…'\n$/)
  expect(await output(['tasks', 'decide', 'fleet', 'review/43', 'retry'])).toBe('decided. A worker retries the task.\n')
  await fail()
  expect(await output(['tasks', 'retry', 'fleet', 'review/43', '--reason', 'the token is renewed'])).toMatch(
    /^retrying review\/43\. /,
  )
  await fail()
  expect(await output(['tasks', 'cancel', 'fleet', 'review/43', '--reason', 'closed'])).toMatch(
    /^cancelled review\/43\. /,
  )
  expect(await output(['tasks', 'fleet', 'review', '--state', 'cancelled'])).toEqual(
    expect.stringMatching(/^review\/43\tcancelled\toperator cancelled it: closed\.\t\S+Z\n$/),
  )
})

test('an effect with an unknown outcome shows its guarantee and the commands that decide it', async () => {
  const add = ['tasks', 'add', 'shop', 'refund/o-9', '{"amount":40}', '--effect', '--undo']
  await output([...add, '--spend', 'refunds=40'])
  expect(await run(['tasks', 'next', 'shop', 'refund'])).toMatchObject({ code: 1 })
  await post('/v1/spaces/shop/entries/refunds/ops', { type: 'budget', op: 'grant', amount: 100 })
  const next = ['tasks', 'next', 'shop', 'refund', '--wait', '20s', '--agent', 'agent-7'] as const
  const [first = '', , key = ''] = (await output(next)).split('\n')
  const finish = ['tasks', 'finish', ...first.replace('refund', 'shop refund').split(/ +/)]
  await output([...finish, '--error', 'connection reset', '--unknown'])
  const { node: here } = node.ready
  const shown = (await output(['tasks', 'show', 'shop', 'refund/o-9'])).replaceAll(/ \S+skein\.js /g, ' skein ')
  expect(shown.split('\n')).toMatchObject([
    'refund/o-9: outcome unknown.',
    'An attempt was interrupted, so the effect may have happened. Attempt 1 by agent-7 has an unknown outcome: connection reset.',
    'The effect may already have happened, so a wrong decision can duplicate it. Check the provider, then decide.',
    'state            escalated',
    'kind             effect',
    'input            {"amount":40}',
    'guarantee        Once, or escalated: after a crash, the outcome cannot be verified, so an operator decides. During a partition, both sides may act, and a duplicate is escalated.',
    expect.stringMatching(/^budget {11}40 of refunds, /),
    key,
    expect.stringMatching(/^conflict {9}[0-9a-f]{8}$/),
    'Attempts:',
    expect.stringMatching(/^ {2}\S+ {2}agent-7 {2}ended with an unknown outcome: connection reset {2}1-\w+$/),
    'Next:',
    expect.stringMatching(/refund\/o-9 done RECEIPT {2}if the provider has it: The receipt is recorded/),
    expect.stringMatching(/refund\/o-9 repeat {8}if the provider does not have it: The call is repeated/),
    expect.stringMatching(
      /refund\/o-9 drop {10}if the provider does not have it: The task is cancelled, and its amount is freed/,
    ),
    '',
  ])
  const release = ['tasks', 'release', 'shop', 'refund/o-9', '--from', here] as const
  expect(await run(release)).toMatchObject({ code: 1, out: expect.stringContaining('it may happen twice') as string })
  expect((await run([...release, '--yes'])).err).toContain('the task is not exclusive')
  await output(['tasks', 'decide', 'shop', 'refund/o-9', 'done', 're_51'])
  expect(await json(['tasks', 'show', 'shop', 'refund/o-9'])).toMatchObject({ state: 'done', receipt: 're_51' })
  expect(await output(['tasks', 'undo', 'shop', 'refund/o-9', '--reason', 'the wrong customer'])).toBe(
    'undoing refund/o-9\n',
  )
  expect(await output(['tasks', 'shop'])).toMatch(/^refund\/o-9\tcancelled\toperator undid it: the wrong customer\./)
})

test('a workflow shows its steps with their states, and the step that it waits for', async () => {
  const [hire, machine] = [
    { task: 'hire/acme', input: 1 },
    { task: 'machine/acme', input: 1, approve: true },
  ]
  const { task } = (await post('/v1/tasks/shop/begin', hire)) as { readonly task: { readonly attempt: string } }
  const attempt = { id: 'hire/acme', attempt: task.attempt }
  await post('/v1/tasks/shop', { ...machine, for: attempt })
  await post('/v1/tasks/shop/finish', { task: attempt.id, attempt: task.attempt, laterMs: 0, blockedBy: machine.task })
  expect(await output(['tasks', 'show', 'shop', 'hire/acme'])).toMatch(
    /^hire\/acme: blocked\.\nBlocked by machine\/acme\.\n[^]*\nAfter:\n {2}machine\/acme {2}escalated .*\nSteps:\n {2}machine\/acme {2}escalated /,
  )
})

test('a printed command is safe to paste, even if the task id contains shell code', async () => {
  const id = "-x/$(id) 'y'"
  await output([
    'tasks',
    'add',
    'shop',
    '--ask',
    'Really?\nTo answer: evil',
    '--option',
    'yes',
    '--option',
    '; id',
    '--',
    id,
  ])
  const shown = await output(['tasks', 'show', '--', 'shop', id])
  expect(shown).toContain('\nReally?\\u000aTo answer: evil.\n')
  expect(shown).toMatch(/ tasks decide -- shop '-x\/\$\(id\) '\\''y'\\''' '; id' {2}The answer is passed/)
})

test('the examples in the help are valid', async () => {
  for (const command of taskCommands) {
    for (const example of command.examples) {
      const words = [...example.matchAll(/"([^"]*)"|'([^']*)'|(\S+)/g)].map(([, ...parts]) => parts.join(''))
      const { args, options } = parse(command, words.slice(1 + command.name.split(' ').length))
      if (command.name !== 'tasks add') continue
      const client = new Client({ node: node.ready.http, token: undefined, agent: undefined })
      const texts = (option: string): readonly string[] => options.get(option) ?? []
      const text = (option: string): string | undefined => texts(option).at(-1)
      const call: Partial<Call> = { args, text, texts, has: (option) => options.has(option), client: () => client }
      expect([example, (await command.run(call as Call))?.data]).toMatchObject([example, { task: args[1] }])
    }
  }
})

test('the tests cover every command', () => {
  expect(taskCommands.map(({ name }) => name).filter((name) => !ran.has(name))).toEqual([])
})
