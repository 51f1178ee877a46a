/**
 * Timing in rounds. Contenders are interleaved within each round, and the starting contender rotates, so that
 * background load affects them equally. Ratios are taken within a round, and the result is their median.
 */
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import type { Figure, Goal, Plan, Scenario, Spread } from './scenario.ts'

export interface Work {
  /** The timed part: `count` operations. */
  run(): void | Promise<void>
  /** Cleans up afterwards, not timed. */
  end?(): void | Promise<void>
}

export interface Contender {
  readonly name: string
  /** What one operation does and includes, for the report. */
  readonly does: string
  /** Sets up a fresh subject, not timed. */
  readonly prepare: (count: number) => Work | Promise<Work>
}

/**
 * `processor` counts the processor seconds of this process, including garbage collection and the compiler. It suits
 * pure computation: on a shared machine it is not affected by waiting for other processes. `wall` is for the rest.
 */
export type Clock = 'processor' | 'wall'

const clocks: Readonly<Record<Clock, () => number>> = {
  processor() {
    const { user, system } = process.cpuUsage()
    return (user + system) / 1000
  },
  wall: () => performance.now(),
}

export interface Race {
  readonly name: string
  readonly measures: string
  /** Operations per round. */
  readonly operations: { readonly full: number; readonly quick: number }
  readonly clock: Clock
  readonly rounds?: { readonly full: number; readonly quick: number }
  /** The number of unmeasured warm-up runs per contender, which let V8 compile the hot code. The default is 1. */
  readonly warmUps?: number
  /** The first contender is compared with each of the others. */
  readonly contenders: readonly [Contender, ...Contender[]]
  /** How many times as fast as this contender the first must be. */
  readonly goals: Readonly<Record<string, Goal>>
}

setFlagsFromString('--expose-gc')
const collect = runInNewContext('gc') as (options: { readonly type: 'minor' | 'major' }) => void

/** Collects the young garbage of the setup. A full collection would also drop the type feedback of V8. */
function collectYoung(): void {
  collect({ type: 'minor' })
}

/** The memory of this process that is in use, in MB. */
export function heldMb(): number {
  collect({ type: 'major' })
  return process.memoryUsage().heapUsed / 2 ** 20
}

export function spread(values: readonly number[]): Spread {
  const sorted = values.toSorted((a, b) => a - b)
  const middle = sorted.length >> 1
  const upper = sorted[middle] ?? NaN
  const median = sorted.length % 2 === 1 ? upper : ((sorted[middle - 1] ?? NaN) + upper) / 2
  return { median, low: sorted[0] ?? NaN, high: sorted.at(-1) ?? NaN, rounds: sorted.length }
}

export function percentile(values: readonly number[], share: number): number {
  return values.toSorted((a, b) => a - b)[Math.floor((values.length - 1) * share)] ?? Number.NaN
}

export function exactly(value: number): Spread {
  return spread([value])
}

/** Measures one contender once, in operations per second. */
async function rate({ prepare }: Contender, count: number, clock: Clock): Promise<number> {
  const work = await prepare(count)
  collectYoung()
  const startedMs = clocks[clock]()
  const running = work.run()
  if (running !== undefined) await running
  const tookMs = clocks[clock]() - startedMs
  await work.end?.()
  return (1000 * count) / tookMs
}

export function race({ name, measures, operations, rounds, warmUps = 1, contenders, goals, clock }: Race): Scenario {
  return {
    name,
    measures,
    async run({ quick, progress }: Plan) {
      const count = quick ? operations.quick : operations.full
      const turns = quick ? (rounds?.quick ?? 3) : (rounds?.full ?? 7)
      const rates = new Map<Contender, number[]>(contenders.map((contender) => [contender, []]))
      for (let turn = 0; turn < warmUps; turn++) {
        progress(`${name}: warming up`)
        for (const contender of contenders) await rate(contender, count, clock)
      }
      for (let turn = 0; turn < turns; turn++) {
        progress(`${name}: round ${turn + 1} of ${turns}`)
        for (let i = 0; i < contenders.length; i++) {
          const contender = contenders[(turn + i) % contenders.length] as Contender
          rates.get(contender)?.push(await rate(contender, count, clock))
        }
      }
      const [first, ...others] = contenders
      const own = rates.get(first) ?? []
      const figures: Figure[] = []
      for (const other of others) {
        const theirs = rates.get(other) ?? []
        const goal = goals[other.name]
        figures.push({
          name: `${first.name} / ${other.name}`,
          unit: 'x',
          value: spread(own.map((mine, turn) => mine / (theirs[turn] ?? NaN))),
          ...(goal && { goal }),
        })
      }
      for (const each of contenders)
        figures.push({ name: each.name, unit: 'ops/s', value: spread(rates.get(each) ?? []) })
      const notes = [
        `${count.toLocaleString('en')} operations a round, ${clock === 'wall' ? 'wall time' : 'processor time of the whole process'}`,
        ...contenders.map((each) => `${each.name}: ${each.does}`),
      ]
      return { figures, notes }
    },
  }
}
