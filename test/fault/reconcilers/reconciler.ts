/** A process with a node and a reconciler. It may be killed at any time, and is restarted on the same directory. */
import { openNode, SkeinError } from '../../../src/index.ts'
import { createWorker, type ObservedResource, type ResourceAdapter } from '../../../packages/worker/index.ts'
import type { ReconcilerCommand, Settings } from './messages.ts'

const { dir, agent, provider, port, join } = JSON.parse(process.argv[2] ?? '{}') as Settings

async function ask(method: string, id: string, key: string, body?: object): Promise<unknown> {
  const answer = await fetch(`${provider}/${encodeURIComponent(id)}`, {
    method,
    headers: { 'idempotency-key': key },
    ...(body !== undefined && { body: JSON.stringify(body) }),
    signal: AbortSignal.timeout(2_000),
  })
  if (!answer.ok) throw new Error(`the provider responded with ${answer.status}`)
  return answer.json()
}

const adapter: ResourceAdapter = {
  visibilityDelayMs: 0,
  async *list() {
    yield* (await ask('GET', '', '')) as readonly ObservedResource[]
  },
  create: async (desiredId, fields, { idempotencyKey }) =>
    (await ask('POST', '', idempotencyKey, { desiredId, fields })) as ObservedResource,
  update: ({ id }, fields, { idempotencyKey }) => ask('PATCH', id, idempotencyKey, { fields }),
  remove: ({ id }, { idempotencyKey }) => ask('DELETE', id, idempotencyKey),
}

const address = (at: number): string => `ws://127.0.0.1:${at}`
const node = await openNode({ dir, agent, listen: address(port), join: address(join) })
const space = node.space('cloud')
const worker = createWorker(space)
const resources = worker.reconciler('resource', {
  adapters: { provider: adapter },
  repair: ['missing', 'different', 'extra', 'unlinked'],
  everyMs: 500,
  graceMs: 200,
  // A worker may die before it records what it created, and the test cannot wait a day for that to be removed.
  minAgeMs: 2_000,
})
process.on('message', (command: ReconcilerCommand) => {
  void (async () => {
    if (command.kind === 'want') {
      const { id, fields } = command
      await (fields === undefined ? resources.deleteDesired(id) : resources.setDesired(id, fields))
      return process.send?.({ done: id })
    }
    if (command.kind === 'answer') {
      await space.tasks.decide(command.id, command.answer).catch((error: unknown) => {
        // The reconciler withdraws a question once its difference has gone.
        if (!(error instanceof SkeinError && error.code === 'conflict_closed')) throw error
      })
      return process.send?.({ done: command.id })
    }
    const { tasks } = await space.tasks.list({ state: 'escalated', limit: 1_000 })
    return process.send?.({ escalations: tasks.map(({ id }) => id) })
  })().catch((error: unknown) => console.error(`${agent}: ${command.kind} failed: ${String(error)}`))
})
process.send?.({ ready: true })
await worker.work({ concurrency: 4 })
