/** An S3 bucket or a git remote as arbiter. */
import { SkeinError } from '../../base/errors.ts'
import type { ConditionalStorage } from '../../object-store/conditional-storage-interface.ts'
import type { Arbiter } from './arbiter-interface.ts'

/** `prefix` is prepended to all keys. It is empty or ends with a slash. */
export function storageArbiter(storage: ConditionalStorage, prefix: string): Arbiter {
  const failed = (error: unknown): never => {
    throw error instanceof SkeinError ? new SkeinError('arbiter_unreachable', error.message, error.details) : error
  }
  const requireVersion = (version: string): string => {
    if (version === '') throw new SkeinError('arbiter_unreachable', "the bucket's response has no ETag")
    return version
  }
  return {
    async read(key) {
      const stored = await storage.get(prefix + key).catch(failed)
      return stored?.bytes && { value: stored.bytes.toString(), version: requireVersion(stored.version) }
    },
    async write(key, value, version) {
      const bytes = new TextEncoder().encode(value)
      const written = await storage.put(prefix + key, bytes, { version, isAwaited: true }).catch(failed)
      return written === undefined ? undefined : requireVersion(written)
    },
  }
}
