/** Latency of well-behaved agents while one agent attacks the node. The attacks are those of `test/fault/abuse`. */
import { attacks } from '../../test/fault/abuse/attacks.ts'
import { percentile, runTrial } from '../../test/fault/abuse/trial.ts'
import { exactly } from '../harness/measure.ts'
import type { Scenario, Suite } from '../harness/scenario.ts'

/** The goal for the p99 under attack is the larger of `acceptableMs` and `maxSlowdown` times the p99 without it. */
const maxSlowdown = 5
const acceptableMs = 250

function scenarioFor(attack: string): Scenario {
  return {
    name: attack,
    measures: `The p99 latency of eight bystanders on one node, without and with the attack "${attack}".`,
    async run({ quick }) {
      const phaseMs = quick ? 1_000 : 30_000
      const { quiet, attacked } = await runTrial(attack, phaseMs, phaseMs)
      const quietMs = percentile(quiet, 0.99)
      const attackedMs = percentile(attacked, 0.99)
      const goal = { atMost: Math.max(maxSlowdown, Math.round(acceptableMs / quietMs)) }
      return {
        figures: [
          { name: 'p99 without the attacker', unit: 'ms', value: exactly(quietMs) },
          { name: 'p99 with the attacker', unit: 'ms', value: exactly(attackedMs) },
          { name: 'slowdown', unit: 'x', value: exactly(attackedMs / quietMs), goal },
        ],
        notes: [`The goal is ${maxSlowdown}x, or the ratio that corresponds to ${acceptableMs} ms if that is larger.`],
      }
    },
  }
}

export const abuse: Suite = {
  name: 'abuse',
  description: 'latency of bystanders while one agent attacks the node',
  scenarios: Object.keys(attacks).map(scenarioFor),
}
