/** npm run test:suite -- memory-clients: see trial.ts. */
import { parseArgs } from 'node:util'
import { claude, commandLine, consoleDoor, http, javascript, langgraph, mcp, python } from './clients.ts'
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
const doors = [javascript, http, langgraph, python, mcp, claude, commandLine, consoleDoor]
/** A command is a process, and the console is a browser, so they add few. */
const shares = [0.25, 0.25, 0.16, 0.12, 0.12, 0.05, 0.03, 0.02]
const wrong = await trial({
  doors,
  facts: shares.map((share) => Math.max(1, Math.round(share * Number(values.facts)))),
  faults: true,
  seed: Number(values.seed),
  say: (line) => process.stdout.write(`${line}\n`),
})
process.stdout.write(wrong.length === 0 ? 'every door finds every fact\n' : `${wrong.join('\n')}\n`)
process.exit(wrong.length === 0 ? 0 : 1)
