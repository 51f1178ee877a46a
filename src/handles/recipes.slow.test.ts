/** Claims, filters, and export and import of lines, each with an embedded node and with a client. */
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { connect } from '../../packages/client/connect-from-node.ts'
import type { SkeinClient } from '../../packages/client/client.ts'
import { errorCode } from '../../test/support/client/client.test-kit.ts'
import { serveNode, type ServedNode } from '../../test/support/service/http/server.test-kit.ts'
import type { SkeinNode } from '../node/node.ts'
import { exportLines, importLines } from './jsonl-export-import.ts'
import { monotonicClock } from '../base/async/monotonic-clock.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'

interface Both extends AsyncDisposable {
  readonly it: ServedNode
  /** The space as its caller sees it: of a node or of a client. */
  readonly api: SkeinNode | SkeinClient
}

const open = {
  async 'in the process'(): Promise<Both> {
    const it = await serveNode(await openNodeWithPlugins({ memory: true, agent: 'agent-7' }))
    return { it, api: it.node, [Symbol.asyncDispose]: () => it[Symbol.asyncDispose]() }
  },
  async 'over a client'(): Promise<Both> {
    const it = await serveNode(await openNodeWithPlugins({ memory: true }))
    const api = await connect({ node: it.server.url, agent: 'agent-7' })
    return {
      it,
      api,
      async [Symbol.asyncDispose]() {
        await api.close()
        await it[Symbol.asyncDispose]()
      },
    }
  },
}

const nap = () => new Promise((resolve) => setTimeout(resolve, 5))
const aborted = (signal: AbortSignal) =>
  new Promise<void>((resolve) => {
    if (signal.aborted) resolve()
    else signal.addEventListener('abort', () => resolve(), { once: true })
  })

describe.each(Object.entries(open))('%s', (_, begin) => {
  test('a claim is renewed while the work lasts, and released at the end', async () => {
    await using both = await begin()
    const ttlMs = 600_000
    // Renewals are due after a third of this time. Here they come soon.
    const timer = globalThis.setTimeout
    const isRenewal = (ms = 0): boolean => ms > 0.3 * ttlMs && ms <= ttlMs / 3
    const soon = (run: () => void, ms?: number, ...args: []): unknown => timer(run, isRenewal(ms) ? 10 : ms, ...args)
    const timers = vi.spyOn(globalThis, 'setTimeout').mockImplementation(soon as typeof setTimeout)
    onTestFinished(() => timers.mockRestore())
    const here = both.it.node.space('s').claim('c')
    let heldUnder = 0
    const answer = await both.api
      .space('s')
      .claim('c')
      .hold(
        async (signal, fence) => {
          heldUnder = fence
          expect(here.get().value).toMatchObject({ holder: 'agent-7', fence })
          const { until } = here.get().value
          while (here.get().value.until === until) await nap()
          expect(signal.aborted).toBe(false)
          return 'done'
        },
        { ttlMs },
      )
    expect(answer).toBe('done')
    expect(here.get().value).toMatchObject({ holder: null, fence: heldUnder })
  })

  test('an error of the work is passed on, and the claim is released', async () => {
    await using both = await begin()
    const claim = both.api.space('s').claim('c')
    const failing = claim.hold(() => {
      throw new Error('the work failed')
    })
    await expect(failing).rejects.toThrow('the work failed')
    expect(both.it.node.space('s').claim('c').get().value.holder).toBe(null)
  })

  test('an unknown option is rejected before anything begins', async () => {
    await using both = await begin()
    const space = both.api.space('s')
    const typo: object = { ttl: 1000, signal: AbortSignal.abort() }
    expect(await errorCode(space.claim('c').hold(() => expect.fail('it worked'), typo))).toBe('invalid_argument')
    expect(await errorCode(space.presence.keep(1, typo as never))).toBe('invalid_argument')
    expect(await errorCode((async () => space.presence.set(1, typo))())).toBe('invalid_argument')
    expect(() => space.presence.watch(typo)).toThrow(/ttl is not an option/)
    expect(await errorCode(exportLines(both.api, typo).next())).toBe('invalid_argument')
    expect(await errorCode(importLines(both.api, [], typo))).toBe('invalid_argument')
  })

  test('the work does not begin while another agent holds the claim', async () => {
    await using both = await begin()
    both.it.node.space('s').as({ agent: 'other' }).claim('c').acquire(60_000)
    expect(
      await errorCode(
        both.api
          .space('s')
          .claim('c')
          .hold(() => expect.fail('it worked')),
      ),
    ).toBe('claim_held')
  })

  test('the signal aborts at once when the claim is lost, and `hold` fails whatever the work returns', async () => {
    await using both = await begin()
    const operator = both.it.node.space('s').as({ agent: 'operator' })
    const held = both.api
      .space('s')
      .claim('c')
      .hold(async (signal) => {
        // The claim is deleted and taken by another agent, long before its renewal.
        operator.claim('c').delete()
        operator.claim('c').acquire(60_000)
        await aborted(signal)
        return 'as if nothing had happened'
      })
    expect(await errorCode(held)).toBe('stale_fence')
    expect(operator.claim('c').get().value).toMatchObject({ holder: 'operator', fence: 2 })
  })

  test('a transaction that checks a claim writes nothing once the claim is lost', async () => {
    await using both = await begin()
    const { api } = both
    const space = both.it.node.space('s')
    const finish = async (fence: number): Promise<void> => {
      const receipt = api.space('s').transact((tx) => {
        tx.record('t').set({ done: fence })
        tx.claim('c').check(fence)
      })
      await receipt.durable
    }
    const { fence } = await api.space('s').claim('c').acquire(60_000)
    await finish(fence)
    expect(space.record('t').get().value).toEqual({ done: 1 })
    space.claim('c').delete()
    space.as({ agent: 'other' }).claim('c').acquire(60_000)
    expect(await errorCode(finish(fence))).toBe('stale_fence')
    expect(await errorCode(finish(fence + 1))).toBe('stale_fence')
    expect(space.record('t').get().value).toEqual({ done: 1 })
  })

  test('a claim is lost if the process was paused for longer than the claim lasts', async () => {
    await using both = await begin()
    const claim = both.api.space('s').claim('c')
    const stopped = claim.hold(() => void Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 250), {
      ttlMs: 200,
    })
    expect(await errorCode(stopped)).toBe('stale_fence')
  })

  test('the signal aborts at once when the node or client is closed', async () => {
    await using both = await begin()
    const held = both.api
      .space('s')
      .claim('c')
      .hold(async (signal) => {
        const whenAborted = aborted(signal)
        await both.api.close()
        await whenAborted
      })
    expect(await errorCode(held)).toBe('stale_fence')
  })

  test('the caller’s signal aborts the work, and the claim is released when the work has ended', async () => {
    await using both = await begin()
    const stop = new AbortController()
    const held = both.api
      .space('s')
      .claim('c')
      .hold(
        async (signal) => {
          stop.abort('enough')
          return signal.reason as unknown
        },
        { signal: stop.signal },
      )
    expect(await held).toBe('enough')
    expect(both.it.node.space('s').claim('c').get().value.holder).toBe(null)
  })

  test('records are selected by fields of exactly the given type', async () => {
    await using both = await begin()
    const here = both.it.node.space('s')
    here.record('r-1').set({ n: 2, of: { who: 'x' }, gone: null })
    here.record('r-2').set({ n: '2', of: { who: 'y' } })
    here.register('r-3').set({ n: 2 })
    here.record('q-1').set({ n: 2 })
    const space = both.api.space('s')
    const found = async (query: object) => (await space.query(query)).rows.map(({ key }) => key)
    expect(await found({ where: { n: 2 } })).toEqual(['q-1', 'r-1'])
    expect(await found({ where: { n: '2' } })).toEqual(['r-2'])
    expect(await found({ prefix: 'r-', where: { n: 2 } })).toEqual(['r-1'])
    expect(await found({ where: { 'of.who': 'x', gone: null } })).toEqual(['r-1'])
    expect(await found({ where: { gone: null } })).toEqual(['q-1', 'r-1', 'r-2'])
    expect(await found({ where: { gone: { ne: null } } })).toEqual([])
    const keys = async (query: object) => (await Array.fromAsync(space.entries(query))).map(({ key }) => key)
    expect(await keys({ prefix: 'r-' })).toEqual(['r-1', 'r-2', 'r-3'])
    expect(await keys({ limit: 1 })).toEqual(['q-1'])
    expect(await keys({ limit: 9 })).toHaveLength(4)
    for (const wrong of [{ where: { n: 2 } }, { limit: 0 }, { limit: 1.5 }]) {
      expect(await errorCode(keys(wrong))).toBe('invalid_argument')
    }
  })

  test('exported lines recreate the same entries elsewhere', async () => {
    await using both = await begin()
    const here = both.it.node.space('a')
    here.register('register').set({ x: [1, null] })
    here.record('record').set({ b: { c: 1 } })
    here.counter('counter').incr(7)
    here.set('set').add(1, 'x')
    here.flag('flag').enable()
    here.log('log').append('one', 'two')
    here.list('list').insert(0, 'x', 'y')
    here.text('text').insert(0, 'hello')
    here.doc('doc').set(['a'], { b: 1 })
    here.budget('budget').grant(5)
    both.it.node.space('b').claim('claim').acquire(600_000)
    const lines = await Array.fromAsync(exportLines(both.api))
    expect(lines.length).toBe(11)
    await using other = await begin()
    expect(await importLines(other.api, lines)).toEqual({
      lines: 11,
      entries: 9,
      skipped: 0,
      leftOut: { budget: 1, claim: 1 },
      warnings: expect.any(Array) as unknown,
    })
    const again = await Array.fromAsync(exportLines(other.api))
    expect(again).toEqual(lines.filter((line) => !/"type":"(budget|claim)"/.test(line)))
    // A second import changes nothing. Entries that changed since are replaced only with `replace`, and
    // the text and the doc not even then.
    const there = other.it.node.space('a')
    there.counter('counter').incr(1)
    there.log('log').append('three')
    there.delete('text')
    expect(await importLines(other.api, lines)).toMatchObject({ entries: 1, skipped: 8 })
    expect(there.text('text').get().value).toBe('hello')
    expect(there.counter('counter').get().value).toBe(8)
    expect(there.log('log').get().value).toEqual(['one', 'two', 'three'])
    expect(await importLines(other.api, lines, { replace: true })).toMatchObject({
      entries: 7,
      skipped: 0,
      warnings: [{ entries: 2, first: { key: 'doc' } }],
    })
    expect(await Array.fromAsync(exportLines(other.api))).toEqual(again)
    const odd = ['{"space":"s","key":"k","type":"constructor"}']
    expect(await importLines(other.api, odd)).toMatchObject({ lines: 1, entries: 0, leftOut: { constructor: 1 } })
    expect(await importLines(other.api, lines.slice(0, 3), { into: 'copy' })).toMatchObject({ lines: 3 })
    expect(await errorCode(importLines(other.api, ['{"space":"s"}']))).toBe('malformed')
    expect(await errorCode(importLines(other.api, ['', 'no']))).toBe('malformed')
    expect((await Array.fromAsync(exportLines(other.api, { spaces: ['copy'], prefix: 'c' }))).length).toBe(1)
  })
})

test('lines are grouped by size, and long entries are split', { tags: 'nightly' }, async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  await using client = await connect({ node: it.server.url })
  const fields = Object.fromEntries(Array.from({ length: 21 }, (_, i) => [`field-${i}`, i]))
  const numbers = Array.from({ length: 10_500 }, (_, i) => i)
  const text = `x${'語'.repeat(300_000)}${'😀'.repeat(40_000)}`
  const entries = [
    ...Array.from({ length: 500 }, (_, i) => ['record', fields, `r-${i}`] as const),
    ['record', Object.fromEntries(numbers.map((n) => [`f${n}`, n])), 'long'],
    ...(['set', 'log', 'list'] as const).map((type) => [type, numbers, type] as const),
    ['text', text, 'text'],
    ...Array.from({ length: 8 }, (_, i) => ['register', '語'.repeat(60_000), `k-${i}`] as const),
  ] as const
  const lines = entries.map(([type, value, key]) => JSON.stringify({ space: 'a', key, type, value }))
  for (const [host, into] of [
    [it.node, 'here'],
    [client, 'there'],
  ] as const) {
    expect(await importLines(host, lines, { into })).toMatchObject({ entries: lines.length, leftOut: {} })
    const space = it.node.space(into)
    for (const [, value, key] of entries) expect(space.read(key)?.value, key).toEqual(value)
  }
})

test('a second line of an entry sees the first, and a long entry is skipped as a whole', async () => {
  await using node = await openNodeWithPlugins({ memory: true })
  const space = node.space('s')
  const line = (key: string, value: unknown): string => JSON.stringify({ space: 's', key, type: 'log', value })
  const long = Array.from({ length: 10_000 }, (_, i) => i)
  const lines = [line('short', [1]), line('long', long), line('short', [2]), line('long', [3]), line('last', [4])]
  expect(await importLines(node, lines)).toMatchObject({ entries: 3, skipped: 2 })
  expect(await importLines(node, lines)).toMatchObject({ entries: 0, skipped: 5 })
  expect(space.log('long').get().value).toEqual(long)
  expect(space.log('short').get().value).toEqual([1])
  expect(await importLines(node, lines, { replace: true })).toMatchObject({ entries: 5, skipped: 0 })
  expect(space.log('long').get().value).toEqual([3])
  expect(space.log('short').get().value).toEqual([2])
})

test.each(['b', 'a'])('if a and %s acquire a claim concurrently, the loser learns it at the heal', async (agent) => {
  const listen = 'ws://127.0.0.1:0'
  await using a = await openNodeWithPlugins({ memory: true, agent: 'a', listen })
  await using b = await openNodeWithPlugins({ memory: true, agent, listen })
  const stop = new AbortController()
  const held = [a, b].map(async (node) => {
    const claim = node.space('s').claim('c')
    return errorCode(claim.hold(aborted, { signal: stop.signal, ttlMs: 600_000 }))
  })
  const join = [a, b].flatMap((node) => node.status().addresses)
  await using _ = await openNodeWithPlugins({ memory: true, listen, join })
  // Both have fence 1, and neither is renewed for minutes.
  expect(await Promise.race(held)).toBe('stale_fence')
  stop.abort()
  const kept = 'it did not fail'
  expect(await Promise.all(held)).toEqual(a.id > b.id ? [kept, 'stale_fence'] : ['stale_fence', kept])
})

test('a claim is lost if its node is unreachable for longer than `ttlMs`', async () => {
  const it = await serveNode(await openNodeWithPlugins({ memory: true }))
  await using client = await connect({ node: it.server.url, agent: 'agent-7' })
  const held = client
    .space('s')
    .claim('c')
    .hold(
      async (signal) => {
        await it[Symbol.asyncDispose]()
        await aborted(signal)
      },
      { ttlMs: 400 },
    )
  expect(await errorCode(held)).toBe('stale_fence')
  await client.close({ timeoutMs: 0 })
})

test('a claim that was requested while the node was unreachable is held for its full time', async () => {
  const before = await serveNode(await openNodeWithPlugins({ memory: true }))
  const { port } = before.server
  await before[Symbol.asyncDispose]()
  await using client = await connect({ node: `http://127.0.0.1:${port}`, timeoutMs: 0, onEvent: () => undefined })
  const ttlMs = 60_000
  const held = client
    .space('s')
    .claim('c')
    .hold(
      async (signal) => {
        await new Promise((resolve) => setTimeout(resolve, 50))
        return signal.aborted ? 'lost' : 'held'
      },
      { ttlMs },
    )
  const clock = performance.now.bind(performance)
  const later = vi.spyOn(performance, 'now').mockImplementation(() => clock() + 1.5 * ttlMs)
  onTestFinished(() => later.mockRestore())
  await using _it = await serveNode(await openNodeWithPlugins({ memory: true }), { port })
  expect(await held).toBe('held')
})

test('aborting while the node is unreachable does not wait for it, and leaves no claim behind', async () => {
  const before = await serveNode(await openNodeWithPlugins({ memory: true }))
  const { port } = before.server
  await using client = await connect({ node: before.server.url, agent: 'agent-7', onEvent: () => undefined })
  await before[Symbol.asyncDispose]()
  const stop = new AbortController()
  const claim = client.space('s').claim('c')
  const held = claim.hold(() => expect.fail('it worked'), { signal: stop.signal })
  stop.abort('enough')
  await expect(held).rejects.toBe('enough')
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }), { port })
  await client.flush()
  await expect.poll(() => it.node.space('s').claim('c').get().value).toMatchObject({ holder: null, fence: 1 })
})

test('the monotonic clock does not mistake a pause of its process for a host suspend', () => {
  let nowMs = 0
  let readings = 0
  const read = (): number => (readings-- === 0 ? (nowMs += 5_000) : nowMs)
  const clocks = [vi.spyOn(performance, 'now'), vi.spyOn(Date, 'now')].map((clock) => clock.mockImplementation(read))
  onTestFinished(() => clocks.forEach((clock) => clock.mockRestore()))
  for (let pauseAt = 0; pauseAt < 12; pauseAt++) {
    readings = pauseAt
    const clock = monotonicClock(read)
    for (let times = 0; times < 4; times++) clock()
    expect([pauseAt, clock()]).toEqual([pauseAt, nowMs])
  }
})

test('the monotonic clock counts the time in which the host was suspended, and ignores the wall clock', () => {
  using _monotonic = vi.spyOn(performance, 'now').mockReturnValue(performance.now())
  let outsideMs = 1_000
  const clock = monotonicClock(() => outsideMs)
  const startMs = clock()
  const wall = vi.spyOn(Date, 'now')
  onTestFinished(() => {
    wall.mockRestore()
  })
  const setMs = (byMs: number): void => {
    wall.mockReturnValue(performance.timeOrigin + performance.now() + byMs)
  }
  setMs(3_600_000)
  expect(clock() - startMs).toBeLessThan(1_000)
  outsideMs += 60_000
  setMs(3_660_000)
  expect(clock() - startMs).toBeGreaterThan(59_000)
  setMs(0)
  expect(clock() - startMs).toBeGreaterThan(59_000)
})
