/** Commands that query records and manage the indexes of a space. */
import { setTimeout as sleep } from 'node:timers/promises'
import { countText, limits, shellQuote, valueText } from '@skein/core/base'
import { missingFieldText, parseWhereText } from '@skein/core/views'
import type { IndexStatus, Where } from '@skein/core'
import type { ResponseOf } from '@skein/core/plugin'
import { countOption, whereOption, type Call, type Command, type Options } from '../command.ts'
import { longRequestTimeoutMs } from '../http-client.ts'
import { programName } from '../program-name.ts'

const defaultRows = 100
const progressIntervalMs = 250
/** A scan of fewer entries is too quick to warrant a hint about indexes. */
const minScannedForHint = 10_000

const range = [{ name: 'SPACE' }, { name: 'PREFIX', optional: true }] as const
const indexArgs = [{ name: 'SPACE' }, { name: 'FIELD', repeatable: true }] as const
const indexPrefix: Options = { prefix: { placeholder: 'PREFIX', help: 'Only the records under this prefix.' } }

export const selectOption: Options = {
  select: { placeholder: 'FIELDS', repeatable: true, help: 'Only these fields, separated by commas.' },
}

const readOptions: Options = {
  after: { placeholder: 'VERSION', help: 'Wait until this node has that version.' },
  local: { help: "Answer from this node's state even if it is still fetching the space, or was evicted." },
}

export function whereOf(call: Call): Where {
  return parseWhereText(call.texts('where'))
}

/** Returns the comma-separated fields of an option, or undefined if it is not set. */
export function fieldsOption(call: Call, option: string): readonly string[] | undefined {
  return call.has(option) ? call.texts(option).flatMap((text) => text.split(',')) : undefined
}

export function warnOfMissingFields(call: Call, fields: readonly string[] = []): void {
  for (const field of fields) call.screen.warn(`warning: ${missingFieldText(field)}`)
}

export const queryCommands: readonly Command[] = [
  {
    name: 'query',
    summary: 'select, sort and page records by their fields',
    description:
      'Values are parsed as JSON if possible, otherwise as strings. Dots select nested fields. The last line says which index was used.',
    args: range,
    options: {
      ...whereOption,
      'order-by': { placeholder: 'FIELDS', repeatable: true, help: 'Sort by these fields instead of by key.' },
      desc: { help: 'Sort in descending order.' },
      ...selectOption,
      limit: { placeholder: 'N', help: `Print at most N records (${defaultRows}).` },
      cursor: { placeholder: 'CURSOR', help: 'Continue after an earlier query, which printed this cursor.' },
      ...readOptions,
    },
    examples: [
      'skein query tasks --where status=failed --order-by at --desc --limit 10',
      `skein query tasks t- --where 'priority>=2' --where '{"status":{"in":["todo","doing"]}}' --select status`,
    ],
    async run(call) {
      const result = await queryPages(call)
      warnOfMissingFields(call, result.missingFields)
      const rows = result.rows.map(({ key, value, isLarge, invalid }) => [
        key,
        (isLarge === true ? 'too large to show: use --select' : valueText(value)) +
          (invalid === undefined ? '' : `  (invalid: ${invalid})`),
      ])
      const more = result.cursor === undefined ? [] : [`more records follow: add --cursor ${result.cursor}`]
      return {
        data: result,
        text: { columns: ['key', 'value'], rows, none: 'no record matches' },
        note: [planText(call, result), ...more].join('\n'),
      }
    },
  },
  {
    name: 'count',
    summary: 'count the records that match',
    args: range,
    options: { ...whereOption, ...readOptions },
    examples: ['skein count tasks --where status=failed'],
    async run(call) {
      const result = await call.client().call('count', filterOf(call), { timeoutMs: longRequestTimeoutMs })
      warnOfMissingFields(call, result.missingFields)
      return { data: result, text: String(result.count), note: planText(call, result) }
    },
  },
  {
    name: 'indexes',
    acceptsListVerb: true,
    summary: 'list the indexes of a space, with the progress of their builds',
    args: [{ name: 'SPACE' }],
    examples: ['skein indexes tasks'],
    async run(call) {
      const [space = ''] = call.args
      const { indexes } = await call.client().call('indexes', { space })
      const rows = indexes.map((index) => [index.name, stateText(index)])
      return { data: indexes, text: { columns: ['index', 'state'], rows, none: `${space} has no indexes` } }
    },
  },
  {
    name: 'indexes create',
    summary: 'declare an index, and wait until this node has built it',
    description:
      'Name the fields that queries test for equality first, then those that they sort by or test with a range. Every node that holds the space builds the index in the background, and continues if this command is interrupted.',
    args: indexArgs,
    options: { ...indexPrefix, 'no-wait': { help: 'Return as soon as the index is declared.' } },
    examples: ['skein indexes create tasks status at', 'skein indexes create shop customer.id --prefix order/'],
    async run(call) {
      const index = indexOf(call)
      const { created } = await call.client().call('createIndex', index)
      for (;;) {
        const { indexes } = await call.client().call('indexes', { space: index.space })
        const status = indexes.find(
          ({ prefix, fields }) => prefix === index.prefix && JSON.stringify(fields) === JSON.stringify(index.fields),
        )
        const isOver = status?.state !== 'building' || call.has('no-wait') || call.stop.aborted
        if (isOver) call.screen.clearProgress()
        else call.screen.progress(`${status.name}: ${stateText(status)}`)
        if (status === undefined) return { data: { created }, text: 'the index was dropped meanwhile', ok: false }
        if (isOver) return { data: { created, ...status }, text: `${status.name}: ${stateText(status)}` }
        await sleep(progressIntervalMs)
      }
    },
  },
  {
    name: 'indexes drop',
    summary: 'remove an index from all nodes',
    args: indexArgs,
    options: indexPrefix,
    examples: ['skein indexes drop tasks status at'],
    async run(call) {
      const index = indexOf(call)
      const result = await call.client().call('dropIndex', index)
      const missing = `no such index: \`${programName} indexes ${shellQuote(index.space)}\` lists them`
      return { data: result, text: result.dropped ? 'dropped' : missing, ok: result.dropped }
    },
  },
]

function filterOf(call: Call) {
  const [space = '', prefix] = call.args
  return { space, prefix, where: whereOf(call), after: call.text('after'), local: call.has('local') }
}

function indexOf(call: Call) {
  const [space = '', ...fields] = call.args
  return { space, prefix: call.text('prefix') ?? '', fields: fields.flatMap((text) => text.split(',')) }
}

/** Fetches pages until there are as many rows as `--limit` asks for. */
async function queryPages(call: Call): Promise<ResponseOf<'query'>> {
  const maxRows = countOption(call, 'limit', defaultRows)
  const query = {
    ...filterOf(call),
    orderBy: fieldsOption(call, 'order-by'),
    order: call.has('desc') ? 'desc' : 'asc',
    select: fieldsOption(call, 'select'),
  }
  const rows: ResponseOf<'query'>['rows'][number][] = []
  let scanned = 0
  let missing: readonly string[] | undefined
  for (let cursor = call.text('cursor'); ;) {
    const limit = Math.min(maxRows - rows.length, limits.pageItems)
    const { missingFields = [], ...page } = await call
      .client()
      .call('query', { ...query, limit, cursor }, { timeoutMs: longRequestTimeoutMs })
    rows.push(...page.rows)
    scanned += page.scanned
    missing = missingFields.filter((field) => missing?.includes(field) !== false)
    ;({ cursor } = page)
    if (cursor === undefined || rows.length === maxRows)
      return { ...page, rows, scanned, ...(missing.length > 0 && { missingFields: missing }) }
  }
}

function planText(call: Call, { index, scanned, building }: Omit<ResponseOf<'count'>, 'count'>): string {
  const plan = `${index === null ? 'no index' : `index ${index}`}, ${countText(scanned, 'row')} examined`
  if (building !== undefined) return `${plan}; index ${building} is still being built`
  if (index !== null || scanned < minScannedForHint || !(call.has('where') || call.has('order-by'))) return plan
  return `${plan}; see \`${programName} indexes create --help\``
}

function stateText({ state, indexed = 0, total = 0 }: IndexStatus): string {
  return state === 'ready' ? state : `building, ${indexed} of at most ${total} entries`
}
