/**
 * The entry point `@skein/core/storage-checks`: opens arbiters, and checks the conditional writes of buckets, git
 * remotes and arbiters.
 */
export { examine, type ArbiterCheckResult } from '../node/arbiter/conditional-write-check.ts'
export { hasPassword, openExternalArbiter, parseArbiterUrl } from '../node/arbiter/url.ts'
export { checkRemote } from '../object-store/git-remote-check.ts'
export { checkBucket } from '../transport/bucket/bucket-check.ts'
