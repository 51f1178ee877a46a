/**
 * The cell layout of a case, which is a system entry. All cells except `more` are permanent:
 *
 * - `['head']`: the rule and the subject, identical from every writer.
 * - `['b', origin, seq]`: a branch, that is, what the delta with that dot did to the subject.
 * - `['a', origin, seq]`: an ancestor, an earlier value taken from the log or from the deletion that removed it.
 * - `['d', origin, seq]`: a decision, at the dot of its delta, with the branches that it resolves, the choice, and what
 *   its writer had seen.
 * - `['v', agent]`: why an agent or a detector raised the case; see `verdicts.ts`.
 * - `['more']`: present if there are more branches than are recorded. The next decision removes it.
 *
 * Each cell is determined by the dot in its path, so two nodes that detect the same conflict write the same cells. A
 * cell may hold anything that a faulty peer sent, so every parser here tolerates arbitrary values.
 */
import { binaryString, compareBytes, fromBinaryString, toHex } from '../../base/bytes.ts'
import { encodeValue, tryDecodeValue } from '../../base/msgpack.ts'
import { isObject, asList, asString, type Value } from '../../base/value.ts'
import { pathOf, type Path, type Siblings } from '../../crdt/merge-cell.ts'
import type { Delta } from '../../crdt/delta.ts'
import { originToBytes, type Dot, type OriginId, type ReadonlyVector } from '../../crdt/dot.ts'
import { valueOfPath } from '../../crdt/types/reading.ts'
import type { Ancestor, Branch, BranchPart, CaseDecision, CaseHead } from './case.ts'
import { parseChoice, choiceValue } from './choice.ts'
import { parseDot, dotOf, dotValue, parseDots } from '../dots.ts'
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

/**
 * Equivalent to `pathOf([letter, origin, seq])`, but faster: healing a partition builds about twenty paths per case.
 */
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
 * Decodes a cell's value. Nodes of different versions may have written it differently, so every node picks the sibling
 * with the greatest bytes.
 */
export function valueOfCell(siblings: Siblings): Value | undefined {
  let best: Uint8Array | undefined
  for (const { value } of siblings) if (best === undefined || compareBytes(value, best) > 0) best = value
  return best && tryDecodeValue(best)
}

function partValue({ key, type, path, act, value, cutBytes, over }: BranchPart): Value {
  return [key, type, fromBinaryString(path), act, value ?? (cutBytes > 0 ? cutBytes : null), over.map(dotValue)]
}

function parseParts(value: Value | undefined): BranchPart[] {
  return asList(value).flatMap((item) => {
    const [key, type, path, act, stored, over] = asList(item)
    if (typeof key !== 'string' || typeof type !== 'number' || !(path instanceof Uint8Array)) return []
    if (typeof act !== 'string') return []
    const part = { key, type, path: binaryString(path), act, over: parseDots(over) }
    // A number is the length of a value that was too long to keep.
    return typeof stored === 'number'
      ? [{ ...part, value: undefined, cutBytes: stored }]
      : [{ ...part, value: stored instanceof Uint8Array ? stored : undefined, cutBytes: 0 }]
  })
}

export function encodeHead({ after, decides, kind, rule, safe, severity, subject, target }: CaseHead): Uint8Array {
  const path = target?.path === undefined ? null : fromBinaryString(target.path)
  const encodedTarget = target ? [target.key, target.type, path] : null
  // The fields are listed in canonical order, so they need not be sorted.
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

export function headIn(value: Value | undefined): CaseHead | undefined {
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
    reason: asString(value['reason']),
    parts: parseParts(value['parts']),
    beside: parseParts(value['beside']),
    news: parseDots(value['news']),
  }
}

export function decisionValue({ choice, reason, settles, seen, over, ...rest }: Omit<CaseDecision, keyof Dot>): Value {
  return {
    ...choiceValue(choice),
    ...rest,
    reason: reason ?? null,
    settles: settles.map(dotValue),
    // Origins are encoded as bytes, each followed by its sequence number, because every decision carries this list.
    seen: Array.from(seen, ([origin, seq]) => [originToBytes(origin), seq]).flat(),
    over: over.map(dotValue),
  }
}

export function decisionIn(dot: Dot, value: Value | undefined): CaseDecision | undefined {
  const choice = isObject(value) ? parseChoice(value) : undefined
  if (!isObject(value) || choice === undefined || typeof value['time'] !== 'number') return undefined
  return {
    ...dot,
    choice,
    agent: asString(value['agent']) ?? '',
    time: value['time'],
    reason: asString(value['reason']),
    settles: parseDots(value['settles']),
    seen: parseSeen(value['seen']),
    over: parseDots(value['over']),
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
