/** The workload `aged`. Each seed gets a process of its own, because virtual time replaces that process's timers. */
import { execFileSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Violation } from '../../../packages/testing/sim/checker-interface.ts'
import { prng } from '../../../src/base/prng.ts'
import { planLife, sampleSeed, type Plan } from '../../support/aged/plan.ts'

export interface AgedResult {
  readonly transcript: readonly string[]
  /** The first of each rule. The transcript has all. */
  readonly violations: readonly Violation[]
  readonly counts: Readonly<Record<string, number>>
  readonly events: number
  readonly writes: number
  readonly tookMs: number
  readonly convergedMs: number
  readonly trace: number
}

export const resultFile = 'result.json'
export const transcriptFile = 'transcript.txt'
/** In real time. It only ends a process that loops. */
const timeoutMs = 900_000

export function lifeOf(seed: number): Plan & { readonly hosts: number } {
  const hosts = seed === sampleSeed ? 3 : prng(seed).fork(0).pick([1, 2, 3, 3, 3, 5])
  return { hosts, ...planLife(seed, hosts) }
}

/** `alteration` names the bugs to inject; see test/cluster/alterations.ts. */
export function runAged(seed: number, alteration?: string): AgedResult {
  const dir = mkdtempSync(join(tmpdir(), 'skein-aged-'))
  const preloads = [
    '../../support/resolve-sources.ts',
    ...(alteration === undefined ? [] : ['../../cluster/altered.ts']),
  ]
  const imports = preloads.flatMap((file) => ['--import', new URL(file, import.meta.url).href])
  try {
    execFileSync(process.execPath, [...imports, join(import.meta.dirname, 'child.ts'), String(seed), dir], {
      env: { ...process.env, TEST_ALTERATION: alteration },
      timeout: timeoutMs,
    })
    const read = (file: string): string => readFileSync(join(dir, file), 'utf8').trimEnd()
    return { ...(JSON.parse(read(resultFile)) as AgedResult), transcript: read(transcriptFile).split('\n') }
  } finally {
    rmSync(dir, { recursive: true, force: true })
  }
}
