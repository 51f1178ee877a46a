/** Resolves and validates a node's settings from flags, the environment and files. */
import { resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { RegisteredRules, type CustomRule } from '../../../src/node/conflicts/custom-rules.ts'
import { flagOf, resolveConfig, settingNames } from '../config.ts'
import type { ConfigValues, ConfigProblem, ResolvedConfig, SettingName } from '../config.ts'
import type { Certificates } from '../certificates.ts'
import type { Call } from '../command.ts'
import { hasModeBits, hasSecretPermissions, readTextFile } from '../files.ts'
import { dirOf } from '../reach-node.ts'
import { configPath, readConfig } from '../settings.ts'

interface ResolvedSettings extends ResolvedConfig {
  readonly customRules: readonly CustomRule[]
  /** The configuration file, if it has an `agents` section for the controller. */
  readonly agentsFile?: string
}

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
  const { config, sources, mistakes, warnings } = resolved
  const ruleProblem = (what: string): ConfigProblem => ({ setting: 'customRules', source: sources.customRules, what })
  let customRules: readonly CustomRule[] = []
  const extraErrors: ConfigProblem[] = []
  const extraWarnings: ConfigProblem[] = []
  for (const file of config.customRules) {
    try {
      // Throws if two files define the same rule name and version.
      const all = [...customRules, ...(await importRules(file))]
      void new RegisteredRules(all)
      customRules = all
    } catch (error) {
      extraErrors.push(ruleProblem(`${file}: ${error instanceof Error ? error.message : String(error)}`))
    }
  }
  if (file?.agents !== undefined) {
    const { formerOptions, settingsIn } = await import('../../agents/keeper/settings.ts')
    try {
      const former = formerOptions(settingsIn(file.agents))
      extraWarnings.push(...former.map((what) => ({ setting: undefined, source: file.path, what })))
    } catch (error) {
      extraErrors.push({ setting: undefined, source: file.path, what: (error as Error).message })
    }
  }
  const writableRuleFiles = config.customRules.filter((file) => hasModeBits(0o022, file))
  for (const [setting, files] of certificateFiles(config)) {
    const { certificatesIn, outOfDate } = await import('../certificates.ts')
    const problem = (what: string): ConfigProblem => ({ setting, source: sources[setting], what })
    try {
      const warning = outOfDate(files.cert, certificatesIn(files))
      if (warning !== undefined) extraWarnings.push(problem(warning))
    } catch (error) {
      extraErrors.push(problem((error as Error).message))
    }
  }
  const { arbiterKeyFile } = config
  if (arbiterKeyFile !== undefined && !hasSecretPermissions(arbiterKeyFile)) {
    const what = `others on this host can read ${arbiterKeyFile}: chmod 600 it`
    extraWarnings.push({ setting: 'arbiterKeyFile', source: sources.arbiterKeyFile, what })
  }
  return {
    ...resolved,
    ...(file?.agents !== undefined && { agentsFile: file.path }),
    config: sources.dir === 'default' ? { ...config, dir: dirOf(call) } : config,
    customRules,
    mistakes: [...mistakes, ...extraErrors],
    warnings: [
      ...warnings,
      ...extraWarnings,
      ...writableRuleFiles.map((file) => ruleProblem(`others on this host can write ${file}, which runs as this node`)),
    ],
  }
}

/** The certificate files in use, each with the setting that error messages name. */
function certificateFiles({ tlsCert, tlsKey, tlsCa, httpCert, httpKey }: ConfigValues): [SettingName, Certificates][] {
  const all: [SettingName, Certificates][] = [
    [tlsCert === undefined ? 'tlsCa' : 'tlsCert', { cert: tlsCert, key: tlsKey, ca: tlsCa }],
    ['httpCert', { cert: httpCert, key: httpKey }],
  ]
  return all.filter(([, { cert, ca }]) => (cert ?? ca) !== undefined)
}

/** Imports the custom rules of a module, which executes its code. */
async function importRules(file: string): Promise<readonly CustomRule[]> {
  const { customRules } = (await import(pathToFileURL(resolve(file)).href)) as { readonly customRules?: unknown }
  if (!Array.isArray(customRules)) throw new TypeError('it exports no array named customRules')
  return customRules as readonly CustomRule[]
}

export function formatConfigProblem({ source, what }: ConfigProblem): string {
  return `${source}: ${what}`
}
