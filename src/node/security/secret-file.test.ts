import { spawnSync } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'

test('a disk that takes only part of a secret file leaves the old one', async ({ skip }) => {
  skip(process.platform === 'win32', 'Windows has no limit on the file size of a process')
  await using folder = await temporaryDir()
  const path = folder.path('secret')
  writeFileSync(path, 'old')
  const script = `
    const [module, path] = process.argv.slice(1)
    import(module).then(({ replaceSecretFile }) => replaceSecretFile(path, 'x'.repeat(100_000), path))`
  const command = [process.execPath, '--eval', script, new URL('secret-file.ts', import.meta.url).href, path]
  // Like a full disk, a limit on the file size causes a short write.
  const { stderr } = spawnSync('sh', ['-c', 'ulimit -f 8 && exec "$@"', 'sh', ...command], { encoding: 'utf8' })
  expect(readFileSync(path, 'utf8').slice(0, 10)).toBe('old')
  expect(stderr).toContain('file_failed')
})
