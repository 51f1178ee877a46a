// @module-tag alone
/** Several processes share one data directory. The first starts the node, which runs as a separate process. */
import { fork, spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout } from 'node:timers/promises'
import { expect, onTestFinished, test, vi } from 'vitest'
import { daemon, skein } from '../../support/cli/cli.test-kit.ts'
import { temporaryDir } from '../../support/service/http/server.test-kit.ts'
import { openOrConnect } from '../../../packages/client/local/index.ts'
import { openNode } from '../../../src/index.ts'
import { writeOwner, readOwner } from '../../../src/node/storage/data-dir-files.ts'
import { ownVersion } from '../../../src/node/package-version.ts'
import { openLevelStore } from '../../../src/store/level.ts'
import { stopNode } from '../../../packages/client/local/start-node.ts'

/** Three processes start at once on two cores. */
const waiting = { timeout: 60_000, interval: 5 }

interface ChildMessage {
  readonly ready?: string
  readonly acknowledged?: string
  readonly done?: boolean
}

class Child {
  readonly name: string
  readonly process: ChildProcess
  readonly acknowledged: string[] = []
  readonly ready: Promise<string>
  readonly ended: Promise<number | null>
  #done: (() => void) | undefined;

  [Symbol.dispose](): void {
    this.process.kill('SIGKILL')
  }

  constructor(dir: string, name: string) {
    this.name = name
    this.process = fork(join(import.meta.dirname, 'one-host/child.ts'), [dir, name], { execArgv: [] })
    this.ended = new Promise((resolve) => this.process.on('exit', (code) => resolve(code)))
    this.ready = new Promise((resolve, reject) => {
      void this.ended.then((code) => reject(new Error(`it ended with ${code}`)))
      this.process.on('message', ({ ready, acknowledged, done }: ChildMessage) => {
        if (ready !== undefined) resolve(ready)
        if (acknowledged !== undefined) this.acknowledged.push(acknowledged)
        if (done === true) this.#done?.()
      })
    })
    this.ready.catch(() => undefined)
  }

  /** Resolves when all are acknowledged. */
  write(count: number): Promise<void> {
    this.process.send({ do: 'write', count })
    return new Promise((resolve) => (this.#done = resolve))
  }

  async close(): Promise<number | null> {
    this.process.send({ do: 'close' })
    return this.ended
  }
}

test(
  'processes share the node that one of them started, which outlives them and is restarted after a kill',
  { tags: 'nightly' },
  async ({ skip }) => {
    skip(process.platform === 'win32', 'Windows has no SIGSTOP')
    await using folder = await temporaryDir()
    const dir = join(folder.dir, 'data')
    using stack = new DisposableStack()
    const children = ['a', 'b', 'c'].map((name) => stack.use(new Child(dir, name)))
    const nodes = await Promise.all(children.map(({ ready }) => ready))
    expect(new Set(nodes).size).toBe(1)
    const pid = (): number | undefined => readOwner(dir)?.pid
    const first = pid()
    expect(children.map((child) => child.process.pid)).not.toContain(first)
    const [a, b, c] = children as [Child, Child, Child]

    // One is suspended, another killed. The third one does not notice.
    void a.write(2000)
    void b.write(2000)
    await expect.poll(() => [a, b].every(({ acknowledged }) => acknowledged.length > 20), waiting).toBe(true)
    a.process.kill('SIGSTOP')
    b.process.kill('SIGKILL')
    await c.write(300)
    expect(pid()).toBe(first)

    const written = c.write(300)
    await expect.poll(() => c.acknowledged.length > 320, waiting).toBe(true)
    process.kill(first ?? 0, 'SIGKILL')
    await written
    // If all writes were acknowledged before the kill, no client has needed the node since.
    await c.write(300)
    expect(pid()).not.toBe(first)
    a.process.kill('SIGKILL')
    expect(await c.close()).toBe(0)

    expect(await stopNode(dir)).toBe(true)
    await using node = await openNode({ dir })
    expect(node.id).toBe(nodes[0])
    const items = node.space('s').log('items').get().value.map(String)
    expect(new Set(items).size, 'nothing is there twice').toBe(items.length)
    expect(node.space('s').counter('n').get().value).toBe(items.length)
    const there = new Set(items)
    expect(children.flatMap(({ acknowledged }) => acknowledged).filter((item) => !there.has(item))).toEqual([])
    expect(items.filter((item) => item.startsWith('c')).length).toBe(900)
  },
)

test(
  '`skein up` replaces an on-demand node, and clients start a new one when it exits',
  { tags: 'nightly' },
  async () => {
    await using folder = await temporaryDir()
    const dir = join(folder.dir, 'data')
    await using client = await openOrConnect({ dir, agent: 'agent-7' })
    const { node: id } = client
    await client.space('s').register('k').set(1).durable
    await using node = await daemon(['--dir', dir])
    expect(node.ready.node).toBe(id)
    await client.space('s').register('k').set(2).durable
    expect(readOwner(dir)?.pid).toBe(node.child.pid)
    await node.stop()
    expect((await client.space('s').register('k').get()).value).toBe(2)
    expect(readOwner(dir)).toMatchObject({ startedBy: ownVersion() })
  },
)

test('the node exits after its last client, and its log is in the data directory', { tags: 'nightly' }, async () => {
  await using folder = await temporaryDir()
  const dir = join(folder.dir, 'data')
  const before = process.cwd()
  onTestFinished(() => process.chdir(before))
  process.chdir(folder.dir)
  const client = await openOrConnect({ dir: 'data', idleMs: 1_000 })
  process.chdir(before)
  const staysUp = async (): Promise<boolean> => {
    await client.space('s').register('k').set(1).durable
    await setTimeout(2_000)
    return readOwner(dir) !== undefined
  }
  // On a busy host, the node may exit before its first client has connected. The next write restarts it.
  await expect.poll(staysUp).toBe(true)
  await client.close()
  await expect.poll(() => readOwner(dir), waiting).toBeUndefined()
  await expect
    .poll(() => readFileSync(join(dir, 'node.log'), 'utf8'), waiting)
    .toMatch(/ready.*the idle timeout expired.*stopped/s)
  await using again = await openOrConnect({ dir })
  expect((await again.space('s').register('k').get()).value).toBe(1)
})

test('a process exits when its work is done, even if it has open watches', { tags: 'nightly' }, async () => {
  await using folder = await temporaryDir()
  const script = `
    import { openOrConnect } from ${JSON.stringify(new URL('../../../packages/client/local/index.ts', import.meta.url).href)}
    const client = await openOrConnect({ dir: ${JSON.stringify(join(folder.dir, 'data'))} })
    const space = client.space('s')
    await space.register('k').set(1).durable
    await Promise.all([space.watch().ready, space.presence.watch().ready])
  `
  const child = spawn(process.execPath, ['--input-type=module', '-e', script], { stdio: 'inherit' })
  expect(await new Promise((resolve) => child.on('close', resolve))).toBe(0)
})

test('ten concurrent clients start one node process, and a client with different options is warned', async () => {
  await using folder = await temporaryDir()
  const dir = join(folder.dir, 'data')
  const clients = await Promise.all(Array.from({ length: 10 }, () => openOrConnect({ dir, agent: 'a' })))
  expect(new Set(clients.map(({ node }) => node)).size).toBe(1)
  expect(readFileSync(join(dir, 'node.log'), 'utf8').match(/ready/g)).toHaveLength(1)
  const warned = once(process, 'warning') as Promise<[Error]>
  await using other = await openOrConnect({ dir, zone: 'b' })
  expect((await warned)[0].message).toMatch(/was started by .* with different options: zone/)
  expect(other.node).toBe(clients[0]?.node)
  await Promise.all(clients.map((client) => client.close()))
})

test('a newer version replaces the running node, and no write is lost', { tags: 'nightly' }, async () => {
  await using folder = await temporaryDir()
  const dir = join(folder.dir, 'data')
  await using client = await openOrConnect({ dir })
  // The node serves clients before it has finished writing the owner file, and would overwrite the change below.
  await vi.waitUntil(() => readOwner(dir)?.stays, waiting)
  const before = readOwner(dir)
  writeFileSync(join(dir, 'owner.json'), JSON.stringify({ ...before, startedBy: '0.0.1' }))
  const writes = Array.from({ length: 500 }, () => client.space('s').counter('n').incr().durable)
  expect((await skein(['mcp', '--dir', dir])).code).toBe(0)
  await Promise.all(writes)
  expect((await client.space('s').counter('n').get()).value).toBe(500)
  expect(readOwner(dir)).toMatchObject({ startedBy: ownVersion() })
  expect(readOwner(dir)?.pid).not.toBe(before?.pid)
  expect((await skein(['status'], { environment: { SKEIN_DIR: dir } })).out).toMatch(
    /process \d+, started .* by `.*`\. Exits 10 min after its last client disconnects/,
  )
})

test('a node that cannot start reports the reason', { tags: 'nightly' }, async () => {
  await using folder = await temporaryDir()
  await expect(openOrConnect({ dir: '' })).rejects.toMatchObject({ code: 'invalid_argument' })
  await expect(openOrConnect({ dir: join(folder.dir, 'x'.repeat(120)) })).rejects.toThrow(/too long/)
  await expect(openOrConnect({ dir: join(folder.dir, 'a'), colour: 'red' } as never)).rejects.toThrow(
    /colour is not a known field/,
  )
  const conflicts = { targets: [{ name: 'team', notify: () => undefined }] }
  await expect(openOrConnect({ dir: join(folder.dir, 'b'), conflicts } as never)).rejects.toThrow(
    /must not contain functions/,
  )
  writeFileSync(join(folder.dir, 'file'), '')
  await expect(openOrConnect({ dir: join(folder.dir, 'file') })).rejects.toMatchObject({
    code: 'store_permission',
  })
  await using node = await openNode({ dir: join(folder.dir, 'data') })
  // The directory is open in a node that serves no other process. Both clients get the error from a single start
  // attempt.
  const locked = { code: 'store_locked', message: expect.stringContaining('which does not serve clients') as string }
  // `skein up` serves others once it has read its store, which may take long.
  const large = join(folder.dir, 'large')
  const store = await openLevelStore({ dir: large })
  writeOwner(large, { pid: process.pid, since: '2020-01-01T00:00:00Z', isOpening: true })
  const pending = openOrConnect({ dir: large })
  pending.catch(() => undefined)
  const both = [1, 2].map(() => openOrConnect({ dir: join(folder.dir, 'data') }))
  await Promise.all(both.map((one) => expect(one).rejects.toMatchObject(locked)))
  await store.close()
  await (await pending).close()
  await node.close()
})
