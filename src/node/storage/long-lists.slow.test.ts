// @module-tag nightly
/** A long list is loaded in steps, while it changes. */
import { expect, test, vi } from 'vitest'
import { connect } from '../../../packages/client/connect-from-node.ts'
import { seeds } from '../../../test/support/random-runs.ts'
import { serveNode } from '../../../test/support/service/http/server.test-kit.ts'
import { Fleet, type Member } from '../../../test/support/anti-entropy/fleet.test-kit.ts'
import { bodyOf } from '../../../test/support/replica/rows.test-kit.ts'
import { prng } from '../../base/prng.ts'
import { list } from '../../crdt/types/list.ts'
import { openNode } from '../../open/open.ts'
import { table } from '../../replica/rows/row-keys.ts'

const load = list.load?.bind(list) as NonNullable<typeof list.load>
const numbers = (from: number, count: number): number[] => Array.from({ length: count }, (_, at) => from + at)

test('[R53] a request reads a long list only in steps, and only if it needs the order', async () => {
  await using served = await serveNode(await openNode({ memory: true }))
  await using client = await connect({ node: served.server.url })
  const { node } = served
  for (const from of [0, 3000])
    await node
      .space('s')
      .list('k')
      .insert(from, ...numbers(from, 3000))
  const get = vi.spyOn(node.store, 'get')
  const chunkReads = (): number => get.mock.calls.filter(([key]) => key[0] === table.chunk).length
  let steps: number[] = []
  using _stepwise = vi.spyOn(list, 'load').mockImplementation((cells) => {
    const before = chunkReads()
    const read = load(cells, () => false)
    steps.push(chunkReads() - before)
    return read
  })
  const space = client.space('s')
  const calls: readonly (readonly [call: () => PromiseLike<unknown>, needsOrder: boolean])[] = [
    [() => space.list('k').insert(6000, 6000), true],
    [() => space.transact((tx) => tx.list('k').insert(6001, 6001)), true],
    [async () => expect((await space.list('k').get()).value).toEqual(numbers(0, 6002)), true],
    [() => space.has('k'), false],
  ]
  for (const [call, needsOrder] of calls) {
    await node.flush()
    node.replica.open('s').entries.leaveCache()
    get.mockClear()
    steps = []
    await call()
    const otherReads = chunkReads() - steps.reduce((sum, reads) => sum + reads, 0)
    expect(Math.max(otherReads, ...steps), String(call)).toBeLessThan(12)
    expect(steps.length > 10, String(call)).toBe(needsOrder)
  }
  // A deletion reads the values for the log, within the limit of R51, but does not put them in order.
  await node.flush()
  node.replica.open('s').entries.leaveCache()
  steps = []
  await space.delete('k')
  expect(steps).toEqual([])
})

test('a list whose loading keeps starting over is loaded at once', async () => {
  await using node = await openNode({ memory: true })
  await node
    .space('s')
    .list('k')
    .insert(0, ...numbers(0, 600))
  using evicted = vi.spyOn(list, 'load').mockImplementation((cells) => {
    cells.memo.value = undefined
    return load(cells, () => false)
  })
  await node.scans.load(node.replica.open('s'), 'k', 'caller')
  expect(evicted.mock.calls.length).toBeLessThan(10)
})

test.each(seeds(4, 100))('[R53] a list that changes while it is loaded has the right order (seed %i)', (seed) => {
  const random = prng(seed)
  const fleet = new Fleet({ members: 2 })
  const [writer, reader] = fleet.members as readonly [Member, Member]
  const { origin } = writer.replica
  const expected: number[] = []
  let next = 0
  const edit = (maxItems: number): void => {
    const [at, to] = [random.below(expected.length + 1), random.below(expected.length + 1)]
    const kind = Math.max(at, to) === expected.length || maxItems > 3 ? 0 : random.below(3)
    if (kind === 0) {
      const values = numbers(next, 1 + random.below(maxItems))
      next += values.length
      writer.write('k', list, 'insert', { at, values })
      expected.splice(at, 0, ...values)
    } else if (kind === 1) {
      writer.write('k', list, 'remove', { at, count: 1 })
      expected.splice(at, 1)
    } else {
      writer.write('k', list, 'move', { from: at, to })
      expected.splice(to, 0, ...expected.splice(at, 1))
    }
    const seq = writer.space.vector.get(origin) as number
    reader.replica.receive(reader.space, { origin, seq }, bodyOf(writer.space, origin, seq), fleet.nowMs)
  }
  while (expected.length < 1500) edit(30)
  const cells = reader.space.entry('k').cells(list.id)
  // A use may also come before the last step.
  for (let left = 1 + (seed % 2) * 100 + random.below(5); left > 0 && load(cells, () => false) !== undefined; left--)
    for (let edits = 0; edits < 20; edits++) edit(3)
  expect(list.read(cells).value).toEqual(expected)
})
