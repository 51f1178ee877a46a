/** The session against `MemorySession`, on random calls. `npm run test:suite -- conformance frameworks` tries more of them. */
import { Agent, MemorySession, Runner, Usage } from '@openai/agents-core'
import type { AgentInputItem, Model, SessionHistoryTransactionAwareSession } from '@openai/agents-core'
import { afterAll, expect, test } from 'vitest'
import { prng, type Prng } from '../../src/base/prng.ts'
import { connect } from '../client/index.ts'
import { serveNode } from '../../test/support/service/http/server.test-kit.ts'
import { maxInlineCharacters } from './chunked-strings.ts'
import { SkeinSession } from './openai.ts'
import { firstSeed, sized } from '../../test/support/random-runs.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'

const it = await serveNode(await openNodeWithPlugins({ memory: true }))
const client = await connect({ node: it.server.url, agent: 'ada' })
afterAll(async () => {
  await client.close()
  await it[Symbol.asyncDispose]()
})

const calls = sized(200, 10_000)
const callsOfSeed = 50

const say = (content: string): AgentInputItem => ({ type: 'message', role: 'user', content })

type Call = (session: SessionHistoryTransactionAwareSession) => Promise<unknown>

/** One call for both. Few ids and texts, so that operations are repeated, and suffixes often match. */
function call(random: Prng): Call {
  const items = Array.from({ length: random.below(3) }, () => say(random.pick(['a', 'b'])))
  const expectedSuffix = Array.from({ length: random.below(3) }, () => say(random.pick(['a', 'b'])))
  const operationId = `operation ${random.below(9)}`
  const limit = random.below(5) - 1
  const makers: readonly (() => Call)[] = [
    () => (session) => session.addItems(items),
    () => (session) => session.popItem(),
    () => (session) => session.getItems(limit),
    () => (session) =>
      session.applyHistoryTransaction({ operationId, transaction: { type: 'append_items', items } }) as Promise<void>,
    () => (session) => {
      const transaction = { type: 'replace_suffix', expectedSuffix, replacement: items } as const
      return session.applyHistoryTransaction({ operationId, transaction }) as Promise<void>
    },
  ]
  return random.chance(0.02) ? (session) => session.clearSession() : random.pick(makers)()
}

const outcome = (answer: Promise<unknown>) => answer.catch(() => 'refused')

test(`answers like MemorySession, in ${calls} random calls`, { tags: 'nightly', timeout: 600_000 }, async () => {
  for (let seed = firstSeed; seed < firstSeed + calls / callsOfSeed; seed++) {
    const random = prng(seed)
    const [ours, theirs] = [new SkeinSession(client.space('calls'), `${seed}`), new MemorySession()]
    for (let n = 0; n < callsOfSeed; n++) {
      const one = call(random)
      expect(await outcome(one(ours)), `seed ${seed}, call ${n}`).toEqual(await outcome(one(theirs)))
      expect(await ours.getItems(), `seed ${seed}, after call ${n}`).toEqual(await theirs.getItems())
    }
  }
})

test('items of any size and with bytes are kept, and clearing leaves nothing behind', async () => {
  const session = new SkeinSession(client.space('large'), 'ü/'.repeat(300))
  const image = { type: 'input_image', image: `data:${'x'.repeat(maxInlineCharacters * 8)}` } as const
  const file = { type: 'input_file', file: { id: 'f' }, providerData: { bytes: new Uint8Array([0, 255]) } } as const
  const items: AgentInputItem[] = [
    { type: 'message', role: 'user', content: [image, file] },
    ...Array.from({ length: 200 }, (_, n) => say(`${n}${'é'.repeat(4000)}`)),
  ]
  await session.addItems(items)
  expect(await session.getItems()).toEqual(items)
  await session.clearSession()
  expect(await Array.fromAsync(it.node.space('large').entries())).toEqual([])
})

test('agents that write at the same time do not mix their items, and an operation that is repeated at once applies once', async () => {
  const sessions = Array.from({ length: 8 }, () => new SkeinSession(client.space('many'), 's'))
  await Promise.all(sessions.map((session, n) => session.addItems([say(`${n}`), say(`${n}`)])))
  const texts = (await sessions[0]?.getItems())?.map((item) => ('content' in item ? item.content : ''))
  expect(texts?.filter((text, at) => at % 2 === 0 && text === texts[at + 1])).toHaveLength(8)
  const popped = await Promise.all(sessions.map((session) => session.popItem()))
  expect(popped).toHaveLength(8)
  expect(await sessions[0]?.getItems()).toHaveLength(8)

  const again = sessions.map(() => new SkeinSession(client.space('many'), 'new'))
  const transaction = { type: 'append_items' as const, items: [say('once')] }
  await Promise.all(again.map((session) => session.applyHistoryTransaction({ operationId: 'o', transaction })))
  expect(await again[0]?.getItems()).toEqual([say('once')])
})

test('the runner of the SDK continues a conversation at another worker', async () => {
  const inputs: unknown[] = []
  const model: Model = {
    async getResponse({ input }) {
      inputs.push(input)
      const content = [{ type: 'output_text' as const, text: `answer ${inputs.length}` }]
      return { usage: new Usage(), output: [{ type: 'message', role: 'assistant', status: 'completed', content }] }
    },
    getStreamedResponse: () => {
      throw new Error('not used')
    },
  }
  const runner = new Runner({ tracingDisabled: true })
  const agent = new Agent({ name: 'helper', model })
  for (const question of ['first', 'second']) {
    await runner.run(agent, question, { session: new SkeinSession(client.space('runs'), 's') })
  }
  expect(inputs[1]).toMatchObject([{ content: 'first' }, { content: [{ text: 'answer 1' }] }, { content: 'second' }])
})
