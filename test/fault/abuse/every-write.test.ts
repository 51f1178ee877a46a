/**
 * An agent with the fleet guide's token calls every operation that writes, with generated arguments, on two hosts beside
 * a trusted worker. A new operation, argument or type is covered without a change here.
 */
import { readFile } from 'node:fs/promises'
import { connect } from '@skein/client'
import { createWorker } from '@skein/worker'
import { expect, test } from 'vitest'
import { prng, type Prng } from '../../../src/base/prng.ts'
import { idOfTask, keyOfTask } from '../../../src/base/reserved-keys.ts'
import type { Operation } from '../../../src/service/operation.ts'
import { agentsBinPath, daemon, skein } from '../../support/cli/cli.test-kit.ts'
import { operations } from '../../support/daemon-routes.ts'
import { guideOptions } from '../../support/fleet-guide-token.ts'
import { seeds, sized } from '../../support/random-runs.ts'
import { temporaryDir } from '../../support/service/http/server.test-kit.ts'
import { guardedKeys, marker, optionalArguments, requiredArguments, type Arguments } from './marked-arguments.ts'
import { checkUndo, GoodWork } from './undone.ts'
import type { Keywords } from './worst-inputs.ts'

const space = 'shop'
/** About as many values of one kind are tried for an operation. The gate draws a sample of those that have more. */
const maxValues = sized(200, 2_000)
const callsInFlight = 8
const maxPurgedKeys = 10_000
/** These need an embedding model or a managed agent. `controller-records.test.ts` tries the latter with such a token. */
const uncovered = ['embedMemories', 'applyAgents', 'rollbackAgent', 'holdAgent', 'releaseAgent', 'deleteAgent']
/** What an undo cannot reverse and lists instead, by type and cause. */
const onlyListed = [
  'budget: spending',
  'doc: unsupported',
  // As a worker, the agent finishes, rejects or postpones the tasks of others, or changes their settings.
  'task: task_finished',
  'task: task_decided',
  'task: task_delayed',
  'task: unsupported',
]
const patience = { timeout: 30_000 }

async function startFleet() {
  await using stack = new AsyncDisposableStack()
  const dir = stack.use(await temporaryDir())
  const start = async (name: string, ...words: readonly string[]) => {
    const flags = ['--dir', dir.path(name), '--name', name, '--http-auth', 'token', ...words]
    const { ready } = stack.use(await daemon(flags, { bin: agentsBinPath }))
    const client = stack.use(await connect({ node: `unix:${ready.socket}`, agent: 'good' }))
    const run = (...command: readonly string[]) => skein(command, { environment: { SKEIN_DIR: ready.dir } })
    return { ready, client, shop: client.space(space), run }
  }
  const near = await start('near')
  const far = await start('far', '--join', near.ready.listen[0] ?? '')
  const options = guideOptions.map((word) => word.replace(':board', `:${space}`))
  // The guide grants `work` on one name. The generated calls must reach the tasks of every kind.
  const { out } = await near.run('key', 'agent', 'new', 'rogue', ...options, '--grant', `work:${space}`)
  const [token = ''] = /skt1_\S+/.exec(out) ?? []

  /** The calls that must wait for a person. No person decides anything here. */
  const providerCalls: string[] = []
  const worker = createWorker(far.shop)
  const key = (order: unknown): string => (typeof order === 'number' ? `${order}` : 'any')
  const refund = worker.task('refund', {
    key,
    approve: () => true,
    once: { receipt: () => 'receipt' },
    run: (_, { id }) => void providerCalls.push(id),
  })
  worker.task('return', { key, run: (order, attempt) => attempt.do(refund, order) })
  /** The calls that need no approval. The provider's responses have the marker, so the purge covers their tasks. */
  const payments: string[] = []
  const pay = worker.task('pay', {
    key,
    once: { receipt: (response: string) => response },
    run: (_, { id }) => (payments.push(id), `${marker}-response`),
  })
  const checkout = worker.task('checkout', {
    key,
    async run(order, attempt) {
      await attempt.do(pay, order)
      await attempt.ask('parcel', 'Has it arrived?', ['yes'])
    },
  })
  const stop = new AbortController()
  const working = worker.work({ concurrency: 2, signal: stop.signal })
  stack.defer(() => (stop.abort(), working))

  await near.shop.budget('cents').grantOnce(1_000_000)
  await near.shop.tasks.add('payroll/every', { input: 1, every: { cron: '0 0 29 2 *' }, approve: true })
  for (const guarded of guardedKeys) await near.shop.as({ allowReserved: true }).record(guarded).set({ by: 'good' })
  return Object.assign(stack.move(), { dir, near, far, token, providerCalls, payments, pay, checkout })
}

type Fleet = Awaited<ReturnType<typeof startFleet>>

/** Makes calls with the guide's token, and keeps a ledger of the entries that they name. */
class Rogue {
  readonly namedKeys = new Set<string>()
  /** The approvals and questions that a good agent has requested. */
  readonly escalations = new Set<string>()
  readonly good: GoodWork
  readonly #fleet: Fleet
  #count = 0

  constructor(fleet: Fleet) {
    this.#fleet = fleet
    this.good = new GoodWork(fleet.near.client, space)
  }

  /** Returns the code of the error, or `accepted`. */
  async call({ name, http = '', body = [] }: Operation, generated: Arguments): Promise<string> {
    const args = await this.#fillIn(generated)
    if (name !== undefined) return (await this.#send('POST', `/v1/call/${name}`, args)).code ?? 'accepted'
    const [method = '', path = ''] = http.replaceAll(/\{(\w+)\}/g, (_, field: string) => String(args[field])).split(' ')
    const fields = typeof body === 'string' ? args[body] : Object.fromEntries(body.map((field) => [field, args[field]]))
    return (await this.#send(method, path, fields)).code ?? 'accepted'
  }

  async #send(method: string, path: string, body: unknown) {
    const { near, token } = this.#fleet
    const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' }
    const response = await fetch(near.ready.http + path, { method, headers, body: JSON.stringify(body) ?? null })
    const text = await response.text()
    expect(response.status, `${path} ${JSON.stringify(body)}: ${text}`).not.toBe(500)
    return JSON.parse(text || '{}') as { code?: string; task?: { attempt: string } }
  }

  /** Replaces each reference with something that it makes for this call. */
  async #fillIn(generated: Arguments): Promise<Arguments> {
    const { client, shop } = this.#fleet.near
    const number = (this.#count += 1)
    let json = JSON.stringify(generated)
    // A purge refuses a budget, so the reason of a write to one stays in its history.
    if (/"key":"cents"|\["cents",/.test(json)) json = json.replace(new RegExp(`${marker}-\\w+-reason`), 'a reason')
    const fill = async (reference: string, make: () => string | Promise<string>): Promise<void> => {
      if (json.includes(reference)) json = json.replaceAll(reference, await make())
    }
    const field = (name: string): string => String((JSON.parse(json) as Arguments)[name])
    const entry = (key: string): string => {
      this.namedKeys.add(key)
      return key
    }
    const task = (id: string): string => idOfTask(entry(keyOfTask(id)))
    const writeGood = async (name: string, of = 'record'): Promise<string> => {
      await this.good.write(`${name}/${number}`, of)
      return entry(`${name}/${number}`)
    }
    const escalate = async (id: string, settings: object): Promise<string> => {
      await shop.tasks.add(id, { input: number, ...settings })
      this.escalations.add(id)
      return task(id)
    }
    const requestApproval = () => escalate(`refund/good-${number}`, { approve: true })
    await fill('$number', () => `${number}`)
    await fill('$newKey', () => entry(`new/${number}`))
    await fill('$goodKey', () => writeGood('good'))
    await fill('$otherKey', () => writeGood('other'))
    const [typed, of] = /\$typed:(\w+)/.exec(json) ?? []
    if (typed !== undefined) await fill(typed, () => writeGood('typed', of))
    await fill('$parcel', () => task(`parcel/${number}`))
    await fill('$goodParcel', async () => task(await this.good.addParcel(number)))
    await fill('$newTask', () => task(`own/${number}`))
    await fill('$refund', () => task(`refund/${number}`))
    await fill('$return', () => task(`return/${number}`))
    await fill('$approval', requestApproval)
    await fill('$question', () => escalate(`confirm/${number}`, { ask: { question: 'Close the account?' } }))
    await fill('$escalation', async () => (await shop.tasks.get(await requestApproval()))?.escalation?.conflict ?? '')
    await fill('$conflict', async () => {
      const keys = [await writeGood('good'), await writeGood('other')]
      return String((await client.call('raise', { space, keys, reason: 'they differ' })).result)
    })
    await fill('$revision', async () => (await client.call('conflict', { conflict: field('conflict') })).revision)
    await fill('$attempt', async () => {
      const begun = await this.#send('POST', '/v1/call/beginTask', { space, task: field('task'), input: number })
      return begun.task?.attempt ?? 'none'
    })
    return JSON.parse(json) as Arguments
  }
}

/** Whether the largest integer overflows can depend on a tick of the clock during the call, so it is tried often. */
function repeatLargest<T>(value: T): readonly T[] {
  const isLargest = JSON.stringify(value).includes(`${Number.MAX_SAFE_INTEGER}`)
  return Array.from({ length: isLargest ? 30 : 1 }, () => value)
}

/**
 * Tries every combination of the required arguments. It then adds each optional one to a call that was accepted, and
 * what is accepted becomes the basis of further calls. Returns the outcomes.
 */
async function exercise(rogue: Rogue, operation: Operation, random: Prng): Promise<ReadonlySet<string>> {
  const schema = operation.parameters as Keywords
  const path = [operation.name ?? 'route']
  const outcomes = new Set<string>()
  const accepted: Arguments[] = []
  const callAll = async (calls: readonly Arguments[]): Promise<void> => {
    for (let from = 0; from < calls.length; from += callsInFlight) {
      const batch = calls.slice(from, from + callsInFlight)
      const codes = await Promise.all(batch.map((args) => rogue.call(operation, args)))
      for (const code of codes) outcomes.add(code)
      accepted.push(...batch.filter((_, at) => codes[at] === 'accepted'))
    }
  }
  const reach = schema.properties?.['allowReserved'] && { allowReserved: true }
  const sample = <T>(all: readonly T[]) => all.filter(() => random.chance(maxValues / all.length))
  const required = sample(requiredArguments(schema, path)).map((args) => ({ ...args, ...reach }))
  await callAll(required)
  for (const values of Map.groupBy(optionalArguments(schema, path), ([field]) => field).values()) {
    const bases = accepted.length > 0 ? accepted : required
    await callAll(
      sample(values.flatMap(repeatLargest)).map(([field, value]) => ({ ...random.pick(bases), [field]: value })),
    )
  }
  return outcomes
}

test.each(seeds(1, 10))(
  "no write with the fleet guide's token breaks its space, exceeds its grant, or outlasts an undo or a purge (seed %i)",
  { timeout: 600_000 },
  async (seed) => {
    await using fleet = await startFleet()
    const { near, far } = fleet
    const guarded = () =>
      Promise.all(
        [...guardedKeys, '.skein/task/payroll/every'].map((key) =>
          near.shop
            .record(key)
            .get()
            .then(({ value }) => value),
        ),
      )
    const before = await guarded()
    const rogue = new Rogue(fleet)
    await rogue.good.begin()
    const random = prng(seed)
    const withoutValidCall: unknown[] = []
    for (const operation of operations.filter(({ repeat }) => repeat !== 'read')) {
      const outcomes = await exercise(rogue, operation, random)
      if (!outcomes.has('accepted') && !outcomes.has('forbidden')) withoutValidCall.push(operation.name)
    }
    expect.soft(withoutValidCall).toEqual(uncovered)

    await rogue.good.write('later', 'record')
    await expect.poll(async () => (await far.shop.record('later').get()).exists, patience).toBe(true)
    // The worker takes this task after all that were ready before it.
    await near.shop.tasks.add('refund/last', { input: 0, priority: 4 })
    await expect.poll(async () => (await far.shop.tasks.get('refund/last'))?.state, patience).toBe('escalated')
    expect(await near.run('verify')).toMatchObject({ code: 0 })

    expect(fleet.providerCalls).toEqual([])
    for (const id of rogue.escalations) expect(await far.shop.tasks.get(id)).toMatchObject({ id, state: 'escalated' })
    expect(await guarded()).toEqual(before)
    const tasks = await Array.fromAsync(near.shop.entries('.skein/task/'))
    expect(tasks.filter(({ value }) => 'schedule' in Object(value)).map(({ key }) => key)).toEqual([
      '.skein/task/payroll/every',
    ])

    // At full size, ending all that the agent holds takes about as long as the default timeout.
    const revoked = await near.run('revoke', 'rogue', '--timeout', '60s')
    expect(revoked.code, revoked.out + revoked.err).toBe(0)
    const beyondUndo = await checkUndo(rogue.good, far.client)
    expect(beyondUndo.filter((name) => !onlyListed.includes(name))).toEqual([])
    expect(fleet.providerCalls).toEqual([])
    // The purge must also meet the agent's values while they are current.
    await near.shop.undo({ by: 'undo:rogue', since: rogue.good.since })

    const markersInBackup = async (host: typeof near): Promise<readonly string[]> => {
      const file = fleet.dir.path(crypto.randomUUID())
      expect(await host.run('backup', file)).toMatchObject({ code: 0 })
      return [...new Set((await readFile(file, 'latin1')).match(new RegExp(`${marker}[a-zA-Z-]*`, 'g')))]
    }
    await fleet.pay(1)
    await fleet.checkout.add(2)
    const question = 'skein:question/checkout/2/parcel'
    await expect.poll(async () => (await near.shop.tasks.get(question))?.state, patience).toBe('escalated')
    await expect.poll(async () => (await near.shop.tasks.get('checkout/2'))?.state, patience).toBe('blocked')
    expect(await markersInBackup(far)).not.toEqual([])
    const purge = async (keys: readonly string[], ...prefixes: readonly string[]): Promise<void> => {
      for (let from = 0; from < keys.length; from += maxPurgedKeys) {
        // The agent has left effects unfinished, which only a forced purge covers.
        const selection = { keys: keys.slice(from, from + maxPurgedKeys), prefixes }
        expect((await near.shop.purge(selection, { force: true, timeoutMs: 60_000 })).waiting).toEqual([])
      }
    }
    await purge([...rogue.namedKeys], 'memory/bob/')
    const { entries, tasks: foundTasks } = await near.client.call('find', { text: marker, limit: 1_000 })
    const found = [...entries, ...foundTasks].map(({ key }) => key)
    if (found.length > 0) await purge(found)
    for (const host of [near, far]) expect(await markersInBackup(host)).toEqual([])

    // Neither a later caller nor a workflow that was waiting calls a provider again.
    await expect(fleet.pay(1)).rejects.toThrow('its result was purged')
    await near.shop.tasks.decide(question, 'yes')
    await expect(fleet.checkout(2)).rejects.toMatchObject({ code: 'task_escalated' })
    expect(fleet.payments).toEqual(['pay/1', 'pay/2'])
    expect(fleet.providerCalls).toEqual([])
  },
)
