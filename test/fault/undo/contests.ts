/**
 * Records that compete for a place under a rule with a `loser`. The two sides of a partition each take the same places, and a
 * policy decides after the heal, before the undo or during it. The promise: a good record that has lost to a rogue's is
 * listed, one that has lost to a good record is not, and nothing remains of a rogue's.
 */
import type { SkeinClient } from '../../../packages/client/index.ts'
import type { Prng } from '../../../src/base/prng.ts'
import type { RuleDeclaration, UndoReport } from '../../../src/index.ts'

export const contestPrefix = 'contest/'
const places = 9
const waitlist = { where: { status: { ne: 'waitlisted' } }, loser: { status: 'waitlisted' } }

export const contestRules = [
  { rule: 'overlap', prefix: `${contestPrefix}overlap/`, by: ['place'], start: 'from', end: 'to', ...waitlist },
  { rule: 'bound', prefix: `${contestPrefix}bound/`, by: ['place'], count: true, max: 1, ...waitlist },
  { rule: 'unique', prefix: `${contestPrefix}unique/`, field: 'place', loser: { place: null } },
] as const satisfies readonly RuleDeclaration[]

interface Contestant {
  readonly key: string
  readonly isRogue: boolean
  readonly isAgainstRogue: boolean
}

type AnySpace = ReturnType<SkeinClient['space']>
type OnNode = (node: number, work: (space: AnySpace) => Promise<unknown>) => Promise<unknown>

export class Contests {
  /** The good records that have lost to a rogue's. */
  losers = 0
  readonly #rogues: readonly string[]
  readonly #random: Prng
  readonly #contestants: Contestant[] = []

  constructor(rogues: readonly string[], random: Prng) {
    this.#rogues = rogues
    this.#random = random
  }

  /** Takes each place on both of these nodes, which must not reach each other. */
  async takePlaces(sides: readonly [number, number], on: OnNode): Promise<void> {
    const random = this.#random
    for (let place = 0; place < places; place++) {
      const { prefix } = random.pick(contestRules)
      const rogueTurn = random.pick([0, 0, 1, undefined])
      for (const [turn, node] of (random.chance(0.5) ? sides : sides.toReversed()).entries()) {
        const [key, isRogue] = [`${prefix}${place}-${turn}`, turn === rogueTurn]
        const agent = isRogue ? random.pick(this.#rogues) : `good-${node}`
        const fields = { place, from: 1 + turn, to: 5, status: 'confirmed' }
        await on(node, async (space) => await space.as({ agent }).record(key).set(fields))
        this.#contestants.push({ key, isRogue, isAgainstRogue: rogueTurn === 1 - turn })
      }
    }
  }

  async areDecided(node: SkeinClient): Promise<boolean> {
    const open = await Array.fromAsync(node.conflicts.list())
    return !open.some((conflict) => contestRules.some(({ rule }) => rule === conflict.rule))
  }

  /** Returns the violations. The report must be newer than the policy's decisions. */
  async audit(space: AnySpace, { review }: UndoReport): Promise<string[]> {
    const violations: string[] = []
    for (const { key, isRogue, isAgainstRogue } of this.#contestants) {
      const { value } = await space.record(key).get()
      const hasPlace = value?.['status'] === 'confirmed' && value['place'] !== null
      const causes = review.flatMap((finding) => (finding.key === key ? finding.cause : []))
      const hasLost = isAgainstRogue && !hasPlace
      const isRight = (!isRogue || value === undefined) && String(causes) === (hasLost ? 'lost' : '')
      if (!isRight) violations.push(`${key} is ${JSON.stringify(value)}, and is listed as [${String(causes)}]`)
      if (hasLost) this.losers++
    }
    return violations
  }
}
