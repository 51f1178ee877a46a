/** Pending findings survive restarts, and are dropped once a case contains them. */
import { expect, test } from 'vitest'
import { binaryString } from '../../base/encoding/bytes.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { Reader } from '../../base/encoding/msgpack.ts'
import type { OriginId } from '../../crdt/version-vector.ts'
import type { Branch } from './case.ts'
import type { Finding } from './finding.ts'
import { findingRows } from '../replica-conflict-manager.ts'
import { Findings } from './pending-findings.ts'
import type { Replica } from '../../replica/replica.ts'
import { MapRows, commit, openReplica } from '../../../test/support/replica/rows.test-kit.ts'

function finding(id: string, seq: number, value: string = 'x'.repeat(500)): Finding {
  const origin = 'a'.repeat(32) as OriginId
  const part = {
    key: id,
    type: 1,
    path: '',
    act: 'put',
    value: encodeValue(value).slice(),
    omittedBytes: 0,
    supersedes: [],
  }
  const branch: Branch = {
    origin,
    seq,
    time: seq,
    agent: 'ada',
    reason: undefined,
    parts: [part],
    otherChanges: [],
    newlySeen: [],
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

class NodeRun {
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

  restart(): NodeRun {
    this.commit()
    return new NodeRun(this.rows)
  }

  add(added: Finding): void {
    this.findings.add(added, false)
  }

  commit(): void {
    commit(this.replica, this.rows)
  }

  get ids(): string[] {
    return [...this.findings.ids()].sort()
  }
}

test('[M4] pending findings are loaded after a restart, and recorded ones are not', () => {
  const run = new NodeRun()
  const names = Array.from({ length: 400 }, (_, at) => `case-${String(at).padStart(3, '0')}`)
  for (const [at, id] of names.entries()) {
    run.add(finding(id, at + 1))
    if (at % 150 === 149) run.commit()
  }
  run.add(finding('case-007', 1_000))
  const remaining = names.filter((_, at) => at % 3 === 1)
  for (const id of names) if (!remaining.includes(id)) run.findings.drop(id)
  // The conflict is detected again, in the same batch that drops it.
  run.add(finding('case-000', 2_000))
  const next = run.restart()
  expect(next.ids).toEqual(['case-000', ...remaining])
  expect(next.loaded.toSorted()).toEqual(next.ids)
  expect(next.findings.branches('case-000').map(({ seq }) => seq)).toEqual([2_000])
  expect(next.findings.branches('case-007').map(({ seq }) => seq)).toEqual([8, 1_000])
  for (const id of next.ids) expect(next.findings.read(id)).toEqual(run.findings.read(id))
  for (const id of next.ids) next.findings.drop(id)
  next.commit()
  expect(next.rows.list(findingRows)).toEqual([])
})

test('[PU5] purged findings leave no row, and others stay', () => {
  for (const when of ['before the disk has it', 'after']) {
    const run = new NodeRun()
    for (const [at, id] of ['a', 'secret 1', 'secret 2', 'b'].entries()) run.add(finding(id, at + 1, `of ${id}`))
    run.findings.drop('secret 1')
    if (when === 'after') run.commit()
    expect(run.findings.purge(({ id }) => id?.startsWith('secret') === true)).toEqual(['secret 2'])
    const next = run.restart()
    expect(next.ids).toEqual(['a', 'b'])
    expect(next.findings.read('b')).toEqual(finding('b', 4, 'of b'))
    expect(next.rows.list(findingRows).some(([, row]) => binaryString(row).includes('of secret'))).toBe(false)
    next.findings.clear()
    next.commit()
    expect(next.rows.list(findingRows)).toEqual([])
  }
})
