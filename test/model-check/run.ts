/**
 * Explores the scopes as deep as requested, and reports the number of states.
 *
 *   npm run test:suite -- model-check                         every scope, up to 20,000 states each
 *   npm run test:suite -- model-check 500000 cloned        up to that many, in the scopes whose title contains the word
 */
import { explore } from './explore.ts'
import { scopes } from './scopes.ts'

const usage = `npm run test:suite -- model-check [STATES [FILTER]]; there are:\n${scopes.map(({ title }) => `  ${title}`).join('\n')}`

function main([states = '20000', word = '']: readonly string[]): number {
  const chosen = scopes.filter(({ title }) => title.includes(word))
  if (states === '--help') {
    console.log(usage)
    return 0
  }
  if (chosen.length === 0 || !(Number(states) > 0)) {
    console.error(usage)
    return 2
  }
  let broken = 0
  for (const scope of chosen) {
    const startedMs = performance.now()
    const found = explore(scope, { depth: Infinity, states: Number(states), settleEvery: 1 })
    const seconds = ((performance.now() - startedMs) / 1000).toFixed(1)
    const extent = found.whole ? 'all of it' : `to ${found.depth} steps`
    console.log(`${scope.title}: ${found.states} worlds, ${extent}, ${seconds} s`)
    if (found.violation === undefined) continue
    broken++
    console.log([found.violation, ...found.transcript].map((line) => `  ${line}`).join('\n'))
  }
  return broken === 0 ? 0 : 1
}

process.exitCode = main(process.argv.slice(2))
