/**
 * The model of all agents: a script, or the one at CHAT_URL. It listens on this host, so that no agent holds a key, and `start.ts` knows who asks.
 */
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Message } from './chat.ts'
import { play } from './script.ts'

/** So that the agents have time to share the work. */
const thinkMs = 200
const { CHAT_URL: url = '', CHAT_KEY: key = '', CHAT_MODEL: model } = process.env

/** Calls `asked` before each answer, with the name of the agent and the number of its questions so far. The agent is the last part of the address. */
export async function openModel(
  asked: (agent: string, question: number) => Promise<void>,
): Promise<AsyncDisposable & { readonly url: string }> {
  const questions: Record<string, number> = {}
  const server = createServer((request, response) => {
    const answer = async (): Promise<void> => {
      const text = Buffer.concat(await Array.fromAsync(request as AsyncIterable<Buffer>)).toString()
      const agent = request.url?.slice(1) ?? ''
      await asked(agent, (questions[agent] = (questions[agent] ?? 0) + 1))
      if (url === '') {
        await sleep(thinkMs)
        const { messages } = JSON.parse(text) as { readonly messages: readonly Message[] }
        return void response.end(JSON.stringify({ choices: [{ message: play(messages) }] }))
      }
      const headers = { 'content-type': 'application/json', authorization: `Bearer ${key}` }
      const body = JSON.stringify({ ...(JSON.parse(text) as object), model })
      const real = await fetch(url, { method: 'POST', headers, body })
      response.writeHead(real.status).end(await real.text())
    }
    answer().catch((error: unknown) => response.writeHead(502).end(String(error)))
  })
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  return { url: `http://127.0.0.1:${port}`, [Symbol.asyncDispose]: () => server[Symbol.asyncDispose]() }
}
