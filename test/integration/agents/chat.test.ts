/** The chat of a customer with the agent that they have bought, as requests. `npm run test:suite -- provisioning` has it in a browser. */
import { expect, test } from 'vitest'
import { greeted, openShop, type Shop } from '../../support/provisioning.test-kit.ts'
import { soon } from '../../support/controller.test-kit.ts'

interface Conversation {
  readonly greeting: string
  readonly closed?: string
  readonly version: string
  readonly messages: readonly { readonly key: string; readonly text: string; readonly answer?: string }[]
}

/** The secret part of the newest link that the customer has got. */
const linkOf = (shop: Shop, email: string): string =>
  shop.letters.findLast(({ to, text }) => to === email && text.includes('/chat#'))?.text.match(/#(\S+)/)?.[1] ?? ''

const call = (shop: Shop, link: string, init: RequestInit = {}, query = ''): Promise<Response> =>
  fetch(`${shop.url}/chat/messages${query}`, { headers: { authorization: `Bearer ${link}` }, ...init })
const write = async (shop: Shop, link: string, key: string, text = 'Hello'): Promise<number> =>
  (await call(shop, link, { method: 'POST', body: JSON.stringify({ key, text }) })).status
const read = async (shop: Shop, link: string, after = ''): Promise<Conversation> =>
  (await call(shop, link, {}, `?after=${after}`)).json() as Promise<Conversation>
const keyOf = (number: number): string => `${1_800_000_000_000 + number}-${'0'.repeat(16)}`

async function openChat(tokens?: object): Promise<Shop & { readonly link: string; readonly agent: string }> {
  const shop = await openShop()
  const chat = { address: shop.url, name: 'Acme', color: '#0b7a5a' }
  shop.plan({ hire: { greet: 'Say hello.', chat }, ...(tokens && { models: { tokens } }) })
  await shop.start()
  await shop.buy('ada@shop.example')
  await greeted(shop, 'ada@shop.example')
  const link = linkOf(shop, 'ada@shop.example')
  return Object.assign(shop, { link, agent: link.split('.')[0] ?? '' })
}

test('the greeting leads to a chat, and a message that is sent again counts once', async () => {
  await using shop = await openChat()
  const { link, agent } = shop
  const begun = await read(shop, link)
  expect(begun).toMatchObject({ name: 'Acme', color: '#0b7a5a', greeting: `${agent}: Say hello.`, messages: [] })
  const news = read(shop, link, begun.version)
  const statuses = [write(shop, link, keyOf(1)), write(shop, link, keyOf(1)), write(shop, link, keyOf(2), '<b>Bye</b>')]
  expect(await Promise.all(statuses)).toEqual([200, 200, 200])
  expect((await news).version).not.toBe(begun.version)
  const answers = async () => (await read(shop, link)).messages.map(({ text, answer }) => [text, answer])
  await expect.poll(answers, soon).toEqual([
    ['Hello', `${agent}: Hello`],
    ['<b>Bye</b>', `${agent}: <b>Bye</b>`],
  ])
  const [customer] = await shop.customers()
  expect(customer?.['wrote']).toBeGreaterThan(Date.now() - 60_000)
  for (const [key, text] of [
    ['1', 'Hello'],
    [keyOf(3), ' '],
    [keyOf(3), 'x'.repeat(4_001)],
  ])
    expect(await write(shop, link, key ?? '', text)).toBe(400)
  // Half a character, and a key that was used: an error would keep the page from sending all that follows.
  expect(await write(shop, link, keyOf(3), 'Hi \ud83d')).toBe(200)
  expect(await write(shop, link, keyOf(3), 'Something else')).toBe(200)
})

test('a foreign link, a guessed one and one that was taken back get nothing', async () => {
  await using shop = await openChat()
  const { link, agent } = shop
  await shop.buy('bea@shop.example')
  await greeted(shop, 'bea@shop.example')
  const [, foreign] = linkOf(shop, 'bea@shop.example').split('.')
  const nobody = [`${agent}.${foreign}`, `${agent}.${'0'.repeat(32)}`, `${agent}.`, `a-0.${foreign}`, 'x', '']
  const get = async (one: string) => {
    const answers = [await call(shop, one), await call(shop, one, { method: 'POST', body: '{}' })]
    return Promise.all(answers.map(async (answer) => [answer.status, await answer.text()]))
  }
  for (const one of nobody) expect(await get(one)).toEqual([404, 404].map((status) => [status, '{}']))
  // Only the hash is on record, and the agent cannot read even that.
  expect(JSON.stringify(await Array.fromAsync(shop.space.entries()))).not.toContain(link.split('.')[1])
  const waiting = call(shop, link, {}, `?after=${(await read(shop, link)).version}`)
  shop.space.record(`chat/${agent}`).set({ link: '' })
  await expect.poll(() => get(link), soon).toEqual([404, 404].map((status) => [status, '{}']))
  await shop.space.tasks.add(`${agent}/chat-1`, { input: 'Not for this page' })
  expect((await waiting).status).toBe(404)
  const { body } = await shop.fleet.ask('GET', `/v1/agents/cloud/${agent}/why`)
  expect(JSON.stringify(body)).toContain('The link to its chat was taken back')
})

test('an agent that is paused, unpaid or without tokens says so, and takes no messages', async () => {
  await using shop = await openChat({ amount: 3, every: 'month' })
  const { link, agent, space } = shop
  const says = async () => (await read(shop, link)).closed
  space.record(`hold/agent/${agent}`).set({ stop: { by: 'zoe', at: 1 } })
  await expect.poll(says, soon).toMatch('is paused')
  expect(await write(shop, link, keyOf(1))).toBe(409)
  space.record(`hold/agent/${agent}`).unset('stop')
  await expect.poll(says, soon).toBeUndefined()
  // Each message costs one token, also if the program of the agent spends none.
  for (const number of [2, 3, 4]) {
    expect(await write(shop, link, keyOf(number))).toBe(200)
    await expect.poll(async () => (await read(shop, link)).messages.at(-1)?.answer, soon).toBe(`${agent}: Hello`)
  }
  await expect.poll(says, soon).toMatch('has used up your plan')
  expect(await write(shop, link, keyOf(5))).toBe(409)
  const [subscription] = shop.stripe.state.subscriptions
  subscription!.status = 'unpaid'
  await expect.poll(async () => (await shop.news(), says()), soon).toMatch('waits for a payment')
})

test('a message waits for its turn while five are open', async () => {
  await using shop = await openChat()
  const { link, agent, space } = shop
  shop.agents.running.forEach(({ stop }) => stop.abort())
  const statuses = await Promise.all([1, 2, 3, 4, 5, 6, 7].map((at) => write(shop, link, keyOf(at))))
  expect(statuses.filter((status) => status === 200)).toHaveLength(5)
  // Nor does a message pass behind the 50 that are looked at.
  for (let at = 0; at < 50; at++) await space.tasks.add(`${agent}/chat-0${at}`, { input: 'Hello' })
  expect(await write(shop, link, keyOf(0))).toBe(400)
})

test('the readers of one conversation are few, and share a watch with all others', async () => {
  await using shop = await openChat()
  const { link, fleet } = shop
  const { version } = await read(shop, link)
  const [over, statuses, before] = [new AbortController(), [] as number[], fleet.node.watchers]
  const readers = Array.from({ length: 25 }, () =>
    call(shop, link, { signal: over.signal }, `?after=${version}`).then(
      ({ status }) => statuses.push(status),
      () => undefined,
    ),
  )
  await expect.poll(() => statuses, soon).toEqual([429, 429, 429, 429, 429])
  expect(fleet.node.watchers).toBeLessThan(before + 10)
  over.abort()
  await Promise.all(readers)
})
