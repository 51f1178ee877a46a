/**
 * Tests of the crash checker: a correct run has no findings, and each fault injected into the rows or into the ledger
 * is detected under the rule that it violates. `npm run test:suite -- crash --inject …` does the same with real
 * processes.
 */
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { openNode, type SkeinNode } from '../../../src/index.ts'
import { Reader } from '../../../src/base/encoding/msgpack.ts'
import { prng } from '../../../src/base/prng.ts'
import type { Row } from '../../../src/base/row-interfaces.ts'
import type { OriginId } from '../../../src/crdt/version-vector.ts'
import { Sessions } from '../../../src/service/dedup/sessions.ts'
import { rules, type Finding, type Rule } from './findings.ts'
import { checkResponses, rowsOf } from './inspect.ts'
import { Ledger, type Item } from './ledger.ts'
import { RunHistory, rebuild } from './rebuild.ts'
import { checkEffect } from './tasks/checker.ts'
import { make, Model, scratchDeletion, Workload, type Operation } from './workload.ts'

const tables = { entry: 5, writer: 7, log: 8, segment: 9, leaf: 10, expiry: 11, seal: 20 }

let node: SkeinNode
let rows: readonly Row[]
let ledger: Ledger
let writes = 0

beforeAll(async () => {
  node = await openNode({ memory: true })
  ledger = new Ledger()
  const sessions = await Sessions.open(node)
  const workload = new Workload(prng(7), 't', { prunes: false, deletesSpaces: false })
  const write = async (operation: Operation, name: string): Promise<void> => {
    const made = { ...operation, ...(operation.kind === 'write' && { durability: 'memory' as const }) }
    ledger.issue(name, made)
    const { outcome, durable } = make(node, made, name, sessions)
    ledger.made(name, outcome)
    workload.made(made, outcome)
    await durable
    ledger.acknowledge(name)
    writes++
  }
  for (let i = 1; i <= 400; i++) await write(workload.next(node), `t.${i}`)
  const common = { kind: 'write', space: 'work', agent: 'ann', durability: 'memory' } as const
  await write({ ...common, ttlMs: 60_000, parts: [{ kind: 'set', key: 'ttl/late', value: 1 }] }, 't.ttl')
  await write({ ...common, parts: [{ kind: 'acquire', key: 'claim/0', ttlMs: 60_000 }] }, 't.claim')
  // Some tests take the newest delta for this write. The node's own removal of an expired entry must not follow it.
  const lastSeq = (): number => node.replica.find('work')?.vector.get(node.replica.origin) ?? 0
  for (let endSeq = 0; endSeq !== lastSeq();) {
    endSeq = lastSeq() + 1
    await write({ ...common, parts: [{ kind: 'set', key: 'register/end', value: endSeq }] }, `t.end.${endSeq}`)
    rows = await rowsOf(node)
  }
})

afterAll(async () => {
  await node.close()
})

function found(findings: readonly Finding[]): ReadonlySet<Rule> {
  return new Set(findings.map(({ rule }) => rule))
}

/** Returns the findings after one row was changed, or removed if it is undefined. */
function changed(
  table: number,
  change: (value: Uint8Array) => Uint8Array | undefined,
  which: (matching: readonly Row[]) => Row | undefined = (matching) => matching[Math.floor(matching.length / 2)],
): ReadonlySet<Rule> {
  const victim = which(rows.filter(([key]) => key[0] === table))
  if (victim === undefined) throw new Error(`no row of table ${table}`)
  const corrupted = rows.flatMap((row): Row[] => {
    if (row !== victim) return [row]
    const value = change(row[1])
    return value === undefined ? [] : [[row[0], value]]
  })
  return found(rebuild(corrupted).findings)
}

const flipLast = (value: Uint8Array): Uint8Array => value.with(value.length - 1, (value.at(-1) as number) ^ 1)
const remove = (): undefined => undefined

test('a run without a fault has no findings', async () => {
  const stored = rebuild(rows)
  expect(stored.findings).toEqual([])
  const { findings, model, survivors, acknowledged } = ledger.settle(stored)
  expect(findings).toEqual([])
  expect(survivors).toBeGreaterThan(200)
  expect(acknowledged).toBe(writes)
  expect(await model.compare(node)).toEqual([])
  const memory = new RunHistory()
  expect([...memory.observe(stored), ...memory.observe(stored)]).toEqual([])
})

test('a deletion that a kill interrupts is not mistaken for an earlier one', async () => {
  await using killed = await openNode({ memory: true })
  const sessions = await Sessions.open(killed)
  const run = new Ledger()
  const write = async (name: string, operation: Operation): Promise<void> => {
    run.issue(name, operation)
    const { outcome, durable } = make(killed, operation, name, sessions)
    run.made(name, outcome)
    await durable
  }
  const parts = [{ kind: 'incr', key: 'counter/0', amount: 1 }] as const
  const increment = { kind: 'write', space: 'scratch', agent: 'ann', durability: 'memory', parts } as const
  await write('stored write', increment)
  await write('stored deletion', scratchDeletion(killed))
  const stored = rebuild(await rowsOf(killed))
  await write('lost write', increment)
  run.issue('interrupted deletion', scratchDeletion(killed))
  expect(run.settle(stored).findings).toEqual([])
})

describe('finds a fault in the rows:', () => {
  test('a leaf with a wrong sum', () => expect(changed(tables.leaf, flipLast)).toContain('tree'))
  test('a missing leaf', () => expect(changed(tables.leaf, remove)).toContain('tree'))
  test('a missing entry', () => {
    expect([...changed(tables.entry, remove)]).toEqual(expect.arrayContaining(['tree', 'replay']))
  })
  test('an entry with another value', () => {
    expect([...changed(tables.entry, flipLast)].some((rule) => rule === 'tree' || rule === 'rows')).toBe(true)
  })
  test('a wrong seal, and a missing one', () => {
    expect(changed(tables.seal, flipLast)).toContain('rows')
    expect(changed(tables.seal, remove)).toContain('rows')
  })
  test('a missing log row', () => expect(changed(tables.log, remove)).toContain('log'))
  test('a log row with another body', () => {
    // The end of a body contains the superseded dots or the value. Either way the chain changes.
    const violated = changed(tables.log, flipLast)
    expect(violated.has('chain') || violated.has('log')).toBe(true)
  })
  test('a log row with another replaced value, or with none', () => {
    const partsOf = (value: Uint8Array) => {
      const reader = new Reader(value)
      reader.uint()
      const start = reader.at
      return { start, length: reader.byte() === 0xc1 ? reader.bin().length : 0, end: reader.at }
    }
    const withValue = (matching: readonly Row[]) => matching.find(([, value]) => partsOf(value).length > 20)
    const other = (value: Uint8Array): Uint8Array => {
      const { end } = partsOf(value)
      return Buffer.concat([flipLast(value.subarray(0, end)), value.subarray(end)])
    }
    const without = (value: Uint8Array): Uint8Array => {
      const { start, end } = partsOf(value)
      return Buffer.concat([value.subarray(0, start), value.subarray(end)])
    }
    expect(changed(tables.log, other, withValue)).toContain('replay')
    expect(changed(tables.log, without, withValue)).toEqual(new Set(['log', 'replay']))
  })
  test('a wrong key print, in a closed segment and in the open one', async () => {
    await using other = await openNode({ memory: true })
    for (let i = 0; i < 300; i++) other.space('work').register(`register/${i}`).set(i)
    const intact = await rowsOf(other)
    expect(rebuild(intact).findings).toEqual([])
    for (const table of [tables.segment, tables.writer]) {
      const corrupted = intact.map(([key, value]): Row => [key, key[0] === table ? flipLast(value) : value])
      expect(found(rebuild(corrupted).findings)).toEqual(new Set(['log']))
    }
  })
  test('an outdated writer row', () => {
    const first = rows.find(([key]) => key[0] === tables.writer) as Row
    // Its sequence, one lower: the vector no longer covers the newest sibling.
    const lower = (value: Uint8Array): Uint8Array => {
      const head = value[0] as number
      const at = head < 0x80 ? 0 : head === 0xcc ? 1 : 2
      return value.with(at, (value[at] as number) - 1)
    }
    const violated = changed(tables.writer, lower, () => first)
    expect([...violated]).toEqual(expect.arrayContaining(['covered', 'log']))
  })
  test('a missing expiry row', () => expect(changed(tables.expiry, remove)).toContain('rows'))
  test('a row that belongs to nothing', () => {
    const stray: Row = [Uint8Array.of(tables.leaf, 99, 0, 0), Uint8Array.of(0)]
    expect(found(rebuild([...rows, stray]).findings)).toContain('rows')
  })
})

describe('finds a fault in the surviving writes:', () => {
  const stored = () => rebuild(rows)

  test('a missing acknowledged write', () => {
    const lost = stored()
    for (const { name, writers } of lost.spaces) {
      for (const [origin, writer] of writers)
        if (name === 'work') writers.set(origin, { ...writer, seq: writer.seq - 1 })
    }
    expect(found(ledger.settle(lost).findings)).toContain('acknowledged')
  })

  test('a missing write before a surviving one', () => {
    const holed = stored()
    const side = holed.spaces.find(({ name }) => name === 'side')
    for (const [origin, writer] of side?.writers ?? []) side?.writers.set(origin, { ...writer, seq: 1 })
    expect(found(ledger.settle(holed, () => false).findings)).toContain('prefix')
  })

  test('an acknowledged write that changed nothing, because of an earlier one that is now missing', () => {
    const otherLedger = new Ledger()
    const operation: Operation = {
      kind: 'write',
      space: 'new',
      agent: 'ann',
      durability: 'disk',
      parts: [{ kind: 'flag', key: 'flag/0', on: true }],
    }
    otherLedger.issue('one', operation)
    otherLedger.made('one', { dot: `${'a'.repeat(32)}-1`, generation: 1, results: [null], atMs: 0 })
    otherLedger.issue('two', operation)
    otherLedger.made('two', { generation: 1, results: [null], atMs: 0 })
    otherLedger.acknowledge('two')
    expect(found(otherLedger.settle(stored()).findings)).toContain('acknowledged')
  })

  test('a rejected write in the log, or one under another dot', () => {
    const altered = (change: (item: Item) => Item['outcome']): ReadonlySet<Rule> => {
      const otherLedger = new Ledger()
      for (const item of ledger.items) {
        otherLedger.issue(item.name, item.operation)
        const outcome = item.name.startsWith('t.end') ? change(item) : item.outcome
        if (outcome !== undefined) otherLedger.made(item.name, outcome)
      }
      return found(otherLedger.settle(stored()).findings)
    }
    expect(altered(() => ({ error: 'busy', atMs: 0 }))).toContain('phantom')
    expect(altered(() => ({ dot: `${'a'.repeat(32)}-1`, generation: 1, atMs: 0 }))).toContain('dot')
  })

  test('a write without its response, and a response without its write', async () => {
    const settlement = ledger.settle(stored())
    expect(await checkResponses(node, ledger, settlement)).toEqual([])
    await using empty = await openNode({ memory: true })
    expect(found(await checkResponses(empty, ledger, settlement))).toContain('retry')
    expect(found(await checkResponses(node, ledger, ledger.settle(rebuild([]))))).toContain('retry')
  })

  test('a dot with other bytes than before', () => {
    const memory = new RunHistory()
    memory.observe(stored())
    const reused = stored()
    const log = reused.spaces[0]?.logs.values().next().value
    const [seq, row] = [...(log ?? [])][0] ?? []
    if (seq !== undefined && row !== undefined) log?.set(seq, { ...row, body: flipLast(row.body) })
    expect(found(memory.observe(reused))).toContain('dot')
  })

  test('a chain hash that has changed', () => {
    const memory = new RunHistory()
    memory.observe(stored())
    const other = stored()
    const writer = other.spaces[0]?.writers.values().next().value
    if (writer !== undefined) writer.chain[0] = (writer.chain[0] as number) ^ 1
    expect(found(memory.observe(other))).toContain('chain')
  })

  test('a reused incarnation, and a fence that decreased', () => {
    const memory = new RunHistory()
    const origin = 'ab'.repeat(16) as OriginId
    expect(memory.incarnation(origin)).toEqual([])
    expect(found(memory.incarnation(origin))).toContain('incarnation')
    expect(memory.fence('work claim/0', 3)).toEqual([])
    expect(found(memory.fence('work claim/0', 2))).toContain('fence')
  })
})

describe('finds a fault in the values that are read:', () => {
  /** A model with one more operation than the node. */
  async function afterOneMore(operation: Omit<Extract<Operation, { kind: 'write' }>, 'kind' | 'agent' | 'durability'>) {
    const model: Model = ledger.settle(rebuild(rows)).model
    model.apply({ kind: 'write', agent: 'ann', durability: 'disk', ...operation }, { atMs: 0 })
    return found(await model.compare(node))
  }

  test('a missing increment', async () => {
    const violated = await afterOneMore({ space: 'work', parts: [{ kind: 'incr', key: 'counter/tx', amount: 1 }] })
    expect(violated).toContain('counter')
  })

  test('a missing spending', async () => {
    const violated = await afterOneMore({ space: 'work', parts: [{ kind: 'spend', key: 'budget/0', amount: 1 }] })
    expect(violated).toContain('budget')
  })

  test('another value, and an entry that is missing or not listed', async () => {
    const other = await afterOneMore({ space: 'work', parts: [{ kind: 'set', key: 'register/end', value: 2 }] })
    expect(other).toContain('value')
    const more = await afterOneMore({ space: 'work', parts: [{ kind: 'set', key: 'register/more', value: 2 }] })
    expect([...more]).toEqual(expect.arrayContaining(['value', 'listed']))
  })

  test('an entry that should not be there', async () => {
    expect(await afterOneMore({ space: 'work', parts: [{ kind: 'delete', key: 'register/end' }] })).toContain('phantom')
  })

  test('a fence that decreased', async () => {
    const model = ledger.settle(rebuild(rows)).model
    const parts = [{ kind: 'acquire', key: 'claim/0', ttlMs: 1 } as const]
    const outcome = { atMs: 0, results: [{ fence: 1_000, until: 1 }] }
    model.apply({ kind: 'write', space: 'work', agent: 'ann', durability: 'disk', parts }, outcome)
    expect(found(await model.compare(node))).toContain('fence')
  })

  test('half a transaction', async () => {
    await using other = await openNode({ memory: true })
    other.space('work').register('register/tx-a').set('new')
    other.space('work').register('register/tx-b').set('new')
    expect(found(await new Model().compare(other))).toContain('whole')
  })
})

test('every rule has a description', () => {
  for (const meaning of Object.values(rules)) expect(meaning).toMatch(/^[A-Z].*\.$/)
})

test('finds a record that disagrees with the provider, unless it asks a person', () => {
  const one = { id: 'find-sent/none', kind: 'find', fault: 'none', step: 'sent' } as const
  const attempt = { attempt: '1-a', by: 'ann', at: 0 }
  const base = { id: one.id, title: '', label: 'queued', summary: '', input: null, priority: 2 } as const
  const done = {
    ...base,
    state: 'done',
    receipt: 're_1',
    attempts: [{ ...attempt, end: 'done', receipt: 're_1' }],
  } as const
  const escalation = {
    reason: 'duplicate_effect',
    options: ['keep'],
    choices: [],
    advice: '',
    duplicateRisk: 'high',
  } as const
  const asking = {
    ...base,
    state: 'escalated',
    escalation,
    attempts: [...done.attempts, { ...attempt, end: 'lost' }],
  } as const
  const calm = { isPartitioned: false, isDecided: false }
  expect(checkEffect(one, done, ['re_1'], calm)).toBe('once')
  for (const made of [[], ['re_2'], ['re_1', 're_2']])
    expect(checkEffect(one, done, made, calm)).toHaveProperty('wrong')
  expect(checkEffect(one, { ...base, state: 'running', attempts: [] }, [], calm)).toHaveProperty('wrong')
  expect(checkEffect(one, asking, ['re_1', 're_2'], calm)).toHaveProperty('wrong')
  expect(checkEffect(one, asking, ['re_1', 're_2'], { ...calm, isPartitioned: true })).toBe('twice')
  expect(checkEffect(one, asking, ['re_1', 're_2', 're_3'], { ...calm, isPartitioned: true })).toHaveProperty('wrong')
})
