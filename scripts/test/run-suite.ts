/** `npm run test:suite`: runs the named suite in this process, or lists the suites. */
import '../stop-with-npm.mjs'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { shareCompileCache } from './compile-cache.ts'
import { root, suites } from './suites.ts'

const [name = '--help', ...args] = process.argv.slice(2)
const suite = Object.hasOwn(suites, name) ? suites[name] : undefined

if (suite === undefined) {
  const isHelp = name === '--help' || name === '-h'
  const lines = Object.entries(suites).map(
    ([name, { minutes, purpose }]) => `  ${name.padEnd(15)}${`${minutes} min`.padStart(6)}  ${purpose}`,
  )
  const usage = `npm run test:suite -- NAME [options]\n\n${lines.join('\n')}\n\nNAME --help lists the options of a suite.`
  if (isHelp) console.log(usage)
  else console.error(`unknown suite ${JSON.stringify(name)}\n\n${usage}`)
  process.exitCode = isHelp ? 0 : 2
} else {
  shareCompileCache()
  const file = join(root, suite.file)
  process.argv = [process.execPath, file, ...args]
  await import(pathToFileURL(file).href)
}
