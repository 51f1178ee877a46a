/** npm run test:suite -- memory-clients: see trial.ts. */
import { parseArgs } from 'node:util'
import { claude, commandLine, webConsole, http, javascript, langgraph, mcp, python } from './clients.ts'
import { trial } from './trial.ts'

const { values } = parseArgs({
  options: {
    facts: { type: 'string', default: '1000' },
    seed: { type: 'string', default: '1' },
    help: { type: 'boolean', short: 'h' },
  },
})
if (values.help === true) {
  process.stdout.write('npm run test:suite -- memory-clients [--facts 1000] [--seed NUMBER]\n')
  process.exit(0)
}
const clients = [javascript, http, langgraph, python, mcp, claude, commandLine, webConsole]
/** The share of facts per client. The CLI and the console are slow, so they add few. */
const shares = [0.25, 0.25, 0.16, 0.12, 0.12, 0.05, 0.03, 0.02]
const violations = await trial({
  clients,
  facts: shares.map((share) => Math.max(1, Math.round(share * Number(values.facts)))),
  faults: true,
  seed: Number(values.seed),
  log: (line) => process.stdout.write(`${line}\n`),
})
process.stdout.write(violations.length === 0 ? 'every client finds every fact\n' : `${violations.join('\n')}\n`)
process.exit(violations.length === 0 ? 0 : 1)
