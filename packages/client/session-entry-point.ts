/**
 * The entry point `@skein/client/session`: the reconnecting session below the client, for the console. It runs in
 * browsers.
 */
export { dialFromWeb } from './dial-from-web.ts'
export { idempotentChanges, numberedWrites, sameNodeWrites } from './generated-operations.ts'
export type { WatchListener } from './reconnecting-watch.ts'
export { PendingWrite } from './pending-writes.ts'
export type { StreamAddress } from './node-rotation.ts'
export { Session } from './reconnecting-session.ts'
