/** The paths of the cells of a case. `case-cells.ts` describes their layout and values. */
import { pathOf, type Path } from '../../crdt/cell-model-and-merge.ts'
import type { Delta } from '../../crdt/delta.ts'
import type { Dot } from '../../crdt/version-vector.ts'
import { valueOfPath } from '../../crdt/types/cell-helpers.ts'
import { dotOf } from '../dot-codec.ts'
import { caseIdOf } from '../system-keys.ts'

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

/**
 * The MessagePack headers of the path `[letter, origin, seq]`. `listOfThree` starts an array of three items and a
 * string of length 1 (the letter). `originHeader` starts a string of length 32 (the origin).
 */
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

/** The paths of all decisions start with this. */
export const decisionPrefix: Path = listOfThree + letters.decision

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
