/**
 * `npm run test:suite -- conformance`: runs other projects' test suites against Skein. Arguments select suites or
 * projects, and `--newest` tests their newest versions.
 */
import { parseArgs } from 'node:util'
import { NotInstalled } from './installed.ts'
import { regressions, type Part } from './suite.ts'

const suites: Readonly<Record<string, () => Promise<{ readonly parts: readonly Part[] }>>> = {
  mcp: () => import('./mcp.ts'),
  requests: () => import('./requests.ts'),
  clients: () => import('./clients.ts'),
  frameworks: () => import('./frameworks.ts'),
  programs: () => import('./programs/scenarios.ts'),
}

/** Runs a part, and returns whether it ran and whether it regressed. */
async function run({ of, part, run: test }: Part): Promise<{ readonly hasRun: boolean; readonly isWorse: boolean }> {
  const print = (version: string, words: string): void =>
    console.log(`${of.padEnd(32)}${version.padEnd(15)}${part.padEnd(22)}${words}`)
  try {
    const result = await test()
    const worse = regressions(result)
    const figures = Object.entries(result.figures).map(([name, count]) => `${count.toLocaleString('en')} ${name}`)
    const others = Object.entries(result.leftOut ?? {}).map(([reason, count]) => `${count} left out: ${reason}`)
    print(result.version, [...figures, ...others, ...worse.map((one) => `WORSE: ${one}`)].join(', '))
    return { hasRun: true, isWorse: worse.length > 0 }
  } catch (error) {
    const isOurs = !(error instanceof NotInstalled)
    const { message } = error as Error
    print('', isOurs ? `did not run: ${message}` : `left out: ${message.split('\n')[0]}`)
    return { hasRun: isOurs, isWorse: isOurs }
  }
}

/** Runs the suites and projects with these names. */
async function runAll(names: readonly string[]): Promise<{ readonly hasRun: boolean; readonly isWorse: boolean }> {
  const all = { hasRun: false, isWorse: false }
  for (const [suite, load] of Object.entries(suites)) {
    const isWhole = names.length === 0 || names.includes(suite)
    if (!isWhole && suite !== 'frameworks' && suite !== 'programs') continue
    for (const part of (await load()).parts) {
      if (!isWhole && !names.includes(part.of)) continue
      const { hasRun, isWorse } = await run(part)
      all.hasRun ||= hasRun
      all.isWorse ||= isWorse
    }
  }
  return all
}

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: { newest: { type: 'boolean' }, help: { type: 'boolean' } },
})
if (values.help === true) {
  console.log(`npm run test:suite -- conformance [--newest] [NAME...]

  NAME      only these: ${Object.keys(suites).join(', ')}, or one framework or program
  --newest  the newest versions instead of the pinned ones`)
  process.exit()
}
console.log(`${'TESTS OF'.padEnd(32)}${'VERSION'.padEnd(15)}${'PART'.padEnd(22)}RESULT`)
const result = await runAll(positionals)
if (!result.hasRun) console.log('No suite ran. Available suites: ' + Object.keys(suites).join(', '))
process.exit(result.hasRun && !result.isWorse ? 0 : 1)
