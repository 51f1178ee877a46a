import { setTimeout as sleep } from 'node:timers/promises'
import { expect, test, vi } from 'vitest'
import { openNode } from '../../src/open/open.ts'
import { RejectedError, createWorker } from './index.ts'
import { Waits } from '../../src/tasks/driver/dispatcher-driver.ts'

interface Hire {
  readonly tenant: string
}

const byTenant = { key: ({ tenant }: Hire) => tenant }

test('[WF1] a workflow is replayed from the start, and its completed steps return immediately', async () => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const space = node.space('shop')
  const worker = createWorker(space)
  const calls: string[] = []
  const machine = worker.task('machine', {
    ...byTenant,
    run: ({ tenant }) => {
      calls.push(`machine ${tenant}`)
      return { ip: '10.0.0.1' }
    },
  })
  let runs = 0
  const hire = worker.task('hire', {
    ...byTenant,
    run: async (input, attempt) => {
      const { ip } = await attempt.do(machine, input)
      runs += 1
      if (runs === 1) throw new Error('the program failed here')
      await attempt.write((tx) => tx.record(`tenant/${input.tenant}`).set({ ip }))
      return ip
    },
  })
  expect(await hire({ tenant: 'acme' })).toBe('10.0.0.1')
  expect([calls, runs]).toEqual([['machine acme'], 2])
  expect(space.record('tenant/acme').get().value).toEqual({ ip: '10.0.0.1' })
  expect(await space.tasks.get('hire/acme')).toMatchObject({ steps: ['machine/acme'] })
})

test('[WF2] a workflow sleeps and waits for an answer without occupying a worker', async () => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const space = node.space('shop')
  const { tasks } = space
  const worker = createWorker(space)
  const agreed = worker.question('agreed', {
    ...byTenant,
    ask: ({ tenant }) => `Shall ${tenant} get a machine?`,
    options: ['yes', 'no'],
  })
  const hire = worker.task('hire', {
    ...byTenant,
    run: async (input, attempt) => {
      await attempt.sleep('a moment', 1_500)
      return attempt.do(agreed, input)
    },
  })
  const stop = new AbortController()
  const working = worker.work({ signal: stop.signal })
  await hire.add({ tenant: 'acme' })
  await expect.poll(() => tasks.get('agreed/acme')).toBeDefined()
  const task = await tasks.get('agreed/acme')
  expect(task).toMatchObject({ state: 'escalated', summary: 'Shall acme get a machine?' })
  await expect(tasks.decide('agreed/acme', 'perhaps')).rejects.toThrow('must be one of yes, no')
  await tasks.decide('agreed/acme', 'no')
  expect(await hire({ tenant: 'acme' })).toBe('no')
  stop.abort()
  await working
})

test('[WF3] a rejected workflow compensates its steps in reverse order, except those that other workflows need', async () => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const space = node.space('shop')
  const { tasks } = space
  const worker = createWorker(space)
  const undone: string[] = []
  const make = (name: string) =>
    worker.task(name, {
      ...byTenant,
      run: ({ tenant }) => ({ id: `${name} of ${tenant}` }),
      once: { receipt: ({ id }) => id, idempotencyWindowMs: Infinity },
      undo: ({ receipt }) => void undone.push(receipt ?? ''),
    })
  const [network, machine, address] = [make('network'), make('machine'), make('address')]
  const hire = worker.task('hire', {
    ...byTenant,
    run: async (input, attempt) => {
      await attempt.do(network, { tenant: 'everybody' })
      await attempt.do(machine, input)
      await attempt.do(address, input)
      if (input.tenant === 'acme') throw new RejectedError('no more space')
    },
  })
  await hire({ tenant: 'other' })
  await expect(hire({ tenant: 'acme' })).rejects.toMatchObject({ code: 'task_cancelled' })
  const stop = new AbortController()
  const working = worker.work({ signal: stop.signal })
  while (undone.length < 2) await sleep(20)
  expect(undone).toEqual(['address of acme', 'machine of acme'])
  expect(await tasks.get('network/everybody')).toMatchObject({ state: 'done' })
  expect(await tasks.get('machine/acme')).toMatchObject({ state: 'cancelled' })
  expect((await machine({ tenant: 'acme' })).receipt).toBe('machine of acme')
  stop.abort()
  await working
})

test('[TA17] a worker skips tasks that started under a higher version', async () => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const space = node.space('shop')
  const { tasks } = space
  const define = (version: number) => createWorker(space).task('hire', { ...byTenant, run: () => version, version })
  const [old, present] = [define(1), define(2)]
  await present.add({ tenant: 'acme' })
  expect(await old.next()).toBeUndefined()
  const attempt = await present.next()
  expect(attempt?.id).toBe('hire/acme')
  await attempt?.later(0)
  await expect.poll(() => tasks.get('hire/acme')).toMatchObject({ state: 'ready' })
  expect(await old.next()).toBeUndefined()
  using waits = vi.spyOn(Waits.prototype, 'wait')
  // The old worker waits for the result like any other caller.
  const result = old({ tenant: 'acme' })
  // Between two waits, it tries to run the task itself.
  await expect.poll(() => waits.mock.calls.length).toBeGreaterThanOrEqual(2)
  expect(await tasks.get('hire/acme')).toMatchObject({ state: 'ready' })
  expect(await present({ tenant: 'acme' })).toBe(2)
  expect(await result).toBe(2)
})

test('[WF4] a completed step is shared by all workflows that request it, and is not compensated while one needs it', async () => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const { tasks } = node.space('shop')
  const worker = createWorker(node.space('shop'))
  const undone: string[] = []
  const machine = worker.task('machine', {
    ...byTenant,
    run: () => 1,
    undo: ({ input }) => void undone.push(input.tenant),
  })
  let isFull = true
  const define = (name: string) =>
    worker.task(name, {
      ...byTenant,
      run: async (input, attempt) => {
        await attempt.do(machine, input)
        if (isFull) throw new RejectedError('no more space')
      },
    })
  const [hire, train] = [define('hire'), define('train')]
  const [shared, retried] = [{ tenant: 'shared' }, { tenant: 'retried' }]
  await expect(hire(retried)).rejects.toThrow('no more space')
  isFull = false
  await tasks.decide('hire/retried', 'retry')
  for (const workflow of [hire, train]) await workflow(shared)
  await hire(retried)
  expect(await tasks.get('train/shared')).toMatchObject({ steps: ['machine/shared'] })
  await tasks.decide('hire/shared', 'undo')
  const stop = new AbortController()
  const working = worker.work({ signal: stop.signal })
  const taken = async () => (await tasks.list({ name: 'hire:undo' })).tasks.map(({ state }) => state)
  await expect.poll(taken).toEqual(['done', 'done'])
  expect(undone).toEqual([])
  stop.abort()
  await working
})

test('[WF1] a step that was done with a different input is rejected', async () => {
  await using node = await openNode({ memory: true })
  const worker = createWorker(node.space('shop'))
  const machine = worker.task<{ size: number }, number>('machine', { key: () => 'one', run: ({ size }) => size })
  const hire = worker.task('hire', { ...byTenant, attempts: 1, run: (_, attempt) => attempt.do(machine, { size: 2 }) })
  await machine({ size: 1 })
  await expect(hire({ tenant: 'acme' })).rejects.toThrow('a different input')
})

test('[WF6] an effect cannot wait for a step, because it would act again afterwards', async () => {
  await using node = await openNode({ memory: true })
  const worker = createWorker(node.space('shop'))
  let calls = 0
  const pay = worker.task('pay', {
    ...byTenant,
    run: async (_, attempt) => {
      calls += 1
      await attempt.sleep('a moment', 1_500)
    },
    once: {},
  })
  await expect(pay({ tenant: 'acme' })).rejects.toThrow('Make it a step of a workflow')
  expect(calls).toBe(1)
})

test('[WF7] a workflow whose step was cancelled fails immediately with the reason, unless it catches the error', async () => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const { tasks } = node.space('shop')
  const worker = createWorker(node.space('shop'))
  const log: string[] = []
  const once = { receipt: ({ id }: { id: string }) => id, idempotencyWindowMs: Infinity }
  const label = worker.task('label', {
    ...byTenant,
    run: ({ tenant }) => ({ id: tenant }),
    once,
    undo: { run: () => void log.push('the label is removed'), repeat: true },
  })
  const pay = worker.task('pay', {
    ...byTenant,
    run: (): { id: string } => {
      log.push('the card is tried')
      throw new RejectedError('the card is closed', { nonRetryable: true })
    },
    once,
  })
  const define = (name: string, otherwise: (error: unknown) => string) =>
    worker.task(name, {
      ...byTenant,
      run: async (input, attempt) => {
        await attempt.do(label, input)
        return attempt.do(pay, input).then(({ result }) => result?.id, otherwise)
      },
    })
  const strict = define('strict', (error) => {
    throw error
  })
  const flexible = define('flexible', () => 'a voucher')
  await expect(strict({ tenant: 'acme' })).rejects.toThrow('the card is closed')
  const stop = new AbortController()
  const working = worker.work({ signal: stop.signal })
  await expect.poll(() => log).toEqual(['the card is tried', 'the label is removed'])
  expect(await tasks.get('strict/acme')).toMatchObject({ state: 'cancelled', attempts: [{ end: 'failed' }] })
  expect(await flexible({ tenant: 'acme' })).toBe('a voucher')
  stop.abort()
  await working
})

test('a corrected order is told to use new keys, for the workflow and for its steps', async () => {
  await using node = await openNode({ memory: true })
  const space = node.space('shop')
  const worker = createWorker(space)
  const mailboxes = new Set<string>()
  const key = ({ order }: { order: string; address: string }) => order
  const mailbox = worker.task('mailbox', {
    key,
    run: ({ address }) => void mailboxes.add(address),
    undo: ({ input }) => mailboxes.delete(input.address),
  })
  const hire = worker.task('hire', {
    key,
    run: async (input, attempt) => {
      await attempt.do(mailbox, input)
      if (input.address === 'wrong') throw new RejectedError('no such address')
    },
  })
  const stop = new AbortController()
  const working = worker.work({ signal: stop.signal })
  await expect(hire({ order: '1', address: 'wrong' })).rejects.toThrow('no such address')
  await expect.poll(() => mailboxes.size).toBe(0)
  for (const task of [hire, mailbox])
    await expect(task({ order: '1', address: 'right' })).rejects.toThrow(/needs a new key.*order number/)
  await hire({ order: '2', address: 'right' })
  expect([...mailboxes]).toEqual(['right'])
  stop.abort()
  await working
})
