/** A journal with six hours of incidents, for screenshots and timeline tests. */
import { Journal } from '../../../src/node/history/journal.ts'
import type { SkeinNode } from '../../../src/node/node.ts'

const minuteMs = 60_000
const [lima, cairo] = ['71c2a90b6dd04e1f', '0fd23b11c8a94470']

export async function writeIncidentJournal(node: SkeinNode): Promise<void> {
  const endMs = Date.now() - minuteMs
  let nowMs = endMs - 400 * minuteMs
  const past = new Journal({
    now: () => nowMs,
    keep: (key, value) => {
      const batch = node.replica.putLocal(key, value)
      node.requestCommit(batch, 'memory')
      return node.whenStored(batch)
    },
    range: async function* () {},
  })
  await past.start()
  past.set(['name', lima], 'lima')
  past.set(['name', cairo], 'cairo')
  const emptyMs = endMs - 23 * minuteMs
  for (; nowMs < endMs; nowMs += minuteMs) {
    const left = (endMs - nowMs) / minuteMs
    if (left > 82 || left < 65) past.set(['node', lima], left < 65 && left > 60 ? 4_180 : 0)
    else if (left === 82) past.set(['node', lima], -nowMs)
    past.set(['node', cairo], left > 16 ? 0 : -(endMs - 16 * minuteMs))
    for (const agent of ['billing-7', 'writer-4', 'triage-1'])
      past.set(['agent', 'shop', agent], left > 16 ? cairo : `${cairo}@${endMs - 16 * minuteMs}`)
    const spent = left > 104 ? 3_000 * (400 - left) : 3_000 * 296 + 13_700 * (104 - left)
    past.set(['budget', 'shop', 'tokens'], left > 23 ? 2_000_000 - spent : -emptyMs)
    past.set(['budget', 'shop', 'images'], 120_000 - 200 * (400 - left))
    if (left < 114 && left > 86) past.set(['drift', 'fleet', 'machine'], [14, 'missing', endMs - 114 * minuteMs])
    else past.set(['drift', 'fleet', 'machine'], null)
    past.write(true)
  }
  // The live journal continues from the values of the last minute.
  for (const kind of ['node', 'name', 'agent', 'budget'] as const)
    for (const [name, value] of past.all(kind)) node.journal.set(name, value)
  node.journal.write(true)
}
