/** Several programs share one directory. The first one starts the node, which is a process of its own. */
import { fork, spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync, readlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout } from 'node:timers/promises'
import { expect, onTestFinished, test, vi } from 'vitest'
import { daemon, skein } from '../../support/cli/cli.test-kit.ts'
import { temporary } from '../../support/service/http/server.test-kit.ts'
import { openNode, openOrConnect } from '../../../src/index.ts'
import { noteOwner, ownerOf } from '../../../src/node/storage/data-dir.ts'
import { ownVersion } from '../../../src/node/version.ts'
import { openLevelStore } from '../../../src/store/level.ts'
import { endNode } from '../../../packages/client/start-node.ts'

/** Three processes start at once on two cores. */
const waiting = { timeout: 60_000, interval: 5 }

interface Said {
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
      this.process.on('message', ({ ready, acknowledged, done }: Said) => {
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

test('programs share the node that one of them has started; it outlives them, and is started again when it was killed', async () => {
  await using folder = await temporary()
  const dir = join(folder.dir, 'data')
  using stack = new DisposableStack()
  const children = ['a', 'b', 'c'].map((name) => stack.use(new Child(dir, name)))
  const nodes = await Promise.all(children.map(({ ready }) => ready))
  expect(new Set(nodes).size).toBe(1)
  const pid = (): number | undefined => ownerOf(dir)?.pid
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
  // All may have been acknowledged before the kill, and then nobody has needed a node since.
  await c.write(300)
  expect(pid()).not.toBe(first)
  a.process.kill('SIGKILL')
  expect(await c.close()).toBe(0)

  expect(await endNode(dir)).toBe(true)
  await using node = await openNode({ dir })
  expect(node.id).toBe(nodes[0])
  const items = node.space('s').log('items').get().value.map(String)
  expect(new Set(items).size, 'nothing is there twice').toBe(items.length)
  expect(node.space('s').counter('n').get().value).toBe(items.length)
  const there = new Set(items)
  expect(children.flatMap(({ acknowledged }) => acknowledged).filter((item) => !there.has(item))).toEqual([])
  expect(items.filter((item) => item.startsWith('c')).length).toBe(900)
})

test('`skein up` takes the place of a node that programs have started, and they start one when it ends', async () => {
  await using folder = await temporary()
  const dir = join(folder.dir, 'data')
  await using client = await openOrConnect({ dir, agent: 'agent-7' })
  const { node: id } = client
  await client.space('s').register('k').set(1).durable
  await using node = await daemon(['--dir', dir])
  expect(node.ready.node).toBe(id)
  await client.space('s').register('k').set(2).durable
  expect(ownerOf(dir)?.pid).toBe(node.child.pid)
  await node.stop()
  expect((await client.space('s').register('k').get()).value).toBe(2)
  expect(ownerOf(dir)).toMatchObject({ startedBy: ownVersion() })
})

test('the node ends after its last client, and its log is in the directory', async () => {
  await using folder = await temporary()
  const dir = join(folder.dir, 'data')
  const before = process.cwd()
  onTestFinished(() => process.chdir(before))
  process.chdir(folder.dir)
  const client = await openOrConnect({ dir: 'data', idleMs: 1_000 })
  process.chdir(before)
  const stays = async (): Promise<boolean> => {
    await client.space('s').register('k').set(1).durable
    await setTimeout(2_000)
    return ownerOf(dir) !== undefined
  }
  // On a busy machine, the node may end before its first client has connected. The next write starts it again.
  await expect.poll(stays).toBe(true)
  await client.close()
  await expect.poll(() => ownerOf(dir), waiting).toBeUndefined()
  await expect
    .poll(() => readFileSync(join(dir, 'node.log'), 'utf8'), waiting)
    .toMatch(/ready.*nobody has used it.*stopped/s)
  await using again = await openOrConnect({ dir })
  expect((await again.space('s').register('k').get()).value).toBe(1)
})

test('a program ends when its work is done, even if it watches', async () => {
  await using folder = await temporary()
  const script = `
    import { openOrConnect } from ${JSON.stringify(join(import.meta.dirname, '../../../src/index.ts'))}
    const client = await openOrConnect({ dir: ${JSON.stringify(join(folder.dir, 'data'))} })
    const space = client.space('s')
    await space.register('k').set(1).durable
    await Promise.all([space.watch().ready, space.presence.watch().ready])
  `
  const child = spawn(process.execPath, ['--input-type=module', '-e', script], { stdio: 'inherit' })
  expect(await new Promise((resolve) => child.on('close', resolve))).toBe(0)
})

test('ten programs that need a node at once start one process, and one with other options is told', async () => {
  await using folder = await temporary()
  const dir = join(folder.dir, 'data')
  const clients = await Promise.all(Array.from({ length: 10 }, () => openOrConnect({ dir, agent: 'a' })))
  expect(new Set(clients.map(({ node }) => node)).size).toBe(1)
  expect(readFileSync(join(dir, 'node.log'), 'utf8').match(/ready/g)).toHaveLength(1)
  const warned = once(process, 'warning') as Promise<[Error]>
  await using other = await openOrConnect({ dir, zone: 'b' })
  expect((await warned)[0].message).toMatch(/runs with other options than these, as .* has started it: zone/)
  // The next client shows its keys to the node that another login has started.
  const agent = join(folder.dir, 'agent')
  writeFileSync(agent, '')
  vi.stubEnv('SSH_AUTH_SOCK', agent)
  await using later = await openOrConnect({ dir })
  vi.unstubAllEnvs()
  expect([other.node, later.node, readlinkSync(join(dir, 'ssh-agent'))]).toEqual([other.node, other.node, agent])
  await Promise.all(clients.map((client) => client.close()))
})

test('a newer version takes the place of the node, and no write is lost', async () => {
  await using folder = await temporary()
  const dir = join(folder.dir, 'data')
  await using client = await openOrConnect({ dir })
  const before = ownerOf(dir)
  writeFileSync(join(dir, 'owner.json'), JSON.stringify({ ...before, startedBy: '0.0.1' }))
  const writes = Array.from({ length: 500 }, () => client.space('s').counter('n').incr().durable)
  expect((await skein(['get', 's', 'n'], { environment: { SKEIN_DIR: dir } })).code).toBe(0)
  await Promise.all(writes)
  expect((await client.space('s').counter('n').get()).value).toBe(500)
  expect(ownerOf(dir)).toMatchObject({ startedBy: ownVersion() })
  expect(ownerOf(dir)?.pid).not.toBe(before?.pid)
  expect((await skein(['status'], { environment: { SKEIN_DIR: dir } })).out).toMatch(
    /process \d+, started .* by `.*`\. It ends 10 min after its last client/,
  )
})

test('a node that cannot start says why', async () => {
  await using folder = await temporary()
  await expect(openOrConnect({ dir: '' })).rejects.toMatchObject({ code: 'invalid_argument' })
  await expect(openOrConnect({ dir: join(folder.dir, 'x'.repeat(120)) })).rejects.toThrow(/too long/)
  await expect(openOrConnect({ dir: join(folder.dir, 'a'), colour: 'red' } as never)).rejects.toThrow(
    /colour is not known here/,
  )
  const customRules = [{ name: 'f', version: 1, decide: () => undefined }] as never
  await expect(openOrConnect({ dir: join(folder.dir, 'b'), customRules })).rejects.toThrow(/have no functions/)
  writeFileSync(join(folder.dir, 'file'), '')
  await expect(openOrConnect({ dir: join(folder.dir, 'file') })).rejects.toMatchObject({
    code: 'store_permission',
  })
  await using node = await openNode({ dir: join(folder.dir, 'data') })
  // The directory is open in a node that serves no other process. Both clients hear it from one try.
  const refused = { code: 'store_locked', message: expect.stringContaining('which serves no others') as string }
  // `skein up` serves others once it has read its store, which may take long.
  const large = join(folder.dir, 'large')
  const store = await openLevelStore({ dir: large })
  noteOwner(large, { pid: process.pid, since: '2020-01-01T00:00:00Z', isOpening: true })
  const patient = openOrConnect({ dir: large })
  patient.catch(() => undefined)
  const both = [1, 2].map(() => openOrConnect({ dir: join(folder.dir, 'data') }))
  await Promise.all(both.map((one) => expect(one).rejects.toMatchObject(refused)))
  await store.close()
  await (await patient).close()
  await node.close()
})
