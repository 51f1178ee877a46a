// @module-tag alone
/** Workers and nodes that die, stall or return late, as real processes. */
import { spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { expect, onTestFinished, test } from 'vitest'
import { openNode } from '../../open/open.ts'
import type { SkeinNode } from '../../node/node.ts'
import { temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'

/** Closes its node while that waits for a disconnected worker with a long lease. */
const closingNode = `
import { openNode } from '${new URL('../../open/open.ts', import.meta.url).href}'

const node = await openNode({ memory: true })
const { tasks } = node.space('fleet')
await tasks.add('review/1', { input: 1 })
const { id, attempt } = await tasks.next(['review'], { leaseMs: 600_000, isRemote: true })
const driver = await node.tasks.of(node.replica.find('fleet'))
driver.run(driver.dispatcher.workerDisconnected(id, attempt)).catch(() => undefined)
await node.close()
`

test('the wait for a disconnected worker does not keep a closed node alive', async () => {
  const child = spawn(process.execPath, ['--input-type=module', '-e', closingNode], { stdio: 'inherit' })
  onTestFinished(() => void child.kill('SIGKILL'))
  expect(await once(child, 'exit')).toEqual([0, null])
})

/** Embeds a node, takes one task, prints its id, and finishes it after reading a line from stdin. */
const worker = `
import { createInterface } from 'node:readline'
import { openNode } from '${new URL('../../open/open.ts', import.meta.url).href}'

const [agent, join] = process.argv.slice(1)
const node = await openNode({ memory: true, agent, join, listen: 'ws://127.0.0.1:0' })
const { tasks } = node.space('fleet')
const task = await tasks.next(['review'], { waitMs: 20_000, leaseMs: 2_000 })
await tasks.heartbeat(task.id, task.attempt, 'half')
console.log(task.id)
await node.synced()
console.log('noted')
for await (const _line of createInterface(process.stdin)) break
const end = await tasks
  .finish(task.id, task.attempt, { result: agent }, (tx) => tx.counter('done').incr())
  .then(() => 'finished', (error) => error.code)
console.log(end)
await node.close()
`

interface Worker {
  readonly process: ChildProcess
  nextLine(): Promise<string>
}

function start(agent: string, { addresses }: ReturnType<SkeinNode['status']>): Worker {
  const args = ['--input-type=module', '--eval', worker, '--', agent, addresses[0] ?? '']
  const child = spawn(process.execPath, args, { stdio: ['pipe', 'pipe', 'inherit'] })
  onTestFinished(() => void child.kill('SIGKILL'))
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]()
  return { process: child, nextLine: async () => String((await lines.next()).value) }
}

async function fleetWith(id: string): Promise<SkeinNode> {
  const node = await openNode({ memory: true, agent: 'ann', listen: 'ws://127.0.0.1:0' })
  onTestFinished(() => node.close())
  await node.space('fleet').tasks.add(id, { input: 1 })
  return node
}

test(
  '[TA5] the task of a worker that was killed with its node is reassigned, with its note',
  { tags: 'nightly' },
  async () => {
    const node = await fleetWith('review/1')
    const { tasks } = node.space('fleet')
    const bob = start('bob', node.status())
    expect([await bob.nextLine(), await bob.nextLine()]).toEqual(['review/1', 'noted'])
    bob.process.kill('SIGKILL')
    const next = await tasks.next(['review'], { waitMs: 20_000 })
    expect(next).toMatchObject({
      id: 'review/1',
      fence: 2,
      previousAttempts: [{ by: 'bob', end: 'lost', note: 'half' }],
    })
  },
)

test(
  '[TA4] a stalled worker whose task was reassigned is fenced off, and writes nothing',
  { tags: 'nightly' },
  async ({ skip }) => {
    skip(process.platform === 'win32', 'Windows has no SIGSTOP')
    const node = await fleetWith('review/1')
    const space = node.space('fleet')
    const bob = start('bob', node.status())
    expect([await bob.nextLine(), await bob.nextLine()]).toEqual(['review/1', 'noted'])
    bob.process.kill('SIGSTOP')
    const next = await space.tasks.next(['review'], { waitMs: 20_000 })
    await space.tasks.finish('review/1', next?.attempt ?? '', { result: 'ann' }, (tx) => tx.counter('done').incr())
    bob.process.kill('SIGCONT')
    bob.process.stdin?.end('finish\n')
    expect(await bob.nextLine()).toBe('stale_fence')
    await once(bob.process, 'exit')
    expect(space.counter('done').get().value).toBe(1)
    expect(await space.tasks.get('review/1')).toMatchObject({ state: 'done', result: 'ann' })
  },
)

test('[TA16] a node that was offline does not assign a task that was done in the meantime', async () => {
  await using folder = await temporaryDir()
  const node = await fleetWith('review/1')
  const join = node.status().addresses
  const open = (): Promise<SkeinNode> => openNode({ dir: folder.path('data'), agent: 'bob', join })
  const before = await open()
  await before.synced()
  await before.close()
  const { tasks } = node.space('fleet')
  const taken = await tasks.next(['review'], { waitMs: 10_000 })
  await tasks.finish('review/1', taken?.attempt ?? '', { result: 1 })
  await using after = await open()
  expect(await after.space('fleet').tasks.next(['review'])).toBeUndefined()
})

test('the late result of an effect is recorded, and its worker is told that its writes are not', async () => {
  await using node = await openNode({ memory: true })
  const space = node.space('shop')
  const { tasks } = space
  await tasks.add('pay/1', { input: 1, effect: { idempotencyWindowMs: 86_400_000 } })
  const late = await tasks.next(['pay'], { leaseMs: 1_000 })
  const next = await tasks.next(['pay'], { waitMs: 30_000 })
  const finish = (attempt = ''): Promise<void> =>
    tasks.finish('pay/1', attempt, { result: 1, receipt: 're_1' }, (tx) => tx.counter('paid').incr())
  await finish(next?.attempt)
  await finish(next?.attempt)
  await expect(finish(late?.attempt)).rejects.toMatchObject({ code: 'stale_fence' })
  expect(space.counter('paid').get().value).toBe(1)
  expect((await tasks.get('pay/1'))?.attempts).toMatchObject([{ end: 'done' }, { end: 'done' }])
})
