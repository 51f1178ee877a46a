/** Catch-up: one of three nodes is partitioned while the others write, then its links heal. */
import { setTimeout as sleep } from 'node:timers/promises'
import { nowUs } from '../clock.ts'
import type { Keys } from '../control.ts'
import { Fleet } from '../fleet.ts'
import type { RunContext, MissedRun, Result } from '../scenario.ts'
import { entryBytes, keysOf, writeBurst, soonUs, warmUp, whenAll, whenEqual } from '../stage.ts'

const phase = 1
const away = 2
/** The idle time between the last missed write and the healing. */
const restMs = 500

export async function missed({ contestant, run, withinMs }: RunContext<MissedRun>): Promise<Result[]> {
  const { valueBytes, warming } = run
  await using fleet = await Fleet.open(contestant, { nodes: 3, isShaped: true })
  const warm = await warmUp(fleet, warming, valueBytes, withinMs)
  await fleet.cut([away], 'reset')
  const others = fleet.members.slice(0, away)
  const count = Math.ceil(run.count / others.length)
  const keys: Keys = { of: 'own', name: 'missed', count }
  const total = count * others.length
  await Promise.all([
    writeBurst(others, { phase, keys, valueBytes, count, startUs: soonUs(), withinMs }),
    whenAll(others, warm + total, withinMs),
  ])
  await sleep(restMs)
  const late = fleet.member(away)
  const before = await late.ask('wire', {})
  const { stats: knew } = await late.ask('stats', {})
  const cpuBefore = late.usage().cpuSeconds
  await fleet.taken()
  const healUs = nowUs()
  await fleet.shaper?.heal()
  const thereUs = await whenAll([late], warm + total, withinMs)
  const after = await late.ask('wire', {})
  await fleet.taken()
  const { stats: knows } = await late.ask('stats', {})
  const { firstUs, count: changes } = await late.ask('arrived', { phase })
  await whenEqual(fleet.members, keysOf({ ...keys, count: Math.min(count, 500) }, others.length), withinMs)
  const bytes = after.receivedBytes - before.receivedBytes
  // The count of a server is complete before its client has heard of any change.
  const isReplica = contestant.system.kind !== 'server'
  return [
    {
      figures: {
        equal: (thereUs - healUs) / 1e6,
        ...(changes > 0 && { first: (firstUs - healUs) / 1e6 }),
        ...(changes > 0 && isReplica && { transfer: (thereUs - firstUs) / 1e6 }),
        overhead: bytes / (total * entryBytes(keys, valueBytes)),
        ...(knew && knows && { encoded: bytes / (knows.encodedBytes - knew.encodedBytes) }),
        cpu: late.usage().cpuSeconds - cpuBefore,
        peak: late.usage().peakBytes / 1e6,
      },
      processes: fleet.took,
    },
  ]
}
