/** The entry point `@skein/core/keys`: fleet keys, secret files and encryption. */
export { isPrivateUrl } from '../node/egress/ssrf-guard.ts'
export { fleetKeyName, newFleetKey, parseFleetKey } from '../node/security/fleet-key.ts'
export { parseSecretText, secretBytes, secretText } from '../node/security/secret-encoding.ts'
export { replaceSecretFile } from '../node/security/secret-file.ts'
