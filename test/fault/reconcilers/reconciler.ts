/** A program with a node and a reconciler. It is killed at any time, and started again on the same directory. */
import { openNode } from '../../../src/index.ts'
import { openWorld, type Found, type System } from '../../../packages/world/index.ts'
import type { ReconcilerOrder, Settings } from './orders.ts'

const { dir, agent, provider, port, join } = JSON.parse(process.argv[2] ?? '{}') as Settings

async function ask(method: string, id: string, key: string, body?: object): Promise<unknown> {
  const answer = await fetch(`${provider}/${encodeURIComponent(id)}`, {
    method,
    headers: { 'idempotency-key': key },
    ...(body !== undefined && { body: JSON.stringify(body) }),
    signal: AbortSignal.timeout(2_000),
  })
  if (!answer.ok) throw new Error(`the provider answered ${answer.status}`)
  return answer.json()
}

const system: System = {
  findAfterMs: 0,
  async *list() {
    yield* (await ask('GET', '', '')) as readonly Found[]
  },
  create: async (of, fields, { idempotencyKey }) => (await ask('POST', '', idempotencyKey, { of, fields })) as Found,
  update: ({ id }, fields, { idempotencyKey }) => ask('PATCH', id, idempotencyKey, { fields }),
  remove: ({ id }, { idempotencyKey }) => ask('DELETE', id, idempotencyKey),
}

const address = (at: number): string => `ws://127.0.0.1:${at}`
const node = await openNode({ dir, agent, listen: address(port), join: address(join) })
const space = node.space('cloud')
const world = openWorld(space)
const things = world.reconciler('thing', {
  systems: { provider: system },
  repair: ['missing', 'different', 'extra', 'unlinked'],
  everyMs: 500,
  graceMs: 200,
  // A worker may die before it notes what it made. Nobody here waits a day until that is removed.
  leastAgeMs: 2_000,
})
process.on('message', (order: ReconcilerOrder) => {
  void (async () => {
    if (order.kind === 'want') {
      const { id, fields } = order
      await (fields === undefined ? things.unwant(id) : things.want(id, fields))
      return process.send?.({ done: id })
    }
    if (order.kind === 'answer') {
      await space.tasks.answer(order.id, order.answer)
      return process.send?.({ done: order.id })
    }
    const { tasks } = await space.tasks.list({ state: 'asking', limit: 1_000 })
    return process.send?.({ questions: tasks.map(({ id }) => id) })
  })().catch(() => undefined)
})
process.send?.({ ready: true })
await world.work({ atOnce: 4 })
