/** Without arguments, runs the reconciler. `main.ts ada readers` sets the groups of a role, and `main.ts --drop ada` deletes it. */
import postgres from 'postgres'
import { connect } from 'skein/client'
import { reconcileRoles } from './roles.ts'

const client = await connect()
const { worker, roles } = reconcileRoles(client.space('platform'), postgres()) // reads PGHOST, PGUSER and so on
const [first, ...rest] = process.argv.slice(2)
if (first === undefined) await worker.work({ concurrency: 4 })
else if (first === '--drop') for (const name of rest) await roles.deleteDesired(name)
else await roles.setDesired(first, { login: true, grants: Object.fromEntries(rest.map((group) => [group, true])) })
await client.close()
