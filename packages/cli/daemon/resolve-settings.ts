/** Resolves and validates a node's settings from flags, the environment and files. */
import { flagOf, parseKeyFile, resolveConfig, settingNames } from '../config.ts'
import type { ConfigProblem, ConfigValues, ResolvedConfig } from '../config.ts'
import type { Call } from '../command.ts'
import { hasSecretPermissions, readTextFile } from '../read-files.ts'
import { dirOf } from '@skein/client/discovery'
import { configPath, readConfig } from '../config-flags.ts'

export interface ResolvedSettings extends ResolvedConfig {
  /** The section that was asked for, if the configuration file has it. */
  readonly section?: { readonly path: string; readonly value: unknown }
}

/** `sectionName` is a key of the configuration file that the caller validates itself. */
export async function resolveSettings(call: Call, sectionName?: string): Promise<ResolvedSettings> {
  const path = configPath(call)
  const file = path === undefined ? undefined : { path, ...(await readConfig(path, sectionName)) }
  const flags = Object.fromEntries(
    settingNames.flatMap((name) => {
      const values = call.texts(flagOf(name) ?? '')
      return values.length === 0 ? [] : [[name, values]]
    }),
  )
  const resolved = resolveConfig({
    flags,
    environment: call.environment,
    ...(file !== undefined && { file }),
    readKeyFile: (file) => ({ text: readTextFile(file), isPrivate: hasSecretPermissions(file) }),
  })
  const { config, sources, errors, warnings } = resolved
  const extraErrors: ConfigProblem[] = []
  const extraWarnings: ConfigProblem[] = []
  if (config.httpCert !== undefined) {
    const files = { cert: config.httpCert, key: config.httpKey }
    const { readCertificates, validityWarning } = await import('../certificates.ts')
    const problem = (message: string): ConfigProblem => ({ setting: 'httpCert', source: sources.httpCert, message })
    try {
      const warning = validityWarning(files.cert, readCertificates(files))
      if (warning !== undefined) extraWarnings.push(problem(warning))
    } catch (error) {
      extraErrors.push(problem((error as Error).message))
    }
  }
  if (config.jwtKeys !== undefined) {
    const { checkPublicKeyFile } = await import('@skein/core/auth')
    try {
      checkPublicKeyFile(config.jwtKeys)
    } catch (error) {
      extraErrors.push({ setting: 'jwtKeys', source: sources.jwtKeys, message: (error as Error).message })
    }
  }
  const { arbiterKeyFile, tokenFile } = config
  if (tokenFile !== undefined) {
    const { ProvisionedTokens } = await import('@skein/core/auth')
    const problem = (message: string): ConfigProblem => ({ setting: 'tokenFile', source: sources.tokenFile, message })
    try {
      new ProvisionedTokens(tokenFile)
      if (!hasSecretPermissions(tokenFile))
        extraWarnings.push(problem(`other users can read ${tokenFile}: chmod 600 it`))
    } catch (error) {
      extraErrors.push(problem((error as Error).message))
    }
  }
  if (arbiterKeyFile !== undefined && !hasSecretPermissions(arbiterKeyFile)) {
    const message = `other users can read ${arbiterKeyFile}: chmod 600 it`
    extraWarnings.push({ setting: 'arbiterKeyFile', source: sources.arbiterKeyFile, message })
  }
  return {
    ...resolved,
    ...(file?.section !== undefined && { section: { path: file.path, value: file.section } }),
    config: { ...config, ...(sources.dir === 'default' && { dir: dirOf(call) }) },
    errors: [...errors, ...extraErrors],
    warnings: [...warnings, ...extraWarnings],
  }
}

/** Reports whether the file from which the join token was read now holds another valid one. */
export function hasNewJoinToken({ joinToken, joinTokenFile }: ConfigValues): boolean {
  if (joinTokenFile === undefined) return false
  try {
    return (parseKeyFile(readTextFile(joinTokenFile)) ?? joinToken) !== joinToken
  } catch {
    // The file is being replaced, or is invalid. A restart with it would fail.
    return false
  }
}

export function formatConfigProblem({ source, message }: ConfigProblem): string {
  return `${source}: ${message}`
}
