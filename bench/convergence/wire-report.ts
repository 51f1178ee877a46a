/** Preloaded into a daemon. It reports its network bytes on request. */
import { onWire } from './wire.ts'

process.on('message', () => process.send?.(onWire()))
