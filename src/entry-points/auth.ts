/** The entry point `@skein/core/auth`: the stores and verifiers of tokens. */
export { replaceSecretFile } from '../node/security/secret-file.ts'
export { printedCodeValidMs } from '../service/auth/login-codes.ts'
export { ProvisionedTokens } from '../service/auth/provisioned-tokens.ts'
export { checkPublicKeyFile, SignedTokens } from '../service/auth/signed-tokens.ts'
export { TokenStore } from '../service/auth/tokens.ts'
