import { spawnSync } from 'node:child_process'
import { mkdtempDisposableSync, readFileSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, test } from 'vitest'

/** A test that hangs after its shell has started a daemon, which ends by itself only after a minute. */
const hanging = `
import { spawn } from 'node:child_process'
test('hangs', { timeout: 2_000 }, async () => {
  spawn('sh', ['-c', 'sleep 60 & echo $! >> pids; wait'], { stdio: 'ignore', detached: true })
  await new Promise(() => {})
})`

function isRunning(pid: string): boolean {
  return /^[^Z]/.test(spawnSync('ps', ['-o', 'stat=', '-p', pid], { encoding: 'utf8' }).stdout.trim())
}

test('the daemons of tests that time out are killed, in each file of a shared worker', ({ skip }) => {
  skip(process.platform === 'win32', 'Windows has no `ps`')
  using dir = mkdtempDisposableSync(join(tmpdir(), 'skein-timeout-'))
  const config = {
    globals: true,
    isolate: false,
    maxWorkers: 1,
    experimental: { viteModuleRunner: false, nodeLoader: false },
    setupFiles: [join(import.meta.dirname, 'stop-after-timeout.ts')],
  }
  writeFileSync(join(dir.path, 'vitest.config.mjs'), `export default ${JSON.stringify({ test: config })}`)
  for (const name of ['first', 'second']) writeFileSync(join(dir.path, `${name}.test.mjs`), hanging)
  const vitest = join(import.meta.dirname, '../../node_modules/vitest/vitest.mjs')
  const { stderr } = spawnSync(process.execPath, [vitest, 'run'], { cwd: dir.path, encoding: 'utf8', timeout: 50_000 })
  expect(stderr).toContain('Test timed out')
  expect(readFileSync(join(dir.path, 'pids'), 'utf8').trim().split('\n').map(isRunning)).toEqual([false, false])
})
