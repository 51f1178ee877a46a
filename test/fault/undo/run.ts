/** `npm run test:suite -- undo`: a rogue agent is undone while good agents write, through a partition and restarts. */
import { parseArgs } from 'node:util'
import { playIncident } from './incident.ts'

const help = `npm run test:suite -- undo [options]

  --seed S    the first seed (1). It fixes the choices, but not their timing
  --seeds N   the number of seeds (200)
  --daemons   run each node as a process of skein up, and call it through a client
  --help

Exit code 0: every promise held. 1: one did not. 2: usage.
`

/** A seed often waits for its nodes to reconnect. With more, the nodes of a busy machine time out while they connect. */
const seedsAtOnce = 4

function parseSettings() {
  const [text, flag] = [{ type: 'string' }, { type: 'boolean' }] as const
  try {
    const { values } = parseArgs({ options: { seed: text, seeds: text, daemons: flag, help: flag } })
    const { seed = '1', seeds = '200', daemons = false } = values
    if (values.help === true) {
      process.stdout.write(help)
      process.exit(0)
    }
    if (!/^\d+$/.test(seed) || !/^[1-9]\d*$/.test(seeds)) throw new Error('--seed and --seeds must be whole numbers')
    return { seeds: Array.from({ length: Number(seeds) }, (_, at) => Number(seed) + at), daemons }
  } catch (error) {
    process.stderr.write(`${(error as Error).message}\n\n${help}`)
    return process.exit(2)
  }
}

const { seeds, daemons } = parseSettings()
const totals = { seeds: seeds.length, failed: 0, goodCalls: 0, losers: 0, right: 0, rightAndListed: 0, listed: 0 }
const print = (line: string): void => void process.stdout.write(`${line}\n`)

async function playNext(): Promise<void> {
  for (let seed = seeds.shift(); seed !== undefined; seed = seeds.shift()) {
    let violations: readonly string[]
    try {
      const result = await playIncident(seed, { daemons })
      violations = result.violations
      totals.goodCalls += result.goodCalls
      totals.losers += result.losers
      for (const outcome of ['right', 'rightAndListed', 'listed'] as const) totals[outcome] += result.counts[outcome]
    } catch (error) {
      violations = [(error as Error).stack ?? String(error)]
    }
    if (violations.length === 0) continue
    totals.failed++
    print(`FAILED seed ${seed}: ${violations.join('\n  ')}`)
    print(`replay: npm run test:suite -- undo --seed ${seed} --seeds 1${daemons ? ' --daemons' : ''}\n`)
  }
}

await Promise.all(Array.from({ length: daemons ? 1 : seedsAtOnce }, playNext))
print(`${totals.failed} of ${totals.seeds} seeds failed, with ${totals.goodCalls} calls of good agents`)
print(
  `damaged entries: ${totals.right} right, ${totals.rightAndListed} right but listed, ${totals.listed} wrong and listed`,
)
print(`good records that lost their place to a rogue: ${totals.losers}`)
// Listing everything would keep the promise too.
const listsTooMuch = totals.right <= totals.rightAndListed + totals.listed
if (listsTooMuch) print('FAILED: the undos have listed at least as many entries as they have repaired unaided')
process.exit(totals.failed === 0 && !listsTooMuch ? 0 : 1)
