/**
 * The cells of a case, which is a system entry. All cells but `more` stay for good:
 *
 *   ['head']            the rule and the subject, the same from every writer
 *   ['b', origin, seq]  a branch: what the delta with that dot did to the subject
 *   ['a', origin, seq]  an ancestor: an earlier value, from the log or from the deletion that removed it
 *   ['d', origin, seq]  a decision, at the dot of its delta: the branches that it settles, the choice, and what its writer knew
 *   ['v', agent]        why an agent or a detector raised the case; see `verdicts.ts`
 *   ['more']            there are more branches than are kept; the next decision removes it
 *
 * Each cell follows from the dot in its path, so two nodes that find the same conflict write the same cells. A cell may hold anything that
 * a faulty peer sent, so every reader here accepts all values.
 */
import { binaryString, compareBytes, fromBinaryString, toHex } from '../../base/bytes.ts'
import { encodeValue, valueIn } from '../../base/msgpack.ts'
import { isObject, listIn, textIn, type Value } from '../../base/value.ts'
import { pathOf, type Path, type Siblings } from '../../crdt/merge-cell.ts'
import type { Delta } from '../../crdt/delta.ts'
import { bytesOf, type Dot, type OriginId, type ReadonlyVector } from '../../crdt/dot.ts'
import { valueOfPath } from '../../crdt/types/reading.ts'
import type { Ancestor, Branch, BranchPart, CaseDecision, CaseHead } from './case.ts'
import { choiceIn, choiceValue } from './choice.ts'
import { dotIn, dotOf, dotValue, dotsIn } from '../dots.ts'
import { caseIdOf } from '../keys.ts'
import { deciders, safeOutcomes, severities } from '../rules/rule.ts'

export const headPath: Path = pathOf(['head'])
export const morePath: Path = pathOf(['more'])

export type CellKind = 'branch' | 'ancestor' | 'decision' | 'proposal'
const letters = { branch: 'b', ancestor: 'a', decision: 'd', proposal: 'p' } as const
const kinds: Readonly<Record<string, CellKind | undefined>> = {
  b: 'branch',
  a: 'ancestor',
  d: 'decision',
  p: 'proposal',
}

/** The encoding of [letter, origin, seq]: a list of three, a string of one unit, and after that a string of 32. */
const listOfThree = '\u0093\u00a1'
const originHeader = '\u00d9\u0020'
const originAt = 5
const seqAt = originAt + 32

/** The same as `pathOf([letter, origin, seq])`, but faster: healing a partition takes some twenty of them for each case. */
export function dotPath(kind: CellKind, { origin, seq }: Dot): Path {
  const isShort = seq >= 0x100 && seq < 0x1_0000
  return listOfThree + letters[kind] + originHeader + origin + (isShort ? shortSeq(seq) : pathOf(seq))
}

export function isDecision(delta: Delta): boolean {
  return delta.writes.some(({ key, path }) => caseIdOf(key) !== undefined && path === dotPath('decision', delta))
}

function shortSeq(seq: number): string {
  return String.fromCharCode(0xcd, seq >> 8, seq & 0xff)
}

export function dotCellAt(path: Path): { readonly kind: CellKind; readonly dot: Dot } | undefined {
  const kind = kinds[path[2] ?? '']
  if (kind === undefined || !path.startsWith(listOfThree) || !path.startsWith(originHeader, 3)) return undefined
  const short = path.length === seqAt + 3 ? path.charCodeAt(seqAt + 1) * 0x100 + path.charCodeAt(seqAt + 2) : 0
  const isShort = short >= 0x100 && path.endsWith(shortSeq(short))
  const dot = dotOf(path.slice(originAt, seqAt), isShort ? short : valueOfPath(path.slice(seqAt)))
  return dot && { kind, dot }
}

/**
 * Nodes of different versions may have written a cell differently. Every node takes the value with the greatest bytes.
 */
export function valueOfCell(siblings: Siblings): Value | undefined {
  let best: Uint8Array | undefined
  for (const { value } of siblings) if (best === undefined || compareBytes(value, best) > 0) best = value
  return best && valueIn(best)
}

function partValue({ key, type, path, act, value, cutBytes, over }: BranchPart): Value {
  return [key, type, fromBinaryString(path), act, value ?? (cutBytes > 0 ? cutBytes : null), over.map(dotValue)]
}

function partsIn(value: Value | undefined): BranchPart[] {
  return listIn(value).flatMap((one) => {
    const [key, type, path, act, held, over] = listIn(one)
    if (typeof key !== 'string' || typeof type !== 'number' || !(path instanceof Uint8Array)) return []
    if (typeof act !== 'string') return []
    const part = { key, type, path: binaryString(path), act, over: dotsIn(over) }
    // A number is the length of a value that was too long to keep.
    return typeof held === 'number'
      ? [{ ...part, value: undefined, cutBytes: held }]
      : [{ ...part, value: held instanceof Uint8Array ? held : undefined, cutBytes: 0 }]
  })
}

export function encodeHead({ after, decides, kind, rule, safe, severity, subject, target }: CaseHead): Uint8Array {
  const path = target?.path === undefined ? null : fromBinaryString(target.path)
  const place = target ? [target.key, target.type, path] : null
  // The fields are in the order of the encoding, so they need not be sorted.
  return encodeValue({ after: after.map(dotValue), decides, kind, rule, safe, severity, subject, target: place })
}

export function headIn(value: Value | undefined): CaseHead | undefined {
  if (!isObject(value) || typeof value['rule'] !== 'string' || !Array.isArray(value['subject'])) return undefined
  const [key, type, path] = listIn(value['target'])
  const hasTarget = typeof key === 'string' && typeof type === 'number'
  return {
    rule: value['rule'],
    kind: textIn(value['kind']) ?? '',
    severity: severities.find((one) => one === value['severity']) ?? 'medium',
    safe: safeOutcomes.find((one) => one === value['safe']) ?? 'keep-both',
    decides: deciders.find((one) => one === value['decides']) ?? 'agent',
    subject: value['subject'] as readonly Value[],
    target: hasTarget ? { key, type, ...(path instanceof Uint8Array && { path: binaryString(path) }) } : undefined,
    after: dotsIn(value['after']),
  }
}

export function encodeBranch(branch: Ancestor & Partial<Branch>): Uint8Array {
  const { time, agent, reason, parts, beside = [], news = [] } = branch
  return encodeValue({
    agent,
    ...(beside.length > 0 && { beside: beside.map(partValue) }),
    news: news.map(dotValue),
    parts: parts.map(partValue),
    reason: reason ?? null,
    time,
  })
}

export function branchIn(dot: Dot, value: Value | undefined): Branch | undefined {
  if (!isObject(value) || typeof value['time'] !== 'number' || typeof value['agent'] !== 'string') return undefined
  return {
    ...dot,
    time: value['time'],
    agent: value['agent'],
    reason: textIn(value['reason']),
    parts: partsIn(value['parts']),
    beside: partsIn(value['beside']),
    news: dotsIn(value['news']),
  }
}

export function decisionValue({ choice, reason, settles, seen, over, ...rest }: Omit<CaseDecision, keyof Dot>): Value {
  return {
    ...choiceValue(choice),
    ...rest,
    reason: reason ?? null,
    settles: settles.map(dotValue),
    // Origins as bytes, each followed by its sequence. Every decision has this list.
    seen: Array.from(seen, ([origin, seq]) => [bytesOf(origin), seq]).flat(),
    over: over.map(dotValue),
  }
}

export function decisionIn(dot: Dot, value: Value | undefined): CaseDecision | undefined {
  const choice = isObject(value) ? choiceIn(value) : undefined
  if (!isObject(value) || choice === undefined || typeof value['time'] !== 'number') return undefined
  return {
    ...dot,
    choice,
    agent: textIn(value['agent']) ?? '',
    time: value['time'],
    reason: textIn(value['reason']),
    settles: dotsIn(value['settles']),
    seen: seenIn(value['seen']),
    over: dotsIn(value['over']),
    revision: textIn(value['revision']) ?? '',
  }
}

function seenIn(value: Value | undefined): ReadonlyVector {
  const seen = new Map<OriginId, number>()
  const flat = listIn(value)
  for (let at = 0; at + 1 < flat.length; at += 2) {
    const origin = flat[at]
    const dot = origin instanceof Uint8Array ? dotIn([toHex(origin), flat[at + 1] as Value]) : undefined
    if (dot !== undefined) seen.set(dot.origin, dot.seq)
  }
  return seen
}
