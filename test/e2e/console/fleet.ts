/**
 * A small fleet with content on every console screen: open conflicts, working and stuck agents, tasks, drift and
 * data. `node test/e2e/console/fleet.ts` runs it until Ctrl-C, for console development.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { agentsPlugin } from '../../../packages/agents/plugin.ts'
import { defaultPlugins } from '../../../packages/cli/daemon/plugins.ts'
import { cluster, type Cluster } from '../../../packages/testing/cluster/index.ts'
import { defineSpace } from '../../../src/open/define-space.ts'
import { createHttp, type HttpServer } from '../../../src/service/http/create-http-api.ts'
import type { SkeinNode } from '../../../src/node/node.ts'
import { createWorker } from '../../../packages/worker/index.ts'

export interface Fleet extends AsyncDisposable {
  /** The address of the console of each node. */
  readonly urls: readonly [string, string]
  readonly one: SkeinNode
  readonly two: SkeinNode
  readonly network: Cluster
}

const shop = defineSpace({
  rules: [
    {
      rule: 'effect',
      name: 'one receipt',
      prefix: 'refund-',
      receipt: 'receipt',
      severity: 'critical',
      needsPerson: true,
    },
    { rule: 'field', name: 'fields', prefix: 'order-', severity: 'medium' },
  ],
  policies: [
    { name: 'later wins', resolution: 'keep-last', rules: ['fields'], prefix: 'order-', afterMs: 8 * 3_600_000 },
  ],
})

export async function openFleet(): Promise<Fleet> {
  const network = await cluster(2, {
    transport: 'ws',
    node: (index) => ({ agent: index === 0 ? 'support-3' : 'support-8', plugins: [...defaultPlugins(), agentsPlugin] }),
  })
  const [one, two] = network.nodes
  const servers: readonly HttpServer[] = await Promise.all(
    [one, two].map((node) => createHttp({ node, auth: 'none', port: 0 })),
  )
  const stop = new AbortController()
  await writeOrders(one, two, network)
  const ended = [work(one, stop.signal), runReconcilers(one, stop.signal)]
  await until(() => isQuiescent(one))
  return {
    urls: servers.map(({ url }) => `${url}/`) as [string, string],
    one,
    two,
    network,
    async [Symbol.asyncDispose]() {
      stop.abort()
      await Promise.allSettled(ended)
      for (const server of servers) await server.close()
      await network.close()
    },
  }
}

async function until(condition: () => boolean | Promise<boolean>): Promise<void> {
  while (!(await condition())) await sleep(20)
}

/** Tasks that are in progress for an hour. */
const longRunning = ['ship/7', 'mail/o-4417']

const areLinked = (node: SkeinNode): boolean => node.peers.list().some(({ linked }) => linked)

/** Reports whether the four conflicts exist, and all tasks have reached their steady state. */
async function isQuiescent(node: SkeinNode): Promise<boolean> {
  const pages = await Promise.all(['shop', 'fleet'].map((space) => node.space(space).tasks.list()))
  const states = new Map(pages.flatMap(({ tasks }) => tasks.map(({ id, state }) => [id, state])))
  const isMoving = [...states].some(
    ([id, state]) => state === 'ready' || (state === 'running' && !longRunning.includes(id)),
  )
  const hasSwept = ['agent', 'machine'].every((kind) => states.get(`${kind}:sweep/all`) === 'waiting')
  const conflicts = await Array.fromAsync(node.conflicts.list())
  return !isMoving && hasSwept && states.get('deliver/6') === 'blocked' && conflicts.length === 4
}

/** Two agents refund one order on both sides of a partition, and give another order two due dates. */
async function writeOrders(one: SkeinNode, two: SkeinNode, network: Cluster): Promise<void> {
  one.space('shop', shop)
  const write = (node: SkeinNode, key: string, reason: string, fields: Readonly<Record<string, string | number>>) =>
    node.space('shop').as({ reason }).record(key).set(fields)
  await write(one, 'refund-4417', 'arrived broken', { order: 4417, amount: 4000, status: 'asked' }).durable
  await write(one, 'order-311', 'bought', { customer: 'ada', status: 'open', due: '7 March' }).durable
  await until(() => areLinked(one))
  await one.synced({ peers: 1 })
  await network.partition([1], { mode: 'reset' })
  await until(() => !areLinked(one) && !areLinked(two))
  write(one, 'refund-4417', 'ticket 8812', { status: 'paid', receipt: 're_3QkX51' })
  write(one, 'order-311', 'the customer called', { due: '14 March' })
  write(two, 'refund-4417', 'chat 5530', { status: 'paid', receipt: 're_3QkY77' })
  write(two, 'order-311', 'the supplier is late', { due: '21 March' })
  await network.heal()
  await until(async () => (await Array.fromAsync(one.conflicts.list({ space: 'shop' }))).length === 2)
}

/** Tasks in most states: done, in progress, waiting, and escalated. */
async function work(node: SkeinNode, signal: AbortSignal): Promise<void> {
  const worker = createWorker(node.space('shop'))
  const ship = worker.task('ship', {
    key: (order: string) => order,
    run: async (order) => {
      if (order === '7') await sleep(3_600_000, undefined, { signal }).catch(() => undefined)
      return `parcel ${order}`
    },
  })
  const refund = worker.task('refund', {
    key: ({ order }: { readonly order: string; readonly amount: number }) => order,
    run: async ({ order }) => {
      if (order === '881') throw new Error('the bank gave no answer')
      return { id: `re_${order}` }
    },
    once: { receipt: ({ id }: { readonly id: string }) => id },
    approve: ({ amount }) => amount > 50_000,
    spend: ({ amount }) => ({ budget: 'refunds', amount }),
  })
  const label = worker.task('label', {
    key: (order: string) => order,
    run: async (order) => ({ id: `label-${order}` }),
    once: { receipt: ({ id }: { readonly id: string }) => id, idempotencyWindowMs: Infinity },
  })
  const deliver = worker.task('deliver', {
    key: (order: string) => order,
    run: async (order, attempt) => {
      await attempt.do(label, order)
      await attempt.sleep('delivery', 3_600_000)
    },
  })
  node.space('shop').budget('refunds').grant(100_000)
  for (const order of ['5', '6', '7']) await ship.add(order)
  await refund.add({ order: '4391', amount: 62_000 })
  await refund.add({ order: '881', amount: 300 })
  await refund.add({ order: '5', amount: 20 })
  await deliver.add('6')
  await worker.work({ concurrency: 4, signal })
}

/** Drifted machines: one is missing, one has the wrong size, and one is unowned. */
async function runReconcilers(node: SkeinNode, signal: AbortSignal): Promise<void> {
  const worker = createWorker(node.space('fleet'))
  const observed = [
    { id: 'i-01', desiredId: 'm-1', fields: { size: 'small' } },
    { id: 'i-02', desiredId: 'm-2', fields: { size: 'small' } },
    { id: 'i-0f3a', fields: { size: 'large' } },
  ]
  const machines = worker.reconciler('machine', {
    graceMs: 0,
    repair: [],
    escalate: [],
    adapters: {
      cloud: {
        visibilityDelayMs: 0,
        async *list() {
          yield* observed
        },
        create: (desiredId: string) => Promise.resolve({ id: `i-${desiredId}`, desiredId, fields: {} }),
      },
    },
  })
  await machines.setDesired('m-1', { size: 'small' })
  await machines.setDesired('m-2', { size: 'large' })
  await machines.setDesired('m-3', { size: 'small' })
  const agents = worker.reconciler('agent', {
    graceMs: 0,
    repair: [],
    adapters: {
      host: {
        visibilityDelayMs: 0,
        async *list() {
          yield {
            id: 'process 4711',
            desiredId: 'billing-7',
            fields: {},
            activity: { lastHeartbeatMs: Date.now() - 900_000 },
          }
        },
      },
    },
  })
  for (const agent of ['billing-7', 'scout-3']) await agents.setDesired(agent)
  const billing = node.space('fleet').as({ agent: 'billing-7' }).tasks
  await billing.add('mail/o-4417', { input: 'invoice 4417', leaseMs: 3_600_000, effect: {} })
  await billing.next(['mail'])
  const present = node.space('fleet').presence.keep({ doing: 'looks after the machines' }, { signal })
  await Promise.all([present, worker.work({ signal })])
}

if (import.meta.main) {
  const fleet = await openFleet()
  console.log(fleet.urls.join('\n'))
  await new Promise((resolve) => process.once('SIGINT', resolve).once('SIGTERM', resolve))
  await fleet[Symbol.asyncDispose]()
}
