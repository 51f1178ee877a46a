/** Shows and declares the rules of a space, which define what raises a conflict. */
import { countText } from '@skein/core/common'
import type { ArgumentsOf } from '@skein/core/plugin'
import { ifFound } from '../http-client.ts'
import { UsageError, parseIntegerArgument, rejectWithout, type Command } from '../command.ts'
import { inputText } from '../read-files.ts'

export const rulesCommand: Command = {
  name: 'spaces rules',
  summary: 'show the rules of a space, or declare them from FILE',
  description:
    'FILE contains a JSON array of rules, `[{"rule": "effect", "prefix": "refund-", "receipt": "receipt"}]`, or `{"version", "rules", "approvers", "due", "policies"}` as printed by --json; `-` reads standard input. The highest version wins on all nodes. The default version is the current one plus 1.',
  args: [{ name: 'SPACE' }, { name: 'FILE', optional: true }],
  options: { version: { placeholder: 'N', help: 'The version of these rules.' } },
  examples: ['skein spaces rules orders', 'skein spaces rules orders rules.json --version 2'],
  async run(call) {
    const [space = '', file] = call.args
    const fetchRules = async () => (await call.client().call('space', { space })).rules
    if (file !== undefined) {
      const { version, ...rest } = parseDeclaration(await inputText(file), file)
      const versionOption = call.text('version')
      const requestedVersion = versionOption === undefined ? version : parseIntegerArgument(versionOption, '--version')
      const before = requestedVersion === undefined ? await ifFound(fetchRules()) : undefined
      const response = await call
        .client()
        .call('declare', { ...rest, space, version: requestedVersion ?? (before?.version ?? 0) + 1 })
      const text = `${countText(response.rules.rules.length, 'rule')} of version ${response.rules.version} in ${space}`
      return { data: response.rules, text }
    }
    rejectWithout(call, 'version', 'FILE')
    const rules = await fetchRules()
    const rows = rules.rules.map(({ rule, name, prefix, severity, safe, decides, ...settings }) => [
      name ?? rule,
      rule,
      prefix ?? '',
      severity ?? '',
      safe ?? '',
      decides ?? '',
      JSON.stringify(settings),
    ])
    const columns = ['name', 'rule', 'prefix', 'severity', 'safe', 'decides', 'settings']
    const unknown = rules.notEvaluated.join(', ')
    return {
      data: rules,
      text: { columns, rows, none: 'no rules' },
      ...(unknown !== '' && { note: `this version of Skein cannot evaluate these rules: ${unknown}` }),
    }
  },
}

/** The contents of a rules file. The node validates them. */
type RuleDeclaration = Omit<ArgumentsOf<'declare'>, 'space'>

function parseDeclaration(text: string, file: string): RuleDeclaration {
  let value: unknown
  try {
    value = JSON.parse(text)
  } catch (error) {
    throw new UsageError(`${file} is not JSON: ${(error as Error).message}`)
  }
  if (Array.isArray(value)) return { rules: value }
  if (typeof value === 'object' && value !== null && 'rules' in value) {
    // The file may be the output of `skein spaces rules --json`. Drop that output's `notEvaluated` field (the rules
    // that this version cannot run), because the field is not part of a declaration.
    const { notEvaluated: _others, ...rest } = value as RuleDeclaration & { readonly notEvaluated?: unknown }
    return rest
  }
  throw new UsageError(`${file} must contain an array of rules or {"version", "rules", ...}`)
}
