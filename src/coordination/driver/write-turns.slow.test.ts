// @module-tag alone
/** Conditional writes on real nodes, embedded and through their servers. The simulator covers the faults. */
import { setTimeout as sleep } from 'node:timers/promises'
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { connect } from '../../../packages/client/index.ts'
import { cluster } from '../../../packages/testing/cluster/index.ts'
import { serveNode } from '../../../test/support/service/http/server.test-kit.ts'
import type { SkeinError } from '../../base/errors.ts'
import { originId } from '../../crdt/version-vector.ts'
import type { SpaceHandle } from '../../node/api/space-handle.ts'
import type { Transaction } from '../../node/api/transaction.ts'
import { DeltaSender } from '../../node/machine/delta-sender.ts'
import type { SkeinNode } from '../../node/node.ts'
import { newJoinToken } from '../../node/security/join-token.ts'
import { defineSpace } from '../../open/define-space.ts'
import { openNode } from '../../open/open.ts'
import { ConditionalCall } from '../conditional-call.ts'
import { Tickets } from '../tickets.ts'
import { WriteTurns } from './write-turns.ts'

const withRules = defineSpace({
  rules: [
    { rule: 'unique', prefix: 'user/', field: 'mail' },
    { rule: 'reference', prefix: 'child/', field: 'parent', to: 'parent/' },
    { rule: 'bound', prefix: 'seats/', together: true, max: 1 },
    {
      rule: 'overlap',
      prefix: 'stay/',
      by: ['room'],
      start: 'from',
      end: 'to',
      where: { status: { ne: 'cancelled' } },
    },
    { rule: 'bound', name: 'on call', prefix: 'doctor/', by: ['ward'], count: true, min: 1, where: { onCall: 'yes' } },
  ],
})

/** Three connected nodes that have the record `k`. */
async function threeNodes(definition?: typeof withRules) {
  const fleet = await cluster(3, { node: { memory: true } })
  onTestFinished(() => fleet.close())
  if (definition !== undefined) fleet.nodes[0].space('s', definition)
  await fleet.nodes[0].space('s').record('k').set({ n: 0 })
  await fleet.converged()
  await fleet.delay(2)
  const spaces = fleet.nodes.map((node, at) => node.space('s').as({ agent: `agent-${at}` }))
  const conflicts = async (): Promise<unknown[]> => {
    await fleet.converged()
    return Array.fromAsync(fleet.nodes[0].conflicts.list())
  }
  return { fleet, spaces, conflicts }
}

async function serve(node: SkeinNode) {
  const served = await serveNode(node)
  onTestFinished(() => served[Symbol.asyncDispose]())
  return served
}

async function clientOf(node: SkeinNode, agent: string) {
  const client = await connect({ node: (await serve(node)).server.url, agent })
  onTestFinished(() => client.close())
  return client.space('s')
}

/** Starts all calls at once, and returns their sorted outcomes: `won`, or the code of the error. */
async function race<T>(racers: readonly T[], call: (racer: T, at: number) => unknown): Promise<string[]> {
  const outcomes = racers.map(async (racer, at) => {
    try {
      await call(racer, at)
      return 'won'
    } catch (error) {
      return (error as SkeinError).code
    }
  })
  return (await Promise.all(outcomes)).sort()
}

type Call = (space: SpaceHandle, at: number, version: string) => unknown
/** A client reads asynchronously. */
const readOf = async (space: SpaceHandle) => space.record('k').get()
const calls: readonly (readonly [name: string, code: string, call: Call])[] = [
  ['update', 'version_mismatch', async (space, at) => (await readOf(space)).update({ n: at + 1 })],
  [
    'basedOn',
    'version_mismatch',
    (space, at, basedOn) =>
      space
        .as({ basedOn })
        .record('k')
        .set({ n: at + 1 }),
  ],
  ['create-if-absent', 'version_mismatch', (space, at) => space.as({ basedOn: '' }).register('new').set(at)],
  ['a deletion', 'version_mismatch', (space, _at, basedOn) => space.as({ basedOn }).delete('k')],
  ['create', 'version_mismatch', (space) => space.record('new').create({ n: 1 })],
  ['acquire', 'claim_held', (space) => space.claim('c').acquire(60_000)],
  ['acquire in a transaction', 'claim_held', (space) => space.transact((tx) => void tx.claim('c').acquire(60_000))],
  [
    'a transaction that writes the premise of another',
    'version_mismatch',
    (space, at) => space.transact((tx) => void tx.flag(`f${at}`).enable(), { basedOn: { f0: '', f1: '', f2: '' } }),
  ],
]

/** Each makes a key read as absent, once `ttlMs` have passed. */
const absences: Readonly<Record<string, (space: SpaceHandle, key: string, ttlMs: number) => Promise<unknown>>> = {
  'a deleted record': async (space, key) => {
    await space.record(key).set({ n: 0 })
    await space.delete(key)
  },
  'an expired record': async (space, key, ttlMs) => space.as({ ttlMs }).record(key).set({ n: 0 }),
  'a released claim': async (space, key) => space.claim(key).release((await space.claim(key).acquire(60_000)).fence),
  'an expired claim': async (space, key, ttlMs) => space.claim(key).acquire(ttlMs),
}

/** Each succeeds only while its key is absent. */
const creations: Readonly<Record<string, (space: SpaceHandle, key: string) => unknown>> = {
  create: (space, key) => space.record(key).create({ n: 1 }),
  basedOn: (space, key) => space.as({ basedOn: '' }).register(key).set(1),
  'a transaction': (space, key) => space.transact((tx) => void tx.counter(key).incr(), { basedOn: { [key]: '' } }),
}

describe.for(['embedded', 'client'])('%s', (kind) => {
  async function racers(definition?: typeof withRules) {
    const { fleet, spaces, conflicts } = await threeNodes(definition)
    const version = spaces[0]!.version('k')
    if (kind === 'embedded') return { spaces, version, conflicts }
    const clients = await Promise.all(fleet.nodes.map((node, at) => clientOf(node, `agent-${at}`)))
    return { spaces: clients as unknown as SpaceHandle[], version, conflicts }
  }

  test.for(calls)('[OW1] one of three nodes wins with %s', async ([, code, call]) => {
    const { spaces, version, conflicts } = await racers()
    expect(await race(spaces, (space, at) => call(space, at, version))).toEqual([code, code, 'won'])
    expect(await conflicts()).toEqual([])
  })

  test.for(Object.entries(absences))('[OW1] one of three nodes creates an entry in place of %s', async ([, vacate]) => {
    const { spaces, conflicts } = await racers()
    for (const [key, create] of Object.entries(creations)) {
      await vacate(spaces[0]!, key, 1)
      await sleep(5)
      expect(await conflicts()).toEqual([])
      const outcomes = await race(spaces, (space) => create(space, key))
      expect.soft(outcomes, key).toEqual(['version_mismatch', 'version_mismatch', 'won'])
    }
    expect(await conflicts()).toEqual([])
  })

  test.for(Object.entries(absences))('[OW1] a write takes a turn if it will only just find %s', async ([, vacate]) => {
    const { spaces } = await racers()
    const ttlMs = 50
    const wait = Reflect.get(ConditionalCall.prototype, 'wait')
    using used = vi.spyOn(Tickets.prototype, 'used')
    using waited = vi.spyOn(ConditionalCall.prototype, 'wait')
    for (const [key, create] of Object.entries(creations)) {
      waited.mockImplementation(wait)
      await vacate(spaces[0]!, key, ttlMs)
      // The entry expires between the decision to go on and the write.
      waited.mockImplementation(function (this: ConditionalCall, ...args) {
        const leftMs = wait.apply(this, args)
        if (leftMs === undefined) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ttlMs + 5)
        return leftMs
      })
      used.mockClear()
      await create(spaces[0]!, key)
      expect.soft(used, key).toHaveBeenCalledWith(expect.objectContaining({ written: [key] }), true)
    }
  })

  const violation = 'constraint_violation'
  const create = (space: SpaceHandle, key: string, fields: Record<string, string>) =>
    space.as({ basedOn: '' }).record(key).set(fields)

  test('[OW1] a unique value has one winner, and can be taken as soon as it has been freed', async () => {
    const { spaces, conflicts } = await racers(withRules)
    const takes: ((space: SpaceHandle, at: number) => unknown)[] = [
      (space, at) => space.record(`user/a${at}`).update(() => ({ mail: 'a' })),
      (space, at) => create(space, `user/b${at}`, { mail: 'b' }),
      (space, at) =>
        space.transact(async (tx) => {
          await readOf(tx as SpaceHandle)
          tx.register(`user/c${at}`).set({ mail: 'c' })
        }),
    ]
    for (const take of takes) expect(await race(spaces, take)).toEqual([violation, violation, 'won'])
    for (const [at, space] of [...spaces, ...spaces].entries()) {
      await create(space, `user/d${at}`, { mail: 'd' })
      expect(await conflicts()).toEqual([])
      await space.record(`user/d${at}`).update(() => ({ mail: `d${at}` }))
    }
  })

  test('[OW1] a unique value has one winner among records that replace their own claims', async () => {
    const { spaces, conflicts } = await racers(withRules)
    const held = await Promise.all(spaces.map(async (space, at) => space.claim(`user/${at}`).acquire(60_000)))
    const replace = (space: SpaceHandle, at: number) =>
      space.transact((tx) => {
        tx.claim(`user/${at}`).check(held[at]!.fence)
        tx.claim(`user/${at}`).release(held[at]!.fence)
        tx.record(`user/${at}`).set({ mail: 'a' })
      })
    expect(await race(spaces, replace)).toEqual([violation, violation, 'won'])
    expect(await conflicts()).toEqual([])
  })

  test('[OW1] a bound on a sum has one winner', async () => {
    const { spaces, conflicts } = await racers(withRules)
    const outcomes = await race(spaces, (space, at) => space.as({ basedOn: '' }).register(`seats/${at}`).set(1))
    expect(outcomes).toEqual([violation, violation, 'won'])
    expect(await conflicts()).toEqual([])
  })

  test('[OW1] overlapping ranges have one winner, and a range can be taken as soon as it has been freed', async () => {
    const { spaces, conflicts } = await racers(withRules)
    const book = (space: SpaceHandle, key: string, room: string, day: number) =>
      create(space, `stay/${key}`, { room, from: `2027-03-0${day}`, to: '2027-03-09' })
    expect(await race(spaces, (space, at) => book(space, `a${at}`, 'a', 1 + at))).toEqual([violation, violation, 'won'])
    expect(await race(spaces, (space, at) => book(space, `b${at}`, `b${at}`, 1))).toEqual(['won', 'won', 'won'])
    for (const [at, space] of [...spaces, ...spaces].entries()) {
      await book(space, `c${at}`, 'c', 1)
      expect(await conflicts()).toEqual([])
      await space.record(`stay/c${at}`).update(() => (at % 2 === 0 ? { status: 'cancelled' } : { room: `d${at}` }))
    }
  })

  test('[OW1] of the doctors who go off call at once, the last is rejected', async () => {
    const { spaces, conflicts } = await racers(withRules)
    for (const [at, space] of spaces.entries()) await create(space, `doctor/${at}`, { ward: 'east', onCall: 'yes' })
    expect(await conflicts()).toEqual([])
    const outcomes = await race(spaces, (space, at) => space.record(`doctor/${at}`).update(() => ({ onCall: 'no' })))
    expect(outcomes).toEqual([violation, 'won', 'won'])
    expect(await conflicts()).toEqual([])
  })

  test('[OW1] either a parent is deleted, or its child is created', async () => {
    const { spaces, conflicts } = await racers(withRules)
    for (const [at, space] of spaces.entries()) {
      await create(space, `parent/${at}`, { name: 'p' })
      expect(await conflicts()).toEqual([])
      const rivals = [
        () => space.as({ basedOn: '*' }).delete(`parent/${at}`),
        () => create(spaces[(at + 1) % 3]!, `child/${at}`, { parent: `${at}` }),
      ]
      expect(await race(rivals, (call) => call())).toEqual([violation, 'won'])
    }
    expect(await conflicts()).toEqual([])
  })

  test("[OW1] one of three nodes wins with a task's write or finish, which may be repeated", async () => {
    const { spaces, conflicts } = await racers()
    const workers = await Promise.all(
      spaces.map(async ({ tasks }, at) => ({ tasks, ...(await tasks.begin(`job/${at}`, { input: null }))! })),
    )
    const writes = async (work: (tx: Transaction) => unknown, request: string, options = {}) =>
      race(workers, ({ tasks, id, attempt }) => tasks.write(id, attempt, work, request, options))
    const mismatches = ['version_mismatch', 'version_mismatch', 'won']
    for (let sent = 0; sent < 2; sent++)
      expect.soft(await writes((tx) => tx.counter('a').incr(), 'a', { basedOn: { a: '' } })).toEqual(mismatches)
    expect.soft(await writes((tx) => tx.claim('c').acquire(60_000), 'c')).toEqual(['claim_held', 'claim_held', 'won'])
    const increment = async (tx: Transaction): Promise<void> => {
      const record = tx.record<{ n: number }>('k')
      const read = await Promise.resolve(record.get())
      await record.set({ n: read.value!.n + 1 })
    }
    expect.soft(await writes(increment, 'k')).toEqual(['won', 'won', 'won'])
    for (let sent = 0; sent < 2; sent++) {
      const finishes = race(workers, ({ tasks, id, attempt }) =>
        tasks.finish(id, attempt, { result: 1 }, (tx) => tx.counter('b').incr(), { basedOn: { b: '' } }),
      )
      expect.soft(await finishes).toEqual(mismatches)
    }
    expect(await conflicts()).toEqual([])
    expect((await readOf(spaces[0]!)).value).toEqual({ n: 3 })
  })

  test('[OW1] update keeps every increment, and none goes ahead without its turn', async () => {
    const { spaces, conflicts } = await racers()
    const increment = async (space: SpaceHandle): Promise<void> => {
      for (let count = 0; count < 10; count++) {
        const read = await space.record<{ n: number }>('k').update((record) => ({ n: record!.n + 1 }))
        expect(read.withoutTurn).toBe(false)
      }
    }
    await Promise.all([...spaces, ...spaces].map(increment))
    expect(await conflicts()).toEqual([])
    expect((await readOf(spaces[0]!)).value).toEqual({ n: 60 })
  })
})

test("an attempt's fenced write takes its turn, and neither its repetition nor the finish overtakes it", async () => {
  const { spaces } = await threeNodes()
  const wrote = vi.spyOn(Tickets.prototype, 'used')
  onTestFinished(() => wrote.mockRestore())
  for (const [at, space] of spaces.entries()) {
    const { id, attempt } = (await space.tasks.begin(`job/${at}`, { input: null }))!
    const { fence } = await space.claim(`c${at}`).acquire(60_000)
    const work = (tx: Transaction): unknown => [tx.claim(`c${at}`).check(fence), tx.counter(`n${at}`).incr()]
    const write = (): Promise<void> => space.tasks.write(id, attempt, work, 'same')
    await Promise.all([write(), write(), space.tasks.finish(id, attempt, { result: 1 })])
    expect(space.counter(`n${at}`).get().value).toBe(1)
    expect(wrote).toHaveBeenLastCalledWith({ written: [`n${at}`], read: [`c${at}`] }, true)
  }
})

test('[OW1] a new budget, in a new space, has one creator', async () => {
  const { fleet } = await threeNodes()
  const receipts = fleet.nodes.map((node) => node.space('new').budget('b').grantOnce(100))
  await Promise.all(receipts)
  expect(receipts.filter(({ changed }) => changed)).toHaveLength(1)
})

test('[OW1] one request creates an entry in a new space over HTTP, and a rejected one leaves no space', async () => {
  const { fleet } = await threeNodes()
  const servers = await Promise.all(fleet.nodes.map(serve))
  const create = ({ request }: (typeof servers)[number], space: string, op: string) =>
    request('POST', `/v1/spaces/${space}/entries/k/ops?basedOn=`, { body: { type: 'register', op, value: 1 } })
  const responses = await Promise.all(servers.map((server) => create(server, 'new', 'set')))
  expect(responses.map(({ body }) => String(body['withoutTurn'] ?? body['code'])).sort()).toEqual([
    'false',
    'version_mismatch',
    'version_mismatch',
  ])
  expect((await create(servers[0]!, 'other', 'unknown')).body['code']).toBe('invalid_argument')
  const late = { body: { type: 'register', op: 'set', value: 1 }, headers: { 'Skein-Deadline': '1' } }
  const { body } = await servers[0]!.request('POST', '/v1/spaces/other/entries/k/ops?basedOn=', late)
  expect(body['code']).toBe('deadline_exceeded')
  expect(await fleet.nodes[0].spaceNames()).not.toContain('other')
})

test(
  '[OW1] a burst of writes has one winner for each key, however long it keeps the nodes busy',
  { tags: 'nightly' },
  async () => {
    const { spaces } = await threeNodes()
    const keys = Array.from({ length: 300 }, (_, at) => `new/${at}`)
    const create = (space: SpaceHandle, key: string): unknown =>
      space.transact(
        (tx) => {
          for (const endMs = performance.now() + 1; performance.now() < endMs;) continue
          tx.register(key).set(space.agent)
        },
        { basedOn: { [key]: '' } },
      )
    const outcomes = await Promise.all(spaces.map((space) => race(keys, (key) => create(space, key))))
    expect(outcomes.flat().filter((outcome) => outcome === 'won')).toHaveLength(keys.length)
  },
)

test('[OW1] a transaction that turns to another claim takes its turn on that', async () => {
  const { spaces, conflicts } = await threeNodes()
  const takeFreeSlot = (space: SpaceHandle) =>
    space.transact((tx) => {
      const slot = ['a', 'b', 'c'].find((key) => tx.claim(key).get().value.holder === null) as string
      tx.claim(slot).acquire(60_000)
      return slot
    })
  expect((await Promise.all(spaces.map(takeFreeSlot))).sort()).toEqual(['a', 'b', 'c'])
  expect(await conflicts()).toEqual([])
})

test('[OW1] transactions that take over a claim get different fences', async () => {
  const { fleet, spaces } = await threeNodes()
  await spaces[0]!.as({ agent: 'holder' }).claim('c').acquire(60_000)
  await fleet.converged()
  const takeOver = (space: SpaceHandle) =>
    space
      .transact((tx) => {
        tx.delete('c')
        return tx.claim('c').acquire(60_000)
      })
      .then(({ fence }) => fence)
  expect((await Promise.all(spaces.map(takeOver))).sort((a, b) => a - b)).toEqual([2, 3, 4])
})

test('[OW1] a claim that is about to expire is acquired only in a turn', async () => {
  const { spaces } = await threeNodes()
  using enter = vi.spyOn(Tickets.prototype, 'enter')
  spaces[0]!.as({ agent: 'holder', local: true }).claim('c').acquire(400)
  await race([spaces[0]!], (space) => space.claim('c').acquire(60_000))
  expect(enter).toHaveBeenCalled()
})

test('[OW1] nodes that have no link to each other take turns through a common peer', async () => {
  const options = { memory: true, joinToken: newJoinToken() }
  await using hub = await openNode({ ...options, listen: 'ws://127.0.0.1:0' })
  await hub.space('s').record('k').set({ n: 0 })
  await using a = await openNode({ ...options, join: hub.status().addresses })
  await using b = await openNode({ ...options, join: hub.status().addresses })
  for (let round = 0; round < 4; round++)
    for (const node of [a, b])
      await node
        .space('s')
        .record<{ n: number }>('k')
        .update((record) => ({ n: record!.n + 1 }))
  expect(b.space('s').record('k').get()).toMatchObject({ value: { n: 8 }, concurrent: [] })
})

test('[OW16] the write of a winner has been sent when its caller resumes', async () => {
  const { fleet } = await threeNodes()
  using sent = vi.spyOn(DeltaSender.prototype, 'count')
  for (const [at, node] of fleet.nodes.entries()) {
    await fleet.converged()
    sent.mockClear()
    await node.space('s').claim(`lock/${at}`).acquire(60_000)
    const receivers = sent.mock.calls.flatMap(([to, { kind }]) => (kind === 'deltas' && to !== node.id ? [to] : []))
    expect(new Set(receivers).size).toBe(2)
  }
})

test('[OW15] a run that has blocked the event loop does not use the turn that was kept for it', async () => {
  const { spaces } = await threeNodes()
  const space = spaces[0] as SpaceHandle
  using entered = vi.spyOn(Tickets.prototype, 'enter')
  let runs = 0
  await space.record('k').update(() => {
    if (++runs < 3) space.as({ local: true }).record('k').set({ n: runs })
    else Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 600)
    entered.mockClear()
    return { n: -1 }
  })
  expect(entered.mock.results[0]).toEqual({ type: 'return', value: undefined })
})

test('[OW15] jobs do not starve beside their hosts, although each run needs other keys', async () => {
  await using stack = new AsyncDisposableStack()
  const open = async (listen: string[], peer?: SkeinNode): Promise<SkeinNode> =>
    stack.use(await openNode({ memory: true, listen, join: peer?.status().addresses ?? [] }))
  const first = await open(['ws://127.0.0.1:0'])
  await first.space('s').record('k').set({ n: 0 })
  const second = await open(['ws://127.0.0.1:0'], first)
  const spaces = [first, second, await open([], first), await open([], second)].map((node) => node.space('s'))
  const commits = spaces.map(() => 0)
  const order = async (space: SpaceHandle, at: number): Promise<void> => {
    while (Math.min(...commits) < 5 && Math.max(...commits) < 100) {
      await space.transact((tx) => {
        const n = Number(tx.record('k').get().value?.['n']) + 1
        for (const key of ['k', `order/${n}`]) tx.record(key).set({ n })
      })
      commits[at] = Number(commits[at]) + 1
    }
  }
  for (const space of spaces) await space.record('k').update(() => undefined)
  await Promise.all(spaces.map(order))
  expect(Math.max(...commits)).toBeLessThan(100)
})

test('[OW4] a loser gets the value of the winner', async () => {
  const { spaces } = await threeNodes()
  const results = await Promise.allSettled(
    spaces.map((space, at) =>
      space
        .record('k')
        .get()
        .update({ n: at + 1 }),
    ),
  )
  const winner = { n: 1 + results.findIndex(({ status }) => status === 'fulfilled') }
  const losers = results.flatMap((result) => (result.status === 'rejected' ? [result.reason as SkeinError] : []))
  expect(losers.map(({ details }) => details['value'])).toEqual([winner, winner])
})

test('[OW8] [OW2] nodes that are cut off all win, without a turn but for the home, and that is a conflict', async () => {
  const { fleet, spaces, conflicts } = await threeNodes()
  await fleet.partition([0], [1], [2])
  const withoutTurn = await Promise.all(spaces.map((space) => space.claim('c').hold((_signal, _fence, it) => it)))
  expect(withoutTurn.filter(Boolean).length).toBeGreaterThanOrEqual(2)
  expect(fleet.nodes.map((node) => node.hooksOf(WriteTurns).counts)).toEqual(
    withoutTurn.map((it) => ({ in_turn: Number(!it), without_turn: Number(it) })),
  )
  await Promise.all(
    spaces.map((space, at) =>
      space
        .record('k')
        .get()
        .update({ n: at + 1 }),
    ),
  )
  await fleet.heal()
  expect(await conflicts()).toContainEqual(expect.objectContaining({ keys: ['k'] }))
})

test('[OW6] with local, a conditional write is applied at once, and every node wins', async () => {
  const { spaces } = await threeNodes()
  const receipts = spaces.map((space) => space.as({ local: true }).claim('c').acquire(60_000))
  expect(receipts.map(({ result, withoutTurn }) => [result.fence, withoutTurn])).toEqual(
    spaces.map(() => [1, undefined]),
  )
})

test('[OW6] a receipt has no properties until it is awaited, even on a single node', async () => {
  await using node = await openNode({ memory: true })
  const space = node.space('s')
  for (const receipt of [
    space.claim('c').acquire(1_000),
    space.transact((tx) => tx.flag('f').enable(), { basedOn: { f: '' } }),
  ]) {
    expect(() => receipt.result).toThrow('await this write before reading its result')
    await receipt
    expect([receipt.changed, receipt.withoutTurn]).toEqual([true, false])
  }
})

test('[OW6] a write that waits keeps the arguments of its call, and close waits for it', async () => {
  const { fleet, spaces } = await threeNodes()
  const fields = { tags: ['a'] }
  const receipt = spaces[0]!.as({ basedOn: '' }).record('new').set(fields)
  fields.tags.push('b')
  await Promise.all([receipt, fleet.stop(0)])
  await expect.poll(() => spaces[1]!.record('new').get().value, { timeout: 20_000 }).toEqual({ tags: ['a'] })
})

test("[OW7] a client's later requests do not overtake a write that waits", async () => {
  const { fleet } = await threeNodes()
  for (const [at, node] of fleet.nodes.entries()) {
    const space = await clientOf(node, 'agent')
    const register = space.register(`r${at}`)
    const writes = [space.as({ basedOn: '' }).register(register.key).set(1), register.get(), register.set(2)] as const
    expect((await Promise.all(writes))[1].value).toBe(1)
    expect((await register.get()).value).toBe(2)
  }
})

test(
  '[OW7] pipelined writes ask for their turns together, and clients that write in opposite orders both finish',
  { tags: 'nightly' },
  async () => {
    const { fleet } = await threeNodes()
    const keys = Array.from({ length: 100 }, (_, at) => `new/${at}`)
    const clients = await Promise.all(fleet.nodes.map((node, at) => clientOf(node, `agent-${at}`)))
    const create = (at: number, order: readonly string[]) =>
      race(order, (key) => clients[at]!.as({ basedOn: '' }).register(key).set(at))
    using expected = vi.spyOn(Tickets.prototype, 'expect')
    using wrote = vi.spyOn(Tickets.prototype, 'used')
    await create(
      0,
      keys.map((key) => `early/${key}`),
    )
    expect(expected.mock.invocationCallOrder[keys.length - 2]).toBeLessThan(wrote.mock.invocationCallOrder[0]!)
    const outcomes = await Promise.all([create(0, keys), create(1, keys.toReversed()), create(2, keys)])
    expect(outcomes.flat().filter((outcome) => outcome === 'won')).toHaveLength(keys.length)
  },
)

test('[OW8] the last host of a fleet has its turns once it has given up the others', { tags: 'nightly' }, async () => {
  await using fleet = await cluster(2)
  await fleet.nodes[0].space('s').record('k').set({ n: 0 })
  await fleet.converged()
  await fleet.stop(0)
  await fleet.kill(1)
  const record = (await fleet.restart(0)).space('s').record('k')
  expect((await record.get().update({ n: 1 })).withoutTurn).toBe(false)
})

test.for([
  ['deleted', (space: SpaceHandle) => space.delete('seats/old')],
  ['left without a number', (space: SpaceHandle) => space.register('seats/old').set(null)],
] as const)(
  '[OW10] a turn on a sum follows the write by which an entry was %s, and no unrelated one',
  async ([, free]) => {
    const { fleet, spaces } = await threeNodes(withRules)
    await spaces[0]!.as({ basedOn: '' }).register('seats/old').set(1)
    // The home remembers no turn of a plain write, just as it remembers none after five seconds.
    const { dot } = free(spaces[0]!)
    spaces[0]!.register('unrelated').set(1)
    await fleet.converged()
    using granted = vi.spyOn(Tickets.prototype, 'granted')
    await spaces[1]!.as({ basedOn: '' }).register('seats/new').set(1)
    expect(granted.mock.calls[0]?.[1].dots).toEqual([dot])
  },
)

test('[OW10] [OW11] a restarted node does not win a deleted job, as the home or not, although its link is slow to open', async () => {
  await using fleet = await cluster(2)
  // Each node is the home of some of these.
  const names = Array.from({ length: 12 }, (_, at) => `s${at}`)
  const spaces = names.map((name) => fleet.nodes[0].space(name))
  await Promise.all(names.map((name) => fleet.nodes[1].space(name).record('job').set({ status: 'todo' })))
  await expect.poll(() => spaces.every((space) => space.has('job')), { timeout: 20_000 }).toBe(true)
  await fleet.converged()
  const versions = spaces.map((space) => space.version('job'))
  // After a graceful stop, opening the node would wait for its first link.
  await fleet.kill(1)
  await Promise.all(spaces.map((space) => space.delete('job')))
  await fleet.delay(150)
  const node = await fleet.restart(1)
  const outcomes = await race(names, (name, at) =>
    node.space(name).as({ basedOn: versions[at]! }).record('job').set({ status: 'doing' }),
  )
  expect(outcomes).toEqual(names.map(() => 'version_mismatch'))
})

test(
  '[OW11] while missed writes arrive, a write fails at the timeout of its caller, and close does not wait for it',
  { tags: 'nightly' },
  async () => {
    const { fleet, spaces } = await threeNodes()
    const [node] = fleet.nodes
    const { granted } = Object.getOwnPropertyDescriptors(Tickets.prototype)
    const dots = [{ origin: originId('f'.repeat(32)), seq: 1 }]
    using _ = vi.spyOn(Tickets.prototype, 'granted').mockImplementation(function (this: Tickets, from, grant, nowMs) {
      granted.value?.call(this, from, { ...grant, dots }, nowMs)
    })
    const transfer = setInterval(() => node.machine.catchUpProgress.steps++, 10)
    onTestFinished(() => clearInterval(transfer))
    const { server, request } = await serve(node)
    await using client = await connect({ node: server.url, timeoutMs: 1_000 })
    const [{ body }, outcomes] = await Promise.all([
      request('POST', '/v1/spaces/s/entries/new/ops?basedOn=&timeout=700', { body: { type: 'flag', op: 'enable' } }),
      race([client.space('s')], (space) => space.as({ basedOn: '' }).flag('new').enable()),
    ])
    expect([body['code'], body['state'], ...outcomes]).toEqual(['catching_up', 'unchanged', 'catching_up'])
    expect(spaces[0]!.has('new')).toBe(false)
    const waiting = race([spaces[0]!], (space) => space.claim('c').acquire(1_000))
    await fleet.stop(0)
    expect(await waiting).toEqual(['closed'])
  },
)
