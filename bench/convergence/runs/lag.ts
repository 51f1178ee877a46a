/**
 * Measures the time until every other node can read a write, with one write at a time and the nodes writing
 * round-robin. The fleets of all contestants run concurrently and are interleaved slice by slice, so that background
 * load affects them equally.
 */
import type { Turns } from '../campaign.ts'
import type { Contestant } from '../contestant.ts'
import type { Keys } from '../control.ts'
import { Fleet } from '../fleet.ts'
import { leftOut, takenFigures } from '../sample.ts'
import type { LagRun, Result, Setting } from '../scenario.ts'
import { lagAmong, writePaced, soonUs } from '../stage.ts'

/** How long to wait for the changes of a slice. Later changes count with this lag. */
const lateMs = 10_000
/** A contestant keeps up if its median lag is at most this. Then it gets the next warm-up phase. */
const keepsUpMs = 20
const keys: Keys = { of: 'own', name: 'lag', count: 100 }

export async function lag(setting: Setting<LagRun>, turns: Turns): Promise<void> {
  const groups = setting.run.isTogether ? [turns.among] : turns.among.map((item) => [item])
  for (const [at, group] of groups.entries()) {
    if (at > 0 && !turns.hasTime()) for (const item of group) turns.say(item, 0, { figures: {}, failed: leftOut })
    else await runSideBySide(setting, { ...turns, among: group })
  }
}

async function runSideBySide(
  { label, run, withinSeconds }: Setting<LagRun>,
  { among, say, progress, hasTime, seed }: Turns,
): Promise<void> {
  const standing: Fleet[] = []
  /** Fleets that failed once. They are closed, so that they do not disturb the others. */
  const out = new Set<Fleet>()
  const failed = (contestant: Contestant, round: number, error: unknown): void =>
    say(contestant, round, { figures: {}, failed: error instanceof Error ? error.message : String(error) })
  try {
    for (const contestant of among) {
      if (standing.length > 0 && !hasTime()) {
        failed(contestant, 0, leftOut)
        continue
      }
      progress(`${label}: starting ${contestant.id}`)
      try {
        standing.push(await startFleet(contestant, run, seed, 1000 * withinSeconds))
      } catch (error) {
        failed(contestant, 0, error)
      }
    }
    for (let round = 0; round < run.slices && (round === 0 || hasTime()); round++) {
      for (let turn = 0; turn < standing.length; turn++) {
        const fleet = standing[(turn + round) % standing.length] as Fleet
        if (out.has(fleet)) continue
        progress(`${label}: round ${round + 1} of ${run.slices}, ${fleet.contestant.id}`)
        try {
          const result = await measureSlice(fleet, run, run.warming.length + round)
          say(fleet.contestant, round, { ...result, processes: fleet.took })
        } catch (error) {
          failed(fleet.contestant, round, error)
          out.add(fleet)
          await fleet[Symbol.asyncDispose]()
        }
      }
    }
  } finally {
    await Promise.all(standing.filter((fleet) => !out.has(fleet)).map((fleet) => fleet[Symbol.asyncDispose]()))
  }
}

async function startFleet(contestant: Contestant, run: LagRun, seed: number, withinMs: number): Promise<Fleet> {
  const { nodes, link, warming, valueBytes } = run
  const fleet = await Fleet.open(contestant, { nodes, isShaped: link !== undefined, seed })
  try {
    for (const [phase, { rate, writes }] of warming.entries()) {
      const warm = { phase, keys, valueBytes, rate, writes, exactly: false, withinMs }
      const done = await writePaced(fleet.members, { ...warm, firstUs: soonUs() })
      const { seen = 0, p50 = 0 } = (await lagAmong(fleet.members, { phase, withinMs, ...done })).figures
      if (seen < 100) throw new Error(`${seen.toFixed(0)} % of the writes were seen within ${withinMs / 1000} s`)
      if (p50 > keepsUpMs) break
    }
    const everybody = Array.from({ length: nodes + (fleet.hubParty === undefined ? 0 : 1) }, (_, party) => party)
    if (link !== undefined) await fleet.shaper?.between(everybody, everybody, link)
    return fleet
  } catch (error) {
    await fleet[Symbol.asyncDispose]()
    throw error
  }
}

async function measureSlice(fleet: Fleet, run: LagRun, phase: number): Promise<Result> {
  const { rate, valueBytes, sliceWrites } = run
  const before = await fleet.taken()
  const measured = { phase, keys, valueBytes, rate, writes: sliceWrites, exactly: true, withinMs: lateMs }
  const done = await writePaced(fleet.members, { ...measured, firstUs: soonUs() })
  const lags = await lagAmong(fleet.members, { phase, withinMs: lateMs, ...done })
  return { ...lags, figures: { ...lags.figures, ...takenFigures(before, await fleet.taken(), done.writes) } }
}
