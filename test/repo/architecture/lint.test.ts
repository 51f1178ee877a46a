/** Verifies with injected faults that oxlint.config.ts enforces purity and rejects import cycles and focused tests. */

import { spawnSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { beforeAll, expect, test } from 'vitest'

import config from '../../../oxlint.config.ts'
import { root } from '../files.ts'
import { layers } from './layers.ts'

interface Diagnostic {
  readonly filename: string
  /** `plugin(rule)`. Absent for syntax errors. */
  readonly code?: string
}

const impurities: readonly [text: string, rule: string][] = [
  [`Date.now()`, 'no-restricted-globals'],
  [`new Date()`, 'no-restricted-globals'],
  [`Math.random()`, 'no-restricted-properties'],
  [`Math['random']()`, 'no-restricted-properties'],
  [`const { random } = Math`, 'no-restricted-properties'],
  [`performance.now()`, 'no-restricted-globals'],
  [`setTimeout(() => 1, 1)`, 'no-restricted-globals'],
  [`const later = { setInterval }`, 'no-restricted-globals'],
  [`queueMicrotask(f)`, 'no-restricted-globals'],
  [`process.exit()`, 'no-restricted-globals'],
  [`console.log(1)`, 'no-restricted-globals'],
  [`fetch('x')`, 'no-restricted-globals'],
  [`crypto.randomUUID()`, 'no-restricted-globals'],
  [`globalThis['crypto']`, 'no-restricted-globals'],
  [`new Promise(() => 1)`, 'no-restricted-globals'],
  [`Promise.resolve(1)`, 'no-restricted-globals'],
  [`async () => 1`, 'no-async-await'],
  [`class A { async m() {} }`, 'no-async-await'],
  [`await 1`, 'no-top-level-await'],
  [`for await (const a of b) a`, 'no-top-level-await'],
  [`{ await using a = b }`, 'no-top-level-await'],
  [`{ const Date = 1 }\nDate.now()`, 'no-restricted-globals'],
  [`function f(now = Date.now()) { return now }`, 'no-restricted-globals'],
  [`const a = (process as unknown) as number`, 'no-restricted-globals'],
]

/** Pure code that resembles an impurity. */
const lookalikes: readonly string[] = [
  `// Date.now() and await\nconst a = 'process.exit()'`,
  'const a = `Math.random()`',
  `a.process.Date.now()`,
  `const a = { Date: 1, process: 2, fetch() {} }`,
  `class A { fetch = 1; async = 2; process() {} }`,
  `type A = Promise<Date>; let b: Date`,
  `interface A { read(): Promise<void> }`,
  `import { Date } from './x.ts'\nDate.now()`,
  `export { Date, process } from './x.ts'`,
  `function f(performance: number, { crypto }: X, ...console: Y) { return performance + crypto + console.length }`,
  `const f = (fetch: () => void) => fetch()`,
  `for (const process of a) process.x()`,
  `try { a() } catch (process) { process.x }`,
  `function f() { if (a) { const crypto = 1; return crypto } return 0 }`,
  `Math.floor(1.5) + Math.max(1, 2)`,
  `process: for (;;) break process`,
]

const testFaults = ['it', 'describe', 'test.concurrent'].flatMap((callee): [text: string, rule: string][] => [
  [`${callee}.only('a', () => {})`, 'no-focused-tests'],
  [`${callee}.skip('a', () => {})`, 'no-disabled-tests'],
])

const pureDirectories = ['src/conflicts/rules', 'src/node/machine']
const sampleFile = (layerPath: string): string => (layerPath.endsWith('/') ? `${layerPath}sample.ts` : layerPath)

/** All cases are linted in a single run, each in its own file. */
const files: Readonly<Record<string, string>> = {
  ...Object.fromEntries([
    ...pureDirectories.flatMap((directory) =>
      impurities.map(([text], index) => [`${directory}/impure-${index}.ts`, text] as const),
    ),
    ...lookalikes.map((text, index) => [`src/crdt/pure-${index}.ts`, text] as const),
    ...layers.map(({ path }) => [sampleFile(path), 'Date.now()'] as const),
    ...testFaults.map(
      ([text], index) => [`test/${index}.test.ts`, `import { describe, it, test } from 'vitest'\n${text}`] as const,
    ),
  ]),
  'src/crdt/hybrid-clock.test.ts': 'Date.now()',
  'src/crdt/types/doc/automerge-values.ts': 'value instanceof Date\nDate.now()',
  'src/node/cycle-a.ts': `import { b } from './cycle-b.ts'\nexport const a = b`,
  'src/node/cycle-b.ts': `import { a } from './cycle-a.ts'\nexport const b = a`,
  'src/node/types-a.ts': `import type { b } from './types-b.ts'\nexport const a: typeof b = 1`,
  'src/node/types-b.ts': `import { a } from './types-a.ts'\nexport const b = a`,
}

let diagnostics: readonly Diagnostic[]

beforeAll(() => {
  const directory = mkdtempSync(join(tmpdir(), 'skein-lint-'))
  try {
    for (const [path, text] of Object.entries(files)) {
      mkdirSync(dirname(join(directory, path)), { recursive: true })
      // The export makes the file a module, in which top-level await is valid syntax.
      writeFileSync(join(directory, path), `${text}\nexport {}`)
    }
    // The cases are fragments, so skip type-aware linting and the correctness category (unused variables and the like).
    writeFileSync(
      join(directory, '.oxlintrc.json'),
      JSON.stringify({ ...config, options: {}, categories: { correctness: 'off' } }),
    )
    const oxlint = join(root, 'node_modules/oxlint/bin/oxlint')
    const { stdout } = spawnSync(process.execPath, [oxlint, '--format=json'], { cwd: directory, encoding: 'utf8' })
    diagnostics = (JSON.parse(stdout) as { diagnostics: Diagnostic[] }).diagnostics
  } finally {
    rmSync(directory, { recursive: true, force: true })
  }
})

function violatedRules(path: string): string[] {
  return diagnostics
    .filter(({ filename }) => filename === path)
    .map(({ code = '' }) => /\((.+)\)/.exec(code)?.[1] ?? 'syntax')
}

test.for(impurities.map(([text, rule], index) => ({ text, rule, index })))('$rule reports $text', ({ rule, index }) => {
  for (const directory of pureDirectories) expect(violatedRules(`${directory}/impure-${index}.ts`)).toContain(rule)
})

test.for(lookalikes.map((text, index) => ({ text, index })))('pure code is accepted: $text', ({ index }) => {
  expect(violatedRules(`src/crdt/pure-${index}.ts`)).toEqual([])
})

test('the purity rules apply to exactly the pure layers', () => {
  const restricted = layers.filter(({ path }) => violatedRules(sampleFile(path)).includes('no-restricted-globals'))
  expect(restricted).toEqual(layers.filter((layer) => layer.pure))
})

test('tests in a pure layer may be impure', () => {
  expect(violatedRules('src/crdt/hybrid-clock.test.ts')).toEqual([])
})

test('automerge-values.ts may refer to Date, but not call Date.now', () => {
  expect(violatedRules('src/crdt/types/doc/automerge-values.ts')).toEqual(['no-restricted-properties'])
})

test('an import cycle is reported unless it passes through a type-only import', () => {
  expect(violatedRules('src/node/cycle-a.ts')).toEqual(['no-cycle'])
  expect(violatedRules('src/node/types-b.ts')).toEqual([])
})

test.for(testFaults.map(([text, rule], index) => ({ text, rule, index })))('$rule reports $text', ({ rule, index }) => {
  expect(violatedRules(`test/${index}.test.ts`)).toContain(rule)
})
