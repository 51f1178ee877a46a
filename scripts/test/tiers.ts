/** Which command runs a test file, and how. docs/internals/testing.md explains the tiers and the tags. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'

export type Tier = 'core' | 'integration' | 'nightly'

/** What the README promises of `npm test`. */
const coreFolders =
  /^(?:src\/(?:crdt|handles|gossip|anti-entropy|conflicts|coordination|replica|store|node)|test\/(?:simulation|cluster))\//

/** Matches code that depends on the whole process: its resources, timers, warnings, limits, prototypes or buffers. */
const observesProcess =
  /\bprocess\.(?!execPath|platform|getuid|kill|pid)\w|\(process,|assign\(limits|useFakeTimers|(?:ticks|automerge-end|local-models)\.test-kit|\.(?:prototype|buffer|byteOffset)\b/
/** These test their module-level pools and caches, or exhaust the memory of Automerge. */
const isolatedFolders = /^src\/(?:base|crdt|handles)\/|\/automerge\//

function sourceOf(path: string): string {
  return readFileSync(join(import.meta.dirname, '../..', path), 'utf8')
}

/** Returns the first tier that runs any test of a file. The path is relative to the repository. */
export function tierOf(path: string, source: string = sourceOf(path)): Tier {
  if (path.endsWith('.nightly.test.ts') || /^\/\/ @module-tag nightly$/m.test(source)) return 'nightly'
  return coreFolders.test(path) && !path.endsWith('.slow.test.ts') ? 'core' : 'integration'
}

/** Reports whether the gate leaves some or all tests of a file to `.ci/nightly`. */
export function hasNightlyTests(path: string): boolean {
  const source = sourceOf(path)
  return tierOf(path, source) === 'nightly' || /\btags: .*'nightly'/.test(source)
}

/**
 * Returns the vitest project of a test file: its tier, and how it runs.
 *
 * - Node loads the sources itself, as in production, which takes a third less processor time than Vite's module runner.
 *   Only the latter supports `vi.mock` reliably, so the files that call it form the project `mocks`.
 * - The files of `alone` run one at a time, after all others.
 * - The files of `shared` reuse their worker, which then loads and compiles the sources only once. A file gets a process
 *   of its own if earlier files could affect it.
 */
export function projectOf(path: string): string {
  const source = sourceOf(path)
  const tier = tierOf(path, source)
  const modes = []
  if (source.includes('vi.mock(')) modes.push('mocks')
  if (/^\/\/ @module-tag alone$/m.test(source)) modes.push('alone')
  if (tier !== 'nightly' && modes.length === 0 && !observesProcess.test(source) && !isolatedFolders.test(path))
    modes.push('shared')
  return [tier, ...modes].join(':')
}
