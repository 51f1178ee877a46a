/** Runs the scripts in `histories/`, and compares their output with what they state. README.md lists the commands. */
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { begin, type History, type Site } from '../../test/support/conflicts/conflicts.test-kit.ts'
import { typeOf } from '../crdt/types/all-types.ts'
import { record } from '../crdt/types/record.ts'
import type { Conflict, ConflictSide, DisputedValue } from './resolve/evidence.ts'
import type { DisputedNumber } from './resolve/logged-evidence.ts'
import type { RuleDeclaration } from './rule-set.ts'

const agents = ['ann', 'bob', 'cyd']
const key = 'card'
const folder = join(import.meta.dirname, 'histories')

function describeValue({ path, value, agent, original }: DisputedValue): string {
  const text = `${(path as string[]).join('.')}=${JSON.stringify(value)}`
  return original === undefined ? text : `${text} (written later by ${agent})`
}

function describeSide({ name, values, won, discards }: ConflictSide): string {
  const parts = values.map(describeValue)
  if (won !== undefined) parts.push(won.did)
  if (discards !== undefined) parts.push(`a pick would discard ${discards.map(describeValue).join(', ')}`)
  return `  side ${name}${parts.length === 0 ? '' : `: ${parts.join('; ')}`}`
}

function describeNumber({ field, start, changes, combined, refusal }: DisputedNumber): string {
  if (refusal !== undefined) return `  ${field} cannot be combined: ${refusal}`
  const deeds = changes.map(({ agent, by }) => `${agent} ${by < 0 ? '' : '+'}${by}`)
  return `  ${field} was ${start ?? 'absent'}: ${[...deeds, `combined ${combined}`].join(', ')}`
}

function describeConflict({ state, reasons, summary, sides, numbers = [], decisions }: Conflict): string[] {
  if (state === 'closed') return decisions.slice(-1).map(({ agent, reason }) => `closed by ${agent}: ${reason}`)
  return [
    `open (${reasons.map(({ rule }) => rule).join(', ')}): ${summary}`,
    ...sides.map(describeSide),
    ...numbers.map(describeNumber),
  ]
}

function describeSite(site: Site): string[] {
  const conflicts = site.all().flatMap(describeConflict)
  const entry = site.space.entry(key).exists ? `reads ${JSON.stringify(site.read(key, record))}` : 'does not exist'
  return [`${key} ${entry}`, ...(conflicts.length === 0 ? ['no conflict'] : conflicts)]
}

function siteOf(history: History, agent: string): Site {
  const site = history.sites[agents.indexOf(agent)]
  if (site === undefined) throw new Error(`the agent must be one of ${agents.join(', ')}, not ${agent}`)
  return site
}

/** Runs one command, and returns the lines of its output. */
function run(history: History, line: string): string[] {
  if (line === 'heal') {
    history.heal()
    history.agreed()
    const [first = [], ...others] = history.sites.map(describeSite)
    expect(others).toEqual([first, first])
    return first
  }
  const [agent = '', command, ...words] = line.split(' ')
  const argument = words.join(' ')
  const site = siteOf(history, agent)
  const fields = (): Record<string, string> => JSON.parse(argument) as Record<string, string>
  const written = (isAccepted: boolean): string[] => (isAccepted ? [] : [`rejected: ${site.rejection?.code}`])
  const decide = (choice: Parameters<Site['resolve']>[1]): string[] => {
    site.resolve(site.only().id, choice, [command, ...words].join(' '), agent)
    return describeSite(site)
  }
  switch (command) {
    case 'set':
      return written(site.write(key, record, 'set', { fields: fields() }, agent))
    case 'update':
      return written(site.writeBasedOn([key], key, fields(), agent))
    case 'unset':
      return written(site.write(key, record, 'unset', { paths: words }, agent))
    case 'delete':
      return written(site.change(agent, (change) => change.delete(site.space.entry(key), typeOf)))
    case 'declare':
      site.declare([JSON.parse(argument) as RuleDeclaration])
      return []
    case 'pull':
      site.pullAll(siteOf(history, argument))
      return describeSite(site)
    case 'pick':
      return decide({ kind: 'pick', side: argument })
    case 'correct':
      return decide({ kind: 'write', entries: { [key]: fields() } })
    case 'combine':
      return decide({ kind: 'combine', fields: words })
    case 'keep-both':
      return decide({ kind: 'keep-both' })
    default:
      throw new Error(`unknown command: ${line}`)
  }
}

/** Returns one history with the actual output in place of the expected one. */
function play(script: string): string {
  const [history] = begin()
  const withOutput = (line: string): string[] => {
    if (line.startsWith('  ')) return []
    if (line === '' || /^[#=]/.test(line)) return [line]
    return [line, ...run(history, line).map((output) => `  ${output}`)]
  }
  return script.split('\n').flatMap(withOutput).join('\n')
}

test.each(readdirSync(folder))('[M6] [M16] [M17] [M51] [M57] [M91] %s has the output that it states', async (name) => {
  const file = join(folder, name)
  const histories = readFileSync(file, 'utf8').split(/^(?===)/m)
  await expect(histories.map(play).join('')).toMatchFileSnapshot(file)
})
