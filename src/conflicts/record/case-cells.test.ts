import { expect, test } from 'vitest'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { pathOf, type Path } from '../../crdt/cell-model-and-merge.ts'
import { originId } from '../../crdt/version-vector.ts'
import type { Cells } from '../../crdt/crdt-type-interface.ts'
import { dotPath } from './case-paths.ts'
import { readDecisionHistory } from './decision-history.ts'

const origin = originId('0123456789abcdef'.repeat(2))

function decided(path: Path): Cells {
  const sibling = { origin, seq: 1, time: 1, agent: 'a', expires: 0, value: encodeValue({ supersedes: [] }) }
  return {
    key: '',
    version: 1,
    empty: false,
    memo: { value: undefined },
    get: () => [],
    all: () => [[path, [sibling]]],
  }
}

const sequences = [7, 8, 16, 31, 32, 53].flatMap((bits) => [2 ** bits - 2, 2 ** bits - 1, 2 ** bits]).slice(0, -1)

test('the path of a dot is canonical and can be decoded', () => {
  for (const seq of [1, ...sequences]) {
    expect(dotPath('branch', { origin, seq })).toBe(pathOf(['b', origin, seq]))
    expect(readDecisionHistory(decided(pathOf(['d', origin, seq])))).toMatchObject([{ origin, seq }])
  }
})

test('a non-canonical path is not decoded as a cell', () => {
  const before = pathOf(['d', origin, 1]).slice(0, -1)
  for (const end of [
    '\u00cc\u0001',
    '\u00cd\u0000\u0001',
    '\u00ce\u0000\u0000\u0001\u0000',
    '',
    '\u0000',
    '\u00ce\u0001',
    '\u0001\u0001',
  ])
    expect(readDecisionHistory(decided(before + end))).toEqual([])
})
