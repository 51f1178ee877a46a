/** A journal with two hours of incidents, for screenshots and timeline tests. */
import { vi } from 'vitest'
import type { Value } from '../../../src/base/encoding/value.ts'
import type { JournalName } from '../../../src/node/fleet/journal/journal.ts'
import type { SkeinNode } from '../../../src/node/node.ts'

const minuteMs = 60_000
const [lima, cairo] = ['71c2a90b6dd04e1f', '0fd23b11c8a94470']

export async function writeIncidentJournal(node: SkeinNode): Promise<void> {
  const { journal } = node
  await journal.load()
  const endMs = Date.now() - minuteMs
  const ago = (minutes: number): number => endMs - minutes * minuteMs
  /** Sets a value as if the node had observed it that many minutes ago. */
  const setEarlier = (minutes: number, name: JournalName, value: Value): void => {
    using _clock = vi.spyOn(node, 'now').mockReturnValue(ago(minutes))
    journal.set(name, value)
  }
  journal.set(['name', lima], 'lima')
  journal.set(['name', cairo], 'cairo')
  journal.set(['drift', 'fleet', 'machine'], [14, 'missing', ago(114)])
  setEarlier(86, ['drift', 'fleet', 'machine'], null)
  journal.set(['node', lima], -ago(82))
  setEarlier(64, ['node', lima], 0)
  journal.set(['budget', 'shop', 'tokens'], -ago(23))
  journal.set(['budget', 'shop', 'images'], 40_200)
  journal.set(['node', cairo], -ago(16))
  for (const agent of ['billing-7', 'writer-4', 'triage-1'])
    journal.set(['agent', 'shop', agent], `${cairo}@${ago(16)}`)
}
