// Starts the demo: npm run example:editor [-- --port 7480]
import { once } from 'node:events'
import { parseArgs } from 'node:util'
import { startDemo } from './backend.ts'

const { values } = parseArgs({ options: { port: { type: 'string', default: '7480' } } })

console.log('Starting two nodes ...')
await using demo = await startDemo(Number(values.port))
console.log(`Open ${demo.url}\nCtrl-C stops the nodes and deletes their data.`)
await Promise.race([once(process, 'SIGINT'), once(process, 'SIGTERM')])
