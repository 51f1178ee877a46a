/** The entry point `@skein/core/auth`: the token store and the identity of a node. */
export { ephemeralIdentity } from '../node/security/identity.ts'
export { replaceSecretFile } from '../node/security/secret-file.ts'
export { printedCodeValidMs } from '../service/auth/login-codes.ts'
export { ProvisionedTokens } from '../service/auth/provisioned-tokens.ts'
export { metricsToken, TokenStore } from '../service/auth/tokens.ts'
export { checkPublicKeyFile, SignedTokens } from '../service/auth/signed-tokens.ts'
