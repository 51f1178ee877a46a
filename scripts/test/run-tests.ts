/** `npm test`: runs vitest on the core tier, or on the test files of any tier whose path is given. */
import '../stop-with-npm.mjs'
import { parseCLI } from 'vitest/node'

const { filter: paths } = parseCLI(['vitest', 'run', ...process.argv.slice(2)])
const coreTier = ['--project=core*', '--tags-filter=!nightly']
process.argv.splice(2, 0, 'run', ...(paths.length === 0 ? coreTier : []))

await import(new URL('vitest.mjs', import.meta.resolve('vitest/package.json')).href)
