/**
 * A small fleet with something on every screen of the console: open decisions, agents at work and stuck, tasks, drift and
 * data. `node test/e2e/console/fleet.ts` runs it until Ctrl-C, to look at the console while you change it.
 */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { Cables } from '../../../examples/demo/cables.ts'
import { defineSpace } from '../../../src/node/api/define-space.ts'
import { createHttp, type HttpServer } from '../../../src/service/http/http.ts'
import type { SkeinNode } from '../../../src/node/node.ts'
import { openNode } from '../../../src/node/open/open.ts'
import { openWsTransport } from '../../../src/transport/ws.ts'
import { openWorld } from '../../../packages/world/index.ts'

export interface Fleet extends AsyncDisposable {
  /** The address of the console of each node. */
  readonly urls: readonly [string, string]
  readonly one: SkeinNode
  readonly two: SkeinNode
  readonly cables: Cables
}

const shop = defineSpace({
  rules: [
    {
      rule: 'effect',
      name: 'one receipt',
      prefix: 'refund-',
      receipt: 'receipt',
      severity: 'critical',
      decides: 'person',
    },
    { rule: 'field', name: 'fields', prefix: 'order-', severity: 'medium' },
  ],
  policies: [{ name: 'later wins', settle: 'keep-last', prefix: 'order-', afterMs: 8 * 3_600_000 }],
})

export async function openFleet(): Promise<Fleet> {
  const dir = await mkdtemp(join(tmpdir(), 'skein-console-'))
  const cables = new Cables()
  const open = (name: string, agent: string, others: readonly string[]): Promise<SkeinNode> => {
    const transport = cables.lay(name, openWsTransport({ listen: ['ws://127.0.0.1:0'] }))
    return openNode({ dir: join(dir, name), agent, transports: [transport], join: others })
  }
  const one = await open('one', 'support-3', [])
  const two = await open('two', 'support-8', one.status().addresses)
  const servers: readonly HttpServer[] = await Promise.all([one, two].map((node) => createHttp({ node, port: 0 })))
  const stop = new AbortController()
  await writeOrders(one, two, cables)
  const ended = [work(one, stop.signal), watchWorld(one, stop.signal)]
  await until(() => isAtRest(one))
  return {
    urls: servers.map(({ url }) => `${url}/`) as [string, string],
    one,
    two,
    cables,
    async [Symbol.asyncDispose]() {
      stop.abort()
      await Promise.allSettled(ended)
      for (const server of servers) await server.close()
      for (const node of [one, two]) await node.close()
      await cables[Symbol.asyncDispose]()
      await rm(dir, { recursive: true, force: true })
    },
  }
}

async function until(isSo: () => boolean | Promise<boolean>): Promise<void> {
  while (!(await isSo())) await sleep(20)
}

/** Tasks that are in progress for an hour. */
const lasting = ['ship/7', 'mail/o-4417']

const areLinked = (node: SkeinNode): boolean => node.peers.list().some(({ linked }) => linked)

/** All is there that the screens show: the four decisions, and the tasks as they stay. */
async function isAtRest(node: SkeinNode): Promise<boolean> {
  const pages = await Promise.all(['shop', 'fleet'].map((space) => node.space(space).tasks.list()))
  const states = new Map(pages.flatMap(({ tasks }) => tasks.map(({ id, state }) => [id, state])))
  const isMoving = [...states].some(
    ([id, state]) => state === 'ready' || (state === 'running' && !lasting.includes(id)),
  )
  const hasSwept = ['agent', 'machine'].every((kind) => states.get(`${kind}:sweep/all`) === 'waiting')
  const decisions = await Array.fromAsync(node.conflicts.list())
  return !isMoving && hasSwept && states.get('deliver/6') === 'blocked' && decisions.length === 4
}

/** Two agents refund one order on two sides of a cut network, and give another order two due dates. */
async function writeOrders(one: SkeinNode, two: SkeinNode, cables: Cables): Promise<void> {
  one.space('shop', shop)
  const write = (node: SkeinNode, key: string, reason: string, fields: Readonly<Record<string, string | number>>) =>
    node.space('shop').as({ reason }).record(key).set(fields)
  await write(one, 'refund-4417', 'arrived broken', { order: 4417, amount: 4000, status: 'asked' }).durable
  await write(one, 'order-311', 'bought', { customer: 'ada', status: 'open', due: '7 March' }).durable
  await until(() => areLinked(one))
  await one.synced({ peers: 1 })
  await cables.cut('two')
  await until(() => !areLinked(one) && !areLinked(two))
  write(one, 'refund-4417', 'ticket 8812', { status: 'paid', receipt: 're_3QkX51' })
  write(one, 'order-311', 'the customer called', { due: '14 March' })
  write(two, 'refund-4417', 'chat 5530', { status: 'paid', receipt: 're_3QkY77' })
  write(two, 'order-311', 'the supplier is late', { due: '21 March' })
  cables.mend()
  await until(async () => (await Array.fromAsync(one.conflicts.list({ space: 'shop' }))).length === 2)
}

/** Tasks in most states: done, in progress, waiting, and three that ask. */
async function work(node: SkeinNode, signal: AbortSignal): Promise<void> {
  const world = openWorld(node.space('shop'))
  const ship = world.task('ship', {
    key: (order: string) => order,
    run: async (order) => {
      if (order === '7') await sleep(3_600_000, undefined, { signal }).catch(() => undefined)
      return `parcel ${order}`
    },
  })
  const refund = world.task('refund', {
    key: ({ order }: { readonly order: string; readonly amount: number }) => order,
    run: async ({ order }) => {
      if (order === '881') throw new Error('the bank gave no answer')
      return { id: `re_${order}` }
    },
    once: { receipt: ({ id }: { readonly id: string }) => id },
    approve: ({ amount }) => amount > 50_000,
    spend: ({ amount }) => ({ budget: 'refunds', amount }),
  })
  const label = world.task('label', {
    key: (order: string) => order,
    run: async (order) => ({ id: `label-${order}` }),
    once: { receipt: ({ id }: { readonly id: string }) => id, keyForMs: Infinity },
  })
  const deliver = world.task('deliver', {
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
  await world.work({ atOnce: 4, signal })
}

/** Machines outside: one is missing, one has another size, and one belongs to nobody. */
async function watchWorld(node: SkeinNode, signal: AbortSignal): Promise<void> {
  const world = openWorld(node.space('fleet'))
  const seen = [
    { id: 'i-01', of: 'm-1', fields: { size: 'small' } },
    { id: 'i-02', of: 'm-2', fields: { size: 'small' } },
    { id: 'i-0f3a', fields: { size: 'large' } },
  ]
  const machines = world.reconciler('machine', {
    graceMs: 0,
    repair: [],
    ask: [],
    systems: {
      cloud: {
        findAfterMs: 0,
        async *list() {
          yield* seen
        },
        create: (of: string) => Promise.resolve({ id: `i-${of}`, of, fields: {} }),
      },
    },
  })
  await machines.want('m-1', { size: 'small' })
  await machines.want('m-2', { size: 'large' })
  await machines.want('m-3', { size: 'small' })
  const agents = world.reconciler('agent', {
    graceMs: 0,
    repair: [],
    systems: {
      host: {
        findAfterMs: 0,
        async *list() {
          yield { id: 'process 4711', of: 'billing-7', fields: {}, activity: { seenMs: Date.now() - 900_000 } }
        },
      },
    },
  })
  for (const agent of ['billing-7', 'scout-3']) await agents.want(agent)
  const billing = node.space('fleet').as({ agent: 'billing-7' }).tasks
  await billing.add('mail/o-4417', { input: 'invoice 4417', leaseMs: 3_600_000, effect: {} })
  await billing.next(['mail'])
  const present = node.space('fleet').presence.keep({ doing: 'looks after the machines' }, { signal })
  await Promise.all([present, world.work({ signal })])
}

if (import.meta.main) {
  const fleet = await openFleet()
  console.log(fleet.urls.join('\n'))
  await new Promise((resolve) => process.once('SIGINT', resolve).once('SIGTERM', resolve))
  await fleet[Symbol.asyncDispose]()
}
