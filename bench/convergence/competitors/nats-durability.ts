/** The variant of JetStream that is as durable as Skein's default. Unlike nats.ts, this file needs no client library. */
import { programVersion } from './program.ts'
import type { Variant } from '../system.ts'

/** Only the benchmark `growth` uses it. */
export const syncedCluster: Variant = {
  name: 'r3 synced',
  durability: 'disk',
  description: 'three servers that sync each write (`sync_interval: always`)',
  isReplicated: true,
}

/** `sync_interval` exists since nats-server 2.10. */
export function canSyncEachWrite(): boolean {
  const version = programVersion('nats-server')
  return version !== undefined && !/^2\.\d\./.test(version)
}
