/** A write that fails is never mistaken for one that succeeded, whether or not the application awaits it. */
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { describe, expect, test } from 'vitest'
import type { AnySpace } from '../../src/open/any-space.ts'
import { defineSpace } from '../../src/open/define-space.ts'
import { openComposed } from '../../src/open/features.ts'
import { openMemoryStore } from '../../src/store/memory-store.ts'
import { errorCode } from '../../test/support/client/client.test-kit.ts'
import { serveNode } from '../../test/support/service/http/server.test-kit.ts'
import { FaultyStore } from '../../test/support/store/faulty.test-kit.ts'
import { connect } from './connect-from-node.ts'

const users = defineSpace({ rules: [{ rule: 'unique', prefix: 'user/', field: 'mail' }] })

async function open() {
  const store = new FaultyStore(openMemoryStore())
  const node = await openComposed({
    store,
    agent: 'node',
    durability: 'memory',
    retention: { retentionMs: Infinity, retentionBytes: Infinity },
    cacheBytes: 2 ** 25,
    node: '00000000000000aa',
    randomId: () => '0000000000000001',
    now: Date.now,
  })
  const served = await serveNode(node)
  const client = await connect({ node: served.server.url })
  const close = async (): Promise<void> => {
    await client.close()
    await served[Symbol.asyncDispose]()
  }
  return { store, node, client, url: served.server.url, [Symbol.asyncDispose]: close }
}

describe.each(['node', 'client'] as const)('awaiting a write on a %s', (host) => {
  test('throws its rejection', async () => {
    await using it = await open()
    const space: AnySpace = it[host].space('s', users)
    const [ada, bob] = [space.as({ agent: 'ada' }), space.as({ agent: 'bob' })]
    await ada.budget('tokens').grant(10)
    await ada.claim('deploy').acquire(60_000)
    await ada.record('user/1').set({ mail: 'ada@example.com' })
    const codeOf = (write: () => PromiseLike<unknown>) => errorCode((async () => write())())
    expect(await codeOf(() => bob.budget('tokens').spend(1000))).toBe('budget_exceeded')
    expect(await codeOf(() => bob.claim('deploy').acquire(60_000))).toBe('claim_held')
    expect(await codeOf(() => bob.record('user/2').set({ mail: 'ada@example.com' }))).toBe('constraint_violation')
    expect(await codeOf(() => bob.transact((tx) => tx.budget('tokens').spend(1000)))).toBe('budget_exceeded')
    // @ts-expect-error: JavaScript callers can pass options that `set` does not have.
    expect(await codeOf(() => bob.record('k').set({ a: 1 }, { basedOn: 'v' }))).toBe('invalid_argument')
    // The application has seen these failures, so they are not reported again.
    await it.client.flush()
  })

  test('gives its result, once the write is stored', async () => {
    await using it = await open()
    const space: AnySpace = it[host].space('s')
    await space.counter('n').incr()
    it.store.holdWrites()
    const order: string[] = []
    const acquired = space
      .claim('deploy')
      .acquire(60_000)
      .finally(() => order.push('resolved'))
    await expect.poll(async () => (await space.claim('deploy').get()).exists).toBe(true)
    order.push('stored')
    it.store.release()
    expect(await acquired).toMatchObject({ fence: 1 })
    expect(order).toEqual(['stored', 'resolved'])
  })

  test('works for a transaction whose function returns the receipt of its only write', async () => {
    await using it = await open()
    const space: AnySpace = it[host].space('s')
    await space.transact((tx) => tx.counter('n').incr())
    expect((await space.counter('n').get()).value).toBe(1)
  })
})

test("flush waits for a write, but not for an idle worker's long poll before it", async () => {
  await using it = await open()
  const space = it.client.space('s')
  await space.counter('n').incr()
  const polling = space.tasks.next(['fix'], { waitMs: 30_000 })
  space.budget('tokens').spend(1)
  expect(await errorCode(it.client.flush())).toBe('budget_exceeded')
  await space.tasks.add('fix/1', { input: null })
  expect(await polling).toMatchObject({ id: 'fix/1' })
})

describe('a rejected write that is not awaited', () => {
  test('is thrown once by flush, or else by close', async () => {
    await using it = await open()
    const space = it.client.space('s')
    space.budget('tokens').spend(1)
    space.counter('n').incr()
    expect(await errorCode(it.client.flush())).toBe('budget_exceeded')
    await it.client.flush()
    space.doc('plan').change(() => {
      throw new RangeError('no')
    })
    await expect(it.client.flush()).rejects.toThrow(RangeError)
    space.claim('deploy').release(7)
    expect(await errorCode(it.client.close())).toBe('stale_fence')
    expect(it.client.state).toBe('closed')
    expect(it.node.space('s').counter('n').get().value).toBe(1)
  })

  test('is otherwise an unhandled rejection, which a later flush throws as well', async () => {
    await using it = await open()
    const run = (prelude: string) => {
      const program = `${prelude}
        const { connect } = await import(${JSON.stringify(join(import.meta.dirname, 'index.ts'))})
        const client = await connect({ node: '${it.url}' })
        client.space('s').budget('tokens').spend(1)
        await client.space('s').counter('n').incr()
        await new Promise((resolve) => setTimeout(resolve))
        await client.flush().catch(({ code }) => console.log('flush', code))`
      return promisify(execFile)(process.execPath, ['--input-type=module', '-e', program])
    }
    const crash = { code: 1, stdout: '', stderr: expect.stringContaining('budget_exceeded') as string }
    await expect(run('')).rejects.toMatchObject(crash)
    const { stdout } = await run(`process.on('unhandledRejection', ({ code }) => console.log('unhandled', code))`)
    expect(stdout).toBe('unhandled budget_exceeded\nflush budget_exceeded\n')
  })
})

test.each(['node', 'client'] as const)(
  'a watch on a %s rejects a callback, which it would never call',
  async (host) => {
    await using it = await open()
    const space: AnySpace = it[host].space('s')
    const callback = () => undefined
    // @ts-expect-error: JavaScript callers can pass one.
    expect(() => space.watch({ prefix: 'url/' }, callback)).toThrow('for await')
    // @ts-expect-error: also to a live query.
    expect(() => space.watch({ where: { state: 'new' } }, callback)).toThrow('for await')
    // @ts-expect-error: also for one entry.
    expect(() => space.counter('n').watch({}, callback)).toThrow('for await')
    expect(() => space.counter('n').watch(callback as never)).toThrow('for await')
    for (const source of [it[host].conflicts, it[host].space('s').presence]) {
      // @ts-expect-error: also after the options.
      expect(() => source.watch({}, callback)).toThrow('for await')
      expect(() => source.watch(callback as never)).toThrow('for await')
    }
  },
)
