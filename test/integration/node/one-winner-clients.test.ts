// @module-tag nightly
/** Each conditional call of Python, the CLI and MCP has one winner in a fleet, and says whether it had its turn. */
import { Client as McpClient, StreamableHTTPClientTransport } from '@modelcontextprotocol/client'
import { expect, test } from 'vitest'
import { CommandRejectedError } from '../../../packages/cli/command.ts'
import { Client } from '../../../packages/cli/http-client.ts'
import { cluster } from '../../../packages/testing/cluster/index.ts'
import { runCommand } from '../../support/cli/run-command.ts'
import { hasPython, python } from '../../support/python.test-kit.ts'
import { serveNode } from '../../support/service/http/server.test-kit.ts'

/** `unasked` is a write that does not say whether it had its turn. */
type Outcome = 'in turn' | 'without turn' | 'unasked' | 'lost'

/** Reads what the call needs, and returns its write. The record `KEY/card` and the text `KEY/text` exist. */
type ConditionalCall = (key: string, isLocal: boolean) => Promise<() => Promise<Outcome>>
type Calls = Readonly<Record<string, ConditionalCall>>
type Connect = (url: string, agent: string, stack: AsyncDisposableStack) => Promise<Calls>

const outcomeOf = (withoutTurn: unknown): Outcome =>
  withoutTurn === false ? 'in turn' : withoutTurn === true ? 'without turn' : 'unasked'

function lostBy(code: unknown): Outcome {
  expect(['version_mismatch', 'claim_held']).toContain(code)
  return 'lost'
}

const pythonCalls: Connect = async (url, agent, stack) => {
  const run = stack.use(python({ SKEIN_NODE: url, SKEIN_AGENT: agent }))
  await run(`
spaces, mine = (connect().space("s"), connect_async().space("s")), {"owner": "${agent}"}
take = lambda card: None if "owner" in card else mine
flag = lambda receipt: receipt.without_turn if receipt.changed else "lost"
taken = lambda card: card.without_turn if card.value["owner"] == mine["owner"] else "lost"`)
  const writes = {
    update: 'card.update(mine).without_turn',
    'update with a function': 'taken(space.record(card.key).update(take))',
    'async update': 'asyncio.run(async_card.update(mine)).without_turn',
    'async update with a function': 'taken(asyncio.run(async_space.record(card.key).update(take)))',
    set: 'flag(space.as_(based_on="").record(key).set(mine))',
    delete: 'flag(space.as_(based_on=card.version).delete(card.key))',
    transact: 'flag(space.transact(lambda tx: tx.flag(key).enable(), based_on={key: ""}))',
    claim: 'flag(space.claim(key).acquire(600_000))',
    grant_once: 'flag(space.budget(key).grant_once(10))',
  }
  const callOf =
    (write: string): ConditionalCall =>
    async (key, isLocal) => {
      await run(`
key = "${key}"
space, async_space = (each.as_(local=${isLocal ? 'True' : 'False'}) for each in spaces)
card, async_card = space.record(key + "/card").get(), asyncio.run(async_space.record(key + "/card").get())`)
      return async () => {
        const result = await run(write)
        if (result instanceof Object && 'code' in result) return lostBy(result.code)
        return result === 'lost' ? result : outcomeOf(result)
      }
    }
  return Object.fromEntries(Object.entries(writes).map(([name, write]) => [name, callOf(write)]))
}

const cliCalls: Connect = async (url, agent) => {
  const client = new Client({ node: url, token: undefined, agent })
  const callOf =
    (line: (key: string, version: string) => string): ConditionalCall =>
    async (key, isLocal) => {
      const { version } = await client.call('get', { space: 's', key: `${key}/card` })
      const words = [...line(key, version).split(' '), ...(isLocal ? ['--local'] : [])]
      return async () => {
        try {
          const { data, text, note } = (await runCommand(words, { client: () => client })) ?? {}
          if (typeof text === 'string' && text.startsWith('nothing granted')) return 'lost'
          const outcome = outcomeOf((data as { readonly withoutTurn?: boolean }).withoutTurn)
          expect(note).toEqual(
            outcome === 'without turn' ? expect.stringMatching(/^written without its turn/) : undefined,
          )
          return outcome
        } catch (error) {
          if (!(error instanceof CommandRejectedError)) throw error
          return lostBy(error.code)
        }
      }
    }
  return {
    set: callOf((key, version) => `set s ${key}/card owner=${agent} --based-on ${version}`),
    del: callOf((key, version) => `del s ${key}/card --based-on ${version}`),
    claim: callOf((key) => `claim s ${key} 10m`),
    grant: callOf((key) => `budget grant s ${key} 10 --once`),
  }
}

const mcpCalls: Connect = async (url, agent, stack) => {
  const client = new McpClient({ name: agent, version: '1' })
  await client.connect(new StreamableHTTPClientTransport(new URL(`${url}/mcp?space=s&tools=records,docs`)))
  stack.defer(() => client.close())
  const call = async (name: string, input: Record<string, unknown>): Promise<Record<string, unknown>> => {
    const { content } = await client.callTool({ name, arguments: input })
    return JSON.parse((content[0] as { readonly text: string }).text) as Record<string, unknown>
  }
  const callOf =
    (read: string, write: string, suffix: string, input: Record<string, unknown> = {}): ConditionalCall =>
    async (key) => {
      await call(read, { key: key + suffix })
      return async () => {
        const { error, withoutTurn = false } = await call(write, { key: key + suffix, ...input })
        return error === undefined ? outcomeOf(withoutTurn) : lostBy(error)
      }
    }
  return {
    update: callOf('get_record', 'set_record', '/card', { fields: { owner: agent } }),
    create: callOf('get_record', 'set_record', '', { fields: { owner: agent } }),
    delete: callOf('get_record', 'delete_record', '/card'),
    edit: callOf('read_document', 'edit_document', '/text', { replace: agent, ifUnchanged: true }),
  }
}

test.for([
  { name: 'Python', connect: pythonCalls, hasLocal: true },
  { name: 'the CLI', connect: cliCalls, hasLocal: true },
  { name: 'MCP', connect: mcpCalls, hasLocal: false },
])('$name: one agent wins while the nodes can talk, and all go on when they cannot', async (surface, { skip }) => {
  skip(surface.connect === pythonCalls && !hasPython, 'there is no python3 here')
  await using fleet = await cluster(3)
  await using stack = new AsyncDisposableStack()
  const agents: Calls[] = []
  for (const [at, node] of fleet.nodes.entries())
    agents.push(await surface.connect(stack.use(await serveNode(node)).server.url, `agent-${at}`, stack))
  const names = Object.keys(agents[0] ?? {})
  const create = async (keys: readonly string[]): Promise<void> => {
    await fleet.nodes[0].space('s').transact((tx) => {
      for (const key of keys) {
        tx.record(`${key}/card`).set({ status: 'todo' })
        if (surface.connect === mcpCalls) tx.text(`${key}/text`).insert(0, 'owner: ')
      }
    })
    await fleet.converged()
  }
  const race = async (name: string, round: string, isLocal = false): Promise<Outcome[]> => {
    const writes = await Promise.all(agents.map((calls) => calls[name]!(`${name}/${round}`, isLocal)))
    return (await Promise.all(writes.map((write) => write()))).sort()
  }
  await create(names.flatMap((name) => [`${name}/0`, `${name}/cut`, `${name}/local`]))

  // The delay makes the writes concurrent. If a stall leaves a write without its turn, another round is played.
  await fleet.delay(15)
  for (const name of names) {
    let outcomes = await race(name, '0')
    for (let round = 1; outcomes.includes('without turn') && round < 100; round++) {
      expect(outcomes.filter((outcome) => outcome === 'in turn').length, name).toBeLessThanOrEqual(1)
      await create([`${name}/${round}`])
      outcomes = await race(name, `${round}`)
    }
    expect(outcomes, name).toEqual(['in turn', 'lost', 'lost'])
  }

  await fleet.partition([0], [1], [2])
  for (const name of names) {
    // The home still gives itself turns.
    expect(await race(name, 'cut'), name).toEqual([expect.stringMatching(/turn/), 'without turn', 'without turn'])
    if (surface.hasLocal) expect(await race(name, 'local', true), name).toEqual(['unasked', 'unasked', 'unasked'])
  }
})
