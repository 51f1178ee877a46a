/** Checks the source tree against the layer table, and verifies with injected faults that each rule can fail. */

import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, test } from 'vitest'

import { read, root, tracked } from '../files.ts'
import { featureNames, layers } from './layers.ts'
import {
  cycleViolations,
  boundaryViolations,
  duplicateExportNames,
  formatViolations,
  isLayered,
  layerViolations,
  parseSourceTree,
  purityViolations,
  type SourceTree,
} from './rules.ts'

const rules = [
  ['imports respect the layers', layerViolations],
  ['packages import each other by name, through declared entry points', boundaryViolations],
  ['pure layers use neither import() nor an alias of Math', purityViolations],
  ['no import cycle exists between folders, at any depth', cycleViolations],
] as const

describe('the source tree', () => {
  const tree = parseSourceTree(
    tracked.filter((path) => isLayered(path) && path.endsWith('.ts')).map((path) => [path, read(path)]),
  )

  test('the layer table lists every directory of src, in dependency order', () => {
    const directories = layers.flatMap(({ path }) => /^src\/([\w-]+)\//.exec(path)?.[1] ?? [])
    const order = directories.filter((directory, index) => directory !== directories[index - 1])
    expect(order.join(' ')).toBe(
      `base rich-text crdt handles wire gossip replica anti-entropy store transport egress node service ${featureNames.join(' ')} open entry-points`,
    )
    expect(layers.filter(({ path }) => !existsSync(join(root, path)))).toEqual([])
    const existing = new Set(tracked.flatMap((path) => /^src\/([\w-]+)\//.exec(path)?.[1] ?? []))
    expect([...existing].sort()).toEqual(order.toSorted())
  })

  test.each(rules)('%s', (_, rule) => {
    expect(formatViolations(rule(tree))).toBe('')
  })

  test('exported names are unique, with few exceptions', () => {
    const duplicates = duplicateExportNames(tree)
    expect(duplicates.length, duplicates.join(', ')).toBeLessThanOrEqual(12)
  })

  // The README of a published package addresses its users, and a nested layer is described in its parent's README.
  const published = ['packages/client/', 'packages/libp2p/']
  const isNested = (path: string): boolean => layers.some((layer) => layer.path !== path && path.startsWith(layer.path))
  test.each(layers.filter(({ path }) => path.endsWith('/') && !published.includes(path) && !isNested(path)))(
    'the README.md of $path begins with its purpose from test/repo/architecture/layers.ts',
    ({ path, purpose }) => {
      expect(read(`${path}README.md`).split('\n\n')[1]).toBe(purpose)
    },
  )
})

describe('injected faults', () => {
  const clean: readonly (readonly [string, string])[] = [
    ['src/base/encoding/bytes.ts', `export const size = 1\n`],
    ['src/crdt/version-vector.ts', `import { size } from '../base/encoding/bytes.ts'\nexport const dot = size\n`],
    [
      'src/crdt/types/text/text.ts',
      `import { inflateSync } from 'node:zlib'\nimport * as Y from 'yjs'\nexport { inflateSync, Y }\n`,
    ],
    ['src/replica/space.ts', `import { dot } from '../crdt/version-vector.ts'\nexport const space = dot\n`],
    ['src/store/store-interface.ts', `export interface Store { read(): Promise<Uint8Array> }\n`],
    ['src/store/level.ts', `import { Level } from 'level'\nimport 'node:fs'\nexport const level = Level\n`],
    ['src/node/machine/machine.ts', `import { space } from '../../replica/space.ts'\nexport const machine = space\n`],
    [
      'src/node/node.ts',
      `import type { Store } from '../store/store-interface.ts'\nimport { machine } from './machine/machine.ts'\nexport const run = async (store: Store) => [machine, await store.read(), Date.now()]\n`,
    ],
    ['src/open/open.ts', `import '../node/node.ts'\nimport '../store/level.ts'\n`],
    ['src/index.ts', `export * from './open/open.ts'\n`],
    ['packages/cli/main.ts', `import '@skein/core'\nimport '@skein/core/schema'\n`],
    [
      'src/crdt/dot.test.ts',
      `import { test } from 'vitest'\nimport './dot.ts'\ntest('later', async () => { await 1 })\n`,
    ],
  ]

  /** Returns the clean tree with one file added or replaced. */
  const inject = (path: string, text: string): SourceTree => parseSourceTree([...clean, [path, text]])
  const check = (tree: SourceTree): string => formatViolations(rules.flatMap(([, rule]) => rule(tree)))

  test('the clean tree has no violations', () => {
    expect(check(parseSourceTree(clean))).toBe('')
  })

  const layerFaults: readonly [title: string, path: string, text: string, expected: string][] = [
    [
      'an upward import',
      'src/crdt/version-vector.ts',
      `import '../replica/space.ts'`,
      'src/crdt/version-vector.ts:1 [layers] imports src/replica/space.ts',
    ],
    [
      'managed agents in the default daemon',
      'packages/cli/daemon/plugins.ts',
      `await import('@skein/agents/plugin')`,
      'packages/cli/daemon/ must not import the higher layer packages/agents/',
    ],
    [
      'an upward import of a type',
      'src/crdt/version-vector.ts',
      `\nimport type { A } from '../replica/space.ts'`,
      'src/crdt/version-vector.ts:2 [layers]',
    ],
    [
      'an upward import() type',
      'src/crdt/version-vector.ts',
      `type A = import('../replica/space.ts').A`,
      'src/crdt/version-vector.ts:1 [layers]',
    ],
    [
      'an upward re-export',
      'src/crdt/version-vector.ts',
      `export * from '../replica/space.ts'`,
      'src/crdt/version-vector.ts:1 [layers]',
    ],
    [
      'an upward named re-export',
      'src/crdt/version-vector.ts',
      `export { a } from '../replica/space.ts'`,
      'src/crdt/version-vector.ts:1 [layers]',
    ],
    [
      'an upward dynamic import',
      'src/store/level.ts',
      `await import('../service/service.ts')`,
      'src/store/level.ts:1 [layers]',
    ],
    [
      'an upward worker URL',
      'src/store/level.ts',
      `new URL('../service/service.ts', import.meta.url)`,
      'src/store/level.ts:1 [layers]',
    ],
    ['an upward require', 'src/store/level.ts', `require('../service/service.ts')`, 'src/store/level.ts:1 [layers]'],
    [
      'a run-time import that the layer does not list',
      'src/gossip/swim.ts',
      `import '../crdt/types/text/text.ts'`,
      'src/gossip/swim.ts:1 [layers]',
    ],
    [
      'a run-time import of a type-only layer',
      'src/node/node.ts',
      `import '../store/level.ts'`,
      'src/node/node.ts:1 [layers] imports src/store/level.ts',
    ],
    [
      'a nested layer that imports its parent',
      'src/node/machine/machine.ts',
      `import '../node.ts'`,
      'src/node/machine/machine.ts:1 [layers]',
    ],
    [
      'a built-in module in a pure layer',
      'src/crdt/version-vector.ts',
      `import 'node:fs'`,
      'src/crdt/version-vector.ts:1 [layers] imports node:fs',
    ],
    [
      'a built-in module without the node: prefix',
      'src/crdt/version-vector.ts',
      `import 'fs'`,
      'src/crdt/version-vector.ts:1 [layers] imports fs',
    ],
    [
      'a package outside the directory that may use it',
      'src/crdt/version-vector.ts',
      `import 'node:zlib'`,
      'src/crdt/version-vector.ts:1 [layers] imports node:zlib',
    ],
    ['an unlisted package', 'src/node/node.ts', `import 'level'`, 'src/node/node.ts:1 [layers] imports level'],
    [
      'an import of test code',
      'src/node/node.ts',
      `import '../../test/repo/architecture/layers.ts'`,
      'src/node/node.ts:1 [layers] imports test/repo/architecture/layers.ts',
    ],
    ['an import of a test', 'src/replica/space.ts', `import '../crdt/dot.test.ts'`, 'src/replica/space.ts:1 [layers]'],
    ['an import of a suite', 'src/store/level.ts', `import './store.suite.ts'`, 'src/store/level.ts:1 [layers]'],
    ['a directory in no layer', 'src/utils/all.ts', ``, 'src/utils/all.ts:1 [layers] belongs to no layer'],
    [
      'a file that cannot be parsed',
      'src/crdt/version-vector.ts',
      `const = 1`,
      'src/crdt/version-vector.ts:1 [layers] cannot be parsed',
    ],
  ]
  test.each(layerFaults)('%s', (_, path, text, expected) => {
    expect(check(inject(path, text))).toContain(expected)
  })

  // lint.test.ts covers the impurities that oxlint reports.
  test.each([`import('./dot.ts')`, `const alias = Math`, `Math[name]()`])('an impurity: %s', (text) => {
    for (const path of [
      'src/node/machine/machine.ts',
      ...['queries', 'documents', 'budgets', 'tasks', 'conflicts'].map((feature) => `src/${feature}/model.ts`),
      'packages/worker/reconciler/repair-policy.ts',
    ]) {
      expect(check(inject(path, text))).toContain(`${path}:1 [purity]`)
    }
    expect(check(inject('src/node/node.ts', text))).toBe('')
  })

  test.each([
    ['src/node/node.ts', '../../packages/memory/plugin.ts', 'must be imported by its name'],
    ['src/node/node.ts', '@skein/memory/plugin', '@skein/memory is not a dependency of @skein/core'],
    ['packages/cli/main.ts', '../../src/index.ts', 'must be imported by its name'],
    ['packages/cli/main.ts', '@skein/core/replica/space.ts', 'not in the exports of src/package.json'],
    ['packages/client/client.ts', '@skein/cli/node-process', '@skein/cli is not a dependency of @skein/client'],
  ])('%s imports %s', (path, specifier, expected) => {
    expect(formatViolations(boundaryViolations(inject(path, `import '${specifier}'`)))).toContain(expected)
  })

  describe('cycles', () => {
    const cyclesOf = (...files: (readonly [string, string])[]): string =>
      formatViolations(cycleViolations(parseSourceTree(files)))

    test('two folders that import each other, although no files do', () => {
      const forward = ['src/node/api/a.ts', `import '../fleet/b.ts'`] as const
      const back = ['src/node/fleet/c.ts', `import type { D } from '../api/d.ts'`] as const
      expect(cyclesOf(forward)).toBe('')
      expect(cyclesOf(back)).toBe('')
      expect(cyclesOf(forward, back)).toContain('src/node/api/, src/node/fleet/ must not form a cycle')
    })

    test('a folder and a file beside it', () => {
      expect(
        cyclesOf(['src/node/node.ts', `import './api/deep/a.ts'`], ['src/node/api/b.ts', `import '../node.ts'`]),
      ).toContain('src/node/api/, src/node/node.ts must not form a cycle')
    })
  })

  test('Node rejects a deep import of a package', () => {
    expect(import.meta.resolve('@skein/core/schema')).toMatch(/src\/base\/schema\.ts$/)
    expect(() => import.meta.resolve('@skein/core/base/schema.ts')).toThrow('is not defined by "exports"')
  })

  test('a name that two files export', () => {
    expect(
      duplicateExportNames(inject('src/crdt/vector.ts', 'export interface size {}\nexport const unique = 2')),
    ).toEqual(['size'])
  })
})
