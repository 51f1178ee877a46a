/** The preview of a bulk decision is compared with what the decision then does. */
import { expect, test } from 'vitest'
import { cluster } from '../../../packages/testing/cluster/index.ts'
import type { BulkChoice } from '../resolve/bulk-choice.ts'
import { previewDecision } from './bulk-preview.ts'

const choices: readonly BulkChoice[] = [
  { kind: 'keep-first' },
  { kind: 'keep-last' },
  { kind: 'keep-both' },
  { kind: 'pick', side: 'ada' },
  { kind: 'combine', fields: ['n'] },
]

/** The fields that ada, bob, cyd and dee write in an outage, and eve after it. `n` is incremented, and `N` sets it. */
const patterns = [
  ['a', 'a'],
  ['a', 'a', 'b', 'b'],
  ['a', 'ab', 'b'],
  ['a', 'a', '', '', 'a'],
  ['a', 'a', 'b', 'b', 'b'],
  ['n', 'n'],
  ['nn', 'n'],
  ['na', 'na', 'n', '', 'n'],
  ['n', 'nN'],
]

test('a decision leaves the values, and the open conflicts, that its preview has shown', async () => {
  await using fleet = await cluster(2, { node: () => ({ memory: true }) })
  const [node] = fleet.nodes
  const cases = choices.flatMap(({ kind }) =>
    patterns.map((pattern) => ({ key: `${kind}/${pattern.join()}`, pattern })),
  )
  const write = async (turn: number, agent: string): Promise<void> => {
    const startMs = Date.now()
    await expect.poll(Date.now, { interval: 1 }).toBeGreaterThan(startMs)
    for (const { key, pattern } of cases) {
      const record = fleet.nodes[turn % 2]!.space('s').as({ agent }).record(key)
      for (const field of pattern[turn] ?? '') {
        if (field === 'n') await record.update((old) => ({ n: Number(old?.['n']) + turn + 1 }))
        else await record.set(field === 'N' ? { n: 0 } : { [field]: agent })
      }
    }
  }
  for (const { key } of cases) node.space('s').record(key).set({ n: 10 })
  await fleet.converged()
  await fleet.partition([0], [1], { mode: 'reset' })
  for (const [turn, agent] of ['ada', 'bob', 'cyd', 'dee'].entries()) await write(turn, agent)
  await fleet.heal()
  await fleet.converged()
  await write(4, 'eve')

  for (const choice of choices) {
    const prefix = `${choice.kind}/`
    const previews = await Array.fromAsync(node.conflicts.list({ prefix }), (each) => previewDecision(each, choice))
    expect(previews).toHaveLength(patterns.length)
    await node.conflicts.resolveAll({ prefix, choice })
    for (const { id, summary, rows, staysOpen } of previews) {
      expect.soft(node.conflicts.get(id)?.state, summary).toBe(staysOpen === undefined ? 'closed' : 'open')
      expect(rows).not.toEqual([])
      for (const { key, field, after } of rows)
        expect.soft(JSON.stringify(node.space('s').record(key).get().value?.[field]), summary).toBe(after)
    }
  }
})
