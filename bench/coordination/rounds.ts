/** Interleaves the measurements of several contenders, so that other load on the machine affects them alike. */
import { exactly, spread } from '../harness/measure.ts'
import type { Figure, Goal, Unit } from '../harness/scenario.ts'

interface Named {
  readonly name: string
}

/** The results of each contender in each round. */
export class Rounds<Contender extends Named, Field extends string> {
  readonly #results = new Map<Contender, Record<Field, number>[]>()

  /** Measures the contenders in turn. Each round begins with the next one. */
  static async alternate<Contender extends Named, Field extends string>(
    contenders: readonly Contender[],
    count: number,
    measure: (contender: Contender) => Promise<Record<Field, number>>,
  ): Promise<Rounds<Contender, Field>> {
    const rounds = new Rounds<Contender, Field>()
    for (const contender of contenders) rounds.#results.set(contender, [])
    for (let round = 0; round < count; round++) {
      for (const at of contenders.keys()) {
        const contender = contenders[(round + at) % contenders.length] as Contender
        rounds.#results.get(contender)?.push(await measure(contender))
      }
    }
    return rounds
  }

  figure(label: string, field: Field, unit: Unit, contender: Contender, goal?: Goal): Figure {
    const value = spread(this.#values(contender, field))
    return { name: `${label}, ${contender.name}`, unit, value, ...(goal && { goal }) }
  }

  each(label: string, field: Field, unit: Unit): Figure[] {
    return Array.from(this.#results.keys(), (contender) => this.figure(label, field, unit, contender))
  }

  ratio(label: string, field: Field, ours: Contender, theirs: Contender, goal?: Goal): Figure {
    const divisors = this.#values(theirs, field)
    const value = spread(this.#values(ours, field).map((dividend, round) => dividend / (divisors[round] ?? NaN)))
    return { name: `${label}, ${ours.name} / ${theirs.name}`, unit: 'x', value, ...(goal && { goal }) }
  }

  /** Sums a count that should be 0 over all rounds. */
  total(label: string, field: Field, contender: Contender, unit: Unit = 'requests'): Figure {
    const value = exactly(sum(this.#values(contender, field)))
    return { name: `${label}, ${contender.name}`, unit, value, goal: { atMost: 0 } }
  }

  #values(contender: Contender, field: Field): number[] {
    return this.#results.get(contender)?.map((result) => result[field]) ?? []
  }
}

export function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0)
}
