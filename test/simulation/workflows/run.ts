/** `npm run test:suite -- workflows`: generated histories of workflows in virtual time, judged by a provider's ledger. */
import '../../support/resolve-sources.ts'
import { mkdtempSync, rmSync } from 'node:fs'
import { enableCompileCache } from 'node:module'
import { homedir, tmpdir } from 'node:os'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { prng } from '../../../src/base/prng.ts'
import { enterVirtualTime } from '../aged/virtual-time.ts'

const help = `npm run test:suite -- workflows [options]

  --seed S      the first seed (1). It determines the whole history
  --seeds N     the number of seeds (500)
  --transcript  print what happened in each history that fails
  --bail        stop at the first history that fails
  --help

Exit code 0: every promise held. 1: one did not. 2: usage.
`
/** Each history starts at a multiple of this, so that periodic timers have the same phase whatever ran before it. */
const alignmentMs = 600_000

function parseSettings() {
  const [text, flag] = [{ type: 'string' }, { type: 'boolean' }] as const
  try {
    const { values } = parseArgs({ options: { seed: text, seeds: text, transcript: flag, bail: flag, help: flag } })
    const { seed = '1', seeds = '500', transcript = false, bail = false } = values
    if (values.help === true) {
      process.stdout.write(help)
      process.exit(0)
    }
    if (!/^\d+$/.test(seed) || !/^[1-9]\d*$/.test(seeds)) throw new Error('--seed and --seeds must be whole numbers')
    return { seeds: Array.from({ length: Number(seeds) }, (_, at) => Number(seed) + at), transcript, bail }
  } catch (error) {
    process.stderr.write(`${(error as Error).message}\n\n${help}`)
    return process.exit(2)
  }
}

const { seeds, transcript, bail } = parseSettings()
const print = (line: string): Promise<unknown> => new Promise((resolve) => process.stdout.write(`${line}\n`, resolve))

/** The random source of the nodes, which starts anew with each history. */
let ofNodes = prng(0)
enableCompileCache(join(homedir(), '.cache', 'skein'))
enterVirtualTime({ ...ofNodes, below: (count) => ofNodes.below(count), uint32: () => ofNodes.uint32() })
const { History } = await import('./history.ts')

const totals = { histories: 0, failed: 0, counts: {} as Record<string, number> }
for (const seed of seeds) {
  await new Promise((resolve) => setTimeout(resolve, alignmentMs - (performance.now() % alignmentMs)))
  const dir = mkdtempSync(join(tmpdir(), 'skein-workflows-'))
  ofNodes = prng(seed).fork(1)
  const history = new History(prng(seed).fork(2), dir)
  const violations = await history.play().finally(() => rmSync(dir, { recursive: true, force: true }))
  totals.histories++
  for (const [action, count] of Object.entries(history.counts))
    totals.counts[action] = (totals.counts[action] ?? 0) + count
  if (totals.histories % 25 === 0) await print(`${totals.histories} of ${seeds.length} histories played`)
  if (violations.length === 0) continue
  totals.failed++
  if (transcript) await print(history.transcript.join('\n'))
  await print(`seed ${seed}: ${violations.join('; ')}`)
  if (bail) break
}
await print(JSON.stringify(totals))
process.exit(totals.failed === 0 ? 0 : 1)
