/** Workflows that wait for a resource. The provider is a directory, whose files the tests judge by. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { mkdir, writeFile } from 'node:fs/promises'
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, onTestFinished, test } from 'vitest'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import { serveNode, temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import { createWorker, type Fields, type ResourceAdapter } from '../index.ts'

const soon = { timeout: 30_000 }

async function setUp() {
  const [folder, node] = [await temporaryDir(), await openNodeWithPlugins({ memory: true, agent: 'ann' })]
  const faults = { list: false }
  const read = (id: string) => (existsSync(folder.path(id)) ? readFileSync(folder.path(id), 'utf8') : undefined)
  const write = async (id: string, fields: Fields) => {
    await sleep(1_200)
    writeFileSync(folder.path(id), fields['grant'] as string)
    return { id, desiredId: id, fields }
  }
  const files: ResourceAdapter = {
    visibilityDelayMs: 0,
    async *list() {
      if (faults.list) throw new Error('connection refused')
      for (const id of readdirSync(folder.dir)) yield { id, desiredId: id, fields: { grant: read(id) ?? '' } }
    },
    create: write,
    update: ({ id }, fields) => write(id, fields),
    remove: async ({ id }) => rmSync(folder.path(id)),
  }
  const space = node.space('shop')
  const worker = createWorker(space)
  const role = worker.reconciler('role', { adapters: { files }, repair: ['missing', 'different', 'extra'] })
  const grant = worker.task('grant', {
    key: (input: readonly [id: string, grant: string | null]) => input.join(),
    run: ([id, value]) => (value === null ? role.deleteDesired(id) : role.setDesired(id, { grant: value })),
    undo: ({ input: [id] }) => role.deleteDesired(id),
  })
  const stop = new AbortController()
  const working = worker.work({ signal: stop.signal })
  onTestFinished(async () => {
    stop.abort()
    await working
    await node.close()
    await folder[Symbol.asyncDispose]()
  })
  return { space, worker, role, grant, faults, read }
}

test(
  '[WF9] each wait of a workflow ends only when the provider has the state that is desired then',
  { tags: 'nightly', timeout: 60_000 },
  async () => {
    const { worker, role, grant, read } = await setUp()
    const look = worker.task('look', { run: (_step: string) => read('ada') ?? 'absent' })
    const career = worker.task('career', {
      run: async (id: string, attempt) => {
        const seen: string[] = []
        for (const value of ['orders', 'payroll', null]) {
          await attempt.do(grant, [id, value])
          await attempt.waitFor(role, id, { removed: value === null })
          seen.push(await attempt.do(look, `${value}`))
        }
        return seen
      },
    })
    expect(await career('ada')).toEqual(['orders', 'payroll', 'absent'])
  },
)

test(
  '[WF9] a wait fails at its deadline and compensates the workflow, whose retry waits again',
  { tags: 'nightly', timeout: 60_000 },
  async () => {
    const { space, worker, role, grant, faults, read } = await setUp()
    const welcomed: unknown[] = []
    const hire = worker.task('hire', {
      run: async (id: string, attempt) => {
        await attempt.do(grant, [id, 'orders'])
        await attempt.waitFor(role, id, { timeoutMs: 8_000 })
        welcomed.push(read(id))
      },
    })
    faults.list = true
    await expect(hire('ada')).rejects.toThrow(
      'role ada did not reach its desired state within 8.0 s: files could not be observed: connection refused',
    )
    const undos = async () => (await space.tasks.list({ name: 'hire:undo' })).tasks.map(({ state }) => state)
    await expect.poll(undos, soon).toEqual(['done'])
    expect([welcomed, space.has('want/role/ada')]).toEqual([[], false])
    faults.list = false
    await space.tasks.decide('hire/ada', 'retry')
    await hire('ada')
    expect(welcomed).toEqual(['orders'])
  },
)

test('[WF9] a resource that is neither desired nor present is not ready, and one that is desired is not removed', async () => {
  const { worker, role } = await setUp()
  const check = worker.task('check', {
    run: (id: string, attempt) => attempt.waitFor(role, id, { timeoutMs: 0, removed: id === 'ada' }).catch(String),
  })
  await role.setDesired('ada', { grant: 'orders' })
  expect(await check('typo')).toContain('it has no desired state')
  expect(await check('ada')).toContain('it is still desired')
})

test('[WF9] a replay may compute another timeout', async () => {
  const { worker, role, grant, read } = await setUp()
  let leftMs = 30_000
  const hire = worker.task('hire', {
    attempts: 1,
    run: async (id: string, attempt) => {
      await attempt.do(grant, [id, 'orders'])
      await attempt.waitFor(role, id, { timeoutMs: leftMs-- })
      return read(id)
    },
  })
  expect(await hire('ada')).toBe('orders')
  expect(leftMs).toBeLessThan(29_999)
}, 60_000)

test('[WF9] a wait that fails says why nothing repairs the difference', async () => {
  await using node = await openNodeWithPlugins({ memory: true })
  const worker = createWorker(node.space('shop'))
  const role = worker.reconciler('role', { adapters: { files: { async *list() {} } } })
  const check = worker.task('check', { run: (id: string, attempt) => attempt.waitFor(role, id, { timeoutMs: 0 }) })
  await role.setDesired('ada')
  await expect(check('ada')).rejects.toThrow('the policy does not repair the class missing')
  const files = { async *list() {}, create: () => new Promise<never>(() => undefined) }
  const user = worker.reconciler('user', { adapters: { files }, repair: ['missing'] })
  const slow = worker.task('slow', { run: (id: string, attempt) => attempt.waitFor(user, id, { timeoutMs: 0 }) })
  await user.setDesired('ada')
  await expect(slow('ada')).rejects.toThrow('held back by maxRepairsPerSweep')
})

test(
  '[WF9] a listing that hangs does not hold a wait beyond its deadline',
  { tags: 'nightly', timeout: 30_000 },
  async () => {
    await using node = await openNodeWithPlugins({ memory: true })
    const worker = createWorker(node.space('shop'))
    const hanging: ResourceAdapter = {
      async *list() {
        yield await new Promise<never>(() => undefined)
      },
    }
    const role = worker.reconciler('role', { adapters: { hanging } })
    const check = worker.task('check', { run: (id: string, attempt) => attempt.waitFor(role, id, { timeoutMs: 100 }) })
    await expect(check('ada')).rejects.toThrow('hanging could not be observed')
  },
)

test('[WF9] a wait outlives its worker process', { tags: 'nightly', timeout: 120_000 }, async () => {
  await using folder = await temporaryDir()
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  await mkdir(folder.path('roles'))
  await writeFile(
    folder.path('worker.mjs'),
    `import fs from 'node:fs'
    import { connect } from '${import.meta.resolve('../../client/index.ts')}'
    import { createWorker } from '${import.meta.resolve('../index.ts')}'
    const worker = createWorker((await connect({ node: '${it.server.url}', agent: 'hr' })).space('shop'))
    const files = { async *list() { for (const id of fs.readdirSync('roles')) yield { id, desiredId: id, fields: {} } } }
    const role = worker.reconciler('role', { adapters: { files } })
    worker.task('hire', { leaseMs: 2000, run: (id, attempt) => attempt.waitFor(role, id).then(() => fs.readdirSync('roles')) })
    await worker.work()`,
  )
  const start = () => {
    const child = spawn(process.execPath, ['worker.mjs'], { cwd: folder.dir, stdio: 'inherit' })
    onTestFinished(() => void child.kill('SIGKILL'))
    return child
  }
  const space = it.node.space('shop')
  await space.record('want/role/ada').set({ exists: true })
  await space.tasks.add('hire/ada', { input: 'ada' })
  const first = start()
  await expect.poll(() => space.tasks.get('hire/ada'), soon).toMatchObject({ state: 'blocked' })
  first.kill('SIGKILL')
  await once(first, 'exit')
  start()
  await sleep(2_000)
  await writeFile(folder.path('roles/ada'), '')
  await expect.poll(() => space.tasks.get('hire/ada'), { timeout: 60_000 }).toMatchObject({ result: ['ada'] })
})
