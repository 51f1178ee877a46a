/** A host dies after the provider has acted, and before the result is saved. Another host finishes the turn. */
import { spawn, type ChildProcess } from 'node:child_process'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { connect } from '../../../packages/client/index.ts'
import { serveNode } from '../../support/service/http/server.test-kit.ts'
import { createWorker } from '../../../packages/worker/worker.ts'
import { openNodeWithPlugins } from '../../support/node-with-plugins.ts'

test.each(['langgraph', 'openai', 'ai'])('%s: no turn is lost, and nothing is refunded twice', async (framework) => {
  const listen = 'ws://127.0.0.1:0'
  await using here = await serveNode(await openNodeWithPlugins({ memory: true, listen }))
  await using there = await serveNode(await openNodeWithPlugins({ memory: true, join: here.node.status().addresses }))
  const refunds = new Map<unknown, string>()
  let calls = 0
  let worker: ChildProcess | undefined
  const work = (url: string, provider: string): ChildProcess => {
    const program = join(import.meta.dirname, 'turns.ts')
    return spawn(process.execPath, [program, framework, url, provider], { stdio: 'inherit' })
  }
  const provider = createServer(({ headers }, response) => {
    const key = headers['idempotency-key']
    if (!refunds.has(key)) refunds.set(key, `re_${refunds.size + 1}`)
    calls++
    if (calls > 1) return void response.end(refunds.get(key))
    worker?.kill('SIGKILL')
    worker = work(there.server.url, url)
  })
  await new Promise<void>((resolve) => provider.listen(0, '127.0.0.1', resolve))
  const url = `http://127.0.0.1:${(provider.address() as AddressInfo).port}`
  await using person = await connect({ node: there.server.url, agent: 'person' })
  const { tasks } = person.space('shop')
  try {
    worker = work(here.server.url, url)
    const turn = createWorker(person.space('shop')).task<string, string>('turn', { key: (id) => id, leaseMs: 3_000 })
    const answer = turn('1')
    const asking = async () => (await tasks.list({ state: 'escalated' })).tasks
    await expect.poll(asking).toHaveLength(1)
    const [question] = await asking()
    expect(question?.summary).toMatch(/refund.*9/i)
    await tasks.decide(question?.id ?? '', 'yes')
    expect(await answer).toMatch(/^You have it back: .*re_1/)
    expect({ refunds: refunds.size, calls }).toEqual({ refunds: 1, calls: 2 })
  } finally {
    worker?.kill('SIGKILL')
    provider.close()
  }
})
