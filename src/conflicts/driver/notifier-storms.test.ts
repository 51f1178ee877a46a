/** What a real webhook receives of many conflicts, and of large ones. */
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { buffer } from 'node:stream/consumers'
import { expect, onTestFinished, test, vi } from 'vitest'
import { History, type Site } from '../../../test/support/conflicts/conflicts.test-kit.ts'
import { SkeinError } from '../../base/errors.ts'
import { record } from '../../crdt/types/record.ts'
import { endpointsOf } from './endpoint-options.ts'
import type { NotificationBody } from './endpoints.ts'
import { ConflictNotifier } from './notifier.ts'

interface Request {
  readonly body: NotificationBody
  readonly key: unknown
  readonly sizeBytes: number
  readonly isAccepted: boolean
}

function idsOf({ body }: Request): readonly string[] {
  return body.event === 'conflict' ? [body.conflict.id] : body.conflicts.map(({ id }) => id)
}

const histories = new WeakMap<Site, History>()

/** Two agents write different values to these entries. Returns the node that has claimed their notifications. */
function claimed(keys: readonly string[], fieldsOf = (agent: string): object => ({ status: agent })): Site {
  const history = new History(2, { targets: 1, resolvers: new Set(), actions: new Set() })
  const [site, other] = history.sites as [Site, Site]
  site.declare([{ rule: 'field' }])
  history.exchange()
  for (const writer of history.sites)
    for (const key of keys) writer.write(key, record, 'set', { fields: fieldsOf(writer.node) })
  history.exchange()
  other.isDown = true
  histories.set(site, history)
  while (site.jobs.length < keys.length) pass(site, 1)
  return site
}

/** Lets a node claim the jobs that are due, without running them. */
function pass(site: Site, seconds: number): void {
  const history = histories.get(site) as History
  for (let second = 0; second < seconds; second++, history.nowMs += 1_000) {
    site.settle()
    site.due()
    site.commit()
  }
}

/** Returns the requests to a webhook that accepts `maxBytes`, once all but the snoozed conflicts are recorded as done. */
async function deliver(site: Site, maxBytes: number): Promise<Request[]> {
  const requests: Request[] = []
  const server = createServer((request, response) => {
    void buffer(request).then((bytes) => {
      const isAccepted = bytes.length <= maxBytes
      const body = JSON.parse(bytes.toString()) as NotificationBody
      requests.push({ body, key: request.headers['idempotency-key'], sizeBytes: bytes.length, isAccepted })
      response.writeHead(isAccepted ? 200 : 413).end()
    })
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/`
  const notifier = new ConflictNotifier({
    conflicts: site.conflicts,
    endpoints: {
      ...endpointsOf({ targets: [{ url, allowPrivate: true }], limits: { breakerThreshold: 1 } }),
      notificationRate: { burst: 10, intervalMs: 10 },
    },
    now: () => (histories.get(site) as History).nowMs,
    find: () => site.space,
    history: () => Promise.resolve([]),
    stored: () => Promise.resolve(),
    wrote: () => undefined,
    step: () => undefined,
    jobEnded: () => undefined,
  })
  onTestFinished(() => {
    notifier.stop()
    server.close()
  })
  for (const job of site.jobs) void notifier.enqueue(job, 0)
  await expect.poll(() => site.jobs.some((job) => site.conflicts.jobs.isOwn(job)), { timeout: 20_000 }).toBe(false)
  const accepted = requests.filter(({ isAccepted }) => isAccepted)
  const due = site.all().filter(({ stage }) => stage !== 'snoozed')
  expect(accepted.flatMap(idsOf).sort()).toEqual(due.map(({ id }) => id).sort())
  for (const { notifications } of due) expect(notifications).toMatchObject([{ state: 'done' }])
  return requests
}

const keysOf = (count: number, keyOf: (name: string) => string): string[] =>
  Array.from({ length: count }, (_, at) => keyOf(String.fromCharCode(97 + (at % 26), 97 + Math.floor(at / 26))))

test('[M21] the conflicts that a listing shows as one group are one message', async () => {
  const site = claimed([
    ...keysOf(12, (name) => `customer/${name}@example.com`),
    ...keysOf(12, (name) => `file/src/${name}.ts`),
  ])
  const listed = Map.groupBy(site.all(), ({ group }) => group)
  const messages = await deliver(site, Infinity)
  expect(messages).toHaveLength(2)
  for (const conflicts of listed.values())
    expect(messages.map((message) => idsOf(message).toSorted())).toContainEqual(conflicts.map(({ id }) => id).sort())
})

test('[M21] a conflict that cannot be read holds up no other, and is sent later', async () => {
  const site = claimed(['order/1', 'order/2'])
  const [unreadable, other] = site.jobs.map(({ id }) => id)
  vi.spyOn(site.layer.decisions, 'evidence').mockThrowOnce(new SkeinError('busy', 'the entry is being loaded'))
  expect((await deliver(site, Infinity)).flatMap(idsOf)).toEqual([other, unreadable])
})

test('[M24] a conflict that has become more urgent is sent under another idempotency key', async () => {
  const site = claimed(['order/1'])
  const [first] = await deliver(site, Infinity)
  site.jobs.length = 0
  site.declare([{ rule: 'field', severity: 'critical' }], 2)
  pass(site, 10)
  const [second] = await deliver(site, Infinity)
  expect(second?.body).toMatchObject({ conflict: { severity: 'critical' } })
  expect(second?.key).not.toBe(first?.key)
})

test('[M24] a conflict that becomes more urgent while it is queued is sent once', async () => {
  const site = claimed(['order/1'])
  site.declare([{ rule: 'field', severity: 'critical' }], 2)
  pass(site, 10)
  expect(site.jobs).toHaveLength(2)
  expect(await deliver(site, Infinity)).toMatchObject([{ body: { conflict: { severity: 'critical' } } }])
})

test('[M24] a conflict that is snoozed while it is queued is sent when the snooze ends', async () => {
  const site = claimed(['order/1'])
  site.triage({ kind: 'snoozed', until: (histories.get(site) as History).nowMs + 30_000 })
  pass(site, 5)
  expect(await deliver(site, Infinity)).toEqual([])
  site.jobs.length = 0
  pass(site, 20)
  expect(site.jobs).toEqual([])
  pass(site, 10)
  expect(await deliver(site, Infinity)).toHaveLength(1)
})

test('[M135] a burst with long keys is split into messages that Express accepts', async () => {
  const requests = await deliver(claimed(keysOf(25, (name) => `page/${name}${'\u0001'.repeat(900)}`)), 100_000)
  expect(requests.map(({ isAccepted }) => isAccepted)).toEqual([true, true])
})

test('[M135] a message that is rejected as too large is split, down to the summary of one conflict', async () => {
  const requests = await deliver(claimed(keysOf(20, (name) => `order/${name}`)), 600)
  expect(requests.at(-1)?.body).toMatchObject({ event: 'conflicts', count: 1 })
  expect(requests.length).toBeLessThan(40)
})

test('[M135] a conflict whose evidence is too large arrives as a summary', async () => {
  const fieldsOf = (agent: string): object =>
    Object.fromEntries(keysOf(60, (name) => name.padEnd(200, '\u0001')).map((name) => [name, agent.padEnd(200, '\n')]))
  const site = claimed(['order/1'], fieldsOf)
  const summary = { id: site.only().id, rule: 'field', group: 'field:order/', keys: ['order/1'] }
  expect(await deliver(site, 100_000)).toMatchObject([{ body: { event: 'conflicts', conflicts: [summary] } }])
})
