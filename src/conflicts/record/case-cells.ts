/**
 * Encodes and parses the cells of a case, the system entry that records a conflict. The cells are:
 *
 * - `['head']`: the rule and the subject, identical from every writer.
 * - `['b', origin, seq]`: a branch, that is, what the delta with that dot did to the subject.
 * - `['a', origin, seq]`: an ancestor, that is, a value that a branch superseded or deleted.
 * - `['d', origin, seq]`: a decision, under the dot of its delta. It holds the choice, the branches that it resolves,
 *   and what its writer had seen.
 * - `['v', agent]`: why an agent or a detector raised the case; see `raised-case-verdicts.ts`.
 * - `['more']`: present if there are more branches than are recorded. The next decision removes this cell. All other
 *   cells are permanent.
 *
 * Each cell is determined by the dot in its path, so two nodes that detect the same conflict write the same cells. A
 * cell may hold anything that a faulty peer sent, so every parser here tolerates arbitrary values.
 */
import { binaryString, compareBytes, fromBinaryString, toHex } from '../../base/encoding/bytes.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { isObject, asList, asString, type Value } from '../../base/encoding/value.ts'
import type { Siblings } from '../../crdt/cell-model-and-merge.ts'
import { originToBytes, type Dot, type OriginId, type ReadonlyVector } from '../../crdt/version-vector.ts'
import type { Ancestor, Branch, BranchPart, CaseDecision, CaseHead } from './case.ts'
import { parseChoice, choiceValue } from './choice.ts'
import { parseDot, dotValue, parseDots } from '../dot-codec.ts'
import { deciders, safeOutcomes, severities } from '../rules/rule-interface.ts'

/**
 * Decodes the value of a cell in a case. Nodes that run different versions may have written the same cell with
 * different encodings. Picking the sibling with the greatest bytes gives every node the same result.
 */
export function valueOfCell(siblings: Siblings): Value | undefined {
  let best: Uint8Array | undefined
  for (const { value } of siblings) if (best === undefined || compareBytes(value, best) > 0) best = value
  return best && tryDecodeValue(best)
}

function partValue({ key, type, path, act, value, omittedBytes, supersedes }: BranchPart): Value {
  return [
    key,
    type,
    fromBinaryString(path),
    act,
    value ?? (omittedBytes > 0 ? omittedBytes : null),
    supersedes.map(dotValue),
  ]
}

function parseParts(value: Value | undefined): BranchPart[] {
  return asList(value).flatMap((item) => {
    const [key, type, path, act, stored, supersedes] = asList(item)
    if (typeof key !== 'string' || typeof type !== 'number' || !(path instanceof Uint8Array)) return []
    if (typeof act !== 'string') return []
    const part = { key, type, path: binaryString(path), act, supersedes: parseDots(supersedes) }
    // A value that was too long to record is stored as its length.
    return typeof stored === 'number'
      ? [{ ...part, value: undefined, omittedBytes: stored }]
      : [{ ...part, value: stored instanceof Uint8Array ? stored : undefined, omittedBytes: 0 }]
  })
}

export function encodeHead({ after, decides, kind, rule, safe, severity, subject, target }: CaseHead): Uint8Array {
  const path = target?.path === undefined ? null : fromBinaryString(target.path)
  const encodedTarget = target ? [target.key, target.type, path] : null
  // The fields are written in the order of the canonical encoding, which saves the encoder from sorting them.
  return encodeValue({
    after: after.map(dotValue),
    decides,
    kind,
    rule,
    safe,
    severity,
    subject,
    target: encodedTarget,
  })
}

export function parseCaseHead(value: Value | undefined): CaseHead | undefined {
  if (!isObject(value) || typeof value['rule'] !== 'string' || !Array.isArray(value['subject'])) return undefined
  const [key, type, path] = asList(value['target'])
  const hasTarget = typeof key === 'string' && typeof type === 'number'
  return {
    rule: value['rule'],
    kind: asString(value['kind']) ?? '',
    severity: severities.find((severity) => severity === value['severity']) ?? 'medium',
    safe: safeOutcomes.find((outcome) => outcome === value['safe']) ?? 'keep-both',
    decides: deciders.find((decider) => decider === value['decides']) ?? 'agent',
    subject: value['subject'] as readonly Value[],
    target: hasTarget ? { key, type, ...(path instanceof Uint8Array && { path: binaryString(path) }) } : undefined,
    after: parseDots(value['after']),
  }
}

/** Encodes a branch or ancestor of a case. */
export function encodeBranch(branch: Ancestor & Partial<Branch>): Uint8Array {
  const { time, agent, reason, parts, otherChanges = [], newlySeen = [] } = branch
  return encodeValue({
    agent,
    newlySeen: newlySeen.map(dotValue),
    ...(otherChanges.length > 0 && { otherChanges: otherChanges.map(partValue) }),
    parts: parts.map(partValue),
    reason: reason ?? null,
    time,
  })
}

export function parseBranch(dot: Dot, value: Value | undefined): Branch | undefined {
  if (!isObject(value) || typeof value['time'] !== 'number' || typeof value['agent'] !== 'string') return undefined
  return {
    ...dot,
    time: value['time'],
    agent: value['agent'],
    reason: asString(value['reason']),
    parts: parseParts(value['parts']),
    otherChanges: parseParts(value['otherChanges']),
    newlySeen: parseDots(value['newlySeen']),
  }
}

/** Converts a decision to its stored form. */
export function decisionValue({
  choice,
  reason,
  resolves,
  seen,
  supersedes,
  ...rest
}: Omit<CaseDecision, keyof Dot>): Value {
  return {
    ...choiceValue(choice),
    ...rest,
    reason: reason ?? null,
    resolves: resolves.map(dotValue),
    // Every decision stores this version vector, so encode it compactly: a flat list in which each origin, as bytes, is
    // followed by its sequence number.
    seen: Array.from(seen, ([origin, seq]) => [originToBytes(origin), seq]).flat(),
    supersedes: supersedes.map(dotValue),
  }
}

export function parseCaseDecision(dot: Dot, value: Value | undefined): CaseDecision | undefined {
  const choice = isObject(value) ? parseChoice(value) : undefined
  if (!isObject(value) || choice === undefined || typeof value['time'] !== 'number') return undefined
  return {
    ...dot,
    choice,
    agent: asString(value['agent']) ?? '',
    time: value['time'],
    reason: asString(value['reason']),
    resolves: parseDots(value['resolves']),
    seen: parseSeen(value['seen']),
    supersedes: parseDots(value['supersedes']),
    revision: asString(value['revision']) ?? '',
  }
}

function parseSeen(value: Value | undefined): ReadonlyVector {
  const seen = new Map<OriginId, number>()
  const flat = asList(value)
  for (let at = 0; at + 1 < flat.length; at += 2) {
    const origin = flat[at]
    const dot = origin instanceof Uint8Array ? parseDot([toHex(origin), flat[at + 1] as Value]) : undefined
    if (dot !== undefined) seen.set(dot.origin, dot.seq)
  }
  return seen
}
