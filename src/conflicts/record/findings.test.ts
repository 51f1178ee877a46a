/** What was found and stands in no case yet: it outlives restarts, and goes when a case has it. */
import { expect, test } from 'vitest'
import { binaryString } from '../../base/bytes.ts'
import { Reader, Writer, encodeValue } from '../../base/msgpack.ts'
import type { OriginId } from '../../crdt/dot.ts'
import type { Branch } from './case.ts'
import { encodeFinding, type Finding } from './finding.ts'
import { findingRows } from '../conflicts.ts'
import { Findings } from './findings.ts'
import type { Replica } from '../../replica/replica.ts'
import { localKey } from '../../replica/row-keys.ts'
import { MapRows, commit, openReplica } from '../../../test/support/replica/rows.test-kit.ts'

function finding(id: string, seq: number, value: string = 'x'.repeat(500)): Finding {
  const origin = 'a'.repeat(32) as OriginId
  const part = { key: id, type: 1, path: '', act: 'put', value: encodeValue(value).slice(), cutBytes: 0, over: [] }
  const branch: Branch = {
    origin,
    seq,
    time: seq,
    agent: 'ada',
    reason: undefined,
    parts: [part],
    beside: [],
    news: [],
  }
  const head = { rule: 'field', kind: 'field', severity: 'low', safe: 'keep-last', decides: 'agent' } as const
  return {
    id,
    head: { ...head, subject: [id], target: undefined, after: [] },
    branches: new Map([[`${origin}-${seq}`, branch]]),
    ancestors: new Map(),
    others: new Map(),
  }
}

class Life {
  readonly rows: MapRows
  readonly replica: Replica
  readonly findings: Findings
  readonly loaded: string[] = []

  constructor(rows: MapRows = new MapRows()) {
    this.rows = rows
    this.replica = openReplica(rows)
    this.findings = new Findings(this.replica.open('s'), this.replica, rows)
    for (const [key, value] of rows.list(findingRows)) {
      const reader = new Reader(value)
      expect([reader.string(), reader.uint()]).toEqual(['s', this.replica.open('s').generation])
      this.loaded.push(...this.findings.load(key, reader).map(({ id }) => id))
    }
  }

  restart(): Life {
    this.commit()
    return new Life(this.rows)
  }

  add(one: Finding): void {
    this.findings.add(one, false)
  }

  commit(): void {
    commit(this.replica, this.rows)
  }

  get ids(): string[] {
    return [...this.findings.ids()].sort()
  }
}

test('[M4] pending findings are loaded after a restart, and recorded ones are not', () => {
  const life = new Life()
  const names = Array.from({ length: 400 }, (_, at) => `case-${String(at).padStart(3, '0')}`)
  for (const [at, id] of names.entries()) {
    life.add(finding(id, at + 1))
    if (at % 150 === 149) life.commit()
  }
  life.add(finding('case-007', 1_000))
  const left = names.filter((_, at) => at % 3 === 1)
  for (const id of names) if (!left.includes(id)) life.findings.drop(id)
  // It is found once more, in the batch in which it went.
  life.add(finding('case-000', 2_000))
  const next = life.restart()
  expect(next.ids).toEqual(['case-000', ...left])
  expect(next.loaded.toSorted()).toEqual(next.ids)
  expect(next.findings.branches('case-000').map(({ seq }) => seq)).toEqual([2_000])
  expect(next.findings.branches('case-007').map(({ seq }) => seq)).toEqual([8, 1_000])
  for (const id of next.ids) expect(next.findings.read(id)).toEqual(life.findings.read(id))
  for (const id of next.ids) next.findings.drop(id)
  next.commit()
  expect(next.rows.list(findingRows)).toEqual([])
})

test('[M4] rows of version 0.2, with many findings each, are loaded and replaced', () => {
  const life = new Life()
  const { number, generation } = life.replica.open('s')
  const row = (write: (writer: Writer) => void): Uint8Array => {
    const writer = new Writer(1024)
    writer.string('s')
    writer.number(generation)
    writer.number(1)
    write(writer)
    return writer.finish()
  }
  const sheet = row((writer) => {
    for (const [at, id] of ['a', 'b', 'c', 'a'].entries()) writer.bin(encodeFinding(finding(id, at + 1)))
  })
  const dropped = row((writer) => writer.value([1]))
  life.replica.keep(localKey(`finding/sheet/${number}/1`), sheet)
  life.replica.keep(localKey(`finding/gone/${number}/1`), dropped)
  const next = life.restart()
  expect([next.loaded, next.ids]).toEqual([
    ['a', 'c'],
    ['a', 'c'],
  ])
  const last = next.restart()
  expect(last.findings.branches('a').map(({ seq }) => seq)).toEqual([1, 4])
  expect(last.rows.list(findingRows)).toHaveLength(3)
})

test('[PU5] purged findings leave no row, and others stay', () => {
  for (const when of ['before the disk has it', 'after']) {
    const life = new Life()
    for (const [at, id] of ['a', 'secret 1', 'secret 2', 'b'].entries()) life.add(finding(id, at + 1, `of ${id}`))
    life.findings.drop('secret 1')
    if (when === 'after') life.commit()
    expect(life.findings.purge(({ id }) => id?.startsWith('secret') === true)).toEqual(['secret 2'])
    const next = life.restart()
    expect(next.ids).toEqual(['a', 'b'])
    expect(next.findings.read('b')).toEqual(finding('b', 4, 'of b'))
    expect(next.rows.list(findingRows).some(([, row]) => binaryString(row).includes('of secret'))).toBe(false)
    next.findings.clear()
    next.commit()
    expect(next.rows.list(findingRows)).toEqual([])
  }
})
