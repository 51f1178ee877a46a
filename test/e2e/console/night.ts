/** The journal of a night, as a node would have written it in the last six hours: for pictures, and for tests of the timeline. */
import { Journal } from '../../../src/node/journal.ts'
import type { SkeinNode } from '../../../src/node/node.ts'

const minuteMs = 60_000
const [lima, cairo] = ['71c2a90b6dd04e1f', '0fd23b11c8a94470']

/** Returns a time at which one of the nodes was away. */
export async function writeNight(node: SkeinNode): Promise<number> {
  const endMs = Date.now() - minuteMs
  let nowMs = endMs - 400 * minuteMs
  const before = new Journal({
    now: () => nowMs,
    keep: (key, value) => {
      const batch = node.replica.keep(key, value)
      node.wrote(batch, 'memory')
      return node.whenStored(batch)
    },
    range: async function* () {},
  })
  await before.start()
  before.set(['name', lima], 'lima')
  before.set(['name', cairo], 'cairo')
  const emptyMs = endMs - 23 * minuteMs
  for (; nowMs < endMs; nowMs += minuteMs) {
    const left = (endMs - nowMs) / minuteMs
    if (left > 82 || left < 65) before.set(['node', lima], left < 65 && left > 60 ? 4_180 : 0)
    else if (left === 82) before.set(['node', lima], -nowMs)
    before.set(['node', cairo], left > 16 ? 0 : -(endMs - 16 * minuteMs))
    for (const agent of ['billing-7', 'writer-4', 'triage-1'])
      before.set(['agent', 'shop', agent], left > 16 ? cairo : `${cairo}@${endMs - 16 * minuteMs}`)
    const spent = left > 104 ? 3_000 * (400 - left) : 3_000 * 296 + 13_700 * (104 - left)
    before.set(['budget', 'shop', 'tokens'], left > 23 ? 2_000_000 - spent : -emptyMs)
    before.set(['budget', 'shop', 'images'], 120_000 - 200 * (400 - left))
    if (left < 114 && left > 86) before.set(['drift', 'fleet', 'machine'], [14, 'missing', endMs - 114 * minuteMs])
    else before.set(['drift', 'fleet', 'machine'], null)
    before.write(true)
  }
  // Its present values are those of the last minute.
  for (const kind of ['node', 'name', 'agent', 'budget'] as const)
    for (const [name, value] of before.all(kind)) node.journal.set(name, value)
  node.journal.write(true)
  return endMs - 80 * minuteMs
}
