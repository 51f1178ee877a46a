/** Runs random histories under the oracle for conflicts, and shrinks each that fails to the steps that it needs. */
import { parseArgs } from 'node:util'
import { firstConstraintVersion } from '../../test/support/conflicts/constraint-sets.test-kit.ts'
import { Draws, runHistory } from '../../test/support/conflicts/random-history.test-kit.ts'

const help = `node scripts/test/shrink-history.ts [options] SEED...

  --seeds N      also run the N - 1 seeds that follow each (1)
  --steps LIST   replay only these comma-separated steps, as printed after shrinking
  --constraints  the histories whose rules are unique, overlap, bound, check and reference
  --list         only list the violations, without shrinking
  --help

Exit code 0: no violation. 1: at least one. 2: usage.`

interface Failure {
  readonly steps: readonly number[]
  readonly transcript: string
  /** The first violation, or the error that was thrown. */
  readonly violation: string
}

function attempt(seed: number, firstVersion: number, only?: readonly number[]): Failure | undefined {
  const draws = new Draws(seed, only)
  try {
    runHistory(draws, new Map(), firstVersion)
    return undefined
  } catch (error) {
    const transcript = error instanceof Error ? error.message : String(error)
    return { steps: draws.steps, transcript, violation: /^\[.*/m.exec(transcript)?.[0] ?? transcript }
  }
}

/** The words of a violation, without its quotations, values and names. */
function kindOf({ violation }: Failure): string {
  return violation.replaceAll(/[{"].*[}"]|(?<=conflict): .*|\S*\d\S*/g, '')
}

/** Leaves out ever shorter runs of steps, for as long as the violation stays of the same kind. */
function shrink(seed: number, firstVersion: number, first: Failure): Failure {
  let shortest = first
  for (let length = 8, before = 0; length > 1 || shortest.steps.length < before; length = Math.ceil(length / 2)) {
    before = length > 1 ? Infinity : shortest.steps.length
    for (let at = shortest.steps.length - length; at >= 0; at = Math.min(at, shortest.steps.length) - length) {
      const failure = attempt(seed, firstVersion, shortest.steps.toSpliced(at, length))
      if (failure !== undefined && kindOf(failure) === kindOf(first)) shortest = failure
    }
  }
  return shortest
}

function main(): number {
  const { values, positionals } = parseArgs({
    allowPositionals: true,
    options: {
      seeds: { type: 'string', default: '1' },
      steps: { type: 'string' },
      constraints: { type: 'boolean' },
      list: { type: 'boolean' },
      help: { type: 'boolean' },
    },
  })
  const length = Number(values.seeds)
  const seeds = positionals.flatMap((first) => Array.from({ length }, (_, at) => Number(first) + at))
  if (values.help === true || seeds.length === 0 || !seeds.every(Number.isSafeInteger)) {
    console.log(help)
    return values.help === true ? 0 : 2
  }
  const only = values.steps?.split(',').map(Number)
  const [firstVersion, option] = values.constraints === true ? [firstConstraintVersion, '--constraints '] : [1, '']
  let failed = 0
  for (const seed of seeds) {
    const failure = attempt(seed, firstVersion, only)
    if (failure === undefined) continue
    failed++
    if (values.list === true) console.log(`${seed} ${failure.violation}`)
    else {
      const { steps, transcript } = only === undefined ? shrink(seed, firstVersion, failure) : failure
      console.log(`${transcript}\nreplay: ${option}--steps ${steps.join()} ${seed}\n`)
    }
  }
  console.log(`${seeds.length} histories, ${failed} failed`)
  return failed === 0 ? 0 : 1
}

process.exitCode = main()
