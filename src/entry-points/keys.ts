/** The entry point `@skein/core/keys`: join tokens, and the check of addresses in settings. Every command loads it. */
export { isPrivateUrl } from '../egress/ssrf-guard.ts'
export { joinTokenName, metricsToken, newJoinToken, parseJoinToken } from '../node/security/join-token.ts'
