/** Runs the test files that draw their seeds or sizes from test/support/random-runs.ts, at full size. */
import { spawnSync } from 'node:child_process'
import { globSync, readFileSync } from 'node:fs'
import { devNull } from 'node:os'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { root } from './suites.ts'

const help = `npm run test:suite -- properties [options] [PATH...]

  --seed N  the first seed (1)
  --quick   as many runs as in npm test
  PATH      only the test files whose path contains this text
  --help`

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: { seed: { type: 'string', default: '1' }, quick: { type: 'boolean' }, help: { type: 'boolean' } },
})
if (values.help === true) {
  console.log(help)
  process.exit(0)
}

const files = globSync('{src,packages,test}/**/*.test.ts', { cwd: root })
  .filter((path) => /\/(?:random-runs|fast-check)\.ts'/.test(readFileSync(join(root, path), 'utf8')))
  .filter((path) => positionals.length === 0 || positionals.some((part) => path.includes(part)))
if (files.length === 0) {
  console.error(`no randomized test file matches ${positionals.join(' ')}\n\n${help}`)
  process.exit(2)
}

const env = {
  ...process.env,
  SKEIN_TEST_COUNTS: devNull,
  SKEIN_TEST_SEED: values.seed,
  SKEIN_TEST_SIZE: values.quick === true ? 'quick' : 'full',
}
const vitest = join(root, 'node_modules/vitest/vitest.mjs')
process.exitCode =
  spawnSync(process.execPath, [vitest, 'run', ...files], { cwd: root, env, stdio: 'inherit' }).status ?? 1
