/**
 * Preloaded with `--import` into a child process that an adapter starts. It reports its network bytes on request, and
 * exits with its parent.
 */
import { onWire } from './wire.ts'

process.on('message', () => process.send?.(onWire()))
process.on('disconnect', () => process.kill(process.pid, 'SIGKILL'))
