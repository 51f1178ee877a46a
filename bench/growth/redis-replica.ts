import { until } from './daemons.ts'
import type { Redis } from './redis.ts'

/** Makes `replica` follow `primary`, and waits until its full sync is complete. */
export async function replicate(replica: Redis, primary: Redis): Promise<void> {
  await replica.call('REPLICAOF', '127.0.0.1', String(primary.port))
  const isSynced = async (): Promise<boolean> =>
    (await replica.call('INFO', 'replication')).includes('master_link_status:up')
  await until(isSynced, 'a full sync of Redis')
}
