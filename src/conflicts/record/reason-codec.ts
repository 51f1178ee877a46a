/** Encodes the reasons of a conflict for its record. A faulty peer may write anything, so the parser accepts any value. */
import { none } from '../../base/collections/short-lists.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { binaryString, fromBinaryString, utf8Length } from '../../base/encoding/bytes.ts'
import { asFields, asList, isNonNegativeInteger, type Value } from '../../base/encoding/value.ts'
import { limits } from '../../base/limits.ts'
import { isUserKey, keysOf, withoutValue, type Reason, type CitedValue } from '../rules/finding.ts'
import { dotOf, parseDots } from '../../crdt/dot-codec.ts'
import { builtInKinds, ruleKinds } from '../rules/all-rules.ts'
import { plainRule, severities, type ConflictRule } from '../rules/rule-interface.ts'
import { encodeHandling, parseHandling } from '../rules/stored-handling.ts'

/** Bytes of keys, paths and values that one cell of a record holds: half of `limits.valueBytes`. */
const maxEvidenceBytes = 131_072
/** Upper bound on the encoded size of a cited value, apart from its key, path and content. */
const citedOverheadBytes = 400
/** How many of the entries involved are stored by key. Each cited value also has its own key. */
export const maxFurtherKeys = 16
/** Origins that the version of a premise records. It only serves to show what was read. */
const maxPremiseOrigins = 16
/** The hidden values of a field, and the visible one. */
const maxCited = limits.conflictWrites + 1

/** Encodes as much of the evidence as fits into one cell, which is at least one value. */
export function reasonsValue(reasons: readonly Reason[], maxValueBytes: number = limits.conflictValueBytes): Value {
  let leftBytes = maxEvidenceBytes
  const fits = (sizeBytes: number): boolean => (leftBytes -= sizeBytes) >= 0
  const encode = (citedValue: CitedValue): Value[] => {
    const isLong = (citedValue.value?.length ?? 0) > Math.min(maxValueBytes, leftBytes / 2)
    const { origin, seq, time, agent, key, type, path, value, omittedBytes } = isLong
      ? withoutValue(citedValue)
      : citedValue
    if (!fits(citedOverheadBytes + utf8Length(key) + path.length + (value?.length ?? 0))) return []
    const { isLater } = citedValue
    const [original] = citedValue.original === undefined ? none : encode(citedValue.original)
    const more = {
      ...(isLater && { isLater }),
      ...(original && { original }),
    }
    const items = [origin, seq, time, agent, key, type, fromBinaryString(path), value ?? omittedBytes]
    return [Object.keys(more).length === 0 ? items : [...items, more]]
  }
  return reasons.slice(0, limits.conflictWrites).flatMap((reason): Value[] => {
    const { rule, detail, mark, dispute, premise, heldKeys, isKept } = reason
    const keys = keysOf([reason]).slice(0, maxFurtherKeys)
    const read = premise && [premise.key, Array.from(premise.read).slice(0, maxPremiseOrigins)]
    const sizeBytes = utf8Length(keys.join('') + (detail ?? '')) + (read === undefined ? 0 : encodeValue(read).length)
    if (!fits(citedOverheadBytes + sizeBytes)) return []
    const cited = reason.cited.slice(-maxCited).flatMap(encode)
    const { name, kind, severity } = rule
    const optional = {
      ...(detail && { detail }),
      ...(mark && { mark }),
      ...(dispute && { isDispute: true }),
      ...(dispute !== undefined && dispute.dropped > 0 && { dropped: dispute.dropped }),
      ...(read && { premise: read }),
      ...(heldKeys && { heldKeys }),
      ...(isKept && { isKept }),
    }
    // The stored name of `cited` is part of the frozen format.
    return [{ rule: name, kind: kind.name, severity, ...encodeHandling(rule), keys, witnesses: cited, ...optional }]
  })
}

export function parseReasons(value: Value | undefined): Reason[] {
  return asList(value).flatMap((item): Reason[] => {
    const fields = asFields(item)
    const { rule: name, detail, mark } = fields
    const kind = [...ruleKinds, ...builtInKinds].find((candidate) => candidate.name === fields['kind'])
    if (kind === undefined || typeof name !== 'string') return []
    const rule: ConflictRule = {
      ...plainRule(kind),
      name,
      severity: severities.find((severity) => severity === fields['severity']) ?? kind.severity,
      ...parseHandling(fields),
    }
    const cited = asList(fields['witnesses']).flatMap((citedValue) => parseCited(citedValue))
    const [premise, read] = asList(fields['premise'])
    return [
      {
        rule,
        cited,
        keys: [...new Set([...asList(fields['keys']).filter(isUserKey), ...cited.map(({ key }) => key)])],
        ...(typeof detail === 'string' && { detail }),
        ...(typeof mark === 'string' && { mark }),
        ...(fields['isDispute'] === true && recordedDispute(cited, fields['dropped'])),
        ...(isUserKey(premise) && {
          premise: { key: premise, read: new Map(parseDots(read).map(({ origin, seq }) => [origin, seq])) },
        }),
        ...(fields['heldKeys'] !== undefined && { heldKeys: asList(fields['heldKeys']).filter(isUserKey) }),
        ...(fields['isKept'] === true && { isKept: true as const }),
      },
    ]
  })
}

/** The record does not say which of the values a read showed. */
function recordedDispute(values: readonly CitedValue[], dropped: Value | undefined): Pick<Reason, 'dispute'> {
  // The path of a field sorts before those inside it.
  const [outermost] = values.toSorted((a, b) => (a.path < b.path ? -1 : 1))
  if (outermost === undefined) return {}
  const { key, type, path } = outermost
  return {
    dispute: {
      key,
      type,
      path,
      values,
      shown: none,
      hidden: none,
      dropped: isNonNegativeInteger(dropped) ? dropped : 0,
    },
  }
}

function parseCited(item: Value | undefined, isOriginal: boolean = false): CitedValue[] {
  const [origin, seq, time, agent, key, type, path, stored, more] = asList(item)
  const dot = dotOf(origin, seq)
  if (dot === undefined || !isNonNegativeInteger(time) || typeof agent !== 'string' || !isUserKey(key)) return []
  if (!isNonNegativeInteger(type) || type > 255 || !(path instanceof Uint8Array)) return []
  const value = stored instanceof Uint8Array ? stored : undefined
  const omittedBytes = isNonNegativeInteger(stored) ? stored : 0
  const { isLater, original: encoded } = asFields(more)
  const [original] = isOriginal ? none : parseCited(encoded, true)
  const optional: Partial<CitedValue> = {
    ...(isLater === true && { isLater }),
    ...(original && { original }),
  }
  return [{ ...dot, time, agent, key, type, path: binaryString(path), value, omittedBytes, ...optional }]
}
