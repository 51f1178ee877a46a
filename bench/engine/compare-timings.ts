/** Compares the times of two contenders that take turns in one process. */
import { spread } from '../harness/measure.ts'
import type { Figure } from '../harness/scenario.ts'

export interface Timing {
  readonly wallMs: number
  /** Of all threads of this process. Other processes hardly affect it. */
  readonly processorMs: number
}

/** Returns the mean time of one call. */
export async function timed(calls: number, work: () => unknown): Promise<Timing> {
  const startMs = performance.now()
  const usage = process.cpuUsage()
  for (let call = 0; call < calls; call++) await work()
  const { user, system } = process.cpuUsage(usage)
  return { wallMs: (performance.now() - startMs) / calls, processorMs: (user + system) / 1_000 / calls }
}

export type Contender = readonly [name: string, measure: () => Promise<Timing>]

export const processorRatio = 'the same in processor time'

interface Comparison {
  readonly rounds: number
  /** How often each contender is measured in a round. Short turns expose both to the same noise. */
  readonly turns: number
  readonly atMost: number
  /** The ratio to which the goal applies. The default is that of the wall times. */
  readonly clock?: keyof Timing
}

export function mean(timings: readonly Timing[]): Timing {
  const of = (clock: keyof Timing): number => timings.reduce((sum, timing) => sum + timing[clock], 0) / timings.length
  return { wallMs: of('wallMs'), processorMs: of('processorMs') }
}

/** Measures two contenders in turns, after one round of warm-up. Returns the ratio of their times, and the times. */
export async function compare(
  { rounds, turns, atMost, clock = 'wallMs' }: Comparison,
  first: Contender,
  second: Contender,
): Promise<Figure[]> {
  const times: (readonly [Timing, Timing])[] = []
  for (let round = 0; round <= rounds; round++) {
    const ofFirst: Timing[] = []
    const ofSecond: Timing[] = []
    for (let turn = 0; turn < turns; turn++) {
      ofFirst.push(await first[1]())
      ofSecond.push(await second[1]())
    }
    if (round > 0) times.push([mean(ofFirst), mean(ofSecond)])
  }
  const ratio = (of: keyof Timing): Pick<Figure, 'unit' | 'value' | 'goal'> => ({
    unit: 'x',
    value: spread(times.map(([a, b]) => a[of] / b[of])),
    ...(of === clock && { goal: { atMost } }),
  })
  return [
    { name: `${first[0]} / ${second[0]}`, ...ratio('wallMs') },
    { name: processorRatio, ...ratio('processorMs') },
    { name: first[0], unit: 'ms', value: spread(times.map(([{ wallMs }]) => wallMs)) },
    { name: second[0], unit: 'ms', value: spread(times.map(([, { wallMs }]) => wallMs)) },
  ]
}
