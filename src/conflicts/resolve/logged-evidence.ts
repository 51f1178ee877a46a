/** The part of a conflict that comes from this node's log: where the sides started, and what they did to numbers. */
import { none } from '../../base/collections/short-lists.ts'
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { limits } from '../../base/limits.ts'
import {
  integer,
  jsonValue,
  listOf,
  number,
  object,
  string,
  type Serializable,
  type ValueOf,
} from '../../base/schema.ts'
import { valueOfPath } from '../../crdt/type-helpers/cell-helpers.ts'
import { nodeOf } from '../../crdt/version-vector.ts'
import { winsKey, winsType } from '../../crdt/wins.ts'
import type { DerivedConflict } from '../record/derived-conflict.ts'
import { collided } from '../rules/finding.ts'
import { race } from '../rules/race.ts'
import type { SpaceView } from '../rules/space-view.ts'
import type { NumberRules } from './additions.ts'
import { EntryLog, startOfDispute } from './ancestry.ts'
import { maxTracedBytes, RacedNumbers, type Undecided } from './combine.ts'
import { winsLeftByPick } from './losing-transactions.ts'
import { combineRefusals, sumOfChanges, type CountedChange } from './number-history.ts'

const numberChange = object({
  agent: string,
  'side?': { ...string, description: 'The name of its side, if the agent is one.' },
  by: { ...number, description: 'The sum of its changes since the sides parted.' },
  writes: integer,
})

export const disputedNumber = object({
  field: { ...string, description: 'Its name for `combine`.' },
  'value?': { ...number, description: 'What a read shows now.' },
  'start?': {
    ...number,
    description:
      'Where the sides started. If they each created it, the `opening` of its policy. Without one it is omitted, and counts as 0.',
  },
  changes: { ...listOf(numberChange), description: 'What each agent did to it. Empty without `combined`.' },
  'combined?': {
    ...number,
    description:
      'What `combine` would write now. Omitted after hundreds of changes in a listing, and otherwise after thousands.',
  },
  'refusal?': { ...string, description: 'Why this node cannot combine it.' },
})

export interface DisputedNumber extends Serializable<ValueOf<typeof disputedNumber>> {}

export const startingValue = object({
  path: { ...jsonValue, description: 'As in the values of the sides.' },
  'value?': { ...jsonValue, description: 'Omitted if the field did not exist.' },
})

export interface StartingValue extends Serializable<ValueOf<typeof startingValue>> {}

export interface LoggedEvidence {
  readonly numbers?: DisputedNumber[]
  readonly undecided?: readonly Undecided[]
  readonly policyRefusal?: string
  readonly started?: StartingValue[]
}

interface LoggedEvidenceOptions {
  readonly nowMs: number
  readonly hasDetails: boolean
  /** Returns why no `combine` policy ends the conflict. */
  readonly explainPolicy: (numbers: RacedNumbers) => string | undefined
}

export function evidenceFromLog(
  space: SpaceView,
  conflict: DerivedConflict,
  rules: NumberRules,
  { nowMs, hasDetails, explainPolicy }: LoggedEvidenceOptions,
): LoggedEvidence {
  const [kind, key] = conflict.subject
  if (conflict.state === 'closed' || kind !== 'entry') return {}
  const isRace = conflict.reasons.some(({ rule }) => rule.kind === race)
  // A decision may have ended the race, and left a number in dispute.
  const mayHaveRaced = isRace || (conflict.record.exists && !space.entry(winsKey(key)).cells(winsType.id).empty)
  const maxBytes = maxTracedBytes[hasDetails ? 'details' : 'listing']
  const raced = mayHaveRaced ? new RacedNumbers(space, conflict, rules, maxBytes) : undefined
  // A number that has been picked needs no combining.
  const showsRefusals = isRace && winsLeftByPick(conflict).length === 0
  const numbers = (raced === undefined ? none : describeNumbers(raced, conflict, nowMs)).filter(
    ({ refusal }) => showsRefusals || refusal === undefined,
  )
  const policyRefusal = raced && explainPolicy(raced)
  const undecided = numbers.length > 0 || policyRefusal !== undefined ? raced?.undecided : undefined
  const started = hasDetails ? describeStarts(raced?.log ?? new EntryLog(space, key, maxBytes), conflict, nowMs) : none
  return {
    ...(numbers.length > 0 && { numbers }),
    ...(undecided !== undefined && { undecided: undecided.slice(0, limits.conflictWrites) }),
    ...(policyRefusal !== undefined && { policyRefusal }),
    ...(started.length > 0 && { started }),
  }
}

function describeNumbers(raced: RacedNumbers, conflict: DerivedConflict, nowMs: number): DisputedNumber[] {
  const withRivalsFirst = raced.all.toSorted((a, b) => Math.sign(b.rivals.length) - Math.sign(a.rivals.length))
  return withRivalsFirst.slice(0, limits.conflictWrites).flatMap((each): DisputedNumber[] => {
    const { name: field, value, rivals } = each
    const shown = { field, ...(value !== undefined && { value }), changes: none }
    const history = raced.trace(each, nowMs)
    if (history === combineRefusals.tooLong) return [shown]
    if (typeof history === 'string') return [{ ...shown, refusal: history }]
    if (rivals.length === 0) return none
    const { start, changes, combined } = history
    return [{ ...shown, ...(start !== undefined && { start }), changes: sumByAgent(changes, conflict), combined }]
  })
}

/** An agent that wrote on two nodes is listed twice, as it is among the sides. */
function sumByAgent(changes: readonly CountedChange[], { sides }: DerivedConflict): DisputedNumber['changes'] {
  const byWriter = Map.groupBy(changes, ({ agent, dot }) => `${agent} ${nodeOf(dot.origin)}`)
  return Array.from(byWriter)
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .slice(0, limits.conflictWrites)
    .map(([, own]) => {
      const { agent, dot } = own[0] as CountedChange
      const side = sides.find(({ values, wins }) =>
        [...values.map(collided), ...wins].some(
          (value) => value.agent === agent && nodeOf(value.origin) === nodeOf(dot.origin),
        ),
      )
      return { agent, ...(side && { side: side.name }), by: sumOfChanges(own), writes: own.length }
    })
}

function describeStarts(log: EntryLog, { disputes }: DerivedConflict, nowMs: number): StartingValue[] {
  return disputes.slice(0, limits.conflictWrites).flatMap((dispute) =>
    startOfDispute(log, dispute, nowMs).flatMap(({ value: bytes }): StartingValue[] => {
      const path = valueOfPath(dispute.path) ?? null
      if (bytes === undefined) return [{ path }]
      const value = bytes.length > limits.conflictValueBytes ? undefined : tryDecodeValue(bytes)
      return value === undefined ? none : [{ path, value }]
    }),
  )
}
