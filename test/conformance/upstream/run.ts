/**
 * `npm run test:suite -- conformance`: runs other projects' test suites against Skein. Arguments select suites or
 * projects, and `--newest` tests their newest versions.
 */
import { parseArgs } from 'node:util'
import { skipPart } from '../../support/exit-codes.ts'
import { NotInstalled } from './installed.ts'
import { regressions, type Part } from './suite.ts'

const suites: Readonly<Record<string, () => Promise<{ readonly parts: readonly Part[] }>>> = {
  mcp: () => import('./mcp.ts'),
  'mcp-clients': () => import('./mcp-clients.ts'),
  requests: () => import('./requests.ts'),
  editors: () => import('./browser-editors.ts'),
  clients: () => import('./clients.ts'),
  frameworks: () => import('./frameworks.ts'),
  adapters: () => import('./adapters.ts'),
  programs: () => import('./programs/scenarios.ts'),
  ranges: () => import('./version-ranges.ts'),
}

const help = `npm run test:suite -- conformance [--newest] [NAME...]

  NAME      only these: ${Object.keys(suites).join(', ')}, or one project, as in the first column
  --newest  the newest versions instead of the pinned ones

Exit code 0: every selected part passed. 1: one failed. 2: usage. 77: one was left out, wholly or in part.`

/** Runs a part and prints its result. Returns whether it failed. */
async function run({ of, part, run: test }: Part): Promise<boolean> {
  const print = (version: string, words: string): void =>
    console.log(`${of.padEnd(32)}${version.padEnd(15)}${part.padEnd(22)}${words}`)
  try {
    const result = await test()
    const worse = regressions(result)
    const figures = Object.entries(result.figures).map(([name, count]) => `${count.toLocaleString('en')} ${name}`)
    const others = Object.entries(result.leftOut ?? {}).map(([reason, count]) => `${count} do not apply: ${reason}`)
    print(result.version, [...figures, ...others, ...worse.map((one) => `WORSE: ${one}`)].join(', '))
    if ((result.figures['skipped'] ?? 0) > 0) skipPart(`some tests of ${of}, ${part}`)
    return worse.length > 0
  } catch (error) {
    if (!(error instanceof NotInstalled)) {
      print('', `FAILED: ${(error as Error).message}`)
      return true
    }
    print('', `left out: ${error.message.split('\n')[0]}`)
    skipPart('the parts that were left out, whose packages could not be installed')
    return false
  }
}

/** Returns the parts of the suites and projects with these names. Exits if a name selects nothing. */
async function select(names: readonly string[]): Promise<readonly Part[]> {
  const projects = names.filter((name) => !Object.hasOwn(suites, name))
  const selected: Part[] = []
  for (const [suite, load] of Object.entries(suites)) {
    if (names.includes(suite)) selected.push(...(await load()).parts)
    else if (projects.length > 0) selected.push(...(await load()).parts.filter(({ of }) => projects.includes(of)))
  }
  const unknown = projects.filter((name) => !selected.some(({ of }) => of === name))
  if (unknown.length > 0) {
    console.error(`unknown suite or project: ${unknown.join(', ')}\n\n${help}`)
    process.exit(2)
  }
  return selected
}

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: { newest: { type: 'boolean' }, help: { type: 'boolean' } },
})
if (values.help === true) {
  console.log(help)
  process.exit()
}
const parts = await select(positionals.length === 0 ? Object.keys(suites) : positionals)
console.log(`${'TESTS OF'.padEnd(32)}${'VERSION'.padEnd(15)}${'PART'.padEnd(22)}RESULT`)
let failures = 0
for (const part of parts) if (await run(part)) failures++
process.exit(failures === 0 ? 0 : 1)
