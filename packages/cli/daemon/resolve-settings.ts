/** Resolves and validates a node's settings from flags, the environment and files. */
import { flagOf, resolveConfig, settingNames } from '../config.ts'
import type { ConfigValues, ConfigProblem, ResolvedConfig, SettingName } from '../config.ts'
import type { Certificates } from '../certificates.ts'
import type { Call } from '../command.ts'
import { hasSecretPermissions, readTextFile } from '../read-files.ts'
import { dirOf } from '@skein/client/discovery'
import { configPath, readConfig } from '../config-flags.ts'

interface ResolvedSettings extends ResolvedConfig {
  /** The configuration file, if it has an `agents` section for the controller. */
  readonly agentsFile?: string
}

/** The settings that connect a node to peers. */
const peerSettings = ['listen', 'advertise', 'join', 'libp2pListen'] as const

export async function resolveSettings(call: Call): Promise<ResolvedSettings> {
  const path = configPath(call)
  const file = path === undefined ? undefined : { path, ...(await readConfig(path)) }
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
  let isSandboxed = true
  if (file?.agents !== undefined) {
    const { parseAgentsSettings } = await import('@skein/agents/settings')
    try {
      isSandboxed = parseAgentsSettings(file.agents).sandbox !== 'none'
    } catch (error) {
      extraErrors.push({ setting: undefined, source: file.path, message: (error as Error).message })
    }
  }
  for (const [setting, files] of certificateFiles(config)) {
    const { readCertificates, validityWarning } = await import('../certificates.ts')
    const problem = (message: string): ConfigProblem => ({ setting, source: sources[setting], message })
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
      void new ProvisionedTokens(tokenFile)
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
  // Without a fleet key, any process of this host can join as a member, and that includes the controller's agents.
  // Dialing is no safer than listening: an agent can join the seed, or take over its port.
  const isKeylessController = file?.agents !== undefined && (config.fleetKey ?? config.fleetKeyFile) === undefined
  const peerSetting = peerSettings.find((name) => sources[name] !== 'default' && [config[name] ?? []].flat().length > 0)
  if (isKeylessController && peerSetting !== undefined) {
    const problem = { setting: peerSetting, source: sources[peerSetting] }
    const risk = 'without a fleet key, an agent that can run commands can join as a member'
    const remedy = 'Create a key with `skein key new` and pass it as --fleet-key-file, or remove this setting'
    const problems = isSandboxed ? extraErrors : extraWarnings
    problems.push({ ...problem, message: `${risk}. ${remedy}` })
  }
  if (file?.agents !== undefined && config.httpAuth === 'none') {
    const message = "without tokens, the controller's agents have all permissions on the HTTP port"
    extraWarnings.push({ setting: 'httpAuth', source: sources.httpAuth, message })
  }
  return {
    ...resolved,
    ...(file?.agents !== undefined && { agentsFile: file.path }),
    config: {
      ...config,
      ...(sources.dir === 'default' && { dir: dirOf(call) }),
      ...(isKeylessController && peerSetting === undefined && { listen: undefined }),
    },
    errors: [...errors, ...extraErrors],
    warnings: [...warnings, ...extraWarnings],
  }
}

/**
 * Returns the configured sets of certificate files. Each set is paired with the name of the setting under which its
 * problems are reported.
 */
function certificateFiles({ tlsCert, tlsKey, tlsCa, httpCert, httpKey }: ConfigValues): [SettingName, Certificates][] {
  const all: [SettingName, Certificates][] = [
    [tlsCert === undefined ? 'tlsCa' : 'tlsCert', { cert: tlsCert, key: tlsKey, ca: tlsCa }],
    ['httpCert', { cert: httpCert, key: httpKey }],
  ]
  return all.filter(([, { cert, ca }]) => (cert ?? ca) !== undefined)
}

export function formatConfigProblem({ source, message }: ConfigProblem): string {
  return `${source}: ${message}`
}
