// @module-tag alone
/** Transactions do the same on embedded nodes and through clients. All agents have one name. */
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { openNode, type AnySpace, type SkeinNode } from '../../src/index.ts'
import { limits } from '../../src/base/limits.ts'
import { TokenStore } from '../../src/service/auth/tokens.ts'
import { Service } from '../../src/service/service.ts'
import { startProxy } from '../../test/support/client/proxy.test-kit.ts'
import { serveNode, temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { cluster } from '../testing/index.ts'
import { connect } from './index.ts'

type Tx = Parameters<Parameters<AnySpace['transact']>[0]>[0]

async function balanceOf(tx: Tx, key: string): Promise<number> {
  return (await tx.record<{ balance: number }>(key).get()).value?.balance ?? 0
}

async function pay(tx: Tx, from: string, to: string, amount: number): Promise<void> {
  const funds = await balanceOf(tx, from)
  if (funds < amount) throw new Error('insufficient funds')
  await tx.record(from).set({ balance: funds - amount })
  tx.record(to).set({ balance: (await balanceOf(tx, to)) + amount })
}

describe.each(['embedded', 'client'] as const)('%s', (kind) => {
  async function setUp(size: number) {
    const stack = new AsyncDisposableStack()
    onTestFinished(() => stack.disposeAsync())
    const fleet = stack.use(await cluster(size, { node: { memory: true, agent: 'teller' } }))
    const first = fleet.nodes[0] as SkeinNode
    /** Stands for the other agents on the first node. */
    const other = first.space('bank').as({ local: true })
    await other.record('ada').set({ balance: 100 })
    await fleet.converged()
    await fleet.delay(10)
    const banks: AnySpace[] = []
    for (const node of fleet.nodes) {
      const url = kind === 'client' && stack.use(await serveNode(node)).server.url
      banks.push(url ? stack.use(await connect({ node: url, agent: 'teller' })).space('bank') : node.space('bank'))
    }
    const conflicts = async () => {
      await fleet.converged()
      return Array.fromAsync(first.conflicts.list())
    }
    return { fleet, banks, bank: banks[0] as AnySpace, other, conflicts }
  }

  test('[OW12] connected nodes pay a balance out once', async () => {
    const { banks, conflicts } = await setUp(3)
    const payments = banks.map((bank, at) => bank.transact((tx) => pay(tx, 'ada', `payee/${at}`, 100)))
    const outcomes = await Promise.all(
      payments.map((paid) =>
        paid.then(
          () => 'paid',
          (error: Error) => error.message,
        ),
      ),
    )
    expect(outcomes.sort()).toEqual(['insufficient funds', 'insufficient funds', 'paid'])
    expect(await conflicts()).toEqual([])
  })

  test('[OW12] there is no write skew over entries that are absent, and written without being read', async () => {
    const { banks, conflicts } = await setUp(2)
    const leave = (bank: AnySpace, at: number) =>
      bank.transact(async (tx) => {
        if ((await tx.flag(`away/${1 - at}`).get()).exists) return 'stays'
        tx.flag(`away/${at}`).enable()
        return 'leaves'
      })
    expect((await Promise.all(banks.map(leave))).sort()).toEqual(['leaves', 'stays'])
    expect(await conflicts()).toEqual([])
  })

  test('[OW13] a function that throws or writes nothing has seen what another node has acknowledged', async () => {
    const { fleet, banks } = await setUp(2)
    const [a, b] = banks as [AnySpace, AnySpace]
    await fleet.delay(40)
    await a.transact((tx) => pay(tx, 'ada', 'bob', 100))
    await b.transact((tx) => pay(tx, 'bob', 'cyd', 100))
    expect(await a.transact((tx) => balanceOf(tx, 'cyd'))).toBe(100)
    await a.record('cyd').update(() => ({ balance: 7 }))
    expect((await b.record('cyd').update(() => undefined)).value).toEqual({ balance: 7 })
  })

  test('[OW14] the next holder of a claim sees every write that passed the check of the last fence', async () => {
    const { fleet, banks } = await setUp(2)
    const [a, b] = banks as [AnySpace, AnySpace]
    const { fence } = await a.claim('lock').acquire(60_000)
    await fleet.converged()
    await fleet.delay(40)
    const fenced = a.transact((tx) => {
      tx.claim('lock').check(fence)
      tx.flag('written').enable()
    })
    const wasWritten = fenced.then(
      () => true,
      () => false,
    )
    await b.transact((tx) => {
      tx.delete('lock')
      tx.claim('lock').acquire(60_000)
    })
    expect((await b.flag('written').get()).value).toBe(await wasWritten)
    await expect(async () => a.claim('lock').check(fence)).rejects.toMatchObject({ code: 'stale_fence' })
  })

  test.for(['the same', 'a new'])(
    '[OW15] all nodes work off a backlog in few runs, if each run writes %s receipt',
    { tags: 'nightly' },
    async (which) => {
      const { fleet, banks, other, conflicts } = await setUp(3)
      let runs = 0
      const order: number[] = []
      const payOne = async (bank: AnySpace, at: number, call: number): Promise<void> => {
        await bank.transact(async (tx) => {
          runs++
          await pay(tx, 'ada', 'bob', 1)
          tx.flag(`receipt/${at}/${which === 'a new' ? runs : call}`).enable()
        })
        order.push(at)
      }
      await fleet.delay(3)
      await Promise.all(banks.flatMap((bank, at) => Array.from({ length: 30 }, (_, call) => payOne(bank, at, call))))
      expect([await conflicts(), other.record('bob').get().value]).toEqual([[], { balance: 90 }])
      expect(runs / order.length).toBeLessThan(3.5)
      expect(new Set(order.slice(0, 65)).size).toBe(3)
    },
  )

  test('both sides of a partition pay, and a conflict names the accounts', async () => {
    const { fleet, banks, conflicts } = await setUp(2)
    await fleet.partition([0], [1])
    await Promise.all(banks.map((bank, at) => bank.transact((tx) => pay(tx, 'ada', `payee/${at}`, 100))))
    await fleet.heal()
    const [conflict] = await conflicts()
    expect(conflict?.keys).toContain('ada')
    expect(conflict?.sides.flatMap(({ won }) => won?.keys ?? []).sort()).toEqual(['payee/0', 'payee/1'])
  })

  test('a function that waits holds up no other, and runs again only if a read has changed', async () => {
    const { banks, bank } = await setUp(2)
    const model = Promise.withResolvers<void>()
    const seen: number[] = []
    const slow = bank.transact(async (tx) => {
      seen.push(await balanceOf(tx, 'ada'))
      tx.counter('runs').incr()
      await model.promise
    })
    await expect.poll(() => seen).toEqual([100])
    for (const each of banks) await each.transact((tx) => pay(tx, 'ada', 'bob', 10))
    expect(await bank.transact((tx) => balanceOf(tx, 'ada'))).toBe(80)
    model.resolve()
    await slow
    expect(seen).toEqual([100, 80])
    expect((await bank.counter('runs').get()).value).toBe(1)
  })

  test('a read sees the writes of its transaction, and an abort applies none of them', async () => {
    const { bank } = await setUp(1)
    const aborted = bank.transact(async (tx) => {
      await pay(tx, 'ada', 'bob', 60)
      await tx.record<{ balance: number }>('bob').update((bob) => ({ balance: (bob?.balance ?? 0) + 1 }))
      expect(await balanceOf(tx, 'bob')).toBe(61)
      tx.delete('bob')
      expect(await tx.record('bob').get()).toMatchObject({ exists: false, value: undefined })
      tx.text('note').insert(0, 'paid')
      expect((await tx.text('note').get()).value).toBe('paid')
      await pay(tx, 'ada', 'cyd', 60)
    })
    await expect(aborted).rejects.toThrow('insufficient funds')
    expect(await Array.fromAsync(bank.entries())).toMatchObject([{ key: 'ada', value: { balance: 100 } }])
  })

  test('an update in a transaction is neither left out nor based on a value that the transaction has replaced', async () => {
    const { bank, other } = await setUp(1)
    const ada = (tx: Tx) => tx.record<{ balance: number }>('ada')
    const charge = (account?: { balance: number }) => ({ balance: (account?.balance ?? 0) - 1 })
    const misuses: readonly (readonly [string, (tx: Tx) => unknown])[] = [
      ['must await', (tx) => void Promise.allSettled([ada(tx).update(charge)])],
      [
        'must await',
        async (tx) => {
          const read = await ada(tx).get()
          void Promise.allSettled([read.update(charge)])
        },
      ],
      [
        'await one update before the next',
        async (tx) => {
          const reads = [await ada(tx).get(), await ada(tx).get()]
          await Promise.all(reads.map((read) => read.update(charge)))
        },
      ],
      ['not JSON', async (tx) => void (await ada(tx).get()).update({ balance: new Date() as never })],
    ]
    for (const [message, misuse] of misuses) {
      const refused = async () =>
        bank.transact((tx) => {
          tx.record('bob').set({ balance: 1 })
          return misuse(tx)
        })
      await expect(refused, String(misuse)).rejects.toThrow(message)
    }
    await bank.transact(async (tx) => {
      const read = await ada(tx).get()
      ada(tx).set({ balance: 50 })
      await read.update(charge)
    })
    expect([other.record('ada').get().value, other.has('bob')]).toEqual([{ balance: 49 }, false])
  })

  test('a function that forgets to await its helper applies nothing', async () => {
    const { bank, other } = await setUp(1)
    const forgetful = async (tx: Tx): Promise<void> => {
      tx.counter('payments').incr()
      pay(tx, 'ada', 'bob', 1).catch(() => undefined)
    }
    await expect(bank.transact(forgetful)).rejects.toThrow('must await')
    expect(other.has('payments')).toBe(false)
  })

  test('a run that has seen two states of an entry is repeated, even if the first has returned', async () => {
    const { bank, other } = await setUp(1)
    let runs = 0
    const seen = await bank.transact(async (tx) => {
      const before = await balanceOf(tx, 'bob')
      if (++runs === 1) other.record('bob').set({ balance: 5 })
      const after = await balanceOf(tx, 'bob')
      other.delete('bob')
      return [before, after]
    })
    expect(seen).toEqual([0, 0])
  })

  test('retries end in an error, and a stale version that the caller has named is not retried', async () => {
    const { bank, other } = await setUp(1)
    const { version } = other.record('ada').get()
    let runs = 0
    const now = performance.now.bind(performance)
    const clock = vi.spyOn(performance, 'now').mockImplementation(() => now() + runs * 8_000)
    onTestFinished(() => clock.mockRestore())
    const overtaken = async (tx: Tx): Promise<void> => {
      await pay(tx, 'ada', 'bob', 1)
      other.record('ada').set({ runs: ++runs })
    }
    await expect(bank.transact(overtaken)).rejects.toThrow(
      'an entry changed during each of 5 runs of the function, last ada',
    )
    await expect(bank.transact(overtaken, { basedOn: { ada: version } })).rejects.toThrow('ada has changed')
    expect([runs, other.has('bob')]).toEqual([6, false])
  })

  test('what a transaction could not check or take back is refused', async () => {
    const { bank } = await setUp(1)
    const misuses: readonly (readonly [string, (tx: Tx) => unknown])[] = [
      ['query cannot be used in a transaction', (tx) => (tx as AnySpace).query({})],
      ['through its argument tx', () => bank.query({})],
      ['through its argument tx', () => Array.fromAsync(bank.entries())],
      ['through its argument tx', () => bank.record('ada').get()],
      ['through its argument tx', () => bank.as({ reason: 'beside' }).counter('n').incr()],
      ['through its argument tx', () => bank.transact(() => undefined)],
      ['a budget cannot be read', (tx) => tx.budget('b').get()],
      ['known only after the commit', (tx) => tx.claim('c').acquire(60_000)],
      ['must read that entry with get()', (tx) => tx.record('ada').siblings()],
    ]
    for (const [message, misuse] of misuses) {
      const refused = bank.transact(async (tx) => {
        await pay(tx, 'ada', 'bob', 1)
        await misuse(tx)
      })
      await expect(refused, String(misuse)).rejects.toThrow(message)
    }
    await bank.transact(async () => bank.as({ local: true }).counter('tokens').incr())
    expect((await Array.fromAsync(bank.entries())).map(({ key }) => key)).toEqual(['ada', 'tokens'])
  })
})

test('a second handle is refused inside a transaction on its space', async () => {
  await using it = await serveNode(await openNode({ memory: true }))
  await using client = await connect({ node: it.server.url })
  const hosts: { space(name: string): AnySpace }[] = [client, it.node]
  for (const host of hosts) {
    const readBeside = (name: string) => host.space('bank').transact(async () => host.space(name).record('ada').get())
    await expect(readBeside('bank')).rejects.toThrow('through its argument tx')
    expect(await readBeside('shop')).toMatchObject({ exists: false })
  }
})

test('a transaction runs again if a large entry has changed between its pages', async () => {
  await using it = await serveNode(await openNode({ memory: true }))
  await using client = await connect({ node: it.server.url })
  const seen = it.node.space('s').set<number>('seen')
  for (let from = 1; from <= limits.readCells + 1; from += 1000)
    seen.add(...Array.from({ length: 1000 }, (_, at) => from + at))
  const get = Reflect.get(Service.prototype, 'get')
  const spy = vi.spyOn(Service.prototype, 'get').mockImplementation(function (this: Service, space, key, query) {
    if (query?.cursor !== undefined) seen.remove(1)
    return get.call(this, space, key, query)
  })
  onTestFinished(() => spy.mockRestore())
  expect(await client.space('s').transact(async (tx) => (await tx.set('seen').get()).value.includes(1))).toBe(false)
})

describe('permissions', () => {
  /** The node has a peer, so that requests take turns. */
  async function connectWith(...permissions: ('read' | 'write')[]) {
    const stack = new AsyncDisposableStack()
    onTestFinished(() => stack.disposeAsync())
    const tokens = new TokenStore(stack.use(await temporaryDir()).path('tokens.json'))
    const [node] = stack.use(await cluster(2, { node: { memory: true } })).nodes
    for (const key of ['own/ada', 'secret']) await node.space('bank').record(key).set({ balance: 100 })
    const { server } = stack.use(await serveNode(node, { tokens }))
    const grants = ['bank', 'new'].map((space) => ({ space, prefix: 'own/', permissions }))
    const { token } = tokens.create({ agent: 'teller', grants })
    const client = stack.use(await connect({ node: server.url, token }))
    const preview = (space: string, key: string, written: string = key) => {
      const operations = [{ key: written, type: 'record', op: 'set', fields: { seen: true } }]
      return client.call('preview', { space, key, type: 'record', operations })
    }
    return { node, client, preview }
  }
  const forbidden = { code: 'forbidden' }

  test('incr and has tell nothing to a token that may only write', async () => {
    const bank = (await connectWith('write')).client.space('bank')
    expect(await bank.counter('own/n').incr()).toBeUndefined()
    expect(await bank.transact((tx) => tx.counter('own/n').incr())).toBeUndefined()
    await expect(bank.set('own/seen').has(1)).rejects.toMatchObject(forbidden)
  })

  test('a read-only token can check its own reads, and cannot write, announce or create a space', async () => {
    const { node, client, preview } = await connectWith('read')
    const bank = client.space('bank')
    expect(await bank.transact((tx) => balanceOf(tx, 'own/ada'))).toBe(100)
    await expect(bank.transact((tx) => pay(tx, 'own/ada', 'own/bob', 1))).rejects.toMatchObject(forbidden)
    await expect(bank.transact(() => undefined, { basedOn: { secret: '' } })).rejects.toMatchObject(forbidden)
    await expect(bank.transact(() => undefined, { basedOn: {}, announce: ['own/ada'] })).rejects.toMatchObject(
      forbidden,
    )
    await expect(client.space('other').transact(() => undefined, { basedOn: {} })).rejects.toMatchObject(forbidden)
    await expect(preview('bank', 'own/ada')).rejects.toMatchObject(forbidden)
    expect(await client.space('new').transact((tx) => balanceOf(tx, 'own/ada'))).toBe(0)
    expect(node.replica.find('new')).toBeUndefined()
  })

  test.for(['read', 'write'] as const)(
    'the followers of a retry get no turn beyond the permission to %s',
    async (permission) => {
      const { node, client } = await connectWith('read', permission)
      using asked = vi.spyOn(node, 'turnFor')
      const retry = { written: ['own/ada', 'secret'], read: ['own/bob', 'secret'] }
      await client.space('bank').access.update('own/new', undefined, '', retry)
      expect(asked.mock.lastCall?.[1].retry).toEqual({
        written: permission === 'write' ? ['own/ada'] : [],
        read: ['own/bob'],
      })
    },
  )

  test('preview shows nothing to a write-only token', async () => {
    const { preview } = await connectWith('write')
    await expect(preview('bank', 'own/ada')).rejects.toMatchObject(forbidden)
  })

  test('preview shows only the keys of its token, and leaves no write or space behind', async () => {
    const { node, preview } = await connectWith('read', 'write')
    expect((await preview('bank', 'own/ada')).value).toEqual({ balance: 100, seen: true })
    await expect(preview('bank', 'secret', 'own/ada')).rejects.toMatchObject(forbidden)
    await expect(preview('bank', 'own/ada', 'secret')).rejects.toMatchObject(forbidden)
    expect((await preview('new', 'own/ada')).value).toEqual({ seen: true })
    expect(node.space('bank').record('own/ada').get().value).toEqual({ balance: 100 })
    expect(node.replica.find('new')).toBeUndefined()
  })
})

test.each(['paid', 'outcome_unknown'])(
  'a commit without a response is applied once, and ends as %s',
  async (outcome) => {
    await using it = await serveNode(await openNode({ memory: true }))
    await using proxy = await startProxy(it.server.port)
    await using client = await connect({ node: proxy.url })
    const ada = it.node.space('bank').record('ada')
    await ada.set({ balance: 100 })
    const giveUp = new AbortController()
    let runs = 0
    const work = async (tx: Tx): Promise<string> => {
      runs++
      await pay(tx, 'ada', 'bob', 10)
      proxy.deaf = true
      return 'paid'
    }
    const ended = client
      .space('bank')
      .transact(work, { signal: giveUp.signal })
      .catch(({ code }: { code: string }) => code)
    await expect.poll(() => ada.get().value, { timeout: 30_000 }).toEqual({ balance: 90 })
    if (outcome === 'outcome_unknown') giveUp.abort()
    proxy.cut()
    expect([await ended, runs, ada.get().value]).toEqual([outcome, 1, { balance: 90 }])
  },
)
