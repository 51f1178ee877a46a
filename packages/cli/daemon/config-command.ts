/** Shows the settings with which a node would start, and any errors in them. */
import { settingNames, showSetting, type ResolvedConfig } from '../config.ts'
import type { Call, Cell, Command, CommandResult } from '../command.ts'
import { settingOptions } from '../config-flags.ts'
import { formatConfigProblem, resolveSettings } from './resolve-settings.ts'

export const configCheckCommand: Command = {
  name: 'config check',
  summary: 'print every setting with its source, and all errors',
  description: 'Takes the options of `up`, but starts no node. Exits with 1 if `up` would not start.',
  options: settingOptions,
  examples: ['skein config check', 'skein config check --config skein.json --retention-ms 2d'],
  local: true,
  run: async (call) => settingsReport(call, await resolveSettings(call)),
}

export function settingsReport(call: Call, { config, sources, errors, warnings }: ResolvedConfig): CommandResult {
  const values = settingNames.map((name) => ({ name, value: showSetting(name, config), source: sources[name] }))
  const { screen } = call
  const rows = values.map(({ name, value, source }): Cell[] => [
    name,
    value,
    source === 'default' ? { text: source, tone: 'dim' } : source,
  ])
  const problems = [
    ...errors.map((error) => screen.paint('bad', `error    ${formatConfigProblem(error)}`)),
    ...warnings.map((warning) => screen.paint('warning', `warning  ${formatConfigProblem(warning)}`)),
  ]
  return {
    data: { settings: values, errors, warnings },
    text: { columns: ['setting', 'value', 'from'], rows, none: '' },
    note: problems.join('\n'),
    ok: errors.length === 0,
  }
}
