// @module-tag nightly
/** The client against a node process that is killed and restarted. */
import { spawn } from 'node:child_process'
import { cp, mkdtempDisposable, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { daemon, type Daemon } from '../../support/cli/cli.test-kit.ts'
import { connect, type SkeinClient } from '../../../packages/client/index.ts'
import { freePort } from '../../cluster/ports.ts'

const temporary = () => mkdtempDisposable(join(tmpdir(), 'skein-client-'))

/** Lets calls outlast the restart of a node on a busy machine. */
const timeoutMs = 120_000

/** Starts a node at a port that no other process takes while the node is down. */
const first = async (dir: string): Promise<Daemon> => daemon(['--dir', dir, '--http', `127.0.0.1:${await freePort()}`])

/** The same directory at the same port, as after a restart. */
function again({ ready }: Daemon): Promise<Daemon> {
  return daemon(['--dir', ready.dir, '--http', new URL(ready.http).host])
}

/** Waits until the client has noticed that its node is down, and stops sending to it. */
async function untilDisconnected(client: SkeinClient): Promise<void> {
  await expect.poll(() => client.state).toBe('disconnected')
}

test('if a node is killed during writes and returns, no acknowledged write is lost, and none is applied twice', async () => {
  await using folder = await temporary()
  let node = await first(join(folder.path, 'data'))
  await using client = await connect({ node: node.ready.http, agent: 'agent-7', timeoutMs })
  const space = client.space('s')
  const count = 1000
  const writes: Promise<void>[] = []
  for (let i = 0; i < count; i++) {
    // A lost or duplicated write shows in both the counter and the log.
    const receipt = space.transact((tx) => {
      tx.counter('n').incr()
      tx.log('all').append(i)
    })
    writes.push(receipt.durable)
    // These travel as a group.
    for (let each = 0; each < 3; each++) writes.push(space.counter('grouped').incr().durable)
    if (i % 50 === 0) await new Promise((resolve) => setImmediate(resolve))
    if (i % 500 === 250) {
      // Some writes are acknowledged, some in flight and some queued when the process is killed.
      await writes[4 * (i - 150)]
      await node.stop('SIGKILL')
      node = await again(node)
    }
  }
  await Promise.all(writes)
  expect((await space.counter('n').get()).value).toBe(count)
  expect((await space.counter('grouped').get()).value).toBe(3 * count)
  expect([...(await space.log('all').get()).value].map(Number).sort((a, b) => a - b)).toEqual(
    Array.from({ length: count }, (_, i) => i),
  )
  await node.stop()
})

test('a watch reports every change in order and with its value, across restarts of the node', async () => {
  await using folder = await temporary()
  let node = await first(join(folder.path, 'data'))
  await using watcher = await connect({ node: node.ready.http, timeoutMs })
  await using writer = await connect({ node: node.ready.http, agent: 'writer' })
  const count = 900
  // The watch starts before the space exists.
  const watch = watcher.space('s').watch({ values: true })
  await watch.ready
  const seen = (async () => {
    const values = new Map<string, unknown>()
    for await (const event of watch) {
      expect(event.kind).toBe('change')
      if (event.kind === 'change') values.set(event.key, event.value)
      if (values.size === count) break
    }
    return [...values]
  })()
  const keys = Array.from({ length: count }, (_, i) => `k-${i}`)
  for (const [i, key] of keys.entries()) {
    const receipt = writer.space('s').register(key).set(i)
    if (i % 300 === 150) {
      await receipt.durable
      await node.stop(i === 450 ? 'SIGTERM' : 'SIGKILL')
      node = await again(node)
    }
  }
  await writer.flush()
  expect(await seen).toEqual(keys.map((key, i) => [key, i]))
  await node.stop()
})

test('requests are queued while the node is down, up to a limit', async () => {
  await using folder = await temporary()
  const before = await first(join(folder.path, 'data'))
  await using client = await connect({ node: before.ready.http, timeoutMs })
  const space = client.space('s')
  await space.counter('n').incr().durable
  await before.stop('SIGKILL')
  const watch = space.watch()
  const late = space.counter('n').incr()
  const read = space.counter('n').get()
  const fill = (): unknown => {
    try {
      for (;;) space.register('large').set('x'.repeat(200_000))
    } catch (error) {
      return error
    }
  }
  expect(fill()).toMatchObject({ code: 'busy' })
  const second = await again(before)
  await late.durable
  expect((await read).value).toBe(2)
  // The watch began before the write, so it reports it.
  expect((await watch.next()).value).toMatchObject({ key: 'n' })
  await client.flush()
  await second.stop()
})

test('closing a client reports the writes that never reached its node', async () => {
  await using folder = await temporary()
  const node = await daemon(['--dir', join(folder.path, 'data')])
  const client = await connect({ node: node.ready.http, timeoutMs })
  await client.space('s').counter('n').incr().durable
  await node.stop('SIGKILL')
  await untilDisconnected(client)
  const never = client.space('s').counter('n').incr().durable
  never.catch(() => undefined)
  await client.close({ timeoutMs: 100 })
  await expect(never).rejects.toMatchObject({ code: 'closed' })
})

test('another node at the same address gets only requests that were never sent to the first one', async () => {
  await using folder = await temporary()
  const before = await first(join(folder.path, 'one'))
  await using client = await connect({ node: before.ready.http, timeoutMs })
  const space = client.space('s')
  await space.counter('n').incr().durable
  const watch = space.watch()
  await watch.ready
  before.child.kill('SIGSTOP')
  const sent = space.counter('n').incr().durable
  sent.catch(() => undefined)
  // The client sends its requests at the end of the current turn.
  await nextTurn()
  await before.stop('SIGKILL')
  await untilDisconnected(client)
  const waits = space.counter('n').incr(5).durable
  await using second = await daemon(['--dir', join(folder.path, 'two'), '--http', new URL(before.ready.http).host])
  await waits
  await expect(sent).rejects.toMatchObject({ code: 'outcome_unknown' })
  await expect(space.counter('n').get()).rejects.toMatchObject({ code: 'replica_behind' })
  expect((await space.as({ local: true }).counter('n').get()).value).toBe(5)
  expect((await watch.next()).value).toMatchObject({ kind: 'gap', cause: 'restored' })
  await space.register('k').set(1).durable
  for await (const event of watch) if (event.kind === 'change' && event.key === 'k') break
  await second.stop()
})

test('skein/client loads no code of the node, and an idle client does not keep its process alive', async () => {
  await using folder = await temporary()
  await using node = await daemon(['--dir', join(folder.path, 'data')])
  const script = `
    import { registerHooks } from 'node:module'
    const loaded = []
    registerHooks({ load: (url, context, next) => (loaded.push(url), next(url, context)) })
    const { connect } = await import(${JSON.stringify(join(import.meta.dirname, '../../../packages/client/index.ts'))})
    const client = await connect({ node: ${JSON.stringify(node.ready.http)} })
    await client.space('s').register('k').set(1).durable
    client.space('s').watch()
    console.log(JSON.stringify(loaded))
  `
  const child = spawn(process.execPath, ['--input-type=module', '-e', script], { stdio: ['ignore', 'pipe', 'inherit'] })
  let out = ''
  child.stdout.setEncoding('utf8').on('data', (text: string) => (out += text))
  expect(await new Promise((resolve) => child.on('close', resolve))).toBe(0)
  const directories = (JSON.parse(out) as string[])
    .filter((url) => !url.startsWith('node:'))
    .map(
      (url) => /\/(src\/(?:conflicts|crdt|node)\/.*|(?:src|packages|node_modules)\/[\w-]+(?=\/))/.exec(url)?.[1] ?? url,
    )
  expect([...new Set(directories)].toSorted((a, b) => (a < b ? -1 : 1))).toEqual([
    'node_modules/ws',
    'packages/client',
    'src/base',
    // Reads and builds the versions of a client's own writes, and imports only types.
    'src/crdt/entry-version.ts',
    // Runs the function of `doc.change`, and imports only src/base.
    'src/crdt/types/doc/automerge-change.ts',
    'src/entry-points',
    'src/handles',
    // These find the socket of the user's own node, and import only src/base.
    'src/node/package-version.ts',
    'src/node/storage/data-dir-files.ts',
    'src/node/storage/own-nodes.ts',
  ])
})

test('a killed node can spend its budget share without peers, unless its directory was rolled back', async () => {
  await using folder = await temporary()
  const [dir, earlier] = [join(folder.path, 'data'), join(folder.path, 'earlier')]
  const spend = async (node: Daemon): Promise<void> => {
    await using client = await connect({ node: node.ready.http, timeoutMs })
    await client.space('s').budget('b').spend(40).durable
  }
  {
    await using other = await daemon(['--dir', join(folder.path, 'other')])
    await using node = await daemon(['--dir', dir, '--join', other.ready.listen[0] as string])
    await using client = await connect({ node: node.ready.http, timeoutMs })
    await client.space('s').budget('b').grant(100).reached({ peers: 1, timeoutMs: 100_000 })
  }
  await rm(join(dir, 'node.sock'))
  await cp(dir, earlier, { recursive: true })
  {
    await using node = await daemon(['--dir', dir])
    await spend(node)
  }
  await rm(join(dir, 'db'), { recursive: true })
  await cp(earlier, dir, { recursive: true })
  await using node = await daemon(['--dir', dir])
  await expect(spend(node)).rejects.toMatchObject({ code: 'budget_exceeded', details: { waiting: 100 } })
})
