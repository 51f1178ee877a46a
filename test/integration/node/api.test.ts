/** The public API as an application uses it. This file imports only values that the package exports. */
import { mkdtempDisposable, readFile, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import * as Automerge from '@automerge/automerge'
import { describe, expect, test } from 'vitest'
import * as Y from 'yjs'
import { z } from 'zod'
import { handleOf } from '../../support/handle-of-type.ts'
import { SkeinError, backup, defineSpace, errorTable, newJoinToken, openNode, restore } from '../../../src/index.ts'
import type { TypeName } from '../../../src/crdt/types/all-types.ts'
import type {
  ErrorCode,
  OpenOptions,
  SkeinNode,
  SpaceHandle,
  Transaction,
  Watch,
  WatchEvent,
} from '../../../src/index.ts'
import { nextMillisecond } from '../../support/next-millisecond.ts'

const temporary = (): Promise<{ path: string; [Symbol.asyncDispose](): Promise<void> }> =>
  mkdtempDisposable(join(tmpdir(), 'skein-api-'))

/** Arguments that plain JavaScript can pass, although the types forbid them. */
const untyped = (value: unknown): never => value as never

describe('[A2] every operation, in memory and on disk', () => {
  /** Wraps a handle to record which of its methods are called. */
  function recording<T extends object>(handle: T, called: Set<string>): T {
    return new Proxy(handle, {
      get(target, name) {
        const member: unknown = Reflect.get(target, name, target)
        if (typeof member !== 'function') return member
        called.add(String(name))
        return (...args: unknown[]): unknown => Reflect.apply(member, target, args)
      },
    })
  }

  function methodsOf(handle: object): string[] {
    const prototype = Object.getPrototypeOf(handle) as object
    if (prototype === Object.prototype) return []
    // `run` is internal. `hold` is composed of the operations, and has its own tests.
    const own = Object.getOwnPropertyNames(prototype).filter(
      (name) =>
        !['constructor', 'run', 'hold'].includes(name) &&
        typeof Object.getOwnPropertyDescriptor(prototype, name)?.value === 'function',
    )
    return [...new Set([...own, ...methodsOf(prototype)])].sort()
  }

  /** Uses every operation of a type; the entry is alive at the end. */
  const scripts: { readonly [Kind in TypeName]: (handle: ReturnType<SpaceHandle[Kind]>, node: SkeinNode) => void } = {
    register: (register) => {
      register.set({ any: ['value', 1, null, true, new Uint8Array([1, 2])] })
    },
    record: (record) => {
      void record.create({ status: 'new' })
      record.set({ status: 'old', gone: true })
      record.replace({ status: 'todo', owner: { name: 'a', shift: 1 }, tags: ['x'] })
      record.unset('tags', ['owner', 'shift'])
      // The test may have closed the node before the read is checked.
      record.update(() => undefined).catch(() => undefined)
    },
    counter: (counter) => {
      counter.incr()
      counter.incr(9)
      counter.incr(-4)
    },
    set: (set) => {
      set.add('a', 'b', { c: 1 })
      set.remove('a')
      set.removePermanently('b')
      expect([set.has('b'), set.has({ c: 1 })]).toEqual([false, true])
    },
    flag: (flag) => {
      flag.enable()
      flag.disable()
      flag.disable({ wins: 'disable' })
      flag.enable()
    },
    log: (log) => {
      log.append('one', 'two')
      log.appendKeeping(2, 'three')
      expect(log.newest(1)).toEqual(['three'])
    },
    list: (list) => {
      list.insert(0, 'a', 'b')
      list.append('c')
      list.move(0, 2)
      list.remove(0, 1)
    },
    claim: (claim) => {
      claim.forget()
      const { fence } = claim.renew(claim.acquire(60_000).result.fence, 90_000).result
      claim.check(fence)
      claim.release(fence)
    },
    budget: (budget, node) => {
      budget.grantOnce(60)
      budget.grant(40)
      budget.spend(10)
      budget.reimburse(1)
      budget.settle(budget.reserve(20).result.id, 15)
      budget.refund(budget.reserve(5).result.id)
      budget.revoke(5)
      budget.transfer(node.status().origin, 7)
      budget.refill({ amount: 0, every: '0 0 1 * *' })
    },
    text: (text) => {
      text.insert(0, 'hello')
      text.append(' there')
      text.delete(0, 6)
      text.replace('there', 'world')
      const client = new Y.Doc()
      Y.applyUpdate(client, text.asUpdate())
      client.getText('text').insert(5, '!')
      text.update(Y.encodeStateAsUpdate(client))
      expect(text.asDoc().getText('text').toJSON()).toBe(text.get().value)
      expect(text.asUpdate(Y.encodeStateVector(client)).length).toBeLessThan(text.asUpdate().length)
      expect(text.stateVector()).toEqual(Y.encodeStateVector(client))
      text.subscribe({ update: () => {}, end: () => {} }).close()
      text.pin().release()
      expect(text.authors()).toMatchObject([{ agent: 'agent-7', text: 'world!' }])
      expect(text.undo({ agent: 'another' }).result).toEqual({ edits: 0 })
      text.saveVersion('first')
      expect(text.versions()).toMatchObject([{ name: 'first' }])
      expect(JSON.stringify(text.read({ versionName: 'first' }))).toContain('world!')
      text.restoreVersion('first')
      text.deleteVersion('first')
    },
    doc: (doc) => {
      doc.set(['title'], 'a plan')
      doc.set(['steps'], ['one'])
      const before = doc.asDoc() as Automerge.Doc<{ title: string; steps: string[] }>
      const after = Automerge.change(before, (draft) => {
        draft.steps.push('two')
      })
      for (const change of Automerge.getChanges(before, after)) doc.change(change)
      doc.unset(['title'])
      doc.pin().release()
    },
  }

  const values: { readonly [Kind in TypeName]: unknown } = {
    register: { any: ['value', 1, null, true, new Uint8Array([1, 2])] },
    record: { status: 'todo', owner: { name: 'a' } },
    counter: 6,
    set: [{ c: 1 }],
    flag: true,
    log: ['two', 'three'],
    list: ['c', 'a'],
    claim: { holder: null, fence: 1, until: 0 },
    budget: expect.objectContaining({ granted: 100, spent: 24, held: 0, revoked: 5, available: 71, overspent: 0 }),
    text: 'world!',
    doc: { steps: ['one', 'two'] },
  }

  const kinds = Object.keys(scripts) as TypeName[]

  async function check(node: SkeinNode, kind: TypeName): Promise<void> {
    const space = node.space('all').as({ agent: 'agent-7', reason: 'test', local: true })
    const called = new Set<string>()
    const handle = recording(handleOf(space, kind, kind), called)
    const script = scripts[kind] as (handle: object, node: SkeinNode) => void
    expect(handle.get().exists).toBe(false)
    const watching = handle.watch()
    script(handle, node)
    const { value, exists, concurrent, by, version } = handle.get()
    expect(value).toEqual(values[kind])
    expect({ exists, concurrent, agent: by?.agent }).toEqual({ exists: true, concurrent: [], agent: 'agent-7' })
    expect(version).not.toBe('')
    expect(handle.siblings().length).toBeGreaterThan(0)
    expect((await watching.next()).value).toMatchObject({ kind: 'change', key: kind, type: kind, agent: 'agent-7' })
    await watching.return()
    const history = await handle.history()
    expect(history.length).toBeGreaterThan(0)
    expect(history.every(({ agent, reason }) => agent === 'agent-7' && reason === 'test')).toBe(true)
    if (kind === 'budget') expect(() => handle.delete()).toThrow(expect.objectContaining({ code: 'invalid_operation' }))
    else {
      const doomed = recording(handleOf(space, kind, `${kind} to delete`), called)
      script(doomed, node)
      doomed.delete()
      expect(doomed.get().exists).toBe(kind === 'claim')
    }
    // `hold` and `bind` are helpers made of several operations, and have tests of their own.
    expect([...called].sort()).toEqual(
      methodsOf(handleOf(space, kind, kind)).filter((name) => name !== 'hold' && name !== 'bind'),
    )
  }

  test.each(kinds)('%s', async (kind) => {
    await using folder = await temporary()
    const dir = join(folder.path, 'data')
    {
      await using inMemory = await openNode({ memory: true })
      await check(inMemory, kind)
      await using onDisk = await openNode({ dir })
      await check(onDisk, kind)
    }
    await using again = await openNode({ dir })
    expect(handleOf(again.space('all'), kind, kind).get().value).toEqual(values[kind])
    const rows = await Array.fromAsync(again.space('all').entries())
    expect(rows.find(({ key }) => key === kind)).toEqual({ key: kind, type: kind, value: values[kind] })
  })
})

describe('[A3] bad input', () => {
  const proto: unknown = JSON.parse('{ "__proto__": { "polluted": true } }')
  const cycle: unknown[] = []
  cycle.push(cycle)
  const hole: unknown[] = [1]
  hole[2] = 2
  const deep = (levels: number): unknown => (levels === 0 ? 1 : [deep(levels - 1)])
  const deepFields = (levels: number): unknown => (levels === 0 ? 1 : { deeper: deepFields(levels - 1) })

  const cases: readonly [title: string, code: ErrorCode, act: (space: SpaceHandle, node: SkeinNode) => unknown][] = [
    ['an unknown operation', 'invalid_argument', (s) => byName(s.counter('n')).run('explode', {})],
    ['another type on a live entry', 'type_mismatch', (s) => s.counter('record').incr()],
    ['an empty key', 'invalid_argument', (s) => s.counter('')],
    ['a key over the limit', 'invalid_argument', (s) => s.counter('k'.repeat(513))],
    ['a key over the limit in bytes only', 'invalid_argument', (s) => s.counter('é'.repeat(300))],
    ['a key with a lone surrogate', 'invalid_argument', (s) => s.counter('\ud800')],
    ['a key that is not a string', 'invalid_argument', (s) => s.counter(untyped(7))],
    ['an empty key to delete', 'invalid_argument', (s) => s.delete('')],
    ['an empty space name', 'invalid_argument', (_, node) => node.space('')],
    ['a space name over the limit', 'invalid_argument', (_, node) => node.space('s'.repeat(129))],
    ['an empty agent', 'invalid_argument', (s) => s.as({ agent: '' })],
    ['a reason over the limit', 'invalid_argument', (s) => s.as({ reason: 'r'.repeat(1025) })],
    ['a value too large', 'too_large', (s) => s.register('new').set('x'.repeat(300_000))],
    ['a field too large', 'too_large', (s) => s.record('new').set({ field: 'x'.repeat(300_000) })],
    ['a field name too long', 'too_large', (s) => s.record('new').set({ ['x'.repeat(2000)]: 1 })],
    ['an element too large', 'too_large', (s) => s.set('new').add('x'.repeat(2000))],
    [
      'a transaction too large',
      'too_large',
      (s) => s.transact((tx) => Array.from({ length: 5 }, (_, i) => tx.register(`big-${i}`).set('x'.repeat(250_000)))),
    ],
    ['too many writes at once', 'too_large', (s) => s.set('new').add(...Array.from({ length: 10_001 }, (_, i) => i))],
    ['a value too deep', 'too_large', (s) => s.register('new').set(untyped(deep(40)))],
    ['a value far too deep', 'too_large', (s) => s.register('new').set(untyped(deep(5_000)))],
    ['fields too deep', 'too_large', (s) => s.record('new').set(untyped(deepFields(40)))],
    ['a cycle', 'too_large', (s) => s.register('new').set(untyped(cycle))],
    ['__proto__ as a field', 'invalid_argument', (s) => s.record('new').set(untyped(proto))],
    ['__proto__ as a nested field', 'invalid_argument', (s) => s.record('new').set(untyped({ a: proto }))],
    ['__proto__ in a value', 'invalid_argument', (s) => s.register('new').set(untyped([proto]))],
    ['__proto__ in an element', 'invalid_argument', (s) => s.set('new').add(untyped(proto))],
    ['NaN', 'invalid_argument', (s) => s.register('new').set(Number.NaN)],
    ['an infinity in a field', 'invalid_argument', (s) => s.record('new').set({ a: -Infinity })],
    ['an infinity in an element', 'invalid_argument', (s) => s.set('new').add([1, [Infinity]])],
    ['a lone surrogate', 'invalid_argument', (s) => s.log('new').append('\udc00')],
    [
      'a function',
      'invalid_argument',
      (s) =>
        s.list('new').insert(
          0,
          untyped(() => 1),
        ),
    ],
    ['a date', 'invalid_argument', (s) => s.register('new').set(untyped(new Date()))],
    ['a bigint', 'invalid_argument', (s) => s.register('new').set(untyped(1n))],
    ['a hole in an array', 'invalid_argument', (s) => s.register('new').set(untyped(hole))],
    ['no value', 'invalid_argument', (s) => s.register('new').set(untyped(undefined))],
    ['fields that are an array', 'invalid_argument', (s) => s.record('record').set(untyped([1]))],
    ['fields that are a string', 'invalid_argument', (s) => s.record('record').set(untyped('x'))],
    ['fields that are null', 'invalid_argument', (s) => s.record('record').set(untyped(null))],
    ['a path that is a number', 'invalid_argument', (s) => s.record('record').unset(untyped(1))],
    ['an empty path', 'invalid_argument', (s) => s.record('record').unset([])],
    ['a fractional increment', 'invalid_argument', (s) => s.counter('counter').incr(0.5)],
    ['an increment by NaN', 'invalid_argument', (s) => s.counter('counter').incr(Number.NaN)],
    ['an increment by a string', 'invalid_argument', (s) => s.counter('counter').incr(untyped('1'))],
    ['a counter overflow', 'out_of_range', (s) => s.counter('counter').incr(Number.MAX_SAFE_INTEGER)],
    ['a flag with an invalid bias', 'invalid_argument', (s) => s.flag('flag').disable(untyped({ wins: 'who' }))],
    ['a log that keeps nothing', 'invalid_argument', (s) => s.log('log').appendKeeping(0, 1)],
    ['a position outside of a list', 'out_of_range', (s) => s.list('list').insert(9, 'x')],
    ['removing more items than a list has', 'out_of_range', (s) => s.list('list').remove(0, 9)],
    ['a move out of a list', 'out_of_range', (s) => s.list('list').move(0, 2)],
    ['a fractional position', 'invalid_argument', (s) => s.list('list').insert(0.5, 'x')],
    ['a claim held by another agent', 'claim_held', (s) => s.as({ agent: 'other' }).claim('claim').acquire(1000)],
    ['a fence that is not the current one', 'stale_fence', (s) => s.claim('claim').renew(7, 1000)],
    ['a claim with a TTL of zero', 'invalid_argument', (s) => s.claim('claim').acquire(0)],
    ['spending more than the local rights', 'budget_exceeded', (s) => s.budget('budget').spend(1_000)],
    ['a budget without rights', 'budget_exceeded', (s) => s.budget('new').reserve(1)],
    ['a grant that overflows the budget', 'out_of_range', (s) => s.budget('budget').grant(Number.MAX_SAFE_INTEGER)],
    ['spending a negative amount', 'invalid_argument', (s) => s.budget('budget').spend(-5)],
    ['settling an unknown reservation', 'invalid_operation', (s) => s.budget('budget').settle('nope', 1)],
    ['a transfer to an invalid origin', 'invalid_argument', (s) => s.budget('budget').transfer('nobody', 1)],
    ['deleting a budget', 'invalid_operation', (s) => s.budget('budget').delete()],
    ['inserting beyond the end of a text', 'out_of_range', (s) => s.text('text').insert(99, 'x')],
    ['deleting beyond the end of a text', 'out_of_range', (s) => s.text('text').delete(0, 99)],
    ['deleting without a position', 'invalid_argument', (s) => s.text('text').delete(untyped(undefined), 1)],
    ['a garbage update', 'invalid_argument', (s) => s.text('text').update(new Uint8Array([1, 200, 3, 4, 255, 255]))],
    ['an empty update', 'invalid_argument', (s) => s.text('text').update(new Uint8Array(0))],
    ['an update that is a string', 'invalid_argument', (s) => s.text('text').update(untyped('no base64!'))],
    [
      'a garbage change',
      'invalid_argument',
      (s) => s.doc('doc').change(new Uint8Array([0x85, 0x6f, 0x4a, 0x83, 1, 2, 3])),
    ],
    ['a change that is an object', 'invalid_argument', (s) => s.doc('doc').change(untyped({}))],
    ['a transaction in a transaction', 'invalid_argument', (s) => s.transact(() => s.counter('new').incr())],
    ['history inside a transaction', 'invalid_argument', (s) => s.transact((tx) => void tx.counter('n').history())],
    ['a TTL of zero on a handle', 'invalid_argument', (s) => s.as({ ttlMs: 0 })],
    ['a TTL on a counter increment', 'invalid_argument', (s) => s.as({ ttlMs: 1000 }).counter('counter').incr()],
    ['a TTL over the limit', 'invalid_argument', (s) => s.as({ ttlMs: Number.MAX_SAFE_INTEGER })],
    ['an invalid durability', 'invalid_argument', (s) => s.as({ durability: untyped('tape') })],
    ['a token with a malformed dot', 'invalid_token', (s) => s.watch({ since: 'w1.0123456789abcdef.0.1' })],
    ['a string that is not a token', 'invalid_token', (s) => s.watch({ since: 'yesterday' })],
    [
      'a schema for a type without one',
      'invalid_argument',
      () => defineSpace(untyped({ schema: { counter: z.number() } })),
    ],
  ]

  /** Runs an operation by its name, as a route or a command does. */
  function byName(handle: object): { run(operation: string, args: object): unknown } {
    return handle as never
  }

  function fill(node: SkeinNode): SpaceHandle {
    const space = node.space('s')
    space.register('register').set(1)
    space.record('record').set({ a: 1 })
    space.counter('counter').incr(2)
    space.set('set').add(1)
    space.flag('flag').enable()
    space.log('log').append(1)
    space.list('list').insert(0, 'a', 'b')
    space.claim('claim').acquire(60_000)
    space.budget('budget').grant(10)
    space.text('text').insert(0, 'text')
    space.doc('doc').set(['a'], 1)
    return space
  }

  async function codeOf(act: () => unknown): Promise<string> {
    try {
      await act()
      return 'no error'
    } catch (error) {
      return error instanceof SkeinError ? error.code : String(error)
    }
  }

  async function expectAllRejected(options: OpenOptions): Promise<void> {
    await using node = await openNode(options)
    const space = fill(node)
    await node.flush()
    // Other programs change the free space of the disk.
    const state = async (): Promise<string> =>
      JSON.stringify([{ ...node.status(), disk: undefined }, await Array.fromAsync(space.entries())])
    const before = await state()
    const outcomes: string[] = []
    for (const [title, , act] of cases) {
      const code = await codeOf(() => act(space, node))
      const after = await state()
      outcomes.push(`${title}: ${code}${after === before ? '' : ', and the state changed'}`)
    }
    expect(outcomes).toEqual(cases.map(([title, code]) => `${title}: ${code}`))
    space.counter('counter').incr()
    expect(space.counter('counter').get().value).toBe(3)
    expect(({} as { polluted?: boolean }).polluted).toBeUndefined()
  }

  test('in memory, each is rejected with its code, changes nothing, and leaves the node usable', () =>
    expectAllRejected({ memory: true }))

  test('on disk, each is rejected in the same way', async () => {
    await using folder = await temporary()
    await expectAllRejected({ dir: join(folder.path, 'data') })
  })

  const options: readonly [title: string, code: ErrorCode, options: unknown][] = [
    ['nothing', 'invalid_argument', {}],
    ['both', 'invalid_argument', { dir: 'x', memory: true }],
    ['an unknown one', 'invalid_argument', { memory: true, durabillity: 'disk' }],
    ['a join address that is not a string', 'invalid_argument', { memory: true, join: [7] }],
    ['a malformed join token', 'invalid_argument', { memory: true, joinToken: 'secret' }],
    ['a dir that is not a string', 'invalid_argument', { dir: 7 }],
    ['an empty dir', 'invalid_argument', { dir: '' }],
    ['an invalid durability', 'invalid_argument', { memory: true, durability: 'tape' }],
    ['a retention below 0', 'invalid_argument', { memory: true, log: { retentionMs: -1 } }],
    ['a cache size that is a string', 'invalid_argument', { memory: true, cacheBytes: '1' }],
    ['an invalid onCorruption', 'invalid_argument', { memory: true, onCorruption: 'ignore' }],
    ['an empty agent', 'invalid_argument', { memory: true, agent: '' }],
  ]
  test.each(options)('openNode rejects %s', async (_, code, invalid) => {
    expect(await codeOf(() => openNode(untyped(invalid)))).toBe(code)
  })

  test('invalid directories and files are rejected with their codes', async () => {
    await using folder = await temporary()
    const at = (name: string): string => join(folder.path, name)
    await writeFile(at('file'), 'something')
    expect(await codeOf(() => openNode({ dir: folder.path }))).toBe('store_foreign')
    expect(await codeOf(() => openNode({ dir: at('file/below') }))).toBe('store_permission')
    expect(await codeOf(() => restore(at('file'), at('restored')))).toBe('malformed')
    expect(await codeOf(() => restore(at('nothing'), at('restored')))).toBe('file_failed')
    await using node = await openNode({ dir: at('data') })
    await expect(openNode({ dir: at('data') })).rejects.toMatchObject({
      code: 'store_locked',
      message: expect.stringContaining(`is open in process ${process.pid} since `) as string,
    })
    await writeFile(at('data/owner.json'), JSON.stringify({ pid: 1, since: '\u001B[31mnow' }))
    await expect(openNode({ dir: at('data') })).rejects.toThrow(String.raw`since \u001b[31mnow`)
    expect(await codeOf(() => backup(node, at('file')))).toBe('invalid_argument')
    expect(await codeOf(() => restore(at('file'), at('data')))).toBe('invalid_argument')
  })

  test('an error says whether a retry may help, and what to do', () => {
    const error = new SkeinError('claim_held', 'held', { holder: 'agent-7' })
    expect(error).toMatchObject({
      name: 'SkeinError',
      code: 'claim_held',
      message: 'held',
      details: { holder: 'agent-7' },
    })
    expect([error.retryable, error.hint]).toEqual([true, errorTable.claim_held.action])
  })
})

describe('[A4] a schema', () => {
  const definition = defineSpace({
    schema: {
      record: z.object({ status: z.enum(['todo', 'done']), owner: z.object({ name: z.string() }).optional() }),
      set: z.number(),
    },
  })

  test('rejects writes that would make an entry invalid, names the path, and changes nothing', async () => {
    await using node = await openNode({ memory: true })
    const space = node.space('s', definition)
    space.record('r').set({ status: 'todo', owner: { name: 'a' } })
    const { root } = space.status()
    const failing: readonly [act: () => unknown, path: readonly string[]][] = [
      [() => space.record('r').set(untyped({ status: 'nearly' })), ['status']],
      [() => space.record('r').set(untyped({ owner: { name: 1 } })), ['owner', 'name']],
      [() => space.record('r').unset('status'), ['status']],
      [() => space.record('new').set({ owner: { name: 'a' } }), ['status']],
      [() => space.set('new').add(1, untyped('two')), ['1']],
      [() => space.transact((tx) => [tx.counter('n').incr(), tx.record('r').unset('status')]), ['status']],
    ]
    for (const [act, path] of failing) {
      expect(act).toThrow(
        expect.objectContaining({
          code: 'schema_violation',
          message: expect.stringContaining(path.join('.')) as unknown,
          details: expect.objectContaining({ issues: [expect.objectContaining({ path })] }) as unknown,
        }),
      )
      expect(space.status().root).toBe(root)
    }
    space.record('r').delete()
    expect(space.record('r').get().exists).toBe(false)
  })

  test('does not prevent reading an existing invalid value', async () => {
    await using node = await openNode({ memory: true })
    node.space('s').record('r').set({ status: 'from before' })
    expect(node.space('s', definition).record('r').get().value).toEqual({ status: 'from before' })
  })

  test('checks only the new items of a set, log or list, not those that exist', async () => {
    await using node = await openNode({ memory: true })
    const item = z.object({ id: z.number() })
    const before = node.space('s')
    before.set('set').add('old')
    before.log('log').append('old', 'older')
    before.list('list').insert(0, 'old', 'older')
    const space = node.space('s', defineSpace({ schema: { set: item, log: item, list: item } }))
    space.set('set').add({ id: 1 })
    space.log('log').appendKeeping(2, { id: 1 })
    space.list('list').insert(1, { id: 1 })
    space.list('list').move(0, 2)
    expect(space.list('list').get().value).toEqual([{ id: 1 }, 'older', 'old'])
    expect(space.log('log').get().value).toEqual(['older', { id: 1 }])
    const wrong = untyped({ id: 'x' })
    const violation = expect.objectContaining({
      code: 'schema_violation',
      details: expect.objectContaining({ issues: [expect.objectContaining({ path: ['1', 'id'] })] }) as unknown,
    }) as Error
    expect(() => space.log('log').append({ id: 2 }, wrong)).toThrow(violation)
    expect(() => space.list('list').insert(0, { id: 2 }, wrong)).toThrow(violation)
    expect(() => space.set('set').add({ id: 2 }, wrong)).toThrow(violation)
    space.list('list').remove(0, 3)
    expect(space.list('list').get().exists).toBe(false)
  })

  test('rejects an invalid value for a register that already holds an invalid one', async () => {
    await using node = await openNode({ memory: true })
    node.space('s').register('k').set(5)
    const space = node.space('s', defineSpace({ schema: { register: z.string() } }))
    expect(() => space.register('k').set(6 as never)).toThrow(/must be a string/)
  })

  test('types the values that are read, including in listings', async () => {
    await using node = await openNode({ memory: true })
    const schema = { record: z.object({ status: z.enum(['todo', 'done']) }), register: z.number() }
    const space = node.space('s', defineSpace({ schema }))
    space.record('t-1').set({ status: 'todo' })
    space.register('t-2').set(7)
    const values: ('todo' | 'done' | number)[] = []
    for await (const entry of space.entries('t-')) {
      if (entry.type === 'record') values.push(entry.value.status)
      if (entry.type === 'register') values.push(entry.value)
    }
    for (const { value } of space.register('t-2').get().concurrent) values.push(value)
    expect(values).toEqual(['todo', 7])
  })

  test('treats bytes as one value, not as an object with fields', async () => {
    await using node = await openNode({ memory: true })
    const file = node.space('files').record<{ name: string; content: Uint8Array }>('a')
    file.set({ content: Uint8Array.of(1, 2) })
    expect(file.get().value?.content).toEqual(Uint8Array.of(1, 2))
    // @ts-expect-error It would be stored as an object, and read as bytes by its type.
    file.set({ content: {} })
  })

  test('is rejected if it is asynchronous', async () => {
    await using node = await openNode({ memory: true })
    const space = node.space('s', defineSpace({ schema: { register: z.string().refine(async () => true) } }))
    expect(() => space.register('r').set('x')).toThrow(expect.objectContaining({ code: 'invalid_argument' }))
    expect(space.register('r').get().exists).toBe(false)
  })
})

test('an error about an entry names it, in the message and in the details', async () => {
  await using node = await openNode({ memory: true })
  const space = node.space('orders')
  space.claim('lock').acquire(60_000)
  const large = 'x'.repeat(300_000)
  const rejected: readonly [string, string, (tx: Transaction) => unknown][] = [
    [
      'eur',
      'budget "eur" in space "orders": 10 requested, 0 available on this node; no grant has reached it',
      (tx) => tx.budget('eur').spend(10),
    ],
    [
      'r',
      'register "r" in space "orders": a value of 300005 bytes exceeds the limit of 262144',
      (tx) => tx.register('r').set(large),
    ],
    ['lock', 'set "lock" in space "orders": the entry exists as claim, not as set', (tx) => tx.set('lock').add(1)],
    ['l', 'list "l" in space "orders": at is 3 in a list of 0', (tx) => tx.list('l').insert(3, 'x')],
  ]
  for (const [key, message, write] of rejected) {
    const named = expect.objectContaining({
      message,
      details: expect.objectContaining({ space: 'orders', key }) as unknown,
    }) as Error
    expect(() => write(space as unknown as Transaction)).toThrow(named)
    expect(() => space.transact(write)).toThrow(named)
  }
  const fields = Object.fromEntries(Array.from({ length: 5 }, (_, at) => [`f${at}`, 'x'.repeat(200_000)]))
  expect(() =>
    space.transact((tx) => {
      tx.register('small').set(1)
      tx.record('o-9').set(fields)
    }),
  ).toThrow(
    /^a transaction of 1000\d+ bytes in space "orders" exceeds the limit of 983040; its largest entry is "o-9": split it into several writes$/,
  )
})

describe('[A5] handles of a transaction', () => {
  test.each(['ended well', 'threw'])('cannot be used after it %s', async (how) => {
    await using node = await openNode({ memory: true })
    const space = node.space('s')
    const kept: { counter: ReturnType<typeof space.counter> }[] = []
    try {
      space.transact((tx) => {
        kept.push({ counter: tx.counter('n') })
        if (how === 'threw') throw new Error('on purpose')
      })
    } catch (error) {
      expect((error as Error).message).toBe('on purpose')
    }
    const [{ counter }] = kept as [(typeof kept)[0]]
    for (const use of [() => counter.incr(), () => counter.get(), () => counter.delete()]) {
      expect(use).toThrow(expect.objectContaining({ code: 'invalid_argument' }))
    }
    expect(space.counter('n').get().exists).toBe(false)
  })

  test("read the transaction's own writes, which the space's handles do not see yet", async () => {
    await using node = await openNode({ memory: true })
    const space = node.space('s')
    const seen = space.transact((tx) => {
      tx.counter('n').incr(3)
      return [tx.counter('n').get().value, space.as({ local: true }).counter('n').get().value]
    })
    expect(await seen).toEqual([3, 0])
    expect(space.counter('n').get().value).toBe(3)
  })

  test('report whether each write changed anything', async () => {
    await using node = await openNode({ memory: true })
    const space = node.space('s')
    const changes = (tx: Transaction): { readonly changed: boolean }[] => [
      tx.set('seen').add('a'),
      tx.set('seen').add('a'),
      tx.set('seen').remove('b'),
      tx.record('r').set({ status: 'todo' }),
      tx.record('r').set({ status: 'todo' }),
      tx.delete('r'),
      tx.delete('r'),
      tx.counter('n').incr(0),
      tx.text('t').insert(0, 'text'),
      tx.delete('t'),
    ]
    const inside = space.transact(changes).result.map(({ changed }) => changed)
    expect(inside).toEqual([true, false, false, true, false, true, false, false, true, true])
    expect(changes(node.space('another')).map(({ changed }) => changed)).toEqual(inside)
  })

  test('have receipts that are not durable by themselves', async () => {
    await using node = await openNode({ memory: true })
    const inner = node.space('s').transact((tx) => ({ receipt: tx.counter('n').incr() })).result
    await expect(inner.receipt.durable).rejects.toMatchObject({ code: 'invalid_argument' })
  })
})

describe('[A6] a watch', () => {
  async function take(events: Watch, count: number): Promise<WatchEvent[]> {
    const taken: WatchEvent[] = []
    while (taken.length < count) {
      const { value, done } = await events.next()
      if (done === true) break
      taken.push(value)
    }
    return taken
  }
  const keys = (events: readonly WatchEvent[]): (string | undefined)[] =>
    events.map((event) => (event.kind === 'change' ? event.key : event.cause))

  test('reports changes from the call on', async () => {
    await using node = await openNode({ memory: true })
    const space = node.space('s')
    space.counter('before').incr()
    const events = space.watch()
    space.counter('after').incr()
    expect(keys(await take(events, 1))).toEqual(['after'])
    await events.return()
  })

  test('resumed from any token of a transaction misses nothing', async () => {
    await using node = await openNode({ memory: true })
    const space = node.space('s')
    const events = space.watch()
    space.transact((tx) => ['a', 'b', 'c'].map((key) => tx.counter(key).incr()))
    space.counter('d').incr()
    const all = await take(events, 4)
    await events.return()
    expect(keys(all)).toEqual(['a', 'b', 'c', 'd'])
    // The last write marks the end of each replay.
    space.counter('end').incr()
    const expected = [['a', 'b', 'c', 'd'], ['a', 'b', 'c', 'd'], ['d'], []].map((before) => [...before, 'end'])
    for (const [at, { token }] of all.entries()) {
      const again = space.watch({ since: token })
      expect(keys(await take(again, expected[at]?.length ?? 0))).toEqual(expected[at])
      await again.return()
    }
  })

  test('continues after a restart of the node', async () => {
    await using folder = await temporary()
    let token = ''
    {
      await using node = await openNode({ dir: folder.path })
      const events = node.space('s').watch()
      node.space('s').counter('one').incr()
      token = (await take(events, 1))[0]?.token ?? ''
      node.space('s').counter('two').incr()
    }
    await using node = await openNode({ dir: folder.path })
    node.space('s').counter('three').incr()
    const events = node.space('s').watch({ since: token })
    expect(keys(await take(events, 2))).toEqual(['two', 'three'])
    await events.return()
  })

  test('gives a slow reader a gap, with a token to read the skipped changes', { tags: 'nightly' }, async () => {
    await using node = await openNode({ memory: true })
    const space = node.space('s')
    const events = space.watch()
    space.counter('first').incr()
    expect(keys(await take(events, 1))).toEqual(['first'])
    const count = 20_000
    for (let i = 0; i < count; i++) space.counter(`k-${i}`).incr()
    const [gap] = await take(events, 1)
    expect(gap).toMatchObject({ kind: 'gap', cause: 'slow' })
    await events.return()
    const again = space.watch({ since: gap?.token ?? '' })
    expect(keys(await take(again, count))).toEqual(Array.from({ length: count }, (_, i) => `k-${i}`))
    await again.return()
  })

  test('gives a gap if its token predates the log', async () => {
    await using node = await openNode({ memory: true })
    const space = node.space('s')
    const events = space.watch()
    for (let i = 0; i < 600; i++) space.counter('n').incr()
    const [first] = await take(events, 1)
    await events.return()
    await nextMillisecond()
    await node.prune({ retentionMs: 0 })
    space.counter('later').incr()
    const again = space.watch({ since: first?.token ?? '' })
    expect(keys(await take(again, 2))).toEqual(['pruned', 'later'])
    await again.return()
  })

  test('ends with its signal, with its space and with its node', async () => {
    const node = await openNode({ memory: true })
    const stop = new AbortController()
    const readers = [
      node.space('s').watch({ signal: stop.signal }),
      node.space('doomed').watch(),
      node.space('s').counter('n').watch(),
    ].map((events) => events.next())
    stop.abort()
    expect(await readers[0]).toMatchObject({ done: true })
    await node.deleteSpace('doomed')
    expect(await readers[1]).toMatchObject({ done: true })
    await node.close()
    expect(await readers[2]).toMatchObject({ done: true })
  })
})

test('[A7] every call on a closed node fails with the code closed', async () => {
  await using folder = await temporary()
  const node = await openNode({ dir: join(folder.path, 'data') })
  const space = node.space('s')
  const receipt = space.counter('n').incr()
  await node.close()
  await node.close()
  await receipt.durable
  const closed = expect.objectContaining({ code: 'closed' }) as Error
  for (const act of [
    () => node.space('s'),
    () => space.counter('n').incr(),
    () => space.transact(() => 1),
    () => space.watch(),
    () => space.counter('n').get(),
    () => space.counter('n').siblings(),
  ]) {
    expect(act).toThrow(closed)
  }
  for (const act of [
    async () => node.flush(),
    async () => node.prune(),
    async () => node.scrub(),
    async () => node.deleteSpace('s'),
    async () => space.counter('n').history(),
    async () => space.entries().next(),
    async () => backup(node, join(folder.path, 'backup')),
  ]) {
    await expect(act()).rejects.toThrow(closed)
  }
  expect(node.status().state).toBe('closed')
})

test('options that custom transports would ignore are rejected', async () => {
  for (const unused of [{ joinToken: newJoinToken() }, { listen: '127.0.0.1:0' }, { libp2p: { relay: true } }])
    await expect(openNode({ memory: true, transports: [], ...unused })).rejects.toThrow('used with transports')
})

describe('[A8] durability', () => {
  test('is rejected if a memory store cannot provide it, and the node still works', async () => {
    const code = { code: 'invalid_argument' }
    await expect(openNode({ memory: true, durability: 'disk' })).rejects.toMatchObject(code)
    await using node = await openNode({ memory: true })
    const space = node.space('s')
    expect(() => space.as({ durability: 'disk' }).counter('n').incr()).toThrow(expect.objectContaining(code))
    expect(() => space.transact((tx) => tx.counter('n').incr(), { durability: 'os' })).toThrow(
      expect.objectContaining(code),
    )
    expect(space.counter('n').get().exists).toBe(false)
    await space.counter('n').incr().durable
  })

  test('in memory, values still expire and spaces can be deleted', async () => {
    await using node = await openNode({ memory: true })
    const space = node.space('s')
    space.as({ ttlMs: 10 }).register('brief').set(1)
    while (space.status().entries > 0) await sleep(5)
    await space.counter('n').incr().durable
    expect(await node.deleteSpace('s')).toBe(true)
    expect(await node.deleteSpace('s')).toBe(false)
    expect(() => space.counter('n').incr()).toThrow(expect.objectContaining({ code: 'space_deleted' }))
    expect(() => space.counter('n').get()).toThrow(expect.objectContaining({ code: 'space_deleted' }))
    expect(node.space('s').status()).toMatchObject({ generation: 2, entries: 0 })
  })

  test.each(['os', 'disk'] as const)('writes with durability %s survive a close', async (durability) => {
    await using folder = await temporary()
    {
      await using node = await openNode({ dir: folder.path, durability })
      const { durable, changed, version, result } = node.space('s').counter('n').incr()
      expect({ changed, result }).toEqual({ changed: true, result: 1 })
      expect(version).not.toBe('')
      await durable
      expect(node.space('s').counter('n').incr(0)).toMatchObject({ changed: false, version: '' })
      expect(node.status().waitingBytes).toBe(0)
      node.space('s').counter('n').incr() // the close waits for it
    }
    await using node = await openNode({ dir: folder.path })
    expect(node.space('s').counter('n').get().value).toBe(2)
    expect(await node.scrub()).toMatchObject({ corruptions: [], complete: true })
  })
})

test('a node accepts host:port addresses, as the command line does', async () => {
  await using a = await openNode({ memory: true, listen: '127.0.0.1:0' })
  expect(a.status().listening).toEqual([expect.stringMatching(/^ws:\/\/127\.0\.0\.1:\d+$/)])
  await using b = await openNode({ memory: true, listen: '127.0.0.1:0', advertise: 'host-b:7400' })
  expect(b.status().addresses).toEqual(['ws://host-b:7400'])
  await using c = await openNode({
    memory: true,
    join: a.status().listening[0]?.slice('ws://'.length) ?? '',
    joinTimeoutMs: 60_000,
  })
  expect(c.peers.list().map(({ node }) => node)).toEqual([a.id])
  for (const wrong of [{ listen: '127.0.0.1' }, { join: 'localhost' }])
    await expect(openNode({ memory: true, ...wrong })).rejects.toMatchObject({ code: 'invalid_argument' })
})

test('two nodes without a configured agent name do not share a claim', async () => {
  await using alone = await openNode({ memory: true })
  expect(alone.settings.agent).toBe('local')
  await using a = await openNode({ memory: true, listen: 'ws://127.0.0.1:0' })
  await using b = await openNode({ memory: true, join: a.status().addresses })
  await a.space('s').claim('c').acquire(60_000).reached({ peers: 1 })
  expect(b.space('s').claim('c').get().value.holder).toBe(`local-${a.id}`)
  expect(() => b.space('s').claim('c').acquire(60_000)).toThrow(expect.objectContaining({ code: 'claim_held' }))
})

test('[A10] an observer that throws does not stop the node, and the process gets the error', async () => {
  // The test runner also listens, and would count it as a failure.
  const others = process.listeners('uncaughtException')
  process.removeAllListeners('uncaughtException')
  const uncaught = new Set<unknown>()
  process.on('uncaughtException', (error) => uncaught.add(error))
  try {
    const broken = new Error('a broken observer')
    const fail = (): never => {
      throw broken
    }
    await using node = await openNode({ memory: true, observer: { applied: fail, committed: fail } })
    await node.space('s').register('k').set(1).durable
    await node.flush()
    expect([...uncaught]).toEqual([broken])
  } finally {
    process.removeAllListeners('uncaughtException')
    for (const other of others) process.on('uncaughtException', other)
  }
})

test('[A9] a backup is a consistent snapshot, and a restored node writes under a new origin', async () => {
  await using folder = await temporary()
  const at = (name: string): string => join(folder.path, name)
  await using node = await openNode({ dir: at('data') })
  const space = node.space('s')
  space.counter('n').incr(5)
  space.set('big').add(...Array.from({ length: 3000 }, (_, i) => i))
  const report = await backup(node, at('file'))
  const { root } = space.status()
  space.counter('n').incr(100)
  expect(await restore(at('file'), at('restored'))).toEqual(report)
  await using restored = await openNode({ dir: at('restored') })
  expect(restored.space('s').status().root).toBe(root)
  restored.space('s').counter('n').incr(1)
  expect(restored.space('s').counter('n').get().value).toBe(6)
  expect(restored.status().node).not.toBe(node.status().node)
  expect(restored.status().origin).not.toBe(node.status().origin)

  const bytes = await readFile(at('file'))
  for (const corrupt of [
    bytes.subarray(0, -1),
    bytes.subarray(0, bytes.length >> 1),
    flipped(bytes, bytes.length >> 1),
  ]) {
    await writeFile(at('spoiled'), corrupt)
    await expect(restore(at('spoiled'), at('from-spoiled'))).rejects.toMatchObject({ code: 'malformed' })
  }
  await expect(readFile(at('from-spoiled'))).rejects.toMatchObject({ code: 'ENOENT' })
})

function flipped(bytes: Uint8Array, at: number): Uint8Array {
  const copy = Uint8Array.from(bytes)
  copy[at] = (copy[at] as number) ^ 1
  return copy
}
