/** Shows and declares the rules of a space, which define what raises a conflict. */
import { countText, oneLine } from '@skein/core/base'
import type { LastWriteWins, RuleImpact } from '@skein/core'
import type { ArgumentsOf } from '@skein/core/plugin'
import { ifFound, longRequestTimeoutMs } from '../http-client.ts'
import { UsageError, integerOption, rejectWithout, type Call, type Command, type CommandResult } from '../command.ts'
import { inputText } from '../read-files.ts'

export const rulesCommand: Command = {
  name: 'spaces rules',
  summary: 'show the rules of a space, or declare them from FILE',
  description:
    'FILE contains a JSON array of rules, `[{"rule": "effect", "prefix": "refund-", "receipt": "receipt"}]`, or `{"version", "rules", "disable", "lastWriteWins", "approvers", "due", "policies"}` as printed by --json; `-` reads standard input. The highest version wins on all nodes. The default version is the current one plus 1. The command first counts the existing entries that each rule would flag or hold, and needs --yes if any would be held.',
  args: [{ name: 'SPACE' }, { name: 'FILE', optional: true }],
  options: {
    version: { placeholder: 'N', help: 'The version of these rules.' },
    'dry-run': { help: 'Only count the entries that the rules would flag or hold.' },
    yes: { help: 'Declare the rules even if they hold existing entries.' },
  },
  examples: [
    'skein spaces rules orders',
    'skein spaces rules orders rules.json --dry-run',
    'skein spaces rules orders rules.json --version 2',
  ],
  async run(call) {
    const [space = '', file] = call.args
    if (file !== undefined) return declare(call, space, file)
    for (const option of ['version', 'dry-run', 'yes']) rejectWithout(call, option, 'FILE')
    const { rules } = await call.client().call('space', { space })
    const rows = rules.rules.map(({ rule, name, prefix, severity, hold, needsPerson, ...settings }) => [
      name ?? rule,
      rule,
      prefix ?? '',
      severity ?? '',
      String(hold ?? ''),
      String(needsPerson ?? ''),
      JSON.stringify(settings),
    ])
    const columns = ['name', 'rule', 'prefix', 'severity', 'hold', 'needs person', 'settings']
    const { notEvaluated, disable = [], lastWriteWins = [], addedLastWriteWins = [] } = rules
    const notes = [
      ['disabled default rules', disable],
      ['the last write wins in', [...lastWriteWins, ...addedLastWriteWins].map(describeLastWriteWins)],
      ['this version of Skein cannot evaluate these rules', notEvaluated],
    ] as const
    const note = notes.flatMap(([label, names]) => (names.length === 0 ? [] : oneLine(`${label}: ${names.join(', ')}`)))
    return {
      data: rules,
      text: { columns, rows, none: 'no declared rules' },
      ...(note.length > 0 && { note: note.join('\n') }),
    }
  },
}

export const lastWriteWinsCommand: Command = {
  name: 'spaces last-write-wins',
  summary: 'declare values in which concurrent writes are no conflict',
  description:
    'For heartbeats, timestamps and caches. FIELD is a field of any record; name a register with --key. The open conflicts of these values end, and the newest value stays. The rules of the space and their version are not changed.',
  args: [{ name: 'SPACE' }, { name: 'FIELD', optional: true, repeatable: true }],
  options: {
    key: { placeholder: 'KEY', repeatable: true, help: 'A whole entry.' },
    prefix: { placeholder: 'PREFIX', repeatable: true, help: 'All entries whose keys start with PREFIX.' },
    remove: { help: 'Withdraw these declarations.' },
  },
  examples: [
    'skein spaces last-write-wins orders updatedAt',
    'skein spaces last-write-wins orders --key leader --prefix cache/',
  ],
  async run(call) {
    const [space = '', ...fields] = call.args
    const values = [
      ...fields,
      ...call.texts('key').map((key) => ({ key })),
      ...call.texts('prefix').map((prefix) => ({ prefix })),
    ]
    if (values.length === 0) throw new UsageError('name a FIELD, --key or --prefix')
    const change = call.has('remove') ? { remove: values } : { add: values }
    const data = await call.client().call('lastWriteWins', { space, ...change })
    const names = data.lastWriteWins.map(describeLastWriteWins).join(', ')
    return { data, text: oneLine(`in ${space}, the last write wins in ${names || 'no value'}`) }
  },
}

function describeLastWriteWins(value: LastWriteWins): string {
  if (typeof value === 'string') return `field ${value}`
  return value.key !== undefined ? `key ${value.key}` : `prefix ${value.prefix || '""'}`
}

async function declare(call: Call, space: string, file: string): Promise<CommandResult> {
  const { version: inFile, ...declaration } = parseDeclaration(await inputText(file), file)
  const client = call.client()
  const send = (args: { readonly version?: number; readonly dryRun?: true }) =>
    client.call('declare', { ...declaration, space, ...args }, { timeoutMs: longRequestTimeoutMs })
  const requestedVersion = integerOption(call, 'version') ?? inFile
  // A space that does not exist yet has no entries to flag.
  const { impact = [], rules: before } = (await ifFound(send({ dryRun: true }))) ?? {}
  const lines = impact.filter(({ flagged }) => flagged > 0).map(impactText)
  if (call.has('dry-run'))
    return { data: { impact }, text: lines.length === 0 ? 'no existing entry would be flagged' : lines.join('\n') }
  if (!call.has('yes') && impact.some(({ held }) => held > 0)) {
    const warning = '--yes would declare the rules. A held entry rejects writes until its conflict is decided.'
    return { data: { impact }, text: [...lines, warning].join('\n'), ok: false }
  }
  const { rules } = await send({ version: requestedVersion ?? (before?.version ?? 0) + 1 })
  const declared = `${countText(rules.rules.length, 'rule')} of version ${rules.version} in ${space}`
  return { data: rules, text: [...lines, declared].join('\n') }
}

function impactText({ rule, flagged, held }: RuleImpact): string {
  return `rule ${rule} flags ${countText(flagged, 'entry', 'entries')}${held === 0 ? '' : `, and holds ${held}`}`
}

/** The contents of a rules file. The node validates them. */
type RuleDeclaration = Omit<ArgumentsOf<'declare'>, 'space' | 'dryRun'>

function parseDeclaration(text: string, file: string): RuleDeclaration {
  let value: unknown
  try {
    value = JSON.parse(text)
  } catch (error) {
    throw new UsageError(`${file} is not JSON: ${(error as Error).message}`)
  }
  if (Array.isArray(value)) return { rules: value }
  if (typeof value === 'object' && value !== null && 'rules' in value) {
    // The file may be the output of `skein spaces rules --json`. Drop the fields of that output that are not part of a
    // declaration.
    const {
      notEvaluated: _others,
      addedLastWriteWins: _added,
      ...rest
    } = value as RuleDeclaration & { readonly notEvaluated?: unknown; readonly addedLastWriteWins?: unknown }
    return rest
  }
  throw new UsageError(`${file} must contain an array of rules or {"version", "rules", ...}`)
}
