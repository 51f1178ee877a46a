/** Summarizes a detector's finding by quoting both sides, so that a reader can judge it without opening the conflict. */
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { valueText } from '../../base/text/format.ts'
import { dotName } from '../../crdt/dot-codec.ts'
import { text } from '../../crdt/types/text/text.ts'
import { byTime, keysOf, type CitedValue, type Reason } from '../rules/finding.ts'
import { isBetweenFacts } from '../rules/meaning.ts'

/** Two quotes must fit into one line of a notification. */
const maxQuoteLength = 160

/** Returns undefined for edits of a text, which only a copy of the document can turn into passages. */
export function alarmText(reason: Reason): string | undefined {
  const cited = reason.cited.toSorted(byTime)
  if (cited.length === 0 || cited.some(({ type }) => type === text.id)) return undefined
  const sides = Map.groupBy(cited, isBetweenFacts(reason) ? ({ key }) => key : dotName)
  const statements = Array.from(sides.values(), (values) => `${values.at(-1)?.agent} wrote ${quote(values)}`)
  return `${sharedPath(keysOf([reason]))} may have a contradiction: ${statements.join(', but ')}`
}

function quote(values: readonly CitedValue[]): string {
  const parts = values.flatMap(({ value }) => (value === undefined ? [] : valueText(tryDecodeValue(value))))
  if (parts.length === 0) return 'a long value'
  const line = parts.join(', ').replaceAll(/[\s\p{Cc}]+/gu, ' ')
  return line.length > maxQuoteLength ? `"${line.slice(0, maxQuoteLength).toWellFormed()}…"` : `"${line}"`
}

/** Returns the leading segments that two keys share, which for facts name their subject. */
function sharedPath([key = '', otherKey = key]: readonly string[]): string {
  const [segments, others] = [key.split('/'), otherKey.split('/')]
  const end = segments.findIndex((segment, at) => segment !== others[at])
  return end <= 0 ? key : segments.slice(0, end).join('/').replace(/\/$/, '')
}
