/** A process that runs the example's reconciler twice: with short intervals, and with the default settings. */
import postgres from 'postgres'
import { connect } from '../../../packages/client/index.ts'
import { reconcileRoles } from '../../../examples/postgres-roles/roles.ts'
import { quickTiming } from './messages.ts'

const [node = '', token = '', database = ''] = process.argv.slice(2)
const client = await connect({ node, token })
// With this search path, `pg_roles` is the view through which the story hides roles and blocks listings.
const sql = postgres(database, { connection: { search_path: 'fault, pg_catalog' }, onnotice: () => undefined })
const reconcilers = [
  reconcileRoles(client.space('quick'), sql, quickTiming),
  reconcileRoles(client.space('defaults'), sql),
]
process.on('disconnect', () => process.exit(1))
process.send?.('ready')
await Promise.all(reconcilers.map(({ worker }) => worker.work({ concurrency: 4 })))
