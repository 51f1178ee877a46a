/**
 * `npm run test:suite -- overload`: a fleet of real nodes under a write load gets only a fraction of the processor time
 * that it needs. Once the load and the starvation end, it must converge and become quiet by itself.
 */
import { parseArgs } from 'node:util'
import { skipSuite } from '../../support/exit-codes.ts'
import { runTrial, type TrialOptions } from './trial.ts'

const maxRecoveryMs = 20_000
const variants = ['token', 'no-token']
const help = `npm run test:suite -- overload [options]

  --nodes N    size of the fleet (16)
  --rate N     writes per second, in all (50)
  --share N    the fleet gets 1/N of the processor time that it needs (20)
  --seconds N  duration of the starvation (30)
  --reset      also reset all links as it begins
  --only NAME  ${variants.join(' or ')}: run only with, or only without, a join token
  --help

The verdict depends on time, so run it on an idle machine.
Exit code 0: the fleet recovered within ${maxRecoveryMs / 1000} s. 1: it did not. 2: usage. 77: not on Linux.
`

function usage(message: string): never {
  process.stderr.write(`${message}\n\n${help}`)
  process.exit(2)
}

function positive(flag: string, text: string): number {
  return /^[1-9]\d{0,3}$/.test(text) ? Number(text) : usage(`--${flag} must be an integer from 1 to 9999, not ${text}`)
}

function settings(): TrialOptions[] {
  const text = { type: 'string' } as const
  const flag = { type: 'boolean' } as const
  const options = { nodes: text, rate: text, share: text, seconds: text, only: text, reset: flag, help: flag }
  try {
    const { values } = parseArgs({ options })
    const { nodes = '16', rate = '50', share = '20', seconds = '30', only, reset = false } = values
    if (values.help === true) {
      process.stdout.write(help)
      process.exit(0)
    }
    if (only !== undefined && !variants.includes(only)) usage(`--only must be ${variants.join(' or ')}, not ${only}`)
    return (only === undefined ? variants : [only]).map((variant) => ({
      nodes: positive('nodes', nodes),
      hasJoinToken: variant === 'token',
      writesPerSecond: positive('rate', rate),
      share: 1 / positive('share', share),
      starvedMs: 1000 * positive('seconds', seconds),
      resetsLinks: reset,
    }))
  } catch (error) {
    return usage((error as Error).message)
  }
}

const trials = settings()
if (process.platform !== 'linux') skipSuite('the processor time of the nodes is read from /proc')
for (const trial of trials) {
  console.log(`${trial.nodes} nodes ${trial.hasJoinToken ? 'with' : 'without'} a join token`)
  try {
    const recoveryMs = await runTrial(trial, (line) => console.log(`  ${line}`))
    const outcome = `converged and quiet after ${(recoveryMs / 1000).toFixed(1)} s`
    if (recoveryMs > maxRecoveryMs) throw new Error(`${outcome}; the limit is ${maxRecoveryMs / 1000} s`)
    console.log(`  ok: ${outcome}`)
  } catch (error) {
    console.log(`  FAILED: ${(error as Error).message}`)
    process.exitCode = 1
  }
}
