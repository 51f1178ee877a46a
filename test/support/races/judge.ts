/**
 * Compares the winners that callers have counted with the conflicts that a node lists after convergence. If two
 * acknowledged conditional writes changed one entry and neither had seen the other, a conflict must name that entry. No
 * other race may be listed.
 */
import type { Conflict } from '../../../src/index.ts'

/** An acknowledged conditional write that changed an entry. */
export interface Winner {
  readonly key: string
  readonly agent: string
}

/** Returns the winners that have a rival. */
export function racersAmong<W extends Winner>(winners: readonly W[], areConcurrent: (a: W, b: W) => boolean): W[] {
  return [...Map.groupBy(winners, ({ key }) => key).values()].flatMap((ofKey) =>
    ofKey.filter((a) => ofKey.some((b) => a !== b && areConcurrent(a, b))),
  )
}

/** Describes each entry that has racers, and is not listed as a race. */
export function silentRaces(racers: readonly Winner[], conflicts: readonly Conflict[]): string[] {
  return [...Map.groupBy(racers, ({ key }) => key)].flatMap(([key, ofKey]) => {
    const naming = conflicts.filter(({ keys }) => keys.includes(key))
    // A conflict shows only what is left after its last decision.
    if (naming.some((conflict) => isRace(conflict) || conflict.decisions.length > 0)) return []
    const agents = [...new Set(ofKey.map(({ agent }) => agent))].join(' and ')
    return `${agents} have won ${key}, which has ${naming.length === 0 ? 'no conflict' : 'a conflict that is no race'}`
  })
}

/** Describes each listed race that has no racers, or that calls another agent a winner. */
export function falseRaces(racers: readonly Winner[], conflicts: readonly Conflict[]): string[] {
  return conflicts.filter(isRace).flatMap(({ keys, sides, decisions }) => {
    const agents = racers.filter(({ key }) => keys.includes(key)).map(({ agent }) => agent)
    if (agents.length === 0) return `${keys.join()} is listed as a race, but has no two winners`
    agents.push(...decisions.map(({ agent }) => agent))
    const strangers = sides.filter(({ won, agent = '' }) => won !== undefined && !agents.includes(agent))
    return strangers.map(({ name }) => `the race for ${keys.join()} names ${name}, which had no rival`)
  })
}

function isRace({ reasons }: Conflict): boolean {
  return reasons.some(({ kind }) => kind === 'race' || kind === 'claim')
}
