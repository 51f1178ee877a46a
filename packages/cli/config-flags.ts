/** Exposes a node's settings as command-line flags, and reads its configuration file. */
import { existsSync } from 'node:fs'
import { flagOf, settingNames, settings, type Setting, type SettingName } from './config.ts'
import { UsageError, type Call, type Option, type Options } from './command.ts'
import { readTextFile } from './read-files.ts'

export const settingOptions: Options = {
  config: { placeholder: 'FILE', help: 'Read settings from this file (SKEIN_CONFIG; skein.yaml, if it exists).' },
  ...Object.fromEntries(settingNames.flatMap((name) => optionOf(name))),
}

function optionOf(name: SettingName): [string, Option][] {
  const flag = flagOf(name)
  if (flag === undefined) return []
  const { reader, fallback, help }: Setting<unknown> = settings[name]
  const defaultSuffix = typeof fallback === 'string' && fallback !== '' ? ` (${fallback})` : ''
  return [
    [
      flag,
      {
        placeholder: reader.placeholder,
        help: `${help.replace(/\.$/, '')}${defaultSuffix}.`,
        ...(reader.repeatable === true && { repeatable: true }),
      },
    ],
  ]
}

const defaultConfigFile = 'skein.yaml'

/** Returns the path of the configuration file, if there is one. */
export function configPath(call: Call): string | undefined {
  const path = call.text('config') ?? (call.environment['SKEIN_CONFIG'] || undefined)
  return path ?? (existsSync(defaultConfigFile) ? defaultConfigFile : undefined)
}

/**
 * Reads the configuration file, and returns the node's settings as JSON text. The key `sectionName` of a YAML file is not
 * a setting: its value is returned separately.
 */
export async function readConfig(
  path: string,
  sectionName?: string,
): Promise<{ readonly text: string; readonly section?: unknown }> {
  const text = readTextFile(path)
  if (!/\.ya?ml$/.test(path)) return { text }
  const { parse } = await import('yaml')
  let document: unknown
  try {
    document = parse(text)
  } catch (error) {
    throw new UsageError(`${path}: ${(error as Error).message}`)
  }
  if (sectionName === undefined || typeof document !== 'object' || document === null || !(sectionName in document))
    return { text: JSON.stringify(document) }
  const { [sectionName]: section, ...settings } = document as Record<string, unknown>
  return { text: JSON.stringify(settings), section }
}
