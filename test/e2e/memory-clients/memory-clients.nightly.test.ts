/** Five kinds of client share one memory on two nodes. */
import { expect, test } from 'vitest'
import { cluster } from '../../../packages/testing/cluster/index.ts'
import { claude, http, javascript, langgraph, mcp } from './clients.ts'

test('every client finds the facts that were written, corrected and removed through the others', async () => {
  await using pair = await cluster(2, { processes: true, node: () => ({ args: ['--http-auth', 'none'] }) })
  await using opened = new AsyncDisposableStack()
  const clients = await Promise.all(
    [javascript, http, langgraph, mcp, claude].map((open, at) => open(pair.url(at % 2))),
  )
  for (const client of clients) opened.defer(() => client.close())

  const writing = clients.map(async (client, at) => {
    await client.add('ada', `ada owns lamp-${at}`)
    await client.add('ada', `ada ordered desk-${at}`)
    await client.add('ada', `ada returned desk-${at}`, `ada ordered desk-${at}`)
    await client.add('ada', `ada wants chair-${at}`)
    await client.remove('ada', `ada wants chair-${at}`)
    return [`ada owns lamp-${at}`, `ada returned desk-${at}`]
  })
  const facts = (await Promise.all(writing)).flat()
  await pair.converged()

  for (const client of clients) {
    const found = (await client.find('ada', facts)).filter((text) => text.startsWith('ada '))
    expect(new Set(found), client.name).toEqual(new Set(facts))
  }
})
