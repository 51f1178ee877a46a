/** Custom rule functions: their verdicts are recorded, and their failures do not stop the node. */
import { execFileSync } from 'node:child_process'
import { expect, onTestFinished, test, vi } from 'vitest'
import { openNode } from '../open/open.ts'
import { limits } from '../../base/limits.ts'
import { evaluate } from './rule-sandbox.ts'
import { RegisteredRules, type CustomRule } from './custom-rules.ts'
import { defineSpace } from '../api/define-space.ts'
import type { SkeinNode } from '../node.ts'

/** Returns a node that has written an entry and then received concurrent writes to it. */
async function afterMerge(
  customRules: readonly CustomRule[],
  functionVersion = 1,
  value: unknown = 'right',
): Promise<SkeinNode> {
  const node = await openNode({ memory: true, agent: 'left', customRules })
  const other = await openNode({ memory: true, agent: 'right' })
  onTestFinished(async () => {
    await node.close()
    await other.close()
  })
  const rules = [
    { rule: 'custom', name: 'mine', function: 'mine', functionVersion },
    { rule: 'delete', prefix: 'other' },
  ] as const
  const here = node.space('s', defineSpace({ rules }))
  here.record('t').set({ by: 'left' })
  // Make the other node's writes the newer ones.
  await new Promise((resolve) => setTimeout(resolve, 3))
  for (let at = 0; at < 3; at++)
    other
      .space('s')
      .record('t')
      .set({ by: value as string, at })
  receiveAll(node, other)
  return node
}

function receiveAll(node: SkeinNode, other: SkeinNode): void {
  const space = node.replica.open('s')
  for (const [origin, log] of other.replica.open('s').logs) {
    for (let seq = 1; seq <= log.seq; seq++) {
      const body = log.entry(seq)?.body ?? new Uint8Array(0)
      expect(['applied', 'known']).toContain(node.replica.receive(space, { origin, seq }, body, Date.now()))
    }
  }
}

const rulesWith = (run: unknown): CustomRule[] => [{ name: 'mine', version: 1, run: run as CustomRule['run'] }]

test('[M14] a function gets the entries and both changes, the older first', async () => {
  const node = await afterMerge(
    rulesWith(({ entries, changes: [older, newer] }: Parameters<CustomRule['run']>[0]) => {
      const t = entries['t'] as { readonly by: string }
      return t.by === 'right' && older.agent === 'left' && newer.writes.some(({ value }) => value === 'right')
    }),
  )
  const [conflict] = await Array.fromAsync(node.conflicts.list())
  expect(conflict).toMatchObject({ rule: 'mine', kind: 'custom', subject: ['t'] })
  expect(await node.conflicts.stats()).toMatchObject([{ notEvaluated: [], missed: 0 }])
})

test('[M14] a method of an object is a function too', async () => {
  const node = await afterMerge([
    {
      name: 'mine',
      version: 1,
      run() {
        return true
      },
    },
  ])
  expect(await Array.fromAsync(node.conflicts.list())).toHaveLength(1)
})

test.each([
  [
    'never returns',
    () => {
      for (;;);
    },
  ],
  [
    'throws',
    () => {
      throw new Error('so it is')
    },
  ],
  ['returns neither true nor false', () => 'yes'],
  ['returns a promise', async () => true],
  [
    'recurses forever',
    function again(): boolean {
      return again() || again()
    },
  ],
  [
    'fills the memory before its time limit',
    () => {
      const rows: unknown[] = []
      // oxlint-disable-next-line unicorn/no-new-array -- the loop that V8 does not stop
      for (;;) rows.push(new Array(1000))
    },
  ],
  ['allocates more memory than there is', () => 'x'.repeat(1e8).split('').length > 0],
  ['allocates off-heap memory', () => new Uint8Array(1).length > 0],
  ['uses the process', () => process.pid > 0],
  ['reads the clock', () => Date.now() > 0],
  ['formats the current time', () => new Intl.DateTimeFormat('en').format() !== ''],
  ['uses random numbers', () => Math.random() >= 0],
])('[M14] a function that %s is suspended and reported, and the node continues', async (_, run) => {
  const node = await afterMerge(rulesWith(run))
  expect(node.space('s').record('t').get().value).toEqual({ by: 'right', at: 2 })
  expect(await node.conflicts.stats()).toMatchObject([{ open: 0, notEvaluated: ['mine'], missed: 1 }])
  // The other rules are still evaluated.
  expect(await Array.fromAsync(node.conflicts.list())).toEqual([])
  const rules = [{ rule: 'field' }] as const
  node.space('s', defineSpace({ rules, version: 2 }))
  expect(await node.conflicts.stats()).toMatchObject([{ notEvaluated: [] }])
})

test('[M14] an endless function is stopped at its processor time limit, not by the timeout for a hung sandbox', () => {
  expect(() => evaluate('const judge = () => { for (;;); }', ['{}'])).toThrow(`it took more than ${limits.customMs} ms`)
})

test('[M14] a consistently slow function is suspended before it blocks the node for long', () => {
  const spin = ({ entries }: Pick<Parameters<CustomRule['run']>[0], 'entries'>): boolean => {
    let sum = 0
    for (let at = 0; at < Number(entries['turns']); at++) sum += at % 7
    return sum < 0
  }
  const functions = new RegisteredRules(rulesWith(spin))
  const run = (turns: number): unknown => functions.run('mine', 1, [{ entries: { turns }, changes: [] as never }])
  // Calibrated by processor time, which is what the node charges.
  const processorMs = (turns: number): number =>
    evaluate(`const judge = ${spin.toString()}`, [JSON.stringify({ entries: { turns } })]).tookMs
  let turns = 1_000_000
  while (Math.min(processorMs(turns), processorMs(turns), processorMs(turns)) < 50) turns *= 2
  let calls = 0
  expect(() => {
    for (; calls < 1_000; calls++) run(turns)
  }).toThrow('exceeded the total time budget')
  expect(calls).toBeGreaterThan(1)
})

test('[M14] a function gets all writes that one write may conflict with in one call', async () => {
  const run = vi.spyOn(RegisteredRules.prototype, 'run')
  onTestFinished(() => run.mockRestore())
  const node = await openNode({ memory: true, customRules: rulesWith(() => true) })
  const other = await openNode({ memory: true })
  onTestFinished(async () => {
    await node.close()
    await other.close()
  })
  const rules = [{ rule: 'custom', function: 'mine', functionVersion: 1 }] as const
  const here = node.space('s', defineSpace({ rules })).register('t')
  const there = other.space('s').register('t')
  for (let at = 0; at < 50; at++) {
    here.set(at)
    there.set(-at)
  }
  receiveAll(node, other)
  expect(run).toHaveBeenCalledTimes(50)
  expect(await node.conflicts.stats()).toMatchObject([{ open: 1, missed: 0 }])
})

test('[M14] a process that has called a function can exit', () => {
  const program = `import { evaluate } from '${new URL('rule-sandbox.ts', import.meta.url).href}'
    console.log(evaluate('const judge = () => true', ['{}']).results[0])`
  const options = { encoding: 'utf8', timeout: 25_000 } as const
  expect(execFileSync(process.execPath, ['--input-type=module', '-e', program], options)).toBe('true\n')
})

test('[M14] a failing function is reported once, with its error code', async () => {
  const codes: string[] = []
  const observer = {
    event: (event: { readonly kind: string; readonly code?: string }) => void codes.push(event.code ?? ''),
  }
  const node = await openNode({ memory: true, customRules: rulesWith(() => 1), observer })
  const other = await openNode({ memory: true })
  onTestFinished(async () => {
    await node.close()
    await other.close()
  })
  const rules = [{ rule: 'custom', function: 'mine', functionVersion: 1 }] as const
  node.space('s', defineSpace({ rules })).record('t').set({ a: 1 })
  for (let at = 0; at < 5; at++)
    other
      .space('s')
      .record('t')
      .set({ a: at + 2 })
  receiveAll(node, other)
  node.space('s').record('u').set({ a: 1 })
  await node.flush()
  expect(codes.filter((code) => code === 'rule_suspended')).toHaveLength(1)
})

test('[M20] an application that declares older rules gets an error event', async () => {
  const codes: string[] = []
  const observer = {
    event: (event: { readonly kind: string; readonly code?: string }) => void codes.push(event.code ?? ''),
  }
  await using node = await openNode({ memory: true, observer })
  node.space('s', defineSpace({ rules: [{ rule: 'field' }], version: 2 }))
  node.space('s', defineSpace({ rules: [{ rule: 'delete' }], version: 1 }))
  await node.flush()
  expect(node.conflicts.rules('s')).toMatchObject({ version: 2, rules: [{ rule: 'field' }] })
  expect(codes.filter((code) => code === 'rules_outdated')).toHaveLength(1)
})

test('[M14] a node without the function, or with another version, lists the rule as not evaluated', async () => {
  const without = await afterMerge([])
  expect(await without.conflicts.stats()).toMatchObject([{ open: 0, notEvaluated: ['mine'], missed: 0 }])
  const older = await afterMerge(
    rulesWith(() => true),
    2,
  )
  expect(await older.conflicts.stats()).toMatchObject([{ open: 0, notEvaluated: ['mine'] }])
})

test('[M14] changes that are too large for a function are counted as missed', async () => {
  const node = await afterMerge(
    rulesWith(() => true),
    1,
    'x'.repeat(limits.customBytes),
  )
  expect(await node.conflicts.stats()).toMatchObject([{ open: 0, notEvaluated: [], missed: 3 }])
})

test('[M14] invalid functions are rejected when they are registered', () => {
  const bound = (() => true).bind(undefined)
  for (const invalid of [
    [{ name: '', version: 1, run: () => true }],
    [{ name: 'a', version: 0, run: () => true }],
    [{ name: 'a', version: 1, run: 'true' }],
    [{ name: 'a', version: 1, run: bound }],
    [
      { name: 'a', version: 1, run: () => true },
      { name: 'a', version: 1, run: () => false },
    ],
  ]) {
    expect(() => new RegisteredRules(invalid as CustomRule[])).toThrow(
      expect.objectContaining({ code: 'invalid_argument' }) as Error,
    )
  }
})

test('[M14] a value that is nested too deeply for a function is counted and suspends no rule', async () => {
  let deep: unknown = 'x'
  for (let at = 0; at < limits.valueDepth - 1; at++) deep = [deep]
  const node = await afterMerge(
    rulesWith(() => true),
    1,
    deep,
  )
  const stats = await node.conflicts.stats()
  expect(stats).toMatchObject([{ notEvaluated: [] }])
  expect(stats[0]?.missed).toBeGreaterThan(0)
})

test('[M14] a value with the deepest nesting is compared under every rule', async () => {
  let deep: unknown = 'x'
  for (let at = 0; at < limits.valueDepth - 1; at++) deep = [deep]
  const node = await openNode({ memory: true, agent: 'left', customRules: rulesWith(() => true) })
  const other = await openNode({ memory: true, agent: 'right' })
  onTestFinished(async () => {
    await node.close()
    await other.close()
  })
  const rules = [
    { rule: 'custom', name: 'mine', function: 'mine', functionVersion: 1 },
    { rule: 'unique', prefix: 't', field: 'by' },
    { rule: 'effect', prefix: 't', receipt: 'at', key: 'by' },
    { rule: 'field', prefix: 't' },
  ] as const
  const here = node.space('s', defineSpace({ rules }))
  here.record('t1').set({ by: deep as string, at: 1 })
  other.space('s').record('t1').set({ by: 'y', at: 3 })
  other
    .space('s')
    .record('t2')
    .set({ by: deep as string, at: 2 })
  other
    .space('s')
    .record('t3')
    .set({ by: deep as string })
  receiveAll(node, other)
  const conflicts = await Array.fromAsync(node.conflicts.list())
  expect([...new Set(conflicts.map(({ rule }) => rule))].sort()).toEqual(['effect', 'field', 'unique'])
})

test('[M14] a conflict is detected in a passage whose evidence is truncated within a surrogate pair', async () => {
  const node = await openNode({ memory: true, agent: 'left' })
  const other = await openNode({ memory: true, agent: 'right' })
  onTestFinished(async () => {
    await node.close()
    await other.close()
  })
  const here = node.space('s', defineSpace({ rules: [{ rule: 'text' }] })).text('n')
  const there = other.space('s').text('n')
  there.insert(0, 'We meet on Monday at noon.')
  receiveAll(node, other)
  here.insert(14, '-')
  other.space('s').transact((change) => {
    change.text('n').delete(11, 6)
    change.text('n').insert(11, `${'x'.repeat(limits.caseValueBytes / 4 - 1)}\u{1f600}`)
  })
  receiveAll(node, other)
  expect(await node.conflicts.stats()).toMatchObject([{ open: 1 }])
})
