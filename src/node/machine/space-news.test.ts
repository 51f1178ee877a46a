import { expect, test } from 'vitest'
import { Bench, set, valueAt } from '../../../test/support/machine/machine.test-kit.ts'
import { decodePacket } from '../../wire/codec.ts'
import type { NodeId } from '../../wire/frame.ts'

test('with a peer of an earlier protocol version, a deletion ends the space without the frame that it does not know', () => {
  for (const isUsedAgain of [false, true]) {
    const bench = new Bench()
    bench.olds.add(0).add(1)
    const [first, second] = [bench.add(), bench.add()]
    set(bench, 0, 'k', 'old')
    first.replica.deleteSpace('s')
    if (isUsedAgain) set(bench, 0, 'next', 1)
    bench.feed(0, { kind: 'local' })
    bench.passMs(20_000)
    expect(second.replica.find('s')?.generation).toBe(isUsedAgain ? 2 : undefined)
    expect([valueAt(bench, 1, 'k'), second.replica.dead]).toEqual([undefined, [0]])
    const sent = bench.outputs.flatMap(({ output }) =>
      output.kind === 'send' ? decodePacket(output.bytes).frames : [],
    )
    expect(sent.map(({ kind }) => kind)).not.toContain('deletion')
  }
})

test('[FL17] a member that returns does not end a space that was created long ago without it', () => {
  const bench = new Bench()
  const [first, away] = [bench.add({ roster: ['0000000000000002'] }), bench.add(), bench.add()]
  bench.cut(1)
  set(bench, 0, 'k', 'of the fleet')
  set(bench, 1, 'k', 'its own')
  away.replica.deleteSpace('s')
  bench.feed(1, { kind: 'local' })
  bench.passMs(11 * 60_000)
  bench.mend(1)
  bench.passMs(5 * 60_000)
  expect([...first.links.peers]).toHaveLength(2)
  expect([0, 2].map((at) => valueAt(bench, at, 'k'))).toEqual(['of the fleet', 'of the fleet'])
})

test('[M45] a new node that gives up its empty space passes the deletion on only with what the deleter had seen', () => {
  const bench = new Bench()
  const [deleter, writer] = [bench.add(), bench.add()]
  set(bench, 0, 'k', 'old')
  bench.cut(1)
  set(bench, 1, 'late', 1)
  deleter.replica.deleteSpace('s')
  bench.feed(0, { kind: 'local' })
  const newcomer = bench.add({ join: [] })
  const old = newcomer.replica.open('s')
  // The writer has heard that the newcomer holds the space, but its own list has not arrived there.
  writer.replica.open('s').heldBy(newcomer.replica.origin.slice(0, 16), true)
  bench.feed(2, { kind: 'found', node: deleter.replica.origin.slice(0, 16) as NodeId, address: 'node-0' })
  bench.passMs(1_000)
  expect(old.deleted).toBe(true)
  bench.cut(0)
  bench.mend(1)
  bench.feed(2, { kind: 'found', node: writer.replica.origin.slice(0, 16) as NodeId, address: 'node-1' })
  bench.passMs(20_000)
  const opened = bench.outputs.flatMap(({ at, output }) =>
    at === 2 && output.kind === 'event' && output.event.kind === 'conflict' ? [output.event.event] : [],
  )
  expect(opened).toMatchObject([{ rule: 'deleted-space', keys: ['late'] }])
})
