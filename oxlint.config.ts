import { defineConfig, type OxlintConfig, type OxlintOverride } from 'oxlint'

import { type Layer, layers, testSuffixes } from './test/repo/architecture/layers.ts'

const useNowMs = 'Pure layers must take the time as an argument (nowMs).'
const useTimerOutput = 'Pure layers must request timers through their outputs.'
const useSeededRandom = 'Pure layers must take a seeded generator as an argument.'

/** Globals that pure layers must not use, with the alternative to each. */
const impureGlobals = Object.entries({
  Date: useNowMs,
  performance: useNowMs,
  setTimeout: useTimerOutput,
  setInterval: useTimerOutput,
  setImmediate: useTimerOutput,
  queueMicrotask: 'Pure layers must order events through their outputs.',
  process: 'Pure layers must leave the process and its environment to the driver.',
  console: 'Pure layers must return log messages as outputs.',
  fetch: 'Pure layers must return requests as outputs.',
  crypto: `${useSeededRandom} Hash functions are in src/base.`,
  globalThis: 'Pure layers must not access global state.',
  Promise: 'Pure layers must be synchronous.',
}).map(([name, message]) => ({ name, message }))

const mathRandom = { object: 'Math', property: 'random', message: useSeededRandom }

function globOf({ path }: Layer): string {
  return path.endsWith('/') ? `${path}**` : path
}

/** The purity rules for one layer, excluding its tests and the layers nested in it. */
function purityOverride(layer: Layer): OxlintOverride {
  const nested = layers.filter((other) => other !== layer && other.path.startsWith(layer.path))
  return {
    files: [globOf(layer)],
    excludeFiles: [...nested.map(globOf), ...testSuffixes.map((suffix) => `**/*${suffix}`)],
    rules: {
      'no-restricted-globals': ['error', { globals: impureGlobals }],
      'no-restricted-properties': ['error', mathRandom],
      'oxc/no-async-await': 'error',
      'node/no-top-level-await': 'error',
    },
  }
}

const config: OxlintConfig = defineConfig({
  plugins: ['typescript', 'import', 'unicorn', 'oxc', 'promise', 'vitest', 'node'],
  options: { typeAware: true, denyWarnings: true, reportUnusedDisableDirectives: 'error' },
  categories: { correctness: 'error' },
  ignorePatterns: ['dist', 'coverage', 'skein-data'],
  rules: {
    // Yjs types have a toString of their own, which the rule does not see through their declarations.
    'typescript/no-base-to-string': ['error', { ignoredTypeNames: ['YText', 'YXmlFragment'] }],
    'typescript/no-floating-promises': 'error',
    'typescript/no-misused-promises': 'error',
    'typescript/await-thenable': 'error',
    'typescript/only-throw-error': 'error',
    'typescript/prefer-promise-reject-errors': 'error',
    'typescript/return-await': ['error', 'error-handling-correctness-only'],
    'typescript/switch-exhaustiveness-check': ['error', { considerDefaultExhaustiveForUnions: true }],
    'typescript/restrict-plus-operands': 'error',
    'typescript/no-unsafe-argument': 'error',
    'typescript/no-unsafe-assignment': 'error',
    'typescript/no-unsafe-call': 'error',
    'typescript/no-unsafe-member-access': 'error',
    'typescript/no-unsafe-return': 'error',
    'typescript/no-unsafe-enum-comparison': 'error',
    'typescript/no-explicit-any': 'error',
    'typescript/no-unsafe-function-type': 'error',
    'typescript/no-dynamic-delete': 'error',
    'typescript/ban-ts-comment': 'error',
    'typescript/consistent-type-imports': 'error',
    'typescript/no-import-type-side-effects': 'error',
    // Takes the place of `isolatedDeclarations`, which would forbid the table of operations: its type is inferred.
    'typescript/explicit-module-boundary-types': 'error',

    'no-restricted-imports': [
      'error',
      { name: 'fast-check', message: 'Import it from test/support/fast-check.ts, which fixes the seed.' },
    ],
    'import/no-cycle': 'error',
    'import/no-self-import': 'error',
    'import/no-duplicates': 'error',
    'import/no-default-export': 'error',
    'import/no-mutable-exports': 'error',

    'eslint/eqeqeq': 'error',
    'eslint/no-var': 'error',
    'eslint/no-eval': 'error',
    'eslint/no-new-func': 'error',
    'eslint/no-self-compare': 'error',
    'eslint/no-constructor-return': 'error',
    'eslint/no-promise-executor-return': 'off',
    'eslint/no-template-curly-in-string': 'error',
    'eslint/no-unmodified-loop-condition': 'error',
    'eslint/no-fallthrough': 'error',
    'eslint/no-param-reassign': 'off',
    'eslint/array-callback-return': 'error',
    'eslint/default-case-last': 'error',

    'vitest/no-focused-tests': 'error',
    'vitest/no-disabled-tests': 'error',
    'vitest/expect-expect': 'off',
    'vitest/no-standalone-expect': 'off',
    'vitest/no-conditional-expect': 'off',
    'vitest/valid-title': 'off',
    // A case in a loop says which one it is.
    'vitest/valid-expect': ['error', { maxArgs: 2 }],
    'vitest/require-mock-type-parameters': 'off',
    'vitest/require-to-throw-message': 'off',
  },
  overrides: [
    {
      files: ['oxlint.config.ts', 'vitest.config.ts', 'scripts/test/reporter.ts', 'docs/site/.vitepress/config.mjs'],
      rules: { 'import/no-default-export': 'off' },
    },
    {
      // Untyped JavaScript, and benchmark competitors whose packages may not be installed.
      files: ['**/*.mjs', 'bin/*.js', 'examples/editor/page/*.js', 'bench/**/competitors/*.ts'],
      rules: {
        'typescript/no-unsafe-argument': 'off',
        'typescript/no-unsafe-assignment': 'off',
        'typescript/no-unsafe-call': 'off',
        'typescript/no-unsafe-member-access': 'off',
        'typescript/no-unsafe-return': 'off',
      },
    },
    { files: ['test/support/fast-check.ts'], rules: { 'no-restricted-imports': 'off' } },
    ...layers.filter((layer) => layer.pure).map(purityOverride),
    {
      // Automerge documents can contain dates, which this file detects with `instanceof Date`.
      files: ['src/crdt/types/doc/automerge-values.ts'],
      rules: {
        'no-restricted-globals': ['error', { globals: impureGlobals.filter(({ name }) => name !== 'Date') }],
        'no-restricted-properties': ['error', mathRandom, { object: 'Date', property: 'now', message: useNowMs }],
      },
    },
  ],
})

export default config
