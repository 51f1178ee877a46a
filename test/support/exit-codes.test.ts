/** A suite exits with 0 only if everything that was selected has run. */
import { spawnSync, type SpawnSyncReturns } from 'node:child_process'
import { mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { skippedExitCode } from './exit-codes.ts'

/** Runs Node with no other program on the path, and an empty home directory. */
function runWithoutTools(...args: readonly string[]): SpawnSyncReturns<string> {
  using home = mkdtempDisposableSync(join(tmpdir(), 'skein-no-tools-'))
  const env = { HOME: home.path, PATH: home.path, TMPDIR: home.path }
  const cwd = join(import.meta.dirname, '../..')
  return spawnSync(process.execPath, args, { cwd, env, encoding: 'utf8', timeout: 120_000 })
}

test.for([
  ['process.exit(0)', skippedExitCode],
  ['process.exitCode = 0', skippedExitCode],
  ['process.exit(1)', 1],
  ['throw new Error()', 1],
] as const)('after a skipped part, `%s` exits with %i', ([ending, status]) => {
  const program = `import { skipPart } from './test/support/exit-codes.ts'; skipPart('no disk'); ${ending}`
  const result = runWithoutTools('--input-type=module', '--eval', program)
  expect(result).toMatchObject({ status, stdout: 'skipped: no disk\n' })
})

test.for([
  ['conformance requests', skippedExitCode, 'left out: '],
  ['conformance requests typo', 2, 'unknown suite or project: typo'],
  ['cluster --only linearizability', skippedExitCode, 'Porcupine requires Go'],
] as const)('without tools, `%s` exits with %i', { tags: 'nightly' }, ([command, expected, reason]) => {
  const { status, stdout, stderr } = runWithoutTools('scripts/test/run-suite.ts', ...command.split(' '))
  expect(stdout + stderr).toContain(reason)
  expect(status).toBe(expected)
})
