import { chmod, chown, writeFile } from 'node:fs/promises'
import { expect, test } from 'vitest'
import { temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { hasSecretPermissions } from './read-files.ts'

test.skipIf(process.getuid?.() !== 0)('a key file that only its group can read counts as private', async () => {
  await using folder = await temporaryDir()
  const file = folder.path('join.token')
  await writeFile(file, 'skj1_')
  const secret = async (mode: number): Promise<boolean> => {
    await chmod(file, mode)
    return hasSecretPermissions(file)
  }
  expect([await secret(0o600), await secret(0o640), await secret(0o604)]).toEqual([true, false, false])
  await chown(file, 10_001, 0)
  expect([await secret(0o440), await secret(0o444)]).toEqual([true, false])
})
