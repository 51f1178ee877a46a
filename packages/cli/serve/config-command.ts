/** Shows the settings with which a node would start, and any errors in them. */
import { settingNames, showSetting } from '../config.ts'
import type { Cell, Command } from '../command.ts'
import { settingOptions } from '../settings.ts'
import { formatConfigProblem, resolveSettings } from './resolve-settings.ts'

export const configCheckCommand: Command = {
  name: 'config check',
  says: 'print every setting with its source, and every mistake',
  more: 'Takes the options of `up`, and starts no node. It loads modules named in `customRules`. Exits with 1 if `up` would not start.',
  options: settingOptions,
  examples: ['skein config check', 'skein config check --config skein.json --keep-ms 2d'],
  local: true,
  async run(call) {
    const { config, sources, mistakes, warnings } = await resolveSettings(call)
    const values = settingNames.map((name) => ({ name, value: showSetting(name, config), source: sources[name] }))
    const { screen } = call
    const rows = values.map(({ name, value, source }): Cell[] => [
      name,
      value,
      source === 'default' ? { text: source, tone: 'dim' } : source,
    ])
    const problems = [
      ...mistakes.map((mistake) => screen.paint('bad', `error    ${formatConfigProblem(mistake)}`)),
      ...warnings.map((warning) => screen.paint('doubtful', `warning  ${formatConfigProblem(warning)}`)),
    ]
    return {
      data: { settings: values, mistakes, warnings },
      text: { columns: ['setting', 'value', 'from'], rows, none: '' },
      note: problems.join('\n'),
      yes: mistakes.length === 0,
    }
  },
}
