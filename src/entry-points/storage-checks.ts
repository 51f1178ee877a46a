/** The entry point `@skein/core/storage-checks`: opens arbiters, and checks their conditional writes. */
export { examine, type ArbiterCheckResult } from '../node/arbiter/conditional-write-check.ts'
export { hasPassword, openExternalArbiter, parseArbiterUrl } from '../node/arbiter/url.ts'
