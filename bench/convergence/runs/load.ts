/** Lag under load, at shares of the maximum rate of the system, which is measured just before in the same fleet. */
import { nowUs } from '../clock.ts'
import type { Keys } from '../control.ts'
import { Fleet } from '../fleet.ts'
import { takenFigures } from '../sample.ts'
import type { RunContext, LoadRun, Result } from '../scenario.ts'
import { lagAmong, writePaced, writeBurst, soonUs, warmUp, whenAll } from '../stage.ts'

const warmingWrites = 2_000
/** Probing continues while each probe exceeds the best so far by this factor, up to this duration. */
const growth = 1.05
const probingMs = 6_000

/**
 * Returns the highest rate of several probes. A fleet speeds up as V8 compiles its code, so probing ends when the rate
 * plateaus.
 */
export async function highestRate(probe: (at: number) => Promise<number>): Promise<number> {
  const endUs = nowUs() + 1000 * probingMs
  let max = 0
  for (let at = 0; ; at++) {
    const rate = await probe(at)
    if (rate < growth * max || nowUs() > endUs) return Math.max(rate, max)
    max = rate
  }
}

export async function load({ contestant, run, withinMs, progress }: RunContext<LoadRun>): Promise<Result[]> {
  const { nodes, valueBytes, probe, shares, seconds } = run
  await using fleet = await Fleet.open(contestant, { nodes })
  const warm = await warmUp(fleet, warmingWrites, valueBytes, withinMs)
  const max = await highestRate(async (at) => {
    progress(`finding its maximum: probe ${at + 1}`)
    const probing: Keys = { of: 'own', name: `probe${at}`, count: probe }
    const startUs = soonUs()
    const [, thereUs] = await Promise.all([
      writeBurst(fleet.members, { phase: 1, keys: probing, valueBytes, count: probe, startUs, withinMs }),
      whenAll(fleet.members, warm + (at + 1) * nodes * probe, withinMs),
    ])
    return (nodes * probe) / ((thereUs - startUs) / 1e6)
  })
  const keys: Keys = { of: 'own', name: 'load', count: 1_000 }
  const results: Result[] = []
  for (const [at, share] of shares.entries()) {
    const phase = 2 + at
    const rate = share * max
    progress(`${Math.round(100 * share)} % of its own maximum`)
    const before = await fleet.taken()
    const load = { phase, keys, valueBytes, rate, writes: rate * seconds, exactly: false, withinMs }
    const done = await writePaced(fleet.members, { ...load, firstUs: soonUs() })
    const lags = await lagAmong(fleet.members, { phase, withinMs, ...done })
    const taken = takenFigures(before, await fleet.taken(), done.writes)
    results.push({
      ...lags,
      setting: `${Math.round(100 * share)} % of its maximum`,
      processes: fleet.took,
      figures: { ...lags.figures, ...taken, offered: rate },
    })
  }
  return results
}
