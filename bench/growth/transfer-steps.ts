/** The bytes that one step of a snapshot merge writes. They repeat exactly. */
import { log } from '../../src/crdt/types/log.ts'
import { Fleet, type Member } from '../../test/support/anti-entropy/fleet.test-kit.ts'
import { spread } from '../harness/measure.ts'
import type { Figure, Scenario } from '../harness/scenario.ts'

const itemsPerAppend = 500

function measure(items: number): Figure[] {
  const fleet = new Fleet({ members: 2 })
  const [sender, receiver] = fleet.members as readonly [Member, Member]
  for (let at = 0; at < items; at += itemsPerAppend) {
    const values = Array.from({ length: itemsPerAppend }, (_, index) => String(at + index).padEnd(100, '.'))
    sender.write('trace', log, 'append', { values })
  }
  sender.commit()
  let writtenBytes = 0
  const put = receiver.rows.put.bind(receiver.rows)
  receiver.rows.put = (key, value) => {
    if (receiver.space.staging === undefined) writtenBytes += key.length + value.length
    put(key, value)
  }
  fleet.linkAll()
  fleet.sendDigest(sender, receiver)
  let largestBytes = 0
  for (; fleet.step(); writtenBytes = 0) largestBytes = Math.max(largestBytes, writtenBytes)
  if (receiver.space.entry('trace').count(log.id) !== items) throw new Error('the log has not arrived')
  return [{ name: `largest batch, ${items.toLocaleString('en')} items`, unit: 'bytes', value: spread([largestBytes]) }]
}

export const transferSteps: Scenario = {
  name: 'merge of a long log',
  measures: 'The largest batch of rows that a new replica writes while it merges a snapshot of one log.',
  run: () => Promise.resolve({ figures: [...measure(1_500), ...measure(15_000)] }),
}
